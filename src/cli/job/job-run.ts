import { randomBytes } from 'node:crypto'
import type { Nightshift } from '../../sdk/client/nightshift.ts'
import { requestWithReconnect } from '../../sdk/client/follow.ts'
import { type ThrowAwayCluster, throwAwayCluster } from '../../cluster/throw-away.ts'
import { errorView, NightshiftError } from '../../model/errors.ts'
import type { JobView } from '../../model/job.ts'
import { newJobId } from '../../model/task.ts'
import { locationOf } from '../../model/address.ts'
import { counted } from '../../model/labels.ts'
import { noteCoordinatorOffline, noteRemoteCoordinator } from '../connection.ts'
import { findCoordinator } from '../../sdk/client/connect.ts'
import { WaitController } from '../wait-controller.ts'
import { EXIT, print, printError, printJson, say } from '../output.ts'
import type { JobOptions } from '../../sdk/jobs/options.ts'
import { type PreparedJob, prepareJob, uploadJob } from '../../sdk/jobs/prepare-job.ts'
import {
  type AwaitedJob,
  printReport,
  sayNextCommands,
  summaryOf,
  type WaitCommand,
  waitForResult
} from './job-wait.ts'
import { TERMINAL } from '../terminal.ts'
import { checkOwner } from '../../fs/ownership.ts'
import { approveForCluster, warnIfUnsandboxed } from '../../sdk/approval/unsandboxed.ts'

interface RunCommand extends JobOptions, WaitCommand {
  readonly localCluster?: number
  /** an existing cluster that outlives the command */
  readonly cluster?: ThrowAwayCluster
  readonly detach?: boolean
  readonly idOnly?: boolean
}

/** Where the job goes, and when to stop waiting for it. */
type Destination = Pick<AwaitedJob, 'connect' | 'isLocal' | 'leaving'>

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
  const leaving = new WaitController(command.timeout)
  try {
    return { exitCode: await runOnTarget(command, leaving, submitted), job: submitted.waiting?.job }
  } catch (caught) {
    const { waiting } = submitted
    const isAborted = waiting === undefined && leaving.signal.aborted
    const error = isAborted ? abortedBeforeSubmit(leaving) : caught
    const exitCode = printError(error)
    // The job is still running, and resubmitting it would cost twice.
    if (waiting !== undefined && !waiting.isLocal) sayNextCommands(waiting.job)
    if (command.output === 'json')
      printJson({
        ...(waiting === undefined ? { ...NO_JOB, state: isAborted ? 'CANCELLED' : 'REFUSED' } : summaryOf(waiting.job)),
        error: errorView(error)
      })
    return { exitCode: isAborted ? leaving.exitCode : exitCode, job: waiting?.job, error }
  } finally {
    leaving.close()
  }
}

/** Runs the job on the given cluster, a temporary one, or the default coordinator. */
async function runOnTarget(command: RunCommand, leaving: WaitController, submitted: Submitted): Promise<number> {
  const job = await prepareJob(TERMINAL, {
    ...command,
    runsHere: (command.cluster ?? command.localCluster) !== undefined
  })
  // Check early: failing at the end would lose the result with the temporary cluster.
  const out = command.out ?? (command.localCluster === undefined ? undefined : '.')
  if (out !== undefined && locationOf(out) === undefined) checkOwner(out)
  if (job.fromTemplate !== undefined) say(job.fromTemplate)
  const { partitioner, params } = job
  if (
    (partitioner === 'rows' || partitioner === 'lines') &&
    !('size' in params.partitioner || 'count' in params.partitioner)
  )
    say('size of chunks: by the input and the number of machines; --param partitioner.size=8MiB sets it')
  if (command.cluster !== undefined)
    return await submitAndWait(command, job, { connect: command.cluster.connect, leaving, isLocal: true }, submitted)
  if (command.localCluster !== undefined)
    return await runLocally(command, job, command.localCluster, leaving, submitted)
  const { reconnect } = await findCoordinator(command.data)
  return await submitAndWait(command, job, { connect: reconnect, leaving, isLocal: false }, submitted)
}

