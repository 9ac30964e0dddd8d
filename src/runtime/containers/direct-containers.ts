import { chmod, chown, mkdir, readdir, rmdir } from 'node:fs/promises'
import { join, relative } from 'node:path'
import { errorMessage, NightshiftError } from '../../model/errors.ts'
import { LIMITS } from '../../model/limits.ts'
import type { ContainerTask, Exposure, Task, TaskIo, TaskOutcome } from '../../model/task.ts'
import { cancelledFailure, entrypointMissing, withoutRun } from '../failures.ts'
import { LogCapture } from '../log-capture.ts'
import { isOwnerGone, ownerMark } from '../processes.ts'
import { ControlGroups } from '../programs/control-groups.ts'
import { programOutcome } from '../programs/program-outcome.ts'
import { missingProgram, runProgram } from '../programs/program-run.ts'
import type { ResultAreas } from '../result-area.ts'
import { sandboxProblem } from '../sandbox/isolation.ts'
import { type AppDirCache, createTaskDirs, type TaskDirs } from '../task-dirs.ts'
import { entryCommandsOf, noteFallback } from '../entry-commands.ts'
import type { BackendOptions, ContainerBackend, ContainerFeatures } from './backend.ts'
import { type AppOverlay, planAppOverlay } from './app-overlay.ts'
import { type ContainerStart, prepareStart } from './container-start.ts'
import { cpuMounts } from './cpu-files.ts'
import { CONTAINER_GROUP, directCommand } from './direct-sandbox.ts'
import { DirectoryImageStore } from './directory-image-store.ts'
import { UNPACKED_IMAGES_DIR } from './directories.ts'
import { unpackedAppDir } from './image-app-dir.ts'
import type { ReadyImage } from './image-store.ts'
import { TaskImages } from './task-images.ts'
import { containerApps, openScratch } from './workspace.ts'
import { failureOf } from './engine.ts'
import type { GpuDevice } from '../gpus/pool.ts'
import { runFile } from '../../util/run-file.ts'
import { SELF_TEST_CONTAINER, selfTestProgram } from './self-test.ts'
import { selfTestFailure } from '../self-test.ts'
import { bubblewrapFeatures } from '../sandbox/bubblewrap.ts'
import { containerGpuLimits } from '../gpus/containers.ts'
import { CAN_PIN_PROGRAMS } from '../programs/cpu-affinity.ts'
import { imageArchitecture } from '../../model/machine.ts'
import { NO_NETWORK_NAMESPACE } from './exposure.ts'
import { LaunchShells } from '../programs/launch-shells.ts'

const COMMAND_TIMEOUT_MS = 10_000

interface Start {
  readonly container: ContainerTask
  readonly dirs: TaskDirs & { readonly overlay: AppOverlay }
  readonly start: ContainerStart
  readonly command: readonly string[]
  readonly gpus: readonly GpuDevice[]
  /** see `RunWatch` */
  readonly spentMs: number
}

/** Engineless containers: started with bubblewrap from unpacked images. */
export class DirectContainers implements ContainerBackend {
  readonly images: TaskImages
  readonly areas: ResultAreas
  readonly #shells: LaunchShells
  readonly #options: BackendOptions
  readonly #shared: SharedDir
  readonly #store: DirectoryImageStore
  readonly #apps: AppDirCache
  readonly #groups: ControlGroups | undefined
  #hasNetworkNamespaces = true

  private constructor(
    options: BackendOptions,
    shared: SharedDir,
    store: DirectoryImageStore,
    images: TaskImages,
    areas: ResultAreas,
    groups: ControlGroups | undefined
  ) {
    this.#options = options
    this.#shared = shared
    this.#store = store
    this.images = images
    this.areas = areas
    this.#shells = new LaunchShells(join(shared.path, 'shells'))
    this.#groups = groups
    this.#apps = containerApps(shared.path, options.rules)
  }

  /** Cleans up after a crashed node and runs a test task. Throws NS_E_PLATFORM. */
  static async open(options: BackendOptions, signal: AbortSignal): Promise<DirectContainers> {
    const { runtime } = options
    if (runtime !== undefined)
      throw new NightshiftError('NS_E_PLATFORM', `containers must run in ${runtime} here, which needs an engine`, {
        remedy: 'start Docker; the worker retries automatically'
      })
    const backend = await DirectContainers.#prepare(options)
    try {
      await backend.#selfTest(signal)
    } catch (error) {
      await backend.close()
      throw error
    }
    return backend
  }

