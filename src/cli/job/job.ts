import { type Command, Option } from 'commander'
import type { Nightshift } from '../../sdk/client/nightshift.ts'
import { followLogs } from '../../sdk/client/follow.ts'
import type { LogLine } from '../../coordinator/io/job-logs.ts'
import type { AttemptView } from '../../coordinator/access/chunks.ts'
import type { Incident } from '../../coordinator/state.ts'
import { ABORT_AFTER } from '../../model/job.ts'
import type { JobView } from '../../model/job-view.ts'
import { queryOf, noteCoordinatorOffline } from '../connection.ts'
import { findCoordinator } from '../../sdk/client/connect.ts'
import {
  coordinatorCommands,
  integerInRange,
  lazyAction,
  numberIn,
  parseDurationOption,
  parseNonNegativeInt,
  repeatable,
  type Run,
  withOutput,
  overwriteOption
} from '../options.ts'
import { colours, type CommandOptions, escapeControls, print, printJson, printRows, say } from '../output.ts'
import { formatBytes, formatDuration, formatTime, present, roundedAmount } from '../../util/format.ts'
import { attemptStateOf, attemptStateText, jobStatusText, counted, shortPeer } from '../../model/labels.ts'
import { withAssets, withJobOptions, withReuse, withSettings } from './job-options.ts'
import { abort, pause, resume, retry, type RetryCommand, update } from './job-control.ts'
import { findMapJob, hasRecording } from './map-jobs.ts'
import { historyText } from '../../model/job-history.ts'
import { JobDirectory } from '../../commands/client/jobs/job-directory.ts'
import { lostTimeText } from './lost-time.ts'
import { reuseLines } from '../../model/reuse.ts'
import { withLocalPaths } from '../../sdk/jobs/local-paths.ts'
import { type Dispute } from '../../model/comparison.ts'
import { checkRows } from '../../model/coverage.ts'
import { describeDifference } from '../../model/difference-text.ts'
import { progressText } from '../../model/open-job.ts'

/** Bounded by the maximum setTimeout delay. */
const SECONDS = numberIn(0, 2_147_483)

