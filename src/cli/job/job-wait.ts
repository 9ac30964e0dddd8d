import { mkdir, stat } from 'node:fs/promises'
import { resolve } from 'node:path'
import { findCoordinator } from '../../sdk/client/connect.ts'
import { followJob } from '../../sdk/client/follow.ts'
import type { Nightshift } from '../../sdk/client/nightshift.ts'
import type { AttemptView } from '../../coordinator/access/chunks.ts'
import type { JobView } from '../../model/job.ts'
import { counted } from '../../model/labels.ts'
import { coordinatorOfflineText } from '../connection.ts'
import { quoted } from '../../sdk/template/shell-line.ts'
import { type CommandOptions, EXIT, print, printJson, say } from '../output.ts'
import { roundedAmount } from '../../util/format.ts'
import { saveInput, saveReceipt } from '../../sdk/results/job-files.ts'
import { WaitController } from '../wait-controller.ts'
import { JobProgress } from './job-progress.ts'
import { TERMINAL } from '../terminal.ts'
import { saveResult } from '../../sdk/results/result-directory.ts'

export interface WaitCommand extends CommandOptions {
  readonly out?: string
  /** address to which the coordinator copies the output */
  readonly sentTo?: string
  /** overall timeout in seconds */
  readonly timeout?: number
  /** timeout in seconds while the job is stalled */
  readonly placementTimeout?: number
  /** another command runs this one and prints the result */
  readonly isStep?: boolean
}

/** A submitted job that a command waits for. */
export interface AwaitedJob {
  /** last known state */
  job: JobView
  readonly connect: () => Promise<Nightshift>
  readonly command: WaitCommand
  readonly leaving: WaitController
  /** the job runs on a temporary cluster that stops with the command */
  readonly isLocal: boolean
  /** app directory, if given */
  readonly appFolder?: string
}

/** `nightshift job wait`: reattaches to a job. With `--out`, downloads its result like `job run`. */
export async function waitForJob(id: string, command: WaitCommand): Promise<number> {
  const leaving = new WaitController(command.timeout)
  try {
    const client = await findCoordinator(command.data)
    const job = await client.jobs.get(id)
    return await waitForResult({ job, connect: client.reconnect, command, leaving, isLocal: false })
  } finally {
    leaving.close()
  }
}

/** Waits until the job has ended and fetches its result. Only a job with a result gives exit code 0. */
export async function waitForResult(waiting: AwaitedJob): Promise<number> {
  const { leaving } = waiting
  try {
    await follow(waiting)
    if (waiting.job.state === 'COMPLETED') return await deliver(waiting)
    return failed(waiting, await withDebugRemedy(waiting), EXIT.jobFailed)
  } catch (error) {
    if (!leaving.signal.aborted) throw error
    return reportDetached(waiting)
  }
}

/** Shows the job until it has ended. */
async function follow(waiting: AwaitedJob): Promise<void> {
  const { job, connect, command, leaving } = waiting
  const progress = new JobProgress()
  const warned = new Set<string>()
  let cancelTimer: (() => void) | undefined
  const following = {
    connect,
    signal: leaving.signal,
    onAway: ({ message }: Error) => progress.say(coordinatorOfflineText(message)),
    onBack: () => progress.say('the coordinator is back')
  }
  try {
    for await (const view of followJob(job.id, following)) {
      // Keep our id: it is printed in commands to copy, and the coordinator may be untrusted.
      waiting.job = { ...view, id: job.id }
      progress.show(view)
      // other warnings contain counts that change until the end
      for (const warning of view.verification.suspect ? view.warnings : []) {
        if (!warned.has(warning)) progress.say(`warning: ${warning}`)
        warned.add(warning)
      }
      if (view.state !== 'STALLED') {
        cancelTimer?.()
        cancelTimer = undefined
      } else if (command.placementTimeout !== undefined)
        cancelTimer ??= leaving.after(command.placementTimeout, 'stalled')
    }
  } finally {
    cancelTimer?.()
    progress.done()
  }
  for (const warning of waiting.job.warnings) if (!warned.has(warning)) say(`warning: ${warning}`)
}

async function deliver({ job, connect, command, leaving, isLocal }: AwaitedJob): Promise<number> {
  const { out, sentTo, output } = command
  if (out === undefined) {
    if (output === 'json') printReport(job, sentTo)
    else if (sentTo !== undefined) print(`done: ${counted(job.outputs, 'file')} at ${sentTo}, ${costText(job)}`)
    else
      print(`job ${job.id} is completed, for ${roundedAmount(job.cost)} BYC; its result: nightshift job get ${job.id}`)
    return EXIT.done
  }
  const client = await connect()
  const files = await saveResult(TERMINAL, client, job.id, out, leaving.signal)
  if (command.isStep === true) return EXIT.done
  // Only a temporary cluster's receipt must be saved now; others can be fetched later.
  const receipt = isLocal ? `${out}.receipt.json` : undefined
  // The receipt lists parameters and file names, so it inherits the permissions of the output directory.
  if (receipt !== undefined)
    await saveReceipt(TERMINAL, client, job.id, receipt, leaving.signal, (await stat(resolve(out))).mode & 0o666)
  if (output === 'json') printReport(job, out)
  else {
    print(`done: ${counted(files.length, 'file')} in ${out}, ${costText(job)}`)
    if (receipt === undefined) sayNextCommands(job)
    else say(`  its receipt: nightshift receipt verify ${receipt} --outputs ${out}`)
  }
  return EXIT.done
}

