import { posix } from 'node:path'
import type { ContainerCreateOptions } from 'dockerode'
import { LIMITS } from '../../model/limits.ts'
import type { ContainerTask, Limits, Task } from '../../model/task.ts'
import { MIB } from '../../model/units.ts'
import { CORE_LIMIT_BYTES, userCoreLimitBytes, MEMLOCK_KIB, cpuWeight } from '../processes.ts'
import { fileSizeRlimit } from '../result-area.ts'
import type { Mount } from '../task-dirs.ts'
import { APP_DIR, SHARED_CACHE_DIR, USER_CACHE_DIR } from '../task-layout.ts'
import type { EngineInfo } from './engine.ts'
import { withShortPath } from './image-setup.ts'
import { sandboxFailure, TaskFailure, transportFailure } from '../failures.ts'
import type { GpuAccess } from '../../model/gpu.ts'
import { engineGpuEdits } from '../gpus/containers.ts'

const MAX_OPEN_FILES = 4096

/** RLIMIT_NPROC: per user, across all containers on the machine. */
const MAX_PROCESSES = 8192

/** Size of `/dev/shm`, including in engineless containers. Its files count towards the task's memory. */
export function shmBytes({ memoryMiB }: Limits): number {
  return (memoryMiB * MIB) / 2
}

/**
 * Masked so that containers cannot open ptys. Terminal input is processed by kernel threads that no cgroup accounts
 * for or freezes, and a few bytes can saturate a core.
 */
export const DEV_PTS = '/dev/pts'

/** Maximum tmpfs size. Its files count towards the task's memory. */
const MAX_TMP_MIB = 4096

export function tmpBytes({ memoryMiB }: Limits): number {
  return Math.max(16, Math.min(MAX_TMP_MIB, Math.floor(memoryMiB / 2))) * MIB
}

/** Size of the tmpfs behind each empty volume. */
export const VOLUME_MIB = 16

const MAX_VOLUMES = LIMITS.imageVolumes

/**
 * How long Docker tracks a container after its runtime reports nothing to kill (see `killProcesses`). The default of
 * 10 s expires before Docker kills PID 1 directly.
 */
const STOP_TIMEOUT_SECONDS = 60

const EMPTY_TMPFS_OPTIONS = 'ro,nosuid,nodev,size=1m,mode=755'

export interface ContainerPlan {
  readonly task: Task
  readonly container: ContainerTask
  /** a list such as "2,3"; default: all */
  readonly cpus?: string | undefined
  /** the engine's immutable image id */
  readonly imageId: string
  /** the image's empty volumes */
  readonly volumes: readonly string[]
  /** default: the app's directory */
  readonly workdir?: string
  /** names of the image's own labels */
  readonly imageLabels: readonly string[]
  readonly command: readonly string[]
  readonly env: Readonly<Record<string, string>>
  readonly mounts: readonly Mount[]
  readonly user: string
  readonly cores: number
  readonly labels: Readonly<Record<string, string>>
  /** scheduling priority, 0 to 19 */
  readonly niceness: number
  /** the network for a task that may reach the internet */
  readonly egressNetwork?: string | undefined
  /** seccomp profile in the engine's format, stricter than its default */
  readonly systemCalls?: string | undefined
  readonly runtime?: string | undefined
  readonly devices: readonly GpuAccess[]
  readonly imageEnv?: Readonly<Record<string, string>> | undefined
  /** run an init process to reap orphans; false only if the engine has none */
  readonly init: boolean
}