export function define(job: Command, run: Run): void {
  const command = coordinatorCommands(job)
  // copied before the program removes relative entries from its own PATH
  const env = { ...process.env }
  withReuse(withJobOptions(command('run', 'run a job and wait for its result')))
    .option('--out <dir|address>', 'output directory, or an s3://, gs:// or az:// URL; default job-<id>/outputs')
    .option('--after <job>', 'start once this job has completed, repeatable', repeatable)
    .option('--local-cluster <n>', 'start a coordinator and N workers just for this job', integerInRange(1, 64))
    .option('--detach', 'do not wait')
    .option('--id-only', 'print the id and do not wait')
    .option('--timeout <s>', 'stop waiting after this long; a submitted job keeps running', SECONDS)
    .option('--placement-timeout <s>', 'stop waiting when the job has been stalled this long', SECONDS)
    .action(run(lazyAction(async () => (await import('./job-run.ts')).runJob)))
  command('wait <id>', 'wait for a job to finish; exit code 0 only if it has a result')
    .option('--out <dir>', 'download the result to this directory')
    .addOption(overwriteOption())
    .option('--timeout <s>', 'stop waiting after this long; the job keeps running', SECONDS)
    .action(run(lazyAction(async () => (await import('./job-attach.ts')).waitForAnyJob)))
  command('attach [id]', "follow a job's output and progress, and exit with its status; default: the latest map")
    .option('--timeout <s>', 'stop following after this long; the job keeps running', SECONDS)
    .action(run(lazyAction(async () => (await import('./job-attach.ts')).attachToJob)))
  withReuse(
    withJobOptions(command('plan', 'estimate cost and time from live offers; exit code 5 if the job cannot be placed'))
  )
    .option('--out <address>', 'the destination, which --direct needs')
    .option(
      '--chunks <n>',
      'chunk count to assume for a custom partitioner, which a plan does not run',
      integerInRange(1, 1_000_000)
    )
    .option('--explain', "show each worker's cost breakdown, or why it does not match")
    .action(run(lazyAction(async () => (await import('./job-explain.ts')).planJob)))
  command('list', 'list jobs, newest first')
    .option('--limit <n>', 'maximum number of rows', integerInRange(1, Number.MAX_SAFE_INTEGER), 50)
    .option('--size', 'show disk usage on the coordinator')
    .action(run(list))
  command('describe <id>', 'show details of a job').action(run(describe))
  command('explain <id>', "explain a job's waiting, placement, time and cost").action(
    run(lazyAction(async () => (await import('./job-explain.ts')).printExplanation))
  )
  command('tasks <id>', "list a job's attempts by chunk")
    .option('--limit <n>', 'maximum number of rows', integerInRange(1, 10_000), 100)
    .option('--offset <n>', 'number of rows to skip', parseNonNegativeInt, 0)
    .option('--state <state>', 'filter by state')
    .action(run(tasks))
  command('logs <id>', 'print task logs')
    .option('--chunk <n>', 'filter by chunk', parseNonNegativeInt)
    .option('-f, --follow', 'stream logs until the job ends')
    .action(run(logs))
  command('get <id>', "download a job's output, logs and receipt, or a single chunk")
    .option('--out <dir>', 'default job-<id>, for a chunk job-<id>/chunk-<n>')
    .addOption(overwriteOption())
    .option('--chunk <n>', 'the result and the logs of this chunk', parseNonNegativeInt)
    .addOption(
      new Option('--partial', 'what is finished so far, in any state, and which chunks are missing').conflicts('chunk')
    )
    .option('--input', 'with --chunk: download its input (data.bin) and parameters')
    .action(run(lazyAction(async () => (await import('./job-get.ts')).getJob)))
  const feed = async () => await import('./job-feed.ts')
  command('add <id> <file...>', 'add a chunk to an open job for each file, whose name is its key')
    .option('--check', "never accept these results on a worker's reputation alone")
    .option('--hidden', 'also send hidden files to untrusted workers')
    .option('--no-hidden', 'leave them out instead')
    .action(run(lazyAction(async () => (await feed()).addFiles)))
  command('results <id>', 'print accepted results, revocations and failed chunks as NDJSON')
    .option('-f, --follow', 'wait for more until the job ends')
    .option('--cursor <n>', 'start after the line that had this cursor', parseNonNegativeInt)
    .option('--new', 'for an open job: start after what was consumed')
    .option('--out <dir>', "save each result in chunk-<n> of this directory, before the result's line is printed")
    .addOption(overwriteOption())
    .option('--consume', 'with --out: print only what is new, and let the coordinator release what is saved')
    .action(run(lazyAction(async () => (await import('./job-results.ts')).printResults)))
  command('consume <id>', 'let the coordinator release the results of an open job that you have dealt with')
    .argument('<cursor>', 'that of the last such line of "job results"', parseNonNegativeInt)
    .action(run(lazyAction(async () => (await import('./job-results.ts')).consumeResults)))
  command('close <id>', 'tell an open job that no more chunks come').action(
    run(lazyAction(async () => (await feed()).closeOpenJob))
  )
  command('finish <id>', 'start nothing new, and complete the job with what is computed')
    .addOption(
      new Option(
        '--after <what>',
        'runs: let running tasks finish; results: wait for no check; default checks'
      ).choices(ABORT_AFTER)
    )
    .action(run(lazyAction(async () => (await feed()).finishEarly)))
  withAssets(
    withSettings(command('update <id>', 'change the settings of an unfinished job')),
    'run the chunks that have not begun with this asset'
  )
    .option('--app <dir|tag>', 'run the chunks that have not begun with this app')
    .option('--hidden', "also send the app's hidden files to untrusted workers")
    .option('--no-hidden', 'leave them out instead')
    .action(run(update))
  command('pause <id>', 'let running work finish, and start nothing new').action(run(pause))
  command('resume <id>', 'continue a paused job').action(run(resume))
  command('abort <id>', 'cancel a job and release its unspent budget; its accepted results are kept').action(run(abort))
  command('remove [id...]', 'delete finished jobs with their input, output and logs; ledger entries are kept')
    .option('--older-than <time>', 'select jobs that ended at least this long ago, like 30d', parseDurationOption)
    .addOption(new Option('--state <state>', 'select jobs in this state').choices(['completed', 'failed', 'cancelled']))
    .option('--user <id>', 'with --older-than or --state: the job owner; default: you')
    .action(run(lazyAction(async () => (await import('./job-remove.ts')).removeJobs)))
  withAssets(
    withSettings(command('retry <id>', 'continue a failed, aborted or partial job; only what is missing runs')),
    'use this asset; completed chunks are kept'
  )
    .option('--app <dir|tag>', 'use this fixed app; completed chunks are kept')
    .option('--assembler <name>', 'join the results with this built-in assembler')
    .option('--param <assembler.key=value>', 'change an assembler parameter; null restores its default', repeatable)
    .option('--hidden', "also send the app's hidden files to untrusted workers")
    .option('--no-hidden', 'leave them out instead')
    .option('--out <dir>', 'download the result to this directory')
    .option('--timeout <s>', 'stop waiting after this long; the job keeps running', SECONDS)
    .option('--detach', 'do not wait')
    .action(run(async (id: string, options: RetryCommand) => await retry(id, options, env)))
  withOutput(job.command('continue <id>', { hidden: true }))
    .description('be the process of a detached map')
    .action(run(async (id: string) => await (await import('../map/continue.ts')).continueMapJob(id, env)))
  job
    .command('steps <name>', { hidden: true })
    .description('run the commands that a workflow engine sends')
    .action(run(async (name: string) => await (await import('./job-steps.ts')).serveSteps(name, env)))
  withOutput(job.command('prepare', { hidden: true }))
    .description('upload the directories of a job for a client in another language')
    .action(run(lazyAction(async () => (await import('./job-prepare.ts')).printPreparedJob)))
}

