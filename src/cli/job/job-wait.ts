import { findCoordinator } from '../../sdk/client/connect.ts'
import type { JobView } from '../../model/job-view.ts'
import { counted } from '../../model/labels.ts'
import { coordinatorOfflineText } from '../connection.ts'
import { EXIT, type OutCommand, print, printJson, say } from '../output.ts'
import { roundedAmount } from '../../util/format.ts'
import { WaitController } from '../wait-controller.ts'
import { JobProgress } from './job-progress.ts'
import { TERMINAL } from '../terminal.ts'
import { saveResult } from '../../sdk/results/result-directory.ts'
import { OutputConflict, requireFreeDirectory } from '../../sdk/results/output-conflicts.ts'
import type { Nightshift } from '../../sdk/client/nightshift.ts'
import { watchJob } from '../../sdk/client/follow.ts'
import { type JobInProgress, placementError, withDebugRemedy } from '../../sdk/jobs/job-errors.ts'
import { saveReceiptBeside } from '../../sdk/results/job-files.ts'
import { lostTimeText } from './lost-time.ts'
import { reuseLines } from '../../model/reuse.ts'
import { quoted } from '../../model/shell-word.ts'
import { checkRows } from '../../model/coverage.ts'
import { KeepAwake } from '../../node/keep-awake.ts'
import { tuneHeapGrowth } from '../../util/v8-flags.ts'
import { WarningFilter } from '../../sdk/client/warning-filter.ts'

export interface WaitCommand extends OutCommand {
  /** address to which the coordinator copies the output */
  readonly sentTo?: string
  readonly overwrite?: boolean | undefined
  readonly resultOwner?: string | undefined
  /** overall timeout in seconds */
  readonly timeout?: number
  /** timeout in seconds while the job is stalled */
  readonly placementTimeout?: number
  /** another command runs this one and prints the result */
  readonly isStep?: boolean
}

export interface AwaitedJob extends JobInProgress {
  readonly command: WaitCommand
  readonly leaving: WaitController
  /** for `job attach`, which prints the logs meanwhile and keeps stdout for them */
  readonly attached?: { readonly progress: JobProgress; readonly logs: Promise<void> }
}

/** `nightshift job wait`: reattaches to a job. With `--out`, downloads its result like `job run`. */
export async function waitForJob(
  id: string,
  command: WaitCommand,
  attach?: (waiting: AwaitedJob) => AwaitedJob['attached']
): Promise<number> {
  using leaving = new WaitController(command.timeout)
  const client = await findCoordinator(command.data)
  const job = await client.jobs.get(id)
  if (command.out !== undefined) await requireFreeDirectory(command.out, job.id, command)
  const waiting = { job, connect: client.reconnect, command, leaving, isLocal: false }
  return await waitForResult({ ...waiting, attached: attach?.(waiting) })
}

/** Waits until the job has ended and fetches its result. Only a job with a result gives exit code 0. */
export async function waitForResult(waiting: AwaitedJob): Promise<number> {
  const { leaving } = waiting
  const awake = new KeepAwake('Waiting for the results of a job')
  try {
    await follow(waiting)
    await waiting.attached?.logs
    if (waiting.job.state === 'COMPLETED') return waiting.attached === undefined ? await deliver(waiting) : EXIT.done
    return failed(waiting, await withDebugRemedy(TERMINAL, waiting, leaving.signal), EXIT.jobFailed)
  } catch (error) {
    if (!leaving.signal.aborted) throw error
    return reportDetached(waiting)
  } finally {
    awake.close()
  }
}

/** Shows the job until it has ended. */
async function follow(waiting: AwaitedJob): Promise<void> {
  const { job, connect, command, leaving } = waiting
  const progress = waiting.attached?.progress ?? new JobProgress()
  const warnings = new WarningFilter()
  let hasToldReuse = false
  await watchJob(job.id, {
    connect,
    signal: leaving.signal,
    onAway: ({ message }: Error) => progress.say(coordinatorOfflineText(message)),
    onBack: () => progress.say('the coordinator is back'),
    stallTimeoutS: command.placementTimeout,
    onStallTimeout: () => leaving.abort('stalled'),
    onChange: view => {
      // Keep our id: it is printed in commands to copy, and the coordinator may be untrusted.
      waiting.job = { ...view, id: job.id }
      progress.show(view)
      if (view.reuse?.chunks !== undefined && !hasToldReuse) {
        hasToldReuse = true
        for (const line of reuseLines(view.reuse)) progress.say(line)
      }
      for (const warning of warnings.urgent(view)) progress.say(`warning: ${warning}`)
    }
  }).finally(() => progress.done())
  for (const warning of warnings.remaining(waiting.job)) say(`warning: ${warning}`)
  for (const entry of waiting.job.lost ?? []) say(`recomputed: ${lostTimeText(entry)}`)
  const { verification, chunks } = waiting.job
  for (const [label, text] of checkRows(verification, chunks.done)) say(`${label}: ${text}`)
}