/** Reports why the command stopped waiting, and how to reattach. */
function reportDetached(waiting: AwaitedJob): number {
  const { job, command, leaving, isLocal } = waiting
  const { cause, exitCode } = leaving
  if (leaving.isStalled) {
    const error = {
      code:
        job.reason?.code === 'PURSE_EMPTY' || job.reason?.code === 'MONTHLY_LIMIT' ? 'NS_E_FUNDS' : 'NS_E_NOT_PLACED',
      message: `the job could not be placed: ${job.reason?.text ?? 'no reason is known'}`,
      remedy: placementRemedy(job)
    }
    return failed(waiting, { ...job, error }, exitCode)
  }
  if (isLocal) {
    const error = { code: 'NS_E_ABORTED', message: `${cause}: the job is ended, with the cluster it had for itself` }
    return failed(waiting, { ...job, state: 'CANCELLED', error }, exitCode)
  }
  if (command.output === 'json') printReport(job)
  const out = command.sentTo === undefined ? ` --out ${command.out ?? `job-${job.id}/outputs`}` : ''
  const data = command.data === undefined ? '' : ` --data ${command.data}`
  say(
    `${cause}; ${job.state === 'COMPLETED' ? 'the job has ended, but its result is not all here' : 'the job goes on'}`
  )
  say(`  nightshift job wait ${job.id}${out}${data}   resumes waiting`)
  if (job.state !== 'COMPLETED') say(`  nightshift job abort ${job.id}${data}   cancels it`)
  return exitCode
}

function costText({ cost, ownWork }: JobView): string {
  return cost === '0' && ownWork !== '0' ? 'on your own machines' : `for ${roundedAmount(cost)} BYC`
}

/** A submitted job cannot be changed, so a higher price takes a new job. */
function placementRemedy({ id, reason }: JobView): string {
  if (reason?.code === 'PURSE_EMPTY')
    return `"nightshift wallet topup AMOUNT", and it resumes automatically; or "nightshift job abort ${id}"`
  if (reason?.code === 'MONTHLY_LIMIT')
    return `have an administrator raise the limit, and it resumes automatically; or "nightshift job abort ${id}"`
  if (reason?.code === 'BUDGET_EXHAUSTED') return `"nightshift job abort ${id}", and submit it again with more --budget`
  return reason?.code === 'PRICE_TOO_HIGH'
    ? 'wait for cheaper workers, it resumes automatically; ' +
        `or "nightshift job abort ${id}", and submit it again with more --max-price`
    : `add what is missing and it resumes automatically; or "nightshift job abort ${id}"`
}

/** @param job with an error that says why there is no result */
function failed({ command, isLocal }: AwaitedJob, job: JobView, exitCode: number): number {
  if (command.output === 'json') printReport(job)
  say(`job ${job.id} ${job.state.toLowerCase()}`)
  if (job.error !== undefined) {
    say(`error ${job.error.code}: ${job.error.message}`)
    // Remedies need the coordinator, which is gone for a temporary cluster. The one from `withDebugRemedy` does not.
    const isWorthDialing = !isLocal || job.error.code === 'NS_E_CHUNK_FAILED'
    if (job.error.remedy !== undefined && isWorthDialing) say(`  what to do: ${job.error.remedy}`)
  }
  return exitCode
}

export function printReport(job: JobView, out?: string): void {
  printJson({
    ...summaryOf(job),
    out: out ?? null,
    ...(job.warnings.length === 0 ? {} : { warnings: job.warnings }),
    error: job.error
  })
}

export function summaryOf({ id, state, chunks: { total, done, failed: lost }, cost }: JobView) {
  return { id, state, chunks: { total, done, failed: lost }, out: null, cost }
}

export function sayNextCommands({ id }: JobView): void {
  say(`  nightshift job describe ${id}\n  nightshift job logs ${id}\n  nightshift job get ${id}`)
}

/**
 * Adds ready-to-run debugging commands to a failed job's remedy. On a temporary cluster, saves the failed chunk first.
 */
async function withDebugRemedy({ job, connect, isLocal, appFolder = 'DIR', leaving }: AwaitedJob): Promise<JobView> {
  const { error } = job
  if (error?.code !== 'NS_E_CHUNK_FAILED' || error.remedy === undefined) return job
  const dir = quoted(appFolder)
  if (!isLocal) return { ...job, error: { ...error, remedy: error.remedy.replaceAll(' DIR', () => ` ${dir}`) } }
  const client = await connect()
  const { tasks } = await client.get<{ tasks: readonly AttemptView[] }>(
    `/v1/computing/jobs/${job.id}/tasks?state=failed`
  )
  const lost = tasks.find(({ chunkState }) => chunkState === 'FAILED')
  if (lost === undefined) return { ...job, error: { code: error.code, message: error.message } }
  const chunk = await client.jobs.chunk(job.id, lost.chunk)
  // Keep this unrequested copy of the input private: others may be able to read the working directory.
  await mkdir(`job-${job.id}`, { recursive: true, mode: 0o700 })
  const { data, out } = await saveInput(TERMINAL, client, chunk, undefined, leaving.signal)
  const params = Object.entries(chunk.environment.params ?? {}).map(
    ([name, value]) => ` --param ${quoted(`${name}=${JSON.stringify(value)}`)}`
  )
  const remedy = [
    `chunk ${lost.chunk} is saved in ${out}; try the fixed app on it, then run the job again:`,
    `nightshift app test ${dir} --input ${quoted(data)}${params.join('')}`
  ].join('\n    ')
  return { ...job, error: { ...error, remedy } }
}
