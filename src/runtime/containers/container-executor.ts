import { existsSync } from 'node:fs'
import { Limiter } from '../../util/limits/limiter.ts'
import type { LocalImage } from '../images/library.ts'
import { registryTraffic } from '../images/registry.ts'
import { asNightshiftError, errorMessage, NightshiftError } from '../../model/errors.ts'
import { type Image } from '../../model/machine.ts'
import type { ImageRules, OwnerRules } from '../../model/owner-rules.ts'
import type {
  ContainerTask,
  Executor,
  Exposure,
  FailedOutcome,
  Task,
  TaskIo,
  TaskOutcome,
  ImageRequest
} from '../../model/task.ts'
import {
  cancelledFailure,
  type Failure,
  memoryFailure,
  sandboxFailure,
  transportFailure,
  withoutRun
} from '../failures.ts'
import { detectIsolation } from '../sandbox/isolation.ts'
import { RunningTasks } from '../running-tasks.ts'
import { inputBytes } from '../task-layout.ts'
import type { ContainerBackend, ContainerFeatures } from './backend.ts'
import { DirectContainers } from './direct-containers.ts'
import { EngineContainers } from './engine-containers.ts'
import { failureOf, findSocket } from './engine.ts'
import { CONTAINERS_NOT_OPTED_IN, SAMPLING_NOT_OPTED_IN } from './exposure.ts'
import { gpuCountOf } from '../../model/gpu.ts'
import { GpuPool } from '../gpus/pool.ts'

export interface ContainerExecutorOptions {
  /** engine socket, or `none` for engineless containers; default: detected by the self-test, else engineless */
  readonly socket?: string
  /** node id, used as a container label */
  readonly node: string
  /** exclusive to this executor; the engine must see it at the same path */
  readonly scratchDir: string
  /** concurrent containers; the same number again are created in advance */
  readonly slots: number
  readonly coresPerSlot: number
  /** maximum cores per container; default: the total of all slots */
  readonly cores?: number
  readonly rules: ImageRules
  /** also accept containers from members and untrusted peers; default false */
  readonly ofOthers?: boolean
  /** `ofOthers` holds only where cgroups limit them; default false */
  readonly needsCgroups?: boolean
  /** none of the owner's containers will run, so an engine that is unfit for those of others is of no use */
  readonly isOnlyForOthers?: boolean
  /** current image allowlist and denylist; default: allow all */
  readonly imageNames?: () => OwnerRules['images'] | undefined
  /** let tasks request internet access, excluding the local network; default false */
  readonly egress?: boolean
  /** this machine's public addresses as observed by peers; default: none */
  readonly seenAt?: () => readonly string[]
  /** the engine's name of an OCI runtime that every container must use */
  readonly runtime?: string
  readonly gpus?: GpuPool
  /** for a caller that does not enforce `features.gpus.ownerOnly` */
  readonly gpusNeedEngine?: boolean
  /** scheduling priority of new containers, 0 to 19; default 0 */
  readonly niceness?: () => number
  readonly log?: (message: string) => void
}

/** Socket value that selects engineless containers. */
export const NO_ENGINE = 'none'

/** Runs `docker` blocks, which may be hostile, in containers of an engine or of bubblewrap. */
export class ContainerExecutor implements Executor {
  readonly platform = 'docker'
  readonly isolation = 'container'
  readonly #options: ContainerExecutorOptions
  readonly #log: (message: string) => void
  readonly #slots: Limiter
  /** tasks whose container exists or is being created */
  readonly #prepared: Limiter
  readonly #gpus: GpuPool
  readonly #tasks = new RunningTasks()
  readonly #used = { cpuMs: 0, trafficBytes: 0 }
  /** baseline, because the counter is process-wide */
  readonly #registryBytesBefore = registryTraffic()
  #backend: ContainerBackend | undefined
  #failure: Exposure | undefined
  #needsCgroups: boolean

  constructor(options: ContainerExecutorOptions) {
    this.#options = options
    this.#needsCgroups = options.needsCgroups === true
    this.#log = options.log ?? (() => undefined)
    this.#slots = new Limiter(options.slots)
    this.#prepared = new Limiter(options.slots * 2)
    this.#gpus = options.gpus ?? new GpuPool()
  }

  /** Cumulative measured CPU time of all containers. */
  get cpuMs(): number {
    return this.#used.cpuMs
  }

  /** Cumulative network traffic of all containers, including registry pulls. */
  get trafficBytes(): number {
    return this.#used.trafficBytes + registryTraffic() - this.#registryBytesBefore
  }

  /** Disk used by task images and by the results of running tasks. */
  get diskBytes(): number {
    const backend = this.#backend
    return backend === undefined ? 0 : backend.images.bytes + backend.areas.bytes
  }

  /** Undefined until the self-test has passed. */
  get features(): ContainerFeatures | undefined {
    return this.#backend?.features
  }

  /** Changes the option `needsCgroups`. */
  requireCgroups(isRequired: boolean): void {
    this.#needsCgroups = isRequired
  }

