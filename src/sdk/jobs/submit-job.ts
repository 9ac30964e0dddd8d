import { randomBytes } from 'node:crypto'
import type { Nightshift } from '../client/nightshift.ts'
import { requestWithReconnect, type ReconnectOptions } from '../client/follow.ts'
import type { ThrowAwayCluster } from '../../cluster/throw-away.ts'
import type { JobView } from '../../model/job-view.ts'
import { newJobId } from '../../model/task.ts'
import { locationOf } from '../../model/address.ts'
import { counted } from '../../model/labels.ts'
import { findCoordinator, noteRemoteCoordinator } from '../client/connect.ts'
import type { JobOptions } from './options.ts'
import { type PreparedJob, prepareJob, uploadJob } from './prepare-job.ts'
import { checkOwner } from '../../fs/ownership.ts'
import { approveForCluster } from '../approval/unsandboxed.ts'
import type { Frontend } from '../frontend.ts'
import { withTemporaryCluster, type TeardownEvents } from '../temporary-cluster.ts'
import { requireFreeDirectory } from '../results/output-conflicts.ts'
import { localPathsOf, rememberPaths } from './local-paths.ts'

/** Where a job runs. The default is the coordinator that `findCoordinator` finds. */
export interface JobTarget {
  /** an existing temporary cluster, which outlives the job */
  readonly cluster?: ThrowAwayCluster
  /** the number of workers of a cluster to start for this job */
  readonly localCluster?: number
  /** timeout in seconds while the job is stalled */
  readonly placementTimeout?: number
}

interface SubmitOptions extends JobTarget, TeardownEvents, Pick<ReconnectOptions, 'onAway'> {
  readonly signal: AbortSignal
}

interface Destination extends Pick<JobTarget, 'placementTimeout'> {
  readonly connect: () => Promise<Nightshift>
  /** the cluster is temporary */
  readonly isLocal: boolean
}

const LOCAL_PLACEMENT_S = 30

/** Prepares a job for its target, checks its output directory, and reports the defaults that apply. */
export async function prepareRun(frontend: Frontend, options: JobOptions & JobTarget): Promise<PreparedJob> {
  const job = await prepareJob(frontend, {
    ...options,
    runsHere: (options.cluster ?? options.localCluster) !== undefined
  })
  // Check early: failing at the end would lose the result with the temporary cluster.
  const out = options.out ?? (options.localCluster === undefined ? undefined : '.')
  if (out !== undefined && locationOf(out) === undefined) checkOwner(out)
  if (options.out !== undefined && locationOf(options.out) === undefined)
    await requireFreeDirectory(options.out, options.resultOwner, options)
  if (job.fromTemplate !== undefined) frontend.say(job.fromTemplate)
  const { partitioner, params } = job
  if (
    (partitioner === 'rows' || partitioner === 'lines') &&
    !('size' in params.partitioner || 'count' in params.partitioner)
  )
    frontend.say('size of chunks: by the input and the number of machines; --param partitioner.size=8MiB sets it')
  return job
}

/** Submits a job and passes it to `work`. A cluster that was started for the job lives until `work` ends. */
export async function withSubmittedJob<T>(
  frontend: Frontend,
  prepared: PreparedJob,
  options: SubmitOptions,
  work: (submission: Destination & { readonly job: JobView }) => Promise<T>
): Promise<T> {
  const { cluster, localCluster: workers, placementTimeout, signal, onSlowTeardown, onTeardownError } = options
  const runOn = async (destination: Destination, job = prepared): Promise<T> =>
    await work({ placementTimeout, ...destination, job: await submit(frontend, job, destination, options) })
  if (cluster !== undefined) return await runOn({ connect: cluster.connect, isLocal: true })
  if (workers === undefined)
    return await runOn({ connect: (await findCoordinator(prepared.options.data)).reconnect, isLocal: false })
  frontend.say(`starting a coordinator and ${counted(workers, 'worker')} for this job`)
  const temporary = { workers, signal, onSlowTeardown, onTeardownError }
  return await withTemporaryCluster(frontend, temporary, async ({ connect }) => {
    if (typeof prepared.app !== 'string' && prepared.app.block.manifest.platform_config.container !== undefined)
      frontend.say('each worker gets the image and unpacks it: the first chunks wait for that')
    // with one worker there is no second result to compare with
    const replicas = prepared.options.replicas ?? (workers === 1 ? 1 : undefined)
    return await runOn(
      { connect, isLocal: true, placementTimeout: placementTimeout ?? LOCAL_PLACEMENT_S },
      { ...prepared, options: { ...prepared.options, replicas } }
    )
  })
}

/**
 * Uploads and submits a job, retrying across coordinator restarts. The client-generated id makes this idempotent. Jobs
 * that read stdin cannot be retried.
 */
async function submit(
  frontend: Frontend,
  prepared: PreparedJob,
  { connect, isLocal }: Destination,
  { signal, onAway }: SubmitOptions
): Promise<JobView> {
  const id = newJobId({ bytes: randomBytes })
  const send = async (client: Nightshift): Promise<JobView> => {
    const within = client.within(signal)
    return await within.jobs.submit({
      ...(await uploadJob(frontend, within, prepared, signal, { run: true, jobId: id })),
      jobId: id
    })
  }
  const first = await connect()
  // Fail fast if the coordinator is unreachable from the start.
  await first.within(signal).get('/v1/computing/status')
  noteRemoteCoordinator(frontend, first)
  const blocks = [prepared.app, prepared.partitioner, prepared.assembler]
  await approveForCluster(frontend, blocks, isLocal ? undefined : first)
  const { app, options } = prepared
  const appDir = app === '' ? localPathsOf(options.reuse ?? '').app : typeof app === 'string' ? undefined : app.dir
  if (!isLocal) rememberPaths(id, { ...options, app: appDir })
  if (prepared.options.input === '-') return await send(first)
  return await requestWithReconnect({ connect, signal, onAway }, send)
}