/** Builds the container configuration, including every restriction on untrusted apps. */
export function containerSpec(plan: ContainerPlan, engine: EngineInfo): ContainerCreateOptions {
  const { task, container } = plan
  const memory = task.limits.memoryMiB * MIB
  const tmpMiB = tmpBytes(task.limits) / MIB
  const dumpBytes = engine.rootless ? userCoreLimitBytes() : CORE_LIMIT_BYTES
  const [program = '', ...args] = plan.command
  // Podman would enable systemd mode, which makes cgroups writable
  if (engine.name === 'podman' && !plan.init && posix.basename(program) === 'systemd')
    throw new TaskFailure(sandboxFailure('Podman runs no program with the name systemd here'))
  const gpus = engineGpuEdits(plan.devices, engine, withShortPath({ ...plan.imageEnv, ...plan.env }))
  return {
    Image: plan.imageId,
    Entrypoint: [program],
    Cmd: args,
    Env: Object.entries({ ...withShortPath(plan.env), ...gpus.env }).map(([name, value]) => `${name}=${value}`),
    WorkingDir: plan.workdir ?? APP_DIR,
    User: plan.user,
    Hostname: 'nightshift',
    // blank the image's labels, because host software such as a reverse proxy may act on them
    Labels: { ...Object.fromEntries(plan.imageLabels.map(name => [name, ''])), ...plan.labels },
    AttachStdin: false,
    AttachStdout: true,
    AttachStderr: true,
    Tty: false,
    ...(engine.name === 'docker' ? { StopTimeout: STOP_TIMEOUT_SECONDS } : {}),
    NetworkDisabled: container.network === 'none' && engine.name === 'docker',
    Healthcheck: { Test: ['NONE'] },
    HostConfig: {
      NetworkMode: networkMode(plan),
      ReadonlyRootfs: true,
      Privileged: false,
      CapDrop: ['ALL'],
      SecurityOpt: [
        'no-new-privileges',
        // Bind mounts keep the host's labels, which a confined container may not read. Relabelling would change shared
        // host files, so such containers get the same confinement as on systems without SELinux.
        ...(engine.selinux ? ['label=disable'] : []),
        ...(plan.systemCalls === undefined ? [] : [`seccomp=${plan.systemCalls}`])
      ],
      Init: plan.init,
      IpcMode: 'private',
      ...(engine.cgroupVersion === 2 ? { CgroupnsMode: 'private' as const } : {}),
      ...(engine.name === 'podman' && engine.rootless
        ? { UsernsMode: `keep-id:uid=${plan.user.replace(':', ',gid=')}` }
        : {}),
      Memory: memory,
      MemorySwap: memory,
      CpuShares: Math.max(2, cpuWeight(plan.niceness, 1024)),
      NanoCpus: nanoCpus(plan.cores),
      ...(plan.cpus === undefined ? {} : { CpusetCpus: plan.cpus }),
      PidsLimit: LIMITS.containerProcesses,
      ShmSize: shmBytes(task.limits),
      OomScoreAdj: 500,
      Ulimits: [
        { Name: 'nofile', Soft: MAX_OPEN_FILES, Hard: MAX_OPEN_FILES },
        { Name: 'memlock', Soft: MEMLOCK_KIB * 1024, Hard: MEMLOCK_KIB * 1024 },
        { Name: 'core', Soft: dumpBytes, Hard: dumpBytes },
        // Podman's default exceeds what it is permitted to set
        ...(engine.name === 'podman' ? [{ Name: 'nproc', Soft: MAX_PROCESSES, Hard: MAX_PROCESSES }] : []),
        { Name: 'fsize', Soft: fileSizeRlimit(task.limits), Hard: fileSizeRlimit(task.limits) }
      ],
      Tmpfs: {
        '/tmp': `rw,nosuid,nodev,exec,size=${tmpMiB}m,mode=1777`,
        ...(task.userCache === undefined ? { [USER_CACHE_DIR]: `rw,nosuid,nodev,exec,size=${tmpMiB}m,mode=1777` } : {}),
        [SHARED_CACHE_DIR]: EMPTY_TMPFS_OPTIONS,
        [DEV_PTS]: EMPTY_TMPFS_OPTIONS,
        // Podman exposes host secrets there, such as Red Hat subscription keys
        ...(engine.name === 'podman' ? { '/run/secrets': EMPTY_TMPFS_OPTIONS } : {}),
        ...Object.fromEntries(volumesOf(plan).map(path => [path, `rw,nosuid,nodev,size=${VOLUME_MIB}m,mode=1777`]))
      },
      Mounts: [...plan.mounts, ...gpus.mounts].map(({ host, target, writable }) => ({
        Type: 'bind',
        Source: host,
        Target: target,
        ReadOnly: !writable,
        BindOptions: { Propagation: 'rprivate' }
      })),
      LogConfig: { Type: 'none', Config: {} },
      RestartPolicy: { Name: '' },
      ...(plan.runtime === undefined ? {} : { Runtime: plan.runtime }),
      ...gpus.hostConfig
    }
  }
}

/**
 * The image's declared volumes, normalized as engines do. Each needs a mount, or the engine would back it with a host
 * directory that the app could fill.
 */
function volumesOf({ volumes, mounts, container }: ContainerPlan): readonly string[] {
  // Podman truncates the path at a colon and then creates the volume itself
  if (
    volumes.length > MAX_VOLUMES ||
    [...volumes, ...mounts.map(({ target }) => target)].some(path => path.includes(':'))
  )
    throw new TaskFailure(
      transportFailure(
        'IMAGE_REFUSED',
        `the image ${container.image.reference} declares more than ${MAX_VOLUMES} volumes, or one with a colon`
      )
    )
  return volumes.map(path => posix.normalize(path).replace(/(?<=.)\/$/, ''))
}

/** Converts cores to the engine's NanoCpus unit. */
export function nanoCpus(cores: number): number {
  return Math.max(10_000_000, Math.round(cores * 1e9))
}

function networkMode({ container, egressNetwork = 'none' }: ContainerPlan): string {
  if (container.network === 'none') return 'none'
  return container.isOwn === true ? 'host' : egressNetwork
}
