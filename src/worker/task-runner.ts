import { Buffer } from '#buffer'
import { WarmPool } from '#native-tasks'
import { blockEnvironment } from '../data/blocks/task-inputs.ts'
import { Limiter } from '../util/limits/limiter.ts'
import type { UserCaches } from '../runtime/user-caches.ts'
import { NightshiftError } from '../model/errors.ts'
import { type FileRef, resultHash, totalSize } from '../model/files.ts'
import { type Reason, reason } from '../model/reasons.ts'
import type { BlobStore, Random } from '../model/services.ts'
import {
  chunkTaskId,
  type ContainerTask,
  type Executor,
  type HostTask,
  type InputFile,
  MIN_APP_MEMORY_MIB,
  type Task,
  type TaskIo,
  taskId,
  type Usage,
  type Variables
} from '../model/task.ts'
import type { Message } from '../protocol/control.ts'
import type { Logger } from '../util/logger.ts'
import { type ContentWait, isBrief, isLongList, type LeasedTask } from './attempts.ts'
import { TaskLogBuffer } from './task-log-buffer.ts'
import { type JobBundle, JobBundles } from './job-bundles.ts'
import { announcementViolation, type TaskBounds } from './leases.ts'
import type { Admission, SlotOccupancy, AdmissionPermit } from './owner/admission.ts'
import { withPauses } from './owner/duty-cycle.ts'
import { waitForGate } from './owner/wait-for-gate.ts'
import type { TaskResult } from './state.ts'
import { checkFiles, failedResult, failureOutsideSandbox, evictionResult } from './task-failures.ts'
import { announcedGpus, gpuCountOf } from '../model/gpu.ts'
import type { SelectableGpu } from '../model/gpu-selection.ts'
import { shareOfLease } from './owner/fair-share.ts'
import { runWithCheckpoints } from '../runtime/checkpoints/checkpointed-run.ts'
import { watchPauses } from '../runtime/pause-watch.ts'
import { checkpointingOf, type CheckpointServices } from './checkpoint-keeper.ts'
import { ContentWaitTimer } from './content-wait-timer.ts'
import type { WorkerDownload } from './downloads.ts'
import type { LargeFiles } from './large-files.ts'
import { type ContentServices, TaskContent } from './task-content.ts'
import { type HeldAssets, TaskDownloads } from './task-downloads.ts'

interface TaskServices extends ContentServices {
  readonly executors: ReadonlyMap<string, Executor>
  readonly caches?: Pick<UserCaches, 'forTask'>
  readonly random: Random
  readonly log: Logger
  readonly hook: TaskHook
  readonly bounds: () => TaskBounds
  readonly admission: Admission
  readonly gpus?: { readonly isWantedBack: boolean; devices: () => readonly SelectableGpu[] }
  /** why the owner denies this image, if so */
  readonly unwanted: (image: string) => Reason | undefined
  /** called when a task's content is delayed, and again when it arrives */
  readonly onWait: (key: string, wait: ContentWait | undefined) => void
  /** called when the owner's rules have frozen a task, and when it continues */
  readonly onPause?: (key: string, isPaused: boolean) => void
  /** without it, apps get a `CHECKPOINT_DIR` that is never saved */
  readonly checkpoints?: CheckpointServices
  readonly largeFiles?: LargeFiles
  readonly onDownloads?: (downloads: readonly WorkerDownload[]) => void
}

/** Fault injection hooks for test clusters. Empty in production. */
export interface TaskHook {
  /** called when an app has run, before its result counts; returns the usage to report */
  readonly afterRun?: (usage: Usage, signal: AbortSignal) => Promise<Usage>
  readonly changeResult?: (result: TaskResult, blobs: BlobStore, signal: AbortSignal) => Promise<TaskResult>
  /** return false to drop the message */
  readonly maySend?: (message: Message) => boolean
}

/** A task with everything it needs to run. Its content is locked under `key`. */
interface ReadyTask extends JobBundle {
  readonly key: string
  readonly task: LeasedTask
  readonly input: readonly InputFile[]
  readonly assets: Task['assets']
  /** in memory only, for the duration of the task */
  readonly secrets: Variables
  /** a planned stop */
  readonly stop: AbortSignal
}

/** Runs leased chunks: fetches missing content by its hash, runs the app in its sandbox, and hashes the result. */
export class TaskRunner {
  readonly #services: TaskServices
  readonly #content: TaskContent
  readonly #bundles: JobBundles
  readonly #downloads: TaskDownloads
  readonly #pool: WarmPool
  /** each task's current admission permit */
  readonly #permits = new Map<string, Pick<AdmissionPermit, 'withdraw'>>()
  readonly #stops = new Map<string, AbortController>()
  /** one image fetch per untrusted host while the disk is nearly full */
  readonly #imageFetches = new Limiter(1)