async function list(command: CommandOptions & { readonly limit: number; readonly size?: boolean }): Promise<void> {
  const client = await findCoordinator(command.data)
  const jobs = await client.jobs.list({ limit: command.limit, sizes: command.size === true })
  printRows(command.output, 'jobs', jobs, {
    id: job => job.id,
    ...(jobs.some(({ user }) => user !== jobs[0]?.user) ? { user: (job: JobView) => job.user } : {}),
    name: job => job.name,
    state: job => jobStatusText(job),
    chunks: ({ chunks, open }) =>
      open?.isClosed === false ? `${chunks.done} so far` : `${chunks.done}/${chunks.total}`,
    priority: job => String(job.priority),
    cost: job => `${roundedAmount(job.cost)} BYC`,
    ...(command.size === true ? { size: (job: JobView) => formatBytes(job.bytes ?? 0) } : {}),
    created: job => formatTime(job.createdAt)
  })
  if (command.output !== 'json') warnOfExpiringJobs(jobs)
}

/** How long before automatic removal the owner is warned. */
const EXPIRY_WARNING_MS = 3 * 86_400_000

function warnOfExpiringJobs(jobs: readonly JobView[]): void {
  const soon = jobs.filter(({ removedAt = Infinity }) => removedAt - Date.now() < EXPIRY_WARNING_MS)
  const [first] = soon.sort((a, b) => (a.removedAt ?? 0) - (b.removedAt ?? 0))
  if (first?.removedAt === undefined) return
  say(
    `${counted(soon.length, 'job')} will be removed within three days, with all output: the first is ${first.id}, ` +
      `on ${formatTime(first.removedAt)}; "nightshift job get" fetches what you want to keep`
  )
}

