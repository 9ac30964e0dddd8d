import { existsSync } from 'node:fs'
import { Limiter } from '../../util/limits/limiter.ts'
import { abortable } from '../../util/deadline.ts'
import type { LocalImage } from '../images/library.ts'
import { registryTraffic } from '../images/registry.ts'
import { asNightshiftError, errorMessage, NightshiftError } from '../../model/errors.ts'
import { type Image, imageArchitecture } from '../../model/machine.ts'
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
import { processMark } from '../processes.ts'
import { bubblewrapFeatures } from '../sandbox/bubblewrap.ts'
import { detectIsolation } from '../sandbox/isolation.ts'
import { selfTestFailure } from '../self-test.ts'
import { RunningTasks } from '../running-tasks.ts'
import { inputBytes } from '../task-layout.ts'
import { DirectContainers } from './direct-containers.ts'
import { engineIsGone, failureOf, findSocket, containerInitMark, LABEL, statusOf } from './engine.ts'
import {
  CONTAINERS_NOT_OPTED_IN,
  CONTAINERS_UNKILLABLE,
  ENGINE_WITHOUT_LIMITS,
  NO_NETWORK_NAMESPACE,
  SAMPLING_NOT_OPTED_IN
} from './exposure.ts'
import { type ContainerGpuLimits, gpuCountOf } from '../../model/gpu.ts'
import { containerGpuLimits } from '../gpus/containers.ts'
import { GpuPool } from '../gpus/pool.ts'
import { importEmptyImage, SELF_TEST_CONTAINER, SELF_TEST_HINTS, selfTestProgram } from './self-test.ts'
import { closeWorkspace, openWorkspace, type Workspace } from './workspace.ts'
import { ImageGone, runInContainer, type TaskHost } from './task-in-container.ts'
import { CAN_PIN_PROGRAMS } from '../programs/cpu-affinity.ts'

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

/** Container capabilities that a task may request. */
interface ContainerFeatures {
  readonly runtimes: readonly string[]
  readonly egress: boolean
  /** whether `Task.cpus` takes effect */
  readonly pinsCpus: boolean
  readonly architecture: string
  readonly gpus: ContainerGpuLimits
}

/** Runs `docker` blocks, which may be hostile, in containers of Docker Engine or Podman. */
export class ContainerExecutor implements Executor {
  readonly platform = 'docker'
  readonly isolation = 'container'
  readonly #options: ContainerExecutorOptions
  readonly #log: (message: string) => void
  readonly #mark: string
  readonly #slots: Limiter
  /** tasks whose container exists or is being created */
  readonly #prepared: Limiter
  readonly #gpus: GpuPool
  readonly #tasks = new RunningTasks()
  readonly #used = { cpuMs: 0, trafficBytes: 0 }
  /** baseline, because the counter is process-wide */
  readonly #registryBytesBefore = registryTraffic()
  #workspace: Workspace | undefined
  /** containers without an engine */
  #direct: DirectContainers | undefined
  #hasInit = true
  #hasNetworkNamespaces = true
  /** see `CONTAINERS_UNKILLABLE` */
  #canKillAll = false
  #failure: Exposure | undefined
  #needsCgroups: boolean

  constructor(options: ContainerExecutorOptions) {
    this.#options = options
    this.#needsCgroups = options.needsCgroups === true
    this.#log = options.log ?? (() => undefined)
    this.#mark = processMark() ?? `${process.pid}-0`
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
    const backend = this.#workspace ?? this.#direct
    return backend === undefined ? 0 : backend.images.bytes + backend.areas.bytes
  }