  /** Why these containers are unsafe for other people's apps. Valid after the self-test. */
  get exposure(): Exposure | undefined {
    if (this.#options.ofOthers !== true) return CONTAINERS_NOT_OPTED_IN
    const unsafe = this.#backend?.exposure
    if (unsafe !== undefined) return unsafe
    return this.isSampled && this.#needsCgroups ? SAMPLING_NOT_OPTED_IN : undefined
  }

  /** Whether containers run without cgroups; see `SAMPLED_LIMITS`. Valid after the self-test. */
  get isSampled(): boolean {
    return this.#backend?.isSampled === true
  }

  /** Why the latest self-test failed, if it did. */
  get failure(): Exposure | undefined {
    return this.#failure
  }

  /**
   * Connects to an engine or falls back to engineless mode, cleans up after a crashed node and runs a test task. Can
   * be called repeatedly.
   * @throws NS_E_PLATFORM if containers cannot run here
   */
  async selfTest(signal: AbortSignal): Promise<void> {
    await this.#closeBackend()
    try {
      await this.#openBackend(signal)
      this.#failure = undefined
    } catch (error) {
      const { message, remedy } = asNightshiftError(error, 'NS_E_PLATFORM')
      this.#failure = { text: message, remedy }
      throw error
    }
  }

  async #openBackend(signal: AbortSignal): Promise<void> {
    const { socket: configured, coresPerSlot, slots, cores = coresPerSlot * slots } = this.#options
    const options = { ...this.#options, slots: this.#slots, gpus: this.#gpus, cores, log: this.#log }
    const socket = configured === NO_ENGINE ? undefined : (configured ?? findSocket())
    if (socket !== undefined) {
      try {
        const engine = { ...options, socket, used: this.#used, closing: this.#tasks.signal }
        this.#backend = await EngineContainers.open(engine, signal)
        if (!(await this.#prefersBubblewrap())) return
        this.#log(`The engine at ${socket} is not used: ${this.exposure?.text}`)
        await this.#closeBackend()
      } catch (error) {
        // no fallback from an explicitly configured engine
        if (configured !== undefined || signal.aborted) throw error
        this.#log(`The engine at ${socket} is not used: ${errorMessage(error)}`)
      }
    }
    this.#backend = await DirectContainers.open(options, signal)
  }

  /** Whether the engine would run nothing, while bubblewrap can do all that the owner asked for. */
  async #prefersBubblewrap(): Promise<boolean> {
    const { ofOthers, isOnlyForOthers, socket, egress, runtime } = this.#options
    const isUseless = ofOthers === true && isOnlyForOthers === true && this.exposure !== undefined
    const isAskedFor = socket !== undefined || egress === true || runtime !== undefined
    return isUseless && !isAskedFor && (await detectIsolation()) === 'namespaces'
  }

  /** Rejects if the engine does not respond. */
  async ping(signal: AbortSignal): Promise<void> {
    if (this.#backend === undefined) throw new NightshiftError('NS_E_PLATFORM', 'no engine is connected')
    await this.#backend.ping(signal)
  }

  /** Whether there is an engine to try. */
  hasSocket(): boolean {
    const socket = this.#options.socket ?? findSocket()
    return socket !== undefined && existsSync(socket)
  }

  /** Looks up an image in the engine; undefined if it is missing or there is no engine. */
  async localImage(reference: string): Promise<LocalImage | undefined> {
    return await this.#backend?.localImage(reference)
  }

  async run(task: Task, io: TaskIo): Promise<TaskOutcome> {
    const startedAt = performance.now()
    const outcome = await this.#tasks.run(io, async io => await this.#run(task, io))
    const image = task.container?.image
    if (image === undefined || this.#backend?.images.wasDamaged(image, startedAt) !== true) return outcome
    const message = `this machine's copy of the image ${image.reference} was damaged`
    return withoutRun(transportFailure('IMAGE_UNAVAILABLE', message))
  }

  async fetchImage(
    image: Image,
    from: string,
    { imagePart, signal, doubt }: ImageRequest,
    sender = from,
    isTrusted = false
  ): Promise<(() => void) | FailedOutcome> {
    const images = this.#backend?.images
    if (images === undefined) return withoutRun(sandboxFailure('the container engine is unavailable'))
    if (doubt !== undefined) images.doubt(image, doubt)
    try {
      await images.acquire(image, imagePart, signal, from, sender, isTrusted)
      return () => images.release(image)
    } catch (error) {
      return withoutRun(failureOf(error, signal))
    }
  }

  async close(): Promise<void> {
    await this.#tasks.close()
    await this.#closeBackend()
  }

  async #closeBackend(): Promise<void> {
    const backend = this.#backend
    this.#backend = undefined
    await this.#tasks.ended()
    await backend?.close()
  }

  async #run(task: Task, io: TaskIo): Promise<TaskOutcome> {
    const { container } = task
    if (container === undefined) throw new NightshiftError('NS_E_INTERNAL', `the task ${task.id} names no image`)
    const release = await this.#prepared.acquire({ signal: io.signal })
    if (release === undefined) return withoutRun(cancelledFailure())
    try {
      const backend = this.#backend
      if (backend === undefined) return withoutRun(sandboxFailure('the container engine is unavailable'))
      const refusal = this.#refusal(task, container)
      if (refusal !== undefined) return withoutRun(refusal)
      return await backend.run(task, io, container)
    } catch (error) {
      return withoutRun(failureOf(error, io.signal))
    } finally {
      release()
    }
  }

  /** The reason to reject a task, if any. */
  #refusal(task: Task, container: ContainerTask): Failure | undefined {
    const refuse = (message: string): Failure => transportFailure('SANDBOX_UNAVAILABLE', message)
    if (container.network !== 'none' && container.isOwn !== true && this.features?.egress !== true)
      return refuse('the task asks for network egress, which this machine does not allow')
    const runtime = container.runtime
    if (runtime !== undefined && this.features?.runtimes.includes(runtime) !== true)
      return refuse(`the task asks for the runtime ${runtime}, which this machine does not offer`)
    if (inputBytes(task) > 64 * 1024 ** 3) return memoryFailure(task.limits, 'its input alone is larger')
    const obstacle = gpuCountOf(container.gpus) > 0 ? this.features?.gpus.obstacle : undefined
    if (obstacle !== undefined) return refuse(`containers get no GPU on this machine: ${obstacle}`)
    return undefined
  }
}
