import { createWriteStream } from 'node:fs'
import { readdir, rm } from 'node:fs/promises'
import { join } from 'node:path'
import { pipeline } from 'node:stream/promises'
import type { Command } from 'commander'
import { runChaos } from '../cluster/chaos/chaos-run.ts'
import type { InjectedFault } from '../cluster/chaos/fault-injector.ts'
import type { PrepareRequest, Request } from '../cluster/chaos/compare-results.ts'
import { type ChaosReport, type ChaosVerdict, verdictOf, type WorkerRow } from '../cluster/chaos/report.ts'
import { writeSampleJob } from '../cluster/chaos/sample-job.ts'
import { checkSize } from '../cluster/cluster.ts'
import { throwAwayDirectory } from '../cluster/throw-away.ts'
import { NightshiftError } from '../model/errors.ts'
import { counted } from '../model/labels.ts'
import type { JobOptions } from '../sdk/jobs/options.ts'
import { withJobOptions } from './job/job-options.ts'
import { prepareJob, uploadJob } from '../sdk/jobs/prepare-job.ts'
import { JobProgress } from './job/job-progress.ts'
import { numberIn, type Run, integerInRange } from './options.ts'
import { colours, EXIT, type Format, print, printJson, printRows, say } from './output.ts'
import { formatDuration } from '../util/format.ts'
import { type ChaosSettings, chaosOptions } from '../cluster/chaos/settings.ts'
import { TERMINAL } from './terminal.ts'
import { warnIfUnsandboxed } from '../sdk/approval/sandbox-warning.ts'
import { approveForCluster } from '../sdk/approval/unsandboxed.ts'

export function defineChaos(chaos: Command, run: Run): void {
  const some = integerInRange(0, 100)
  withJobOptions(chaos)
    .option(
      '--chunks <n>',
      'chunks of the built-in job, which runs when no app is named; default 60',
      integerInRange(1, 2000)
    )
    .option(
      '--workers <n>',
      'number of workers; default: the faulty ones below plus two honest ones',
      integerInRange(1, 100)
    )
    .option('--liars <n>', 'malicious workers that falsify every result', some)
    .option('--on-off <n>', 'workers that return five correct results, then falsify every second one', some)
    .option('--secretive <n>', 'workers that commit to results but never reveal them', some)
    .option('--flaky <n>', 'workers that fail or crash on a quarter of their tasks', some)
    .option('--slow <n>', 'workers that add two seconds to every task', some)
    .option('--partitioned <n>', 'workers with intermittent one-way or two-way network partitions', some)
    .option('--killed <n>', 'workers that are repeatedly killed with SIGKILL and restarted', some)
    .option('--frozen <n>', 'workers that are repeatedly suspended', some)
    .option('--kill-coordinator <n>', 'kill and restart the coordinator N times', some)
    .option('--latency <ms>', 'one-way latency between each worker and the coordinator', numberIn(0, 60_000))
    .option('--jitter <ms>', 'maximum additional latency', numberIn(0, 60_000))
    .option('--bandwidth <kib>', 'KiB per second of each connection, each way; 0: no limit', numberIn(0, 1e9))
    .option('--resets <n>', 'resets per connection per minute', numberIn(0, 600))
    .option('--seed <n>', 'seed of the fault schedule; default: random', integerInRange(0, 2 ** 32 - 1))
    .option('--duration <s>', 'maximum duration of fault injection', numberIn(1, 3600), 300)
    .option('--keep <dir>', 'keep logs and data of every node in this directory')
    .addHelpText(
      'after',
      `
Each worker connects to the coordinator through a fault-injecting TCP proxy. Without fault options there
is one malicious, flaky, slow, partitioned, killed and frozen worker each, two honest ones, 20 to 40 ms of latency
and a reset a minute. Afterwards the job runs on the coordinator alone, and every result is compared.

Exit code: 0 output right and ledger balances, 4 a wrong result was accepted, 3 the job failed, 1 anything else.

Examples
  nightshift cluster chaos
  nightshift cluster chaos --app hello --input numbers.txt --partitioner lines --param partitioner.count=20 \\
    --liars 1 --killed 2
  nightshift cluster chaos --workers 4 --latency 200 --jitter 100 --resets 4 --kill-coordinator 3 --seed 7`
    )
    .action(run(runChaosCommand))
}

interface ChaosCommand extends JobOptions, ChaosSettings {
  readonly chunks?: number
  readonly keep?: string
  readonly output: Format
}

const EXIT_CODES: Readonly<Record<ChaosVerdict['end'], number>> = {
  right: EXIT.done,
  wrong: EXIT.verification,
  'job-failed': EXIT.jobFailed,
  error: EXIT.error
}

const SAMPLE_CHUNKS = 60
/** Under faults a chunk needs more attempts than usual. */
const RETRIES = 20