  /** Undefined until the self-test has passed. */
  get features(): ContainerFeatures | undefined {
    const gpus = containerGpuLimits(this.#gpus.devices(), this.#workspace?.engine.info, this.#options.gpusNeedEngine)
    if (this.#direct !== undefined)
      return { runtimes: [], egress: false, pinsCpus: CAN_PIN_PROGRAMS, gpus, architecture: imageArchitecture() }
    if (this.#workspace === undefined) return undefined
    const { engine, egress } = this.#workspace
    return {
      // only the configured runtime, because another may give weaker isolation
      runtimes: engine.info.runtimes.filter(name => name === this.#options.runtime),
      egress: egress !== undefined,
      pinsCpus: engine.info.pinsCpus === true,
      gpus,
      architecture: engine.info.architecture
    }
  }

  /** Changes the option `needsCgroups`. */
  requireCgroups(isRequired: boolean): void {
    this.#needsCgroups = isRequired
  }

  /** Why these containers are unsafe for other people's apps. Valid after the self-test. */
  get exposure(): Exposure | undefined {
    if (this.#options.ofOthers !== true) return CONTAINERS_NOT_OPTED_IN
    const workspace = this.#workspace
    if (this.#direct !== undefined && !this.#hasNetworkNamespaces) return NO_NETWORK_NAMESPACE
    if (workspace === undefined) return this.isSampled && this.#needsCgroups ? SAMPLING_NOT_OPTED_IN : undefined
    if (!this.#canKillAll) return CONTAINERS_UNKILLABLE
    return workspace.engine.info.limitsMemory && workspace.sockets.isEnforced ? undefined : ENGINE_WITHOUT_LIMITS
  }

  /** Whether containers run without cgroups; see `SAMPLED_LIMITS`. Valid after the self-test. */
  get isSampled(): boolean {
    return this.#direct?.hasKernelLimits === false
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
    await this.#closeBackends()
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
    const configured = this.#options.socket
    const socket = configured === NO_ENGINE ? undefined : (configured ?? findSocket())
    if (socket !== undefined) {
      try {
        await this.#openEngine(socket, signal)
        if (!(await this.#prefersBubblewrap())) return
        this.#log(`The engine at ${socket} is not used: ${this.exposure?.text}`)
        await this.#closeBackends()
      } catch (error) {
        // no fallback from an explicitly configured engine
        if (configured !== undefined || signal.aborted) throw error
        this.#log(`The engine at ${socket} is not used: ${errorMessage(error)}`)
      }
    }
    await this.#openDirect(signal)
  }

  /** Whether the engine would run nothing, while bubblewrap can do all that the owner asked for. */
  async #prefersBubblewrap(): Promise<boolean> {
    const { ofOthers, isOnlyForOthers, socket, egress, runtime } = this.#options
    const isUseless = ofOthers === true && isOnlyForOthers === true && this.exposure !== undefined
    const isAskedFor = socket !== undefined || egress === true || runtime !== undefined
    return isUseless && !isAskedFor && (await detectIsolation()) === 'namespaces'
  }

  async #openDirect(signal: AbortSignal): Promise<void> {
    const { coresPerSlot, slots, cores = coresPerSlot * slots, runtime } = this.#options
    if (runtime !== undefined)
      throw new NightshiftError('NS_E_PLATFORM', `containers must run in ${runtime} here, which needs an engine`, {
        remedy: 'start Docker; the worker retries automatically'
      })
    const direct = await DirectContainers.open({
      ...this.#options,
      slots: this.#slots,
      gpus: this.#gpus,
      cores,
      log: this.#log
    })
    try {
      const empty = await direct.emptyImage()
      const run = async (task: Task, io: TaskIo): Promise<TaskOutcome> =>
        await direct.runIn(empty, task, io, SELF_TEST_CONTAINER)
      const failure = await selfTestFailure(run, 'docker', selfTestProgram(), signal)
      if (failure !== undefined)
        throw new NightshiftError('NS_E_PLATFORM', `containers do not run here: ${failure.message} ${failure.stderr}`, {
          remedy: 'install Docker or Podman'
        })
    } catch (error) {
      await direct.close()
      throw error
    }
    this.#hasNetworkNamespaces = (await bubblewrapFeatures()).unshareNet
    this.#direct = direct
  }

  async #openEngine(socket: string, signal: AbortSignal): Promise<void> {
    const onTraffic = (bytes: number): number => (this.#used.trafficBytes += bytes)
    const workspace = await openWorkspace(
      { ...this.#options, socket, mark: this.#mark, onTraffic, log: this.#log },
      signal
    )
    try {
      await this.#testEngine(workspace, signal)
    } catch (error) {
      await closeWorkspace(workspace)
      throw error
    }
    this.#workspace = workspace
  }

  /** Rejects if the engine does not respond. */
  async ping(signal: AbortSignal): Promise<void> {
    if (this.#direct !== undefined) return
    if (this.#workspace === undefined) throw new NightshiftError('NS_E_PLATFORM', 'no engine is connected')
    await abortable(this.#workspace.engine.api.ping(), signal)
  }

  /** Whether there is an engine to try. */
  hasSocket(): boolean {
    const socket = this.#options.socket ?? findSocket()
    return socket !== undefined && existsSync(socket)
  }

  /** Looks up an image in the engine; undefined if it is missing or there is no engine. */
  async localImage(reference: string): Promise<LocalImage | undefined> {
    if (this.#workspace === undefined) return undefined
    const image = this.#workspace.engine.api.getImage(reference)
    try {
      const { Id, RepoDigests } = await image.inspect()
      return {
        id: Id.slice('sha256:'.length),
        pulled: (RepoDigests ?? []).length > 0 && this.#workspace.engine.info.name === 'docker',
        digests:
          this.#workspace.engine.info.usesContainerd === true
            ? (RepoDigests ?? []).map(name => name.replace(/.*@/, ''))
            : undefined,
        save: async signal => (await abortable(image.get(), signal)) as unknown as AsyncIterable<Uint8Array>
      }
    } catch (error) {
      if (statusOf(error) === 404 || engineIsGone(error)) return undefined
      throw error
    }
  }

  async run(task: Task, io: TaskIo): Promise<TaskOutcome> {
    const startedAt = performance.now()
    const outcome = await this.#tasks.run(io, async io => await this.#run(task, io))
    const image = task.container?.image
    if (image === undefined || (this.#workspace ?? this.#direct)?.images.wasDamaged(image, startedAt) !== true)
      return outcome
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
    const images = (this.#workspace ?? this.#direct)?.images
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
    await this.#closeBackends()
  }

  async #closeBackends(): Promise<void> {
    const [workspace, direct] = [this.#workspace, this.#direct]
    this.#workspace = undefined
    this.#direct = undefined
    await this.#tasks.ended()
    if (workspace !== undefined) await closeWorkspace(workspace)
    await direct?.close()
  }

  async #testEngine(workspace: Workspace, signal: AbortSignal): Promise<void> {
    const { runtime } = this.#options
    const { name, runtimes } = workspace.engine.info
    // Docker rejects an unknown runtime itself
    if (runtime !== undefined && name === 'podman' && !runtimes.includes(runtime))
      throw new NightshiftError(
        'NS_E_PLATFORM',
        `containers must run in ${runtime} here, but Podman uses another runtime`,
        { remedy: `start Podman with "--runtime ${runtime}", or use Docker; the worker retries automatically` }
      )
    const image = await importEmptyImage(workspace.engine, this.#mark)
    const beforeStart: TaskHost['beforeStart'] = async container => {
      this.#canKillAll = name === 'docker' || (await containerInitMark(container)) !== undefined
    }
    const run = async (task: Task, io: TaskIo): Promise<TaskOutcome> =>
      await runInContainer({ ...this.#host(workspace), beforeStart }, task, io, image, SELF_TEST_CONTAINER)
    try {
      for (const init of [true, false]) {
        this.#hasInit = init
        const failure = await selfTestFailure(run, 'docker', selfTestProgram(), signal)
        if (failure === undefined) return
        const why = failure.message + (SELF_TEST_HINTS[failure.exitCode ?? 0] ?? '')
        if (init && /init/.test(why)) {
          this.#log(`Containers run without an init process: ${why}`)
          continue
        }
        throw new NightshiftError(
          'NS_E_PLATFORM',
          `the engine at ${workspace.engine.socket} cannot run tasks: ${why}`,
          { remedy: 'repair the engine; the worker retries automatically' }
        )
      }
    } finally {
      await image.remove()
    }
  }

  async #run(task: Task, io: TaskIo): Promise<TaskOutcome> {
    const { container } = task
    if (container === undefined) throw new NightshiftError('NS_E_INTERNAL', `the task ${task.id} names no image`)
    const release = await this.#prepared.acquire({ signal: io.signal })
    if (release === undefined) return withoutRun(cancelledFailure())
    try {
      const workspace = this.#workspace
      if (workspace === undefined && this.#direct === undefined)
        return withoutRun(sandboxFailure('the container engine is unavailable'))
      const refusal = this.#refusal(task, container)
      if (refusal !== undefined) return withoutRun(refusal)
      if (workspace === undefined)
        return (await this.#direct?.run(task, io, container)) ?? withoutRun(cancelledFailure())
      try {
        return await this.#withImage(workspace, task, io, container)
      } catch (error) {
        if (!(error instanceof ImageGone)) throw error
        return await this.#withImage(workspace, task, io, container)
      }
    } catch (error) {
      return withoutRun(failureOf(error, io.signal))
    } finally {
      release()
    }
  }

  async #withImage(workspace: Workspace, task: Task, io: TaskIo, container: ContainerTask): Promise<TaskOutcome> {
    const image = await workspace.images.acquire(container.image, io.imagePart, io.signal)
    try {
      return await runInContainer(this.#host(workspace), task, io, image, container)
    } finally {
      workspace.images.release(container.image)
    }
  }

  #host(workspace: Workspace): TaskHost {
    const { node, slots, coresPerSlot, cores = coresPerSlot * slots, runtime, scratchDir, niceness } = this.#options
    return {
      workspace,
      scratchDir,
      coresPerSlot,
      cores,
      slots: this.#slots,
      gpus: this.#gpus,
      init: this.#hasInit,
      used: this.#used,
      closing: this.#tasks.signal,
      log: this.#log,
      labels: { [LABEL.node]: node, [LABEL.process]: this.#mark },
      runtime,
      niceness: niceness?.() ?? 0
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
