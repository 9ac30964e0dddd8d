import { blobInputs, blockEnvironment, type EnvironmentInput } from '../../data/blocks/task-inputs.ts'
import { asThroughTask } from '../../data/compare/through.ts'
import { cancelledFailure, withoutRun } from '../../runtime/failures.ts'
import { type Block, checkpointSettingsOf, secretsOf } from '../../model/block.ts'
import { NightshiftError } from '../../model/errors.ts'
import type { JobSpec } from '../../model/job.ts'
import type { ImagePart } from '../../model/machine.ts'
import type { Executor, Task, TaskIo, TaskOutcome } from '../../model/task.ts'
import { assetsOf, platformSettingsOf } from '../scheduling/task.ts'
import type { CoordinatorIo } from './coordinator-io.ts'
import { Limiter } from '../../util/limits/limiter.ts'
import { runWithCheckpoints } from '../../runtime/checkpoints/checkpointed-run.ts'
import { maxReferenceRuns } from '../verification/local-checks.ts'
import { pick } from '../../util/pick.ts'
import { taskAssets } from './assets/job-assets.ts'

export interface BlockRun
  extends
    Pick<Task, 'id' | 'input' | 'output' | 'extraFiles' | 'extraInputs' | 'limits' | 'cpus' | 'isWarm' | 'chunk'>,
    Pick<TaskIo, 'signal' | 'collect' | 'onLog'> {
  readonly block: Block
  readonly env: EnvironmentInput
  /** images of the job's blocks, by block hash */
  readonly images: JobSpec['images']
  /** runs the `through` commands of the app instead of its entrypoint, without its secrets */
  readonly isThrough?: boolean
  /** does not wait for the user's other runs, because the caller limits their number */
  readonly skipsQueue?: boolean
  /** default: the coordinator's */
  readonly pool?: CoordinatorIo['pool']
}

/**
 * Runs a block in a sandbox of the coordinator.
 * @throws NS_E_PLATFORM when there is none for the block
 */
export async function runBlock(io: CoordinatorIo, run: BlockRun): Promise<TaskOutcome> {
  const { block } = run
  const { manifest } = block
  const executor = io.executors.get(manifest.platform)
  if (executor === undefined) {
    throw new NightshiftError(
      'NS_E_PLATFORM',
      `this coordinator cannot run ${manifest.name}@${manifest.version}: it has no platform ${manifest.platform}`,
      {
        remedy:
          manifest.platform === 'docker'
            ? 'a block on a stock python image that needs only the standard library also runs with --allow-wasm'
            : 'use a block of another platform'
      }
    )
  }
  const secrets = run.isThrough === true ? [] : secretsOf(block)
  const record = io.state.jobs.get(run.env.jobId)?.record
  const user = record?.user
  // recheck: jobs survive restarts, and the owner may have restarted to disallow such containers
  if (user !== undefined) requireSandboxFor(io, user, block)
  const task: Task = {
    ...pick(run, ['id', 'input', 'output', 'cpus', 'extraFiles', 'extraInputs', 'isWarm', 'chunk']),
    isTrusted: run.isWarm === true && user === io.state.config.user && block.isMembersContainer !== true,
    kind: manifest.type,
    platform: manifest.platform,
    entrypoint: manifest.entrypoint,
    bundle: await blobInputs(block.files, io.blobs),
    bundleKey: block.hash,
    assets: await taskAssets(io, assetsOf(block, run.images)),
    env: {
      ...(secrets.length === 0 || user === undefined ? {} : await io.secrets(user, secrets)),
      ...blockEnvironment(run.env)
    },
    limits: { ...run.limits, memoryMiB: Math.min(run.limits.memoryMiB, io.memoryMiB) },
    ...platformSettingsOf(block, run.images)
  }
  const imagePart = (part: ImagePart): Promise<AsyncIterable<Uint8Array>> => Promise.resolve(io.images.part(part))
  const taskIo = { ...pick(run, ['signal', 'collect']), imagePart }
  const { pool = io.pool } = run
  if (run.isThrough === true) return await runQueuedForUser(executor, user ?? '', asThroughTask(task), taskIo, pool)
  // a run that checks an untrusted worker starts with an empty cache, as that worker did
  const isCheck = manifest.type === 'app' && record?.spec.config.trust !== 'local'
  const hasCache = user !== undefined && !isCheck && block.isMembersContainer !== true
  // members run each other's blocks, which must not share a cache
  const scope = user === io.state.config.user ? '' : `/${block.hash}`
  const withCache = hasCache ? { ...task, ...io.caches?.forTask(user + scope, task) } : task
  return await runWithCheckpoints(
    async (part, partIo) =>
      run.skipsQueue === true
        ? await pool.run(executor, part, partIo)
        : await runQueuedForUser(executor, user ?? '', part, partIo, pool),
    withCache,
    { ...taskIo, ...pick(run, ['onLog']) },
    checkpointSettingsOf(manifest)
  )
}

/** @throws NS_E_FORBIDDEN where a block in a job of this user could harm the coordinator */
export function requireSandboxFor(io: CoordinatorIo, user: string, { manifest, isMembersContainer }: Block): void {
  // whatever the block's platform: built-in engines would parse the job's files without a sandbox too
  const isUnsandboxed = io.executors.values().some(({ isolation }) => isolation === 'process')
  if (isUnsandboxed && io.unsandboxedForOwner === true && user !== io.state.config.user)
    throw new NightshiftError('NS_E_FORBIDDEN', "this coordinator has no sandbox, so it runs only its owner's jobs", {
      remedy: 'ask its operator to follow the advice of "nightshift doctor"'
    })
  const exposure = io.executors.get('docker')?.exposure
  if (manifest.platform !== 'docker' || exposure === undefined) return
  if (isMembersContainer === true)
    throw new NightshiftError('NS_E_FORBIDDEN', `${manifest.name} is a container of another user: ${exposure.text}`, {
      remedy: `when you trust what it does, push a copy under a name of your own; or ${exposure.remedy}`
    })
  if (user === io.state.config.user) return
  throw new NightshiftError('NS_E_FORBIDDEN', `this coordinator runs containers only for its owner: ${exposure.text}`, {
    remedy: `ask its operator to ${exposure.remedy}; or to start it with --no-containers`
  })
}

/**
 * Concurrent sandbox runs per platform. Each user gets one, since a run can take a day and must not block other users.
 */
const QUEUED_RUNS = 4

/** Reference runs and sampled checks, one on each core, run beside the queued runs. */
export function sandboxSlots(cores: number): number {
  return QUEUED_RUNS + maxReferenceRuns(cores) + cores
}

/** Executors also run without a coordinator, under `engine test`. */
const queues = new WeakMap<Executor, Limiter>()

/** Runs a task after the user's earlier tasks on this executor. */
export async function runQueuedForUser(
  executor: Executor,
  user: string,
  task: Task,
  io: TaskIo,
  pool?: CoordinatorIo['pool']
): Promise<TaskOutcome> {
  const queue = queues.getOrInsertComputed(executor, () => new Limiter(1))
  const release = await queue.acquire({ scope: user, signal: io.signal })
  if (release === undefined) return withoutRun(cancelledFailure())
  try {
    return await (pool?.run(executor, task, io) ?? executor.run(task, io))
  } finally {
    release()
  }
}