const NO_JOB = { id: null, chunks: { total: 0, done: 0, failed: 0 }, out: null, cost: '0' }

function abortedBeforeSubmit({ cause }: WaitController): NightshiftError {
  return new NightshiftError('NS_E_ABORTED', `${cause} before the job was submitted`, {
    remedy: 'run the command again; files that were sent whole are not sent again'
  })
}

const LOCAL_PLACEMENT_S = 30
/** Teardown that takes longer than this prints a notice. */
const QUIET_MS = 1000

/** Runs a job on a temporary cluster, which is always removed afterwards. */
async function runLocally(
  command: RunCommand,
  job: PreparedJob,
  workers: number,
  leaving: WaitController,
  submitted: Submitted
): Promise<number> {
  if (command.detach === true || command.idOnly === true)
    throw new NightshiftError(
      'NS_E_USAGE',
      `--${command.detach === true ? 'detach' : 'id-only'} does not go with --local-cluster, ` +
        'which ends with this command',
      { remedy: 'leave it out, or start a cluster with "nightshift up"' }
    )
  say(`starting a coordinator and ${counted(workers, 'worker')} for this job`)
  await warnIfUnsandboxed(TERMINAL)
  const { connect, close } = await throwAwayCluster({ workers, signal: leaving.signal })
  if (typeof job.app !== 'string' && job.app.block.manifest.platform_config.container !== undefined)
    say('each worker gets the image and unpacks it: the first chunks wait for that')
  try {
    // with one worker there is no second result to compare with
    const replicas = job.options.replicas ?? (workers === 1 ? 1 : undefined)
    return await submitAndWait(
      { ...command, placementTimeout: command.placementTimeout ?? LOCAL_PLACEMENT_S },
      replicas === undefined ? job : { ...job, options: { ...job.options, replicas } },
      { connect, leaving, isLocal: true },
      submitted
    )
  } finally {
    const noticeTimer = setTimeout(() => say('taking its cluster down'), QUIET_MS)
    // A cleanup failure does not affect the result.
    await close().catch(printError)
    clearTimeout(noticeTimer)
  }
}

async function submitAndWait(
  command: RunCommand,
  prepared: PreparedJob,
  destination: Destination,
  submitted: Submitted
): Promise<number> {
  const job = await submit(prepared, destination)
  if (command.idOnly === true) {
    print(job.id)
    return EXIT.done
  }
  if (command.output !== 'json' && command.isStep !== true) print(`job ${job.id}`)
  if (command.detach === true) {
    if (command.output === 'json') printReport(job)
    else sayNextCommands(job)
    return EXIT.done
  }
  const { out = `job-${job.id}/outputs`, ...rest } = command
  const place = locationOf(out) === undefined ? { out } : { sentTo: out }
  const appDirectory = typeof prepared.app === 'string' ? {} : { appFolder: prepared.app.dir }
  const waiting = { ...destination, ...appDirectory, job, command: { ...rest, ...place } }
  submitted.waiting = waiting
  return await waitForResult(waiting)
}

/**
 * Uploads and submits a job, retrying across coordinator restarts. The client-generated id makes this idempotent. Jobs
 * that read stdin cannot be retried.
 */
async function submit(
  prepared: PreparedJob,
  { connect: reconnect, leaving: { signal }, isLocal }: Destination
): Promise<JobView> {
  const id = newJobId({ bytes: randomBytes })
  const send = async (client: Nightshift): Promise<JobView> => {
    const within = client.within(signal)
    return await within.jobs.submit({ ...(await uploadJob(TERMINAL, within, prepared, signal)), jobId: id })
  }
  const first = await reconnect()
  // Fail fast if the coordinator is unreachable from the start.
  await first.within(signal).get('/v1/computing/status')
  noteRemoteCoordinator(first)
  const blocks = [prepared.app, prepared.partitioner, prepared.assembler]
  await approveForCluster(TERMINAL, blocks, isLocal ? undefined : first)
  if (prepared.options.input === '-') return await send(first)
  return await requestWithReconnect({ connect: reconnect, signal, onAway: noteCoordinatorOffline }, send)
}