async function describe(id: string, command: CommandOptions): Promise<void> {
  const client = await findCoordinator(command.data)
  const job = await client.jobs.get(id)
  if (command.output === 'json') {
    printJson(job)
    return
  }
  const { chunks, error, receipt } = job
  const rows: readonly (readonly [name: string, value: string | undefined])[] = [
    ['job', `${job.id}  ${job.name}`],
    ['state', jobStatusText(job) + (job.reason === undefined ? '' : `: ${job.reason.text}`)],
    ['after', job.after?.join(', ')],
    ['input', job.inputFrom === undefined ? undefined : `the output of ${job.inputFrom}`],
    ...(job.reuse === undefined ? [] : reuseLines(job.reuse)).map(text => ['reuse', text] as const),
    ['blocks', `${job.partitioner} → ${job.app} → ${job.assembler}`],
    ['earlier app', job.earlierApps?.join(', ')],
    ['open', job.open?.isClosed === false ? `${progressText(job)}; ${job.open.wanted} more chunks wanted` : undefined],
    ['found', job.found === undefined ? undefined : `in chunk ${job.found}`],
    ['chunks', `${chunks.done} done, ${chunks.active} active, ${chunks.failed} failed, ${chunks.total} in all`],
    ...checkRows(job.verification, job.chunks.done),
    ['confidence', confidenceOf(job)],
    ['checks', checksText(job)],
    ['differed', differencesText(job)],
    ...(job.verification.differences ?? []).map(dispute => ['dispute', disputeText(dispute)] as const),
    ...job.warnings.map(text => ['warning', text] as const),
    ...(job.lost ?? []).map(entry => ['recomputed', lostTimeText(entry)] as const),
    ['cost', `${roundedAmount(job.cost)} of at most ${roundedAmount(job.budget)} BYC`],
    ['receipt', receipt && `${receipt.sha256}, ${formatBytes(receipt.size)}; nightshift job get ${job.id}`],
    ...(job.history ?? []).map(entry => ['history', `${formatTime(entry.at)}  ${historyText(entry)}`] as const),
    ['took', formatDuration((job.endedAt ?? Date.now()) - job.createdAt)],
    ['kept until', job.removedAt === undefined ? undefined : formatTime(job.removedAt)],
    ['error', error === undefined ? undefined : `${error.code}: ${error.message}`],
    ['what to do', error?.remedy && withLocalPaths(job.id, error.remedy)],
    ['wrong', await strikesOf(client, job.id)]
  ]
  for (const [name, value] of rows) if (value !== undefined) print(`${colours.dim(name.padEnd(11))} ${value}`)
}

function checksText({ executions, referenceRuns, verification: { overhead, checks } }: JobView): string {
  return present(
    `${counted(executions, 'run')}, ${overhead} for each result`,
    checks.comparisons > 0 && `${counted(checks.comparisons, 'chunk')} compared between machines`,
    checks.audits > 0 && `${counted(checks.audits, 'result')} audited at random`,
    referenceRuns > 0 && `${counted(referenceRuns, 'reference run')} on the coordinator`
  ).join('; ')
}

/** Undefined while all results agree. */
function differencesText({ disputes, strikes, verification: { checks } }: JobView): string | undefined {
  const parts = present(
    disputes > 0 && `the results of ${counted(disputes, 'chunk')}`,
    strikes > 0 && `${counted(strikes, 'result')} found wrong`,
    checks.revoked > 0 && `${counted(checks.revoked, 'result')} withdrawn, because their worker was wrong elsewhere`
  )
  return parts.length === 0 ? undefined : parts.join('; ')
}

function disputeText({ chunk, machines, first, largest }: Dispute): string {
  const [earliest, worst] = [describeDifference(first), describeDifference(largest)]
  return `chunk ${chunk}, ${machines.join(' and ')}: ${worst}${earliest === worst ? '' : `; first at ${earliest}`}`
}