async function runChaosCommand(command: ChaosCommand): Promise<number> {
  const options = chaosOptions(command)
  checkSize(
    options.workers,
    Object.values(options.cast).reduce((sum, count) => sum + count, 0)
  )
  const isSample = runsSample(command)
  if (command.keep !== undefined && (await readdir(command.keep).catch(() => [])).length > 0)
    throw new NightshiftError('NS_E_USAGE', `${command.keep} is not empty`, {
      remedy: 'name a directory that is empty or does not exist'
    })
  const stop = new AbortController()
  const onSignal = (): void => {
    // Nodes exit with their parent.
    if (stop.signal.aborted) process.exit(130)
    say('stopping: the cluster is taken down')
    stop.abort()
  }
  process.on('SIGINT', onSignal)
  process.on('SIGTERM', onSignal)
  await warnIfUnsandboxed(TERMINAL)
  const files = await throwAwayDirectory()
  const progress = new JobProgress()
  try {
    const job = await prepareJob(TERMINAL, {
      retries: RETRIES,
      runsHere: true,
      ...command,
      ...(isSample
        ? await writeSampleJob(files, command.chunks ?? SAMPLE_CHUNKS)
        : await rereadableInput(command, files))
    })
    if (!isSample) await approveForCluster(TERMINAL, [job.app, job.partitioner, job.assembler])
    const prepare: PrepareRequest = async (api, signal) => (await uploadJob(TERMINAL, api, job, signal)) as Request
    const report = await runChaos(
      {
        options,
        prepare,
        keep: command.keep,
        onPhase: text => progress.say(text),
        onJob: view => progress.show(view),
        onFault: fault => progress.say(`  ${faultText(fault)}`)
      },
      stop.signal
    )
    progress.done()
    const verdict = verdictOf(report)
    if (command.output === 'json') printJson({ ...report, verdict })
    else printReport(report, verdict, command.keep)
    return EXIT_CODES[verdict.end]
  } finally {
    progress.done()
    process.off('SIGINT', onSignal)
    process.off('SIGTERM', onSignal)
    await rm(files, { recursive: true, force: true })
  }
}

/**
 * Whether to run the built-in job, i.e. no app is given.
 * @throws NS_E_USAGE for options that do not apply to the job
 */
function runsSample({ app, template, partitioner, assembler, input, param, chunks }: ChaosCommand): boolean {
  const isSample = app === undefined && template === undefined
  if (isSample && [partitioner, assembler, input, param].some(given => given !== undefined))
    throw new NightshiftError('NS_E_USAGE', 'the job names no app', {
      remedy: 'name it with --app, or leave out what describes its job: then a built-in one runs'
    })
  if (!isSample && chunks !== undefined)
    throw new NightshiftError('NS_E_USAGE', '--chunks is for the built-in job', {
      remedy: 'leave it out: the partitioner of your job decides how many chunks there are'
    })
  return isSample
}

/** Buffers stdin in a file, because the job runs several times. */
async function rereadableInput({ input }: ChaosCommand, dir: string): Promise<{ readonly input?: string }> {
  if (input !== '-') return {}
  const file = join(dir, 'stdin')
  await pipeline(process.stdin, createWriteStream(file))
  return { input: file }
}

const FAULT_TEXT: Readonly<Record<InjectedFault['kind'], string>> = {
  kill: 'is killed',
  freeze: 'is frozen',
  partition: 'is cut off',
  death: 'has died'
}

function faultText({ atMs, node, kind, lastsMs, directions = [] }: InjectedFault): string {
  const time = kind === 'death' ? ' and is started again' : ` for ${(lastsMs / 1000).toFixed(1)} s`
  const [direction, ...others] = directions
  const directionNote =
    direction === undefined || others.length > 0 ? '' : direction === 'forth' ? ', outbound only' : ', inbound only'
  return `${(atMs / 1000).toFixed(1)} s: ${node} ${FAULT_TEXT[kind]}${time}${directionNote}`
}

function printReport(report: ChaosReport, verdict: ChaosVerdict, keep: string | undefined): void {
  const { job, comparison, ledger, time, seed, coordinator } = report
  print('')
  printRows('table', 'workers', report.workers, {
    worker: row => row.name,
    behaviour: row => row.behaviour,
    run: row => String(row.run),
    verified: row => String(row.verified),
    rejected: row => String(row.rejected),
    lost: row => String(row.lost),
    strikes: row => (row.banned ? `${row.strikes}, banned` : String(row.strikes)),
    paid: row => `${row.paid} BYC`,
    suffered
  })
  print('')
  if (job !== undefined) {
    const took = time.ms > 0 ? ` in ${formatDuration(time.ms)}` : ''
    print(`job          ${job.state.toLowerCase()}, ${job.chunks.done} of ${job.chunks.total} chunks${took}`)
    print(`cost         ${job.executions} executions, ${job.verification.overhead} per chunk; ${job.cost} BYC`)
  }
  const kills = coordinator.kills === 0 ? '' : `; was killed ${counted(coordinator.kills, 'time')}`
  print(`coordinator  ran ${counted(coordinator.run, 'chunk')} itself to check results${kills}`)
  if (comparison !== undefined) {
    const { wrong, compared, sameOutput } = comparison
    const output = sameOutput === undefined ? '' : sameOutput ? '; the output is the same' : '; THE OUTPUT DIFFERS'
    print(
      `wrong        ${counted(wrong.length, 'wrong result')} accepted; ` +
        `${compared} of ${job?.chunks.total ?? 0} chunks compared with reference runs${output}`
    )
  }
  print(
    ledger.problems.length === 0
      ? `ledger       ${ledger.issued} BYC issued, ${ledger.entries} entries: the sum of all accounts is 0, ` +
          "escrow is empty, every worker's receipts say what the ledger says"
      : 'ledger       DOES NOT BALANCE, see below'
  )
  print('')
  if (verdict.end === 'right') print(colours.green('everything is as it should be'))
  for (const reason of verdict.reasons) print(colours.red(reason))
  say(`  the same faults again: --seed ${seed}`)
  if (keep !== undefined) say(`  logs and data of every node: ${keep}`)
  else if (verdict.end !== 'right') say('  to look at logs and data of every node: add --keep DIR')
}

function suffered({ suffered: { kills, freezes, partitions, resets, deaths } }: WorkerRow): string {
  const counts = { kill: kills, freeze: freezes, partition: partitions, reset: resets, death: deaths }
  return Object.entries(counts)
    .filter(([, count]) => count > 0)
    .map(([noun, count]) => counted(count, noun))
    .join(', ')
}
