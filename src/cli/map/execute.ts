import { constants } from 'node:os'
import { resolve } from 'node:path'
import { makeDirectories } from '../../fs/make-directories.ts'
import { syncFileSystems } from '../../fs/sync.ts'
import { errorMessage, NightshiftError } from '../../model/errors.ts'
import type { Nightshift } from '../../sdk/client/nightshift.ts'
import { haltedSuccessfully } from '../../commands/client/halt.ts'
import { Joblog } from '../../commands/client/joblog.ts'
import { type CommandPlan, planCommands } from '../../commands/client/run.ts'
import { withCommandCluster } from '../../sdk/command-target.ts'
import type { CommandOutcome, CommandRequest } from '../../commands/client/types.ts'
import { type MappedCommand, programOf } from '../../commands/client/template/expand.ts'
import { noteCoordinatorOffline } from '../connection.ts'
import { EXIT, printError, say } from '../output.ts'
import { TERMINAL } from '../terminal.ts'
import type { MapJob } from './map-job.ts'
import type { MapOptions } from './options.ts'
import { Printer } from './printing.ts'
import { type Progress, ProgressDisplay } from './progress.ts'
import { printSummary, type Report } from './summary.ts'
import { KeepAwake } from '../../node/keep-awake.ts'

const NOTHING_RAN: Report = {
  total: 0,
  succeeded: 0,
  failed: [],
  filesWritten: 0,
  notices: [],
  elapsedMs: 0,
  causes: new Map()
}

/** What a job stores of its command line, besides the request. */
export interface MapSettings {
  /** the words after `map` */
  readonly typed: readonly string[]
  readonly options: MapOptions
}

export interface Call extends MapSettings {
  readonly request: CommandRequest<MappedCommand>
  readonly job: MapJob
  /** aborts with the error when output can no longer be written */
  readonly output: AbortSignal
  /** aborts on Ctrl-C */
  readonly stop?: AbortSignal
}

/** Other commands exit at once on a closed pipe. This one has a job to cancel, so it gets a signal. */
export function watchOutput(): AbortSignal {
  const output = new AbortController()
  for (const stream of [process.stdout, process.stderr])
    stream.removeAllListeners('error').on('error', error => output.abort(error))
  return output.signal
}

/** The exit status after a closed pipe. Throws any other error. */
export function closedPipeStatus(error: unknown, output: AbortSignal): number {
  const cause: unknown = output.reason ?? error
  if ((cause as NodeJS.ErrnoException).code === 'EPIPE') return 128 + constants.signals.SIGPIPE
  throw cause
}

/**
 * Runs what is left of a job, prints its output and summary, and returns the exit code.
 * @param connect resolves to undefined for a cluster that is started for this call
 */
export async function execute(call: Call, connect: () => Promise<Nightshift | undefined>): Promise<number> {
  const { request, job, options, typed } = call
  const { mode } = job.record
  const plan = request.commands.length === 0 ? undefined : await planCommands({ ...request, job: job.run }, mode)
  if (plan === undefined)
    say(options.retryFailed === true ? 'no command has failed' : 'the input is empty: nothing to run')
  else if (plan.skipped > 0) say(`${plan.skipped} of ${request.commands.length} are done already`)
  if (plan !== undefined && plan.pending.length < plan.total)
    say(`job ${job.record.id} continues with ${plan.pending.length} of ${plan.total} commands`)
  for (const notice of plan?.notices ?? []) say(notice)
  if (plan === undefined || plan.total === 0) {
    await printSummary(NOTHING_RAN, options.output, typed)
    return EXIT.done
  }
  const signal = AbortSignal.any([call.stop, job.signal].filter(given => given !== undefined))
  let hasBegun = false
  const run = async (client: Nightshift): Promise<number> => {
    hasBegun = true
    return await runPlan(client, plan, call, signal)
  }
  try {
    const client = await connect()
    if (client !== undefined) return await run(client)
    return await withCommandCluster(TERMINAL, { mode, jobs: request.jobs, signal, onTeardownError: printError }, run)
  } catch (error) {
    if (hasBegun || !job.signal.aborted) throw error
    await plan.settle()
    say(`job ${job.record.id} was aborted`)
    return EXIT.jobFailed
  }
}

async function runPlan(
  client: Nightshift,
  plan: CommandPlan<MappedCommand>,
  { typed, options, request, job, output }: Call,
  signal: AbortSignal
): Promise<number> {
  if (options.results !== undefined) makeResultsDirectory(options.results)
  const joblog = options.joblog === undefined ? undefined : new Joblog(options.joblog)
  const { id, isDetached } = job.record
  const name = programOf(request.template)
  const progress: Progress = { name, total: plan.total, succeeded: 0, failed: 0, startedAt: Date.now(), earlier: 0 }
  job.progress = progress
  const display = isDetached ? undefined : new ProgressDisplay(() => progress)
  const printer = new Printer(options, isMidLine => display?.clear(isMidLine), job.writeOutput)
  const count = ({ exitCode }: CommandOutcome): void => {
    progress[exitCode === 0 ? 'succeeded' : 'failed']++
  }
  const isLive = options.lineBuffer === true && options.output !== 'json'
  const awake = new KeepAwake('A map is running')
  const summary = await plan
    .run(client, {
      signal: AbortSignal.any([signal, output]),
      order: isLive ? 'completion' : 'input',
      onEarlier: async outcome => {
        count(outcome)
        progress.earlier++
        await printer.noteEarlier(outcome)
      },
      onAdded: () => {
        progress.total = plan.total
      },
      onOutcome: async outcome => {
        await printer.print(outcome)
        job.delivered(outcome.command.seq)
      },
      onDelivered: async () => {
        if (options.results !== undefined) await syncFileSystems([resolve(options.results)])
        joblog?.sync()
        job.syncOutput()
      },
      onLiveOutput: isLive ? live => printer.showLive(live) : undefined,
      onEnded: outcome => {
        count(outcome)
        joblog?.add(outcome)
      },
      onStatus: ({ waiting }) => {
        progress.waiting = waiting
        if (progress.isAccepted === true) return
        progress.isAccepted = true
        job.publishProgress()
      },
      onNotice: text => {
        display?.clear()
        say(text)
      },
      onAway: error => {
        display?.clear()
        progress.waiting = 'waiting for the coordinator'
        if (isDetached) say(`${error.message}; waiting until it is back`)
        else noteCoordinatorOffline(error)
      },
      provideImage: async (image, recipeDir, aborted) => {
        const { provideImage } = await import('../image.ts')
        // it shows its own progress
        display?.clear(true)
        await provideImage(client, image, recipeDir, aborted)
        display?.clear()
      }
    })
    .finally(() => {
      awake.close()
      display?.close()
      joblog?.close()
    })
  output.throwIfAborted()
  const { total } = plan
  const notices = job.signal.aborted ? [...new Set([...summary.notices, `job ${id} was aborted`])] : summary.notices
  const elapsedMs = Date.now() - (isDetached ? job.record.startedAt : progress.startedAt)
  const report = { ...summary, notices, total, elapsedMs, causes: printer.causes }
  await printSummary(report, options.output, typed, isDetached ? id : undefined)
  const isComplete = summary.succeeded === total && !plan.isInputOpen
  return isComplete || haltedSuccessfully(options.halt, progress) ? EXIT.done : EXIT.jobFailed
}

function makeResultsDirectory(path: string): void {
  try {
    makeDirectories(path)
  } catch (cause) {
    throw new NightshiftError('NS_E_USAGE', `cannot create the directory of --results: ${errorMessage(cause)}`, {
      remedy: 'name a directory that you can write to',
      cause
    })
  }
}
