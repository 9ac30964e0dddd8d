import { randomBytes } from 'node:crypto'
import type { Nightshift } from '../../sdk/client/nightshift.ts'
import { askLasting } from '../../sdk/client/follow.ts'
import { type ThrowAwayCluster, throwAwayCluster } from '../../cluster/throw-away.ts'
import { errorView, NightshiftError } from '../../model/errors.ts'
import type { JobView } from '../../model/job.ts'
import { newJobId } from '../../model/task.ts'
import { locationOf } from '../../model/address.ts'
import { counted } from '../../model/words.ts'
import { sayAway, sayElsewhere } from '../connection.ts'
import { findCoordinator } from '../../sdk/client/connect.ts'
import { Leaving } from '../leaving.ts'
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
  /** the job runs on this one, which lasts longer than the command */
  readonly cluster?: ThrowAwayCluster
  readonly detach?: boolean
  readonly idOnly?: boolean
}

/** Where the job goes, and when to stop waiting for it. */
type Destination = Pick<AwaitedJob, 'connect' | 'isLocal' | 'leaving'>

/** What became of a job. */
export interface JobEnd {
  readonly exitCode: number
  /** as it was seen last; undefined where none was submitted */
  readonly job?: JobView | undefined
  /** why none was submitted, or why the command could not wait for it */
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

/** The same for commands that run a job as a step. */
export async function runToEnd(command: RunCommand): Promise<JobEnd> {
  const submitted: Submitted = {}
  const leaving = new Leaving(command.timeout)
  try {
    return { exitCode: await runWhereAsked(command, leaving, submitted), job: submitted.waiting?.job }
  } catch (caught) {
    const { waiting } = submitted
    const isLeft = waiting === undefined && leaving.signal.aborted
    const error = isLeft ? leftEarly(leaving) : caught
    const exitCode = printError(error)
    // the job goes on without this command: submitting it again would cost twice
    if (waiting !== undefined && !waiting.isLocal) sayNextCommands(waiting.job)
    if (command.output === 'json')
      printJson({
        ...(waiting === undefined ? { ...NO_JOB, state: isLeft ? 'CANCELLED' : 'REFUSED' } : summaryOf(waiting.job)),
        error: errorView(error)
      })
    return { exitCode: isLeft ? leaving.exitCode : exitCode, job: waiting?.job, error }
  } finally {
    leaving.close()
  }
}

/** Runs the job on the cluster that the command names, on one of its own, or where this user's jobs go. */
async function runWhereAsked(command: RunCommand, leaving: Leaving, submitted: Submitted): Promise<number> {
  const job = await prepareJob(TERMINAL, {
    ...command,
    runsHere: (command.cluster ?? command.localCluster) !== undefined
  })
  // not only at the end, when a cluster of its own takes the result with it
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

function leftEarly({ cause }: Leaving): NightshiftError {
  return new NightshiftError('NS_E_ABORTED', `${cause} before the job was submitted`, {
    remedy: 'run the command again; files that were sent whole are not sent again'
  })
}

const LOCAL_PLACEMENT_S = 30
/** A wait that takes longer is explained, milliseconds. */
const QUIET_MS = 1000

/** Runs a job on a cluster of its own, which is removed in the end, whatever happens. */
async function runLocally(
  command: RunCommand,
  job: PreparedJob,
  workers: number,
  leaving: Leaving,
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
    const told = setTimeout(() => say('taking its cluster down'), QUIET_MS)
    // what cannot be removed changes nothing about the result
    await close().catch(printError)
    clearTimeout(told)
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
  const appFolder = typeof prepared.app === 'string' ? {} : { appFolder: prepared.app.dir }
  const waiting = { ...destination, ...appFolder, job, command: { ...rest, ...place } }
  submitted.waiting = waiting
  return await waitForResult(waiting)
}

/**
 * Uploads and submits a job, over restarts of the coordinator too: with an id made here it becomes one job, however
 * often it is sent. Only what comes from standard input cannot be read again.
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
  // a coordinator that does not even answer this is not restarting: the user is told at once
  await first.within(signal).get('/v1/computing/status')
  sayElsewhere(first)
  const blocks = [prepared.app, prepared.partitioner, prepared.assembler]
  await approveForCluster(TERMINAL, blocks, isLocal ? undefined : first)
  if (prepared.options.input === '-') return await send(first)
  return await askLasting({ connect: reconnect, signal, onAway: sayAway }, send)
}
