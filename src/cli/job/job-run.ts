import { errorView, NightshiftError } from '../../model/errors.ts'
import type { JobView } from '../../model/job-view.ts'
import { locationOf } from '../../model/address.ts'
import { noteCoordinatorOffline } from '../connection.ts'
import { WaitController } from '../wait-controller.ts'
import { EXIT, print, printError, printJson, say } from '../output.ts'
import type { JobOptions } from '../../sdk/jobs/options.ts'
import type { PreparedJob } from '../../sdk/jobs/prepare-job.ts'
import {
  type AwaitedJob,
  printReport,
  printNextCommands,
  summaryOf,
  type WaitCommand,
  waitForResult
} from './job-wait.ts'
import { TERMINAL } from '../terminal.ts'
import { type JobTarget, prepareRun, withSubmittedJob } from '../../sdk/jobs/submit-job.ts'

interface RunCommand extends JobOptions, JobTarget, Omit<WaitCommand, 'overwrite'> {
  readonly detach?: boolean
  readonly idOnly?: boolean
}

export interface JobEnd {
  readonly exitCode: number
  /** last known state; undefined if never submitted */
  readonly job?: JobView | undefined
  /** why submitting or waiting failed */
  readonly error?: unknown
}

/** The job that a command waits for, once it is submitted. */
interface Submitted {
  waiting?: AwaitedJob
}

/** `nightshift job run`: from a file to a result. With `--output json`, stdout is always one object. */
export async function runJob(command: RunCommand): Promise<number> {
  return (await runToEnd(command)).exitCode
}

/** Like `runJob`, but returns the outcome, for commands that run a job as a step. */
export async function runToEnd(command: RunCommand): Promise<JobEnd> {
  const submitted: Submitted = {}
  using leaving = new WaitController(command.timeout)
  try {
    return { exitCode: await runOnTarget(command, leaving, submitted), job: submitted.waiting?.job }
  } catch (caught) {
    const { waiting } = submitted
    const isAborted = waiting === undefined && leaving.signal.aborted
    const error = isAborted ? abortedBeforeSubmit(leaving) : caught
    const exitCode = printError(error)
    // The job is still running, and resubmitting it would cost twice.
    if (waiting !== undefined && !waiting.isLocal) printNextCommands(waiting.job)
    if (command.output === 'json')
      printJson({
        ...(waiting === undefined ? { ...NO_JOB, state: isAborted ? 'CANCELLED' : 'REFUSED' } : summaryOf(waiting.job)),
        error: errorView(error)
      })
    return { exitCode: isAborted ? leaving.exitCode : exitCode, job: waiting?.job, error }
  }
}

async function runOnTarget(command: RunCommand, leaving: WaitController, submitted: Submitted): Promise<number> {
  const prepared = await prepareRun(TERMINAL, command)
  if (command.localCluster !== undefined && (command.detach === true || command.idOnly === true))
    throw new NightshiftError(
      'NS_E_USAGE',
      `--${command.detach === true ? 'detach' : 'id-only'} does not go with --local-cluster, ` +
        'which ends with this command',
      { remedy: 'leave it out, or start a cluster with "nightshift up"' }
    )
  const options = {
    ...command,
    signal: leaving.signal,
    onAway: noteCoordinatorOffline,
    onSlowTeardown: () => say('taking its cluster down'),
    onTeardownError: printError
  }
  return await withSubmittedJob(
    TERMINAL,
    prepared,
    options,
    async ({ placementTimeout, ...submission }) =>
      await reportAndWait({ ...command, placementTimeout }, prepared, { ...submission, leaving }, submitted)
  )
}

const NO_JOB = { id: null, chunks: { total: 0, done: 0, failed: 0 }, out: null, cost: '0' }

function abortedBeforeSubmit({ cause }: WaitController): NightshiftError {
  return new NightshiftError('NS_E_ABORTED', `${cause} before the job was submitted`, {
    remedy: 'run the command again; files that were sent whole are not sent again'
  })
}

async function reportAndWait(
  command: RunCommand,
  prepared: PreparedJob,
  { job, ...destination }: Omit<AwaitedJob, 'command'>,
  submitted: Submitted
): Promise<number> {
  if (command.idOnly === true) {
    print(job.id)
    return EXIT.done
  }
  if (command.output !== 'json' && command.isStep !== true) print(`job ${job.id}`)
  if (command.detach === true) {
    if (command.output === 'json') printReport(job)
    else printNextCommands(job)
    return EXIT.done
  }
  const { out = `job-${job.id}/outputs`, ...rest } = command
  const place = locationOf(out) === undefined ? { out } : { sentTo: out }
  const appDirectory = typeof prepared.app === 'string' ? {} : { appDir: prepared.app.dir }
  const waiting = { ...destination, ...appDirectory, job, command: { ...rest, ...place } }
  submitted.waiting = waiting
  return await waitForResult(waiting)
}