/** Confidence is 100% minus the mean probability that a verified result is wrong. */
function confidenceOf({ replicas, verification }: JobView): string {
  const { confidence, isSampled, achieved, trust, plausibleOnly } = verification
  if (plausibleOnly === true) return `none: results are only plausible, trust ${trust}`
  let asked = 'every untrusted result is checked'
  if (isSampled === true) asked = `${confidence} % asked for`
  if (replicas !== undefined) asked = `${replicas} must agree`
  if (achieved === 0) return `not verified, ${asked}, trust ${trust}`
  return `${achieved === undefined ? 'none reached yet' : `${achieved} % in the long run`}, ${asked}, trust ${trust}`
}

async function strikesOf(client: Nightshift, jobId: string): Promise<string | undefined> {
  const { incidents } = await client.get<{ incidents: readonly Incident[] }>('/v1/computing/incidents')
  const strikes = incidents.filter(incident => incident.jobId === jobId)
  if (strikes.length === 0) return undefined
  const workers = new Set(strikes.map(({ worker }) => shortPeer(worker)))
  const proven = strikes.filter(({ evidence }) => evidence !== undefined).length
  return (
    `${[...workers].join(', ')}: ` +
    `${counted(strikes.length, 'wrong result')}, ${proven} with evidence (nightshift node describe)`
  )
}

async function tasks(
  id: string,
  command: CommandOptions & { readonly limit: number; readonly offset: number; readonly state?: string }
): Promise<void> {
  const { limit, offset } = command
  const state = command.state === undefined ? undefined : attemptStateOf(command.state)
  const client = await findCoordinator(command.data)
  const { tasks: page, total } = await client.get<{ readonly tasks: readonly AttemptView[]; readonly total: number }>(
    `/v1/computing/jobs/${id}/tasks?${queryOf({ limit, offset, state })}`
  )
  printRows(command.output, 'tasks', page, {
    chunk: task => String(task.chunk),
    attempt: task => String(task.epoch),
    worker: task => shortPeer(task.worker),
    state: task => attemptStateText(task.state),
    price: task => `${roundedAmount(task.price)} BYC`,
    time: ({ usage }) => (usage === undefined ? '' : `${(usage.wallMs / 1000).toFixed(2)} s`),
    cpu: ({ usage }) => (usage === undefined ? '' : `${(usage.cpuMs / 1000).toFixed(2)} s`),
    memory: ({ usage }) => (usage === undefined ? '' : formatBytes(usage.peakMemoryBytes)),
    input: task => task.inputPath ?? '',
    why: task => task.reason?.text ?? ''
  })
  const end = offset + page.length
  if (end < total)
    say(`${offset + 1} to ${end} of ${total} tasks; the next ones: --offset ${end}, or more at once: --limit N`)
}

async function logs(
  id: string,
  command: CommandOptions & { readonly chunk?: number; readonly follow?: boolean }
): Promise<void> {
  const local = JobDirectory.find(id)
  if (local !== undefined && hasRecording(local) && (await findMapJob(local, command.data)) === undefined) {
    const { attachToJob, printRecording } = await import('./job-attach.ts')
    await (command.follow === true ? attachToJob(id, command) : printRecording(local))
    return
  }
  const client = await findCoordinator(command.data)
  const path = `/v1/computing/jobs/${id}/logs?${queryOf({ chunk: command.chunk, follow: command.follow })}`
  const lines =
    command.follow === true
      ? followLogs<LogLine>(path, { connect: client.reconnect, onAway: noteCoordinatorOffline })
      : client.lines<LogLine>(path)
  for await (const line of lines) {
    if (command.output === 'json') printJson(line)
    else (line.stream === 'stderr' ? process.stderr : process.stdout).write(withSource(line))
  }
}

/** Prefixes each log line with its chunk, attempt and worker. */
function withSource({ chunk, epoch, worker, text }: LogLine): string {
  const name = chunk === -1 ? 'partitioner' : chunk === -2 ? 'assembler' : `${chunk}/${epoch} ${shortPeer(worker)}`
  const source = escapeControls(name)
  return text
    .split('\n')
    .filter((line, i, all) => i < all.length - 1 || line !== '')
    .map(line => `${colours.dim(source)}  ${escapeControls(line)}\n`)
    .join('')
}