async function deliver(waiting: AwaitedJob): Promise<number> {
  const { job, connect, command, leaving, isLocal } = waiting
  const { out, sentTo, output } = command
  if (out === undefined) {
    if (output === 'json') printReport(job, sentTo)
    else if (sentTo !== undefined) print(`done: ${counted(job.outputs, 'file')} at ${sentTo}, ${costText(job)}`)
    else
      print(`job ${job.id} is completed, for ${roundedAmount(job.cost)} BYC; its result: nightshift job get ${job.id}`)
    return EXIT.done
  }
  const client = await connect()
  tuneHeapGrowth()
  const options = { signal: leaving.signal, overwrite: command.overwrite, owner: command.resultOwner }
  const files = await saveResult(TERMINAL, client, job.id, out, options).catch(async (error: unknown) => {
    throw error instanceof OutputConflict ? await withRescuedResult(error, client, waiting) : error
  })
  if (command.isStep === true) return EXIT.done
  // Only a temporary cluster's receipt must be saved now; others can be fetched later.
  const receipt = isLocal ? await saveReceiptBeside(TERMINAL, client, job.id, out, leaving.signal) : undefined
  if (output === 'json') printReport(job, out)
  else {
    print(`done: ${counted(files.length, 'file')} in ${out}, ${costText(job)}`)
    if (receipt === undefined) printNextCommands(job)
    else say(`  its receipt: nightshift receipt verify ${quoted(receipt)} --outputs ${quoted(out)}`)
  }
  return EXIT.done
}

/** Says how to get a result that its directory has refused. That of a temporary cluster is saved elsewhere. */
async function withRescuedResult(
  { message, remedy }: OutputConflict,
  client: Nightshift,
  { job, isLocal, leaving }: AwaitedJob
): Promise<OutputConflict> {
  if (!isLocal)
    return new OutputConflict(message, `the result is kept for "nightshift job wait ${job.id} --out DIR": ${remedy}`)
  const out = `job-${job.id}/outputs`
  await saveResult(TERMINAL, client, job.id, out, { signal: leaving.signal })
  await saveReceiptBeside(TERMINAL, client, job.id, out, leaving.signal)
  return new OutputConflict(message, `the result is saved in ${out} instead; next time, ${remedy}`)
}

function reportDetached(waiting: AwaitedJob): number {
  const { job, command, leaving, isLocal } = waiting
  const { cause, exitCode } = leaving
  if (leaving.isStalled) return failed(waiting, { ...job, error: placementError(job) }, exitCode)
  if (isLocal) {
    const error = { code: 'NS_E_ABORTED', message: `${cause}: the job is ended, with the cluster it had for itself` }
    return failed(waiting, { ...job, state: 'CANCELLED', error }, exitCode)
  }
  if (command.output === 'json') printReport(job)
  const out = command.sentTo === undefined ? ` --out ${quoted(command.out ?? `job-${job.id}/outputs`)}` : ''
  const overwrite = out !== '' && command.overwrite === true ? ' --overwrite' : ''
  say(
    `${cause}; ${job.state === 'COMPLETED' ? 'the job has ended, but its result is not all here' : 'the job goes on'}`
  )
  say(`  nightshift job wait ${job.id}${out}${overwrite}   resumes waiting`)
  if (job.state !== 'COMPLETED') say(`  nightshift job abort ${job.id}   cancels it`)
  return exitCode
}

function costText({ cost, ownWork }: JobView): string {
  return cost === '0' && ownWork !== '0' ? 'on your own machines' : `for ${roundedAmount(cost)} BYC`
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
  if (!isLocal && job.chunks.done > 0 && job.isCommandJob !== true)
    say(`  to get what is finished: nightshift job get ${job.id} --partial`)
  return exitCode
}

export function printReport(job: JobView, out?: string): void {
  printJson({
    ...summaryOf(job),
    out: out ?? null,
    ...(job.warnings.length === 0 ? {} : { warnings: job.warnings }),
    coverage: job.verification.coverage,
    lost: job.lost,
    error: job.error
  })
}

export function summaryOf({ id, state, chunks: { total, done, failed: lost }, cost }: JobView) {
  return { id, state, chunks: { total, done, failed: lost }, out: null, cost }
}

export function printNextCommands({ id }: JobView): void {
  say(`  nightshift job describe ${id}\n  nightshift job logs ${id}\n  nightshift job get ${id}`)
}