  constructor(services: TaskServices) {
    this.#services = services
    const { admission } = services
    this.#pool = new WarmPool({
      slots: admission.slots,
      memoryMiB: () => admission.warmMemoryMiB,
      isWanted: task => gpuCountOf((task.container ?? task.host)?.gpus) > 0 && services.gpus?.isWantedBack === true
    })
    this.#content = new TaskContent(services)
    this.#downloads = new TaskDownloads(services.largeFiles, services.onDownloads)
    this.#bundles = new JobBundles(services.blobs, services.bounds, {
      fetch: async (owner, coordinator, ref, signal) => await this.#content.fetch(owner, coordinator, ref, signal),
      download: services.download,
      release: owner => {
        const content = services.locks.lockedBy(owner)
        services.locks.unlock(owner)
        services.onUnused(content)
      }
    })
  }

  /** Evicts unused apps. Call when the available resources shrink. */
  evictUnusedBundles(): void {
    this.#bundles.evictUnused()
  }

  /** After a wrong result, the coordinator's apps and images are checked before they run again. */
  doubtCache(coordinator: string): void {
    this.#bundles.doubt(coordinator)
  }

  /** Stops the warm processes. */
  async close(): Promise<void> {
    await this.#pool.close()
  }

  /** Returns a task that is still waiting for content or a slot. */
  withdraw(key: string, why: Reason): void {
    this.#permits.get(key)?.withdraw(why)
  }

  /** Has a task with checkpoints save its state and end. */
  stop(key: string, why: Reason): void {
    this.#stops.get(key)?.abort(why)
    this.withdraw(key, why)
  }

  /**
   * Never rejects: failures are returned as classified results. The task's inputs and outputs stay locked under `key`
   * until the caller unlocks them.
   */
  async run(key: string, task: LeasedTask, signal: AbortSignal): Promise<TaskResult> {
    const { admission, hook, blobs, log, onWait } = this.#services
    const content = new ContentWaitTimer(wait => onWait(key, wait))
    const permit = admission.prepare(signal)
    this.#permits.set(key, permit)
    const stop = new AbortController()
    this.#stops.set(key, stop)
    const until = permit.givesUp
    const times: { held?: SlotOccupancy } = {}
    const withTimes = (result: TaskResult): TaskResult => {
      permit.leave()
      return Object.assign({}, result, { held: { slotMs: 0, waitedMs: 0, ...times.held, idleMs: permit.idleMs() } })
    }
    try {
      const result = await this.#bundles.use(task, until, async bundle => {
        const violation = announcementViolation(bundle.spec, task.announced)
        if (violation !== undefined) throw new NightshiftError('NS_E_PROTOCOL', violation)
        const input = await this.#content.fetchInput(key, task, until)
        await this.#content.fetchCheckpoint(key, task, until)
        const secrets = await this.#secretsOf(task, bundle, until)
        const image = await this.#fetchImage(task, bundle, until)
        if ('ok' in image) return evictionResult(permit) ?? image
        let held: HeldAssets | undefined
        try {
          held = await this.#downloads.assets(task, bundle, until)
          content.arrived()
          permit.leave()
          // cache hits do not check the signal
          until.throwIfAborted()
          const ready = { task, ...bundle, key, input, assets: held.assets, secrets, stop: stop.signal }
          return checkFiles(await this.#runAdmitted(ready, signal, times), bundle.spec)
        } finally {
          held?.release()
          image.release()
        }
      })
      log.debug({ task: taskId(task.id), chunk: task.id.chunk, ok: result.ok }, 'the app has run')
      const changed = (await hook.changeResult?.(result, blobs, signal)) ?? result
      return withTimes(await this.#makeDurable(key, task, changed, signal))
    } catch (error) {
      return withTimes(evictionResult(permit) ?? failureOutsideSandbox(error, signal.aborted))
    } finally {
      content.arrived()
      this.#permits.delete(key)
      this.#stops.delete(key)
    }
  }

  /** Only the owner's app in the owner's job has the coordinator itself as its user. */
  #isTrusted({ coordinator, cacheUser }: LeasedTask): boolean {
    return cacheUser === coordinator && this.#services.policyOf(coordinator).hasOwnerAccess
  }

  async #secretsOf({ coordinator, id }: LeasedTask, { spec }: JobBundle, signal: AbortSignal): Promise<Variables> {
    return spec.hasSecrets === true ? await this.#services.transport.secrets(coordinator, id.jobId, signal) : {}
  }

  /** Fetches a container's image and pins it until released, or returns the task's failure. */
  async #fetchImage(
    task: LeasedTask,
    { spec: { platform, container }, doubt }: JobBundle,
    signal: AbortSignal
  ): Promise<TaskResult | { readonly release: () => void }> {
    const { executors, unwanted, bounds } = this.#services
    const { coordinator, charged, cacheUser } = task
    if (container === undefined) return { release: () => undefined }
    const { image } = container
    const refusal = unwanted(image.reference)
    if (refusal !== undefined)
      return { ...failureOutsideSandbox(new Error(refusal.text), true), code: 'IMAGE_REFUSED' } as TaskResult
    const whole: TaskIo['imagePart'] = async (part, until) =>
      await this.#content.openImagePart(coordinator, part, until)
    // a transfer lasts while any task awaits it, so overlapping leases could keep the disk full indefinitely
    const isSerialized = charged !== coordinator && bounds().isNearlyFull === true
    const releaseFetchSlot = isSerialized ? await this.#imageFetches.acquire({ scope: charged, signal }) : undefined
    try {
      signal.throwIfAborted()
      // only the owner's app in the owner's job has the coordinator itself as its user
      const isTrusted = cacheUser === coordinator
      const fetched = await this.#downloads.image(task, image, whole, async imagePart => {
        const request = { imagePart, signal, doubt }
        return await executors.get(platform)?.fetchImage?.(image, charged, request, coordinator, isTrusted)
      })
      if (typeof fetched === 'object') return { ...failedResult(fetched, fetched.usage), image: image.reference }
      this.#downloads.imageIsReady(task, image)
      return { release: fetched ?? (() => undefined) }
    } finally {
      releaseFetchSlot?.()
    }
  }

  /** Runs a task under admission control. Returns the lease if it is evicted or stopped. */
  async #runAdmitted(ready: ReadyTask, signal: AbortSignal, times: { held?: SlotOccupancy }): Promise<TaskResult> {
    const { admission, onPause } = this.#services
    const { limits, platform } = ready.spec
    // ignore spec sections for other platforms, whose resources are not charged to the coordinator
    const { container, host } = platformSettings(ready, false)
    const { cores, gpus } = container ?? host ?? {}
    const memoryMiB = Math.max(MIN_APP_MEMORY_MIB, limits.memoryMiB)
    const needs = {
      platform,
      memoryMiB,
      cores,
      gpus: gpuCountOf(gpus, this.#services.gpus?.devices()),
      isWarm: ready.task.warm === true
    }
    const permit = admission.enter({ ...needs, mayPause: true, ...shareOfLease(ready.task) }, signal)
    this.#permits.set(ready.key, permit)
    let unwatch: (() => void) | undefined
    try {
      await waitForGate(permit.gate, permit.givesUp)
      unwatch = watchPauses(permit.gate, isPaused => onPause?.(ready.key, isPaused))
      const result = await this.#runApp(ready, permit)
      if (result.ok) return result
      if (ready.stop.aborted) return { ...result, givenBack: ready.stop.reason as Reason }
      return { ...(evictionResult(permit) ?? result), usage: result.usage }
    } catch (error) {
      return evictionResult(permit) ?? failureOutsideSandbox(error, permit.givesUp.aborted)
    } finally {
      unwatch?.()
      permit.leave()
      times.held = permit.held()
    }
  }

  async #runApp(ready: ReadyTask, permit: AdmissionPermit): Promise<TaskResult> {
    const { gate, cores, onCpu, givesUp: signal } = permit
    const { executors, random, hook, admission, bounds, policyOf, transport } = this.#services
    const { key, task, spec, files: bundle, ran, input, secrets } = ready
    const { jobId, chunk } = task.id
    const executor = executors.get(spec.platform)
    if (executor === undefined)
      throw new NightshiftError('NS_E_PLATFORM', `this worker has no platform ${spec.platform}`)
    const files: FileRef[] = []
    const limits = {
      ...spec.limits,
      wallMs: Math.min(spec.limits.wallMs, (task.member === undefined ? undefined : task.mostMs) ?? Infinity),
      outputBytes: Math.min(spec.limits.outputBytes, bounds().outputBytes)
    }
    const log = new TaskLogBuffer(
      async (stream, text, until) =>
        await transport.sendBehind(task.coordinator, { log: { attempt: task.id, stream, text } }, until)
    )
    const { settings, keeper } = checkpointingOf(ready, permit, this.#services)
    const running = runWithCheckpoints(
      async (part, io) => await this.#pool.run(executor, part, io),
      {
        id: taskId(task.id),
        kind: 'app',
        platform: spec.platform,
        entrypoint: spec.entrypoint,
        bundle,
        bundleKey: spec.bundleKey,
        input: { directory: 'TASK_DIR', files: input },
        output: 'TASK_RESULTS_DIR',
        assets: ready.assets,
        env: {
          ...secrets,
          ...blockEnvironment({
            kind: 'app',
            jobId,
            taskId: chunkTaskId(task.id),
            chunk,
            chunkCount: spec.chunkCount,
            seed: task.chunkSeed,
            hidesPosition: task.hidesPosition
          }),
          APP_PARAMS: spec.params
        },
        limits,
        ...(task.cacheUser === undefined ? {} : this.#services.caches?.forTask(task.cacheUser, { ...spec, limits })),
        ...(task.warm && { isWarm: true, chunk, isTrusted: this.#isTrusted(task) }),
        cpus: task.cpus,
        ...platformSettings(ready, policyOf(task.coordinator).hasOwnerAccess)
      },
      {
        signal,
        gate,
        cores,
        onCpu,
        tenant: task.member === undefined ? task.coordinator : `${task.coordinator}/${task.member}`,
        imagePart: async (part, until) => await this.#content.openImagePart(task.coordinator, part, until),
        onLog: (stream, text) => log.add(stream, text),
        collect: async file => {
          const ref = await this.#content.store(key, file.data, signal)
          files.push({ path: file.path, size: ref.size, sha256: ref.sha256 })
        }
      },
      settings,
      keeper
    )
    const outcome = await running.finally(async () => await log.end(signal))
    const measured = withPauses(outcome.usage, admission.runShare)
    const usage = (await hook.afterRun?.(measured, signal)) ?? measured
    if (!outcome.ok) {
      return {
        ...failedResult(outcome, usage),
        ...(spec.container === undefined ? {} : { image: spec.container.image.reference }),
        ...(outcome.code === 'TIMEOUT' && limits.wallMs < spec.limits.wallMs
          ? { message: `${outcome.message}, which is all that was paid for: raise --budget or --max-price` }
          : {}),
        ...(outcome.code === 'BROWSER_LIMIT' ? { givenBack: reason(outcome.code, outcome.message) } : {}),
        // it may succeed on a machine with more disk space
        ...(outcome.code === 'OUTPUT_EXCEEDED' && limits.outputBytes < spec.limits.outputBytes
          ? { givenBack: reason('DISK_TOO_SMALL', `its disk has room for ${limits.outputBytes} bytes of results`) }
          : {})
      }
    }
    return {
      ok: true,
      value: resultHash({ exitCode: 0, files }),
      files,
      ran,
      usage: Object.assign({}, usage, { outputBytes: totalSize(files) }),
      nonce: random.bytes(32).toHex()
    }
  }

  /** Syncs a result to disk before the worker commits to it. */
  async #makeDurable(key: string, task: LeasedTask, result: TaskResult, signal: AbortSignal): Promise<TaskResult> {
    if (!result.ok || result.files.length === 0) return result
    const fileList = isLongList(result.files)
      ? await this.#content.store(key, Buffer.from(JSON.stringify(result.files)), signal)
      : undefined
    if (task.showAtOnce !== true || !isBrief(result.usage)) await this.#services.blobs.sync()
    return fileList === undefined ? result : { ...result, fileList }
  }
}

/**
 * The task's container or host settings. Egress containers from the owner's coordinator get the same network access as
 * the owner's programs.
 * @throws NS_E_PROTOCOL for a container task without an image
 */
function platformSettings(
  { spec: { platform, container, host }, task }: ReadyTask,
  hasOwnerAccess: boolean
): { container?: ContainerTask; host?: HostTask } {
  const gpus = announcedGpus(task.announced)
  if (platform === 'host' && host !== undefined) return { host: { ...host, ...(gpus === 0 ? {} : { gpus }) } }
  if (platform !== 'docker') return {}
  if (container === undefined) throw new NightshiftError('NS_E_PROTOCOL', 'the task specification names no image')
  const isOwn = hasOwnerAccess && container.network === 'egress'
  return { container: { ...container, ...(isOwn && { isOwn }) } }
}