  static async #prepare(options: BackendOptions): Promise<DirectContainers> {
    const { scratchDir, rules, imageNames, log } = options
    const problem = await sandboxProblem()
    if (problem !== undefined)
      throw new NightshiftError(
        'NS_E_PLATFORM',
        `this machine has neither a working bubblewrap nor a container engine: ${problem.cause}`,
        { remedy: problem.remedy }
      )
    await mkdir(scratchDir, { recursive: true, mode: 0o700 })
    const shared = await openSharedDir(scratchDir)
    try {
      // kills a crashed node's apps, which must happen before their directories are removed
      const groups = await ControlGroups.open()
      const areas = await openScratch(shared.path, OWNER, { group: isRoot ? OWNER.gid : undefined, mayChange: false })
      const store = await DirectoryImageStore.open(join(shared.path, UNPACKED_IMAGES_DIR), isRoot ? OWNER : undefined)
      const images = await TaskImages.open({ store, rules, names: imageNames, dir: shared.path, log })
      return new DirectContainers(options, shared, store, images, areas, groups)
    } catch (error) {
      await shared.close()
      throw error
    }
  }

  async #selfTest(signal: AbortSignal): Promise<void> {
    const empty = { id: await this.#store.emptyRoot(), volumes: [] }
    const run = async (task: Task, io: TaskIo): Promise<TaskOutcome> =>
      await this.#runIn(empty, task, io, SELF_TEST_CONTAINER)
    const failure = await selfTestFailure(run, 'docker', selfTestProgram(), signal)
    if (failure !== undefined)
      throw new NightshiftError('NS_E_PLATFORM', `containers do not run here: ${failure.message} ${failure.stderr}`, {
        remedy: 'install Docker or Podman'
      })
    this.#hasNetworkNamespaces = (await bubblewrapFeatures()).unshareNet
  }

  get features(): ContainerFeatures {
    const gpus = containerGpuLimits(this.#options.gpus.devices(), undefined, this.#options.gpusNeedEngine)
    return { runtimes: [], egress: false, pinsCpus: CAN_PIN_PROGRAMS, gpus, architecture: imageArchitecture() }
  }

  get exposure(): Exposure | undefined {
    return this.#hasNetworkNamespaces ? undefined : NO_NETWORK_NAMESPACE
  }

  get isSampled(): boolean {
    return this.#groups === undefined
  }

  /** There is no daemon that could fail to respond. */
  async ping(): Promise<void> {}

  /** Only an engine has images of the owner's. */
  async localImage(): Promise<undefined> {
    return undefined
  }

  async run(task: Task, io: TaskIo, container: ContainerTask): Promise<TaskOutcome> {
    const image = await this.images.acquire(container.image, io.imagePart, io.signal)
    try {
      return await this.#runIn(image, task, io, container)
    } finally {
      this.images.release(container.image)
    }
  }

  async #runIn(image: ReadyImage, task: Task, io: TaskIo, container: ContainerTask): Promise<TaskOutcome> {
    const inputs = join(this.#shared.path, 'inputs')
    const cachePath = (path: string): string => join(this.#shared.path, relative(this.#options.scratchDir, path))
    const overlay = await planAppOverlay(task, await unpackedAppDir(image.id), io)
    const services = { inputs, apps: this.#apps, areas: this.areas, cachePath, imageEnv: image.env }
    const dirs = { ...(await createTaskDirs(task, services, io.signal)), overlay }
    const { slots } = this.#options
    try {
      const release = await slots.acquire({ signal: io.signal })
      if (release === undefined) return withoutRun(cancelledFailure())
      try {
        return await this.#options.gpus.withDevices(
          container.gpus,
          io,
          async gpus => await this.#runFirstThatStarts(image, task, io, { container, dirs, gpus })
        )
      } finally {
        release()
      }
    } catch (error) {
      return withoutRun(failureOf(error, io.signal))
    } finally {
      await dirs.remove()
    }
  }

  async close(): Promise<void> {
    this.images.close()
    await this.#shells.close()
    await this.#apps.assets.close()
    await this.#shared.close()
  }

  async #runFirstThatStarts(
    image: ReadyImage,
    task: Task,
    io: TaskIo,
    { container, dirs, gpus }: Omit<Start, 'start' | 'command' | 'spentMs'>
  ): Promise<TaskOutcome> {
    let why = ''
    let spentMs = 0
    const commands = entryCommandsOf(task, dirs)
    for (const command of commands) {
      noteFallback(commands, command, io)
      const start = await prepareStart({ task, image, dirs, overlay: dirs.overlay, areas: this.areas })
      const ran = await this.#start(image, task, io, { container, dirs, start, command, gpus, spentMs }).finally(
        start.remove
      )
      if ('outcome' in ran) return ran.outcome
      why = ran.missing
      spentMs = ran.wallMs
    }
    return withoutRun(entrypointMissing(task.entrypoint, container.image.reference, why))
  }

  async #start(
    image: ReadyImage,
    task: Task,
    io: TaskIo,
    { container, dirs: { dir, env, overlay }, start, command, gpus, spentMs }: Start
  ): Promise<{ outcome: TaskOutcome } | { missing: string; wallMs: number }> {
    const { coresPerSlot, cores, niceness } = this.#options
    const { limits } = task
    const logs = new LogCapture(limits.logBytes, (stream, text) => {
      if (missingProgram(text) === undefined) io.onLog?.(stream, text)
    })
    const hasNetwork = container.network !== 'none'
    const run = { image, start, overlay, env, command, limits, gpus, hasNetwork }
    const end = await runProgram(
      async (group, cpus) => await directCommand({ ...run, group, cpuFiles: await cpuMounts(dir, cpus) }),
      {
        limits,
        processes: LIMITS.containerProcesses,
        areas: [start.area],
        logs,
        signal: io.signal,
        groups: this.#groups,
        cores: () => Math.min(container.cores ?? coresPerSlot, cores, io.cores?.() ?? cores),
        cpus: task.cpus,
        onCpu: io.onCpu,
        niceness: niceness?.() ?? 0,
        shells: this.#shells,
        owner: `${io.tenant} ${task.bundleKey}`,
        onStart: io.onStart,
        isTrusted: task.isTrusted,
        gate: io.gate,
        spentMs
      }
    )
    const missing = end.exitCode === 1 && logs.end().stdout === '' ? missingProgram(logs.end().stderr) : undefined
    if (missing !== undefined) return { missing, wallMs: end.usage.wallMs }
    return { outcome: await programOutcome(end, { task, io, logs, area: start.area, scratchDir: this.#shared.path }) }
  }
}

/** Counter for unique mount points within this process. */
let opened = 0

const isRoot = process.getuid?.() === 0
/** The container user, on the host and inside: `nobody` if the node is root, otherwise the node's user. */
const OWNER = isRoot
  ? { uid: 65534, gid: CONTAINER_GROUP }
  : { uid: process.getuid?.() ?? 0, gid: process.getgid?.() ?? 0 }

/** The directory holding all container mounts, at a path that the container user can traverse. */
interface SharedDir {
  readonly path: string
  readonly close: () => Promise<void>
}

const SHARED_PATHS = '/run/nightshift-containers'

/**
 * A root node's data directory is private, but its containers run as another user. So the scratch directory is
 * bind-mounted at a second path that only the container group can traverse.
 */
async function openSharedDir(scratchDir: string): Promise<SharedDir> {
  if (!isRoot) return { path: scratchDir, close: () => Promise.resolve() }
  await mkdir(SHARED_PATHS, { recursive: true, mode: 0o710 })
  // the process list reveals these paths to all local users
  await chown(SHARED_PATHS, 0, OWNER.gid)
  await chmod(SHARED_PATHS, 0o710)
  for (const name of await readdir(SHARED_PATHS))
    if (isOwnerGone(name.split('.')[0] ?? '')) await unmount(join(SHARED_PATHS, name))
  const path = join(SHARED_PATHS, `${ownerMark()}.${++opened}`)
  await mkdir(path, { mode: 0o711 })
  try {
    await runFile('mount', ['--bind', scratchDir, path], { timeout: COMMAND_TIMEOUT_MS })
  } catch (error) {
    await rmdir(path)
    throw new NightshiftError('NS_E_PLATFORM', `cannot mount the container scratch directory: ${errorMessage(error)}`, {
      remedy: 'run the worker as a user that is not root, or install Docker or Podman'
    })
  }
  return { path, close: async () => await unmount(path) }
}

async function unmount(path: string): Promise<void> {
  await runFile('umount', ['--lazy', '--recursive', path], { timeout: COMMAND_TIMEOUT_MS }).catch(() => undefined)
  // not recursive, so nothing is deleted if the unmount failed
  await rmdir(path).catch(() => undefined)
}
