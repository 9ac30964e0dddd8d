import { NightshiftError } from '../../model/errors.ts'
import type { ContainerTask, Exposure, Task, TaskIo, TaskOutcome } from '../../model/task.ts'
import { abortable } from '../../util/deadline.ts'
import { containerGpuLimits } from '../gpus/containers.ts'
import type { LocalImage } from '../images/library.ts'
import { processMark } from '../processes.ts'
import type { ResultAreas } from '../result-area.ts'
import { selfTestFailure } from '../self-test.ts'
import type { BackendOptions, ContainerBackend, ContainerFeatures } from './backend.ts'
import { containerInitMark, engineIsGone, LABEL, statusOf } from './engine.ts'
import { CONTAINERS_UNKILLABLE, ENGINE_WITHOUT_LIMITS } from './exposure.ts'
import { importEmptyImage, SELF_TEST_CONTAINER, SELF_TEST_HINTS, selfTestProgram } from './self-test.ts'
import type { TaskImages } from './task-images.ts'
import { ImageGone, runInContainer, type TaskHost } from './task-in-container.ts'
import { closeWorkspace, openWorkspace, type Workspace } from './workspace.ts'

interface EngineOptions extends BackendOptions {
  readonly socket: string
  /** node id, used as a container label */
  readonly node: string
  readonly egress?: boolean
  readonly seenAt?: () => readonly string[]
  /** totals across containers, which it adds to */
  readonly used: { cpuMs: number; trafficBytes: number }
  /** aborts when the node stops */
  readonly closing: AbortSignal
}

/** Containers of Docker Engine or Podman. */
export class EngineContainers implements ContainerBackend {
  readonly images: TaskImages
  readonly areas: ResultAreas
  readonly isSampled = false
  readonly #options: EngineOptions
  readonly #workspace: Workspace
  readonly #mark: string
  #hasInit = true
  /** see `CONTAINERS_UNKILLABLE` */
  #canKillAll = false

  private constructor(options: EngineOptions, workspace: Workspace, mark: string) {
    this.images = workspace.images
    this.areas = workspace.areas
    this.#options = options
    this.#workspace = workspace
    this.#mark = mark
  }

  /** Connects, cleans up after a crashed node and runs a test task. Throws NS_E_PLATFORM. */
  static async open(options: EngineOptions, signal: AbortSignal): Promise<EngineContainers> {
    const mark = processMark() ?? `${process.pid}-0`
    const onTraffic = (bytes: number): number => (options.used.trafficBytes += bytes)
    const backend = new EngineContainers(options, await openWorkspace({ ...options, mark, onTraffic }, signal), mark)
    try {
      await backend.#selfTest(signal)
    } catch (error) {
      await backend.close()
      throw error
    }
    return backend
  }

  get features(): ContainerFeatures {
    const { engine, egress } = this.#workspace
    const { gpus, gpusNeedEngine, runtime } = this.#options
    return {
      // only the configured runtime, because another may give weaker isolation
      runtimes: engine.info.runtimes.filter(name => name === runtime),
      egress: egress !== undefined,
      pinsCpus: engine.info.pinsCpus === true,
      gpus: containerGpuLimits(gpus.devices(), engine.info, gpusNeedEngine),
      architecture: engine.info.architecture
    }
  }

  get exposure(): Exposure | undefined {
    if (!this.#canKillAll) return CONTAINERS_UNKILLABLE
    const { engine, sockets } = this.#workspace
    return engine.info.limitsMemory && sockets.isEnforced ? undefined : ENGINE_WITHOUT_LIMITS
  }

  async ping(signal: AbortSignal): Promise<void> {
    await abortable(this.#workspace.engine.api.ping(), signal)
  }

  async localImage(reference: string): Promise<LocalImage | undefined> {
    const { api, info } = this.#workspace.engine
    const image = api.getImage(reference)
    try {
      const { Id, RepoDigests } = await image.inspect()
      const digests = RepoDigests ?? []
      return {
        id: Id.slice('sha256:'.length),
        pulled: digests.length > 0 && info.name === 'docker',
        digests: info.usesContainerd === true ? digests.map(name => name.replace(/.*@/, '')) : undefined,
        save: async signal => (await abortable(image.get(), signal)) as unknown as AsyncIterable<Uint8Array>
      }
    } catch (error) {
      if (statusOf(error) === 404 || engineIsGone(error)) return undefined
      throw error
    }
  }

  async run(task: Task, io: TaskIo, container: ContainerTask): Promise<TaskOutcome> {
    try {
      return await this.#runOnce(task, io, container)
    } catch (error) {
      if (!(error instanceof ImageGone)) throw error
      return await this.#runOnce(task, io, container)
    }
  }

  async close(): Promise<void> {
    await closeWorkspace(this.#workspace)
  }

  async #runOnce(task: Task, io: TaskIo, container: ContainerTask): Promise<TaskOutcome> {
    const image = await this.images.acquire(container.image, io.imagePart, io.signal)
    try {
      return await runInContainer(this.#host(), task, io, image, container)
    } finally {
      this.images.release(container.image)
    }
  }

  #host(): TaskHost {
    const { node, runtime, niceness } = this.#options
    return {
      ...this.#options,
      workspace: this.#workspace,
      init: this.#hasInit,
      labels: { [LABEL.node]: node, [LABEL.process]: this.#mark },
      runtime,
      niceness: niceness?.() ?? 0
    }
  }

  async #selfTest(signal: AbortSignal): Promise<void> {
    const { runtime, log } = this.#options
    const { engine } = this.#workspace
    const { name, runtimes } = engine.info
    // Docker rejects an unknown runtime itself
    if (runtime !== undefined && name === 'podman' && !runtimes.includes(runtime))
      throw new NightshiftError(
        'NS_E_PLATFORM',
        `containers must run in ${runtime} here, but Podman uses another runtime`,
        { remedy: `start Podman with "--runtime ${runtime}", or use Docker; the worker retries automatically` }
      )
    const image = await importEmptyImage(engine, this.#mark)
    const beforeStart: TaskHost['beforeStart'] = async container => {
      this.#canKillAll = name === 'docker' || (await containerInitMark(container)) !== undefined
    }
    const run = async (task: Task, io: TaskIo): Promise<TaskOutcome> =>
      await runInContainer({ ...this.#host(), beforeStart }, task, io, image, SELF_TEST_CONTAINER)
    try {
      for (const init of [true, false]) {
        this.#hasInit = init
        const failure = await selfTestFailure(run, 'docker', selfTestProgram(), signal)
        if (failure === undefined) return
        const why = failure.message + (SELF_TEST_HINTS[failure.exitCode ?? 0] ?? '')
        if (init && /init/.test(why)) {
          log(`Containers run without an init process: ${why}`)
          continue
        }
        throw new NightshiftError('NS_E_PLATFORM', `the engine at ${engine.socket} cannot run tasks: ${why}`, {
          remedy: 'repair the engine; the worker retries automatically'
        })
      }
    } finally {
      await image.remove()
    }
  }
}
