import { posix } from 'node:path'
import type { ContainerCreateOptions } from 'dockerode'
import { LIMITS } from '../../model/limits.ts'
import type { ContainerTask, Task } from '../../model/task.ts'
import { DUMP_BYTES, dumpBytesOfUser, LOCKED_KIB, processorShares } from '../processes.ts'
import { largestFile } from '../result-area.ts'
import type { Mount } from '../task-folders.ts'
import { APP_DIR, SHARED_CACHE_DIR, USER_CACHE_DIR } from '../task-layout.ts'
import type { EngineInfo } from './engine.ts'
import { withShortPath } from './image-setup.ts'
import { sandboxFailure, TaskFailure } from '../failures.ts'
import type { GpuAccess } from '../../model/gpu.ts'
import { engineGpuEdits } from '../gpus/containers.ts'

const MIB = 1024 * 1024
const MAX_OPEN_FILES = 4096

/** Of one user on the whole machine, in all containers together. */
const MAX_PROCESSES = 8192

/** Size of `/dev/shm`, also in containers that no engine starts. */
export const SHM_BYTES = 64 * MIB
/**
 * It is empty in all containers, so that they open no terminals. The kernel works on the input of each in threads of
 * its own, which no control group counts or pauses: a few bytes keep a core busy.
 */
export const TERMINALS = '/dev/pts'

/** Size of a temporary folder. Its files count as memory of the task. */
const MAX_TMP_MIB = 4096

/** Size of each volume that an image declares. It is in memory and ends with the container. */
const VOLUME_MIB = 16

const MAX_VOLUMES = LIMITS.imageVolumes

/**
 * Docker forgets a container so long after its runtime has said that there is nothing to kill, see `killProcesses`.
 * The usual ten seconds are over before it kills the first process by itself.
 */
const GIVE_UP_SECONDS = 60

const EMPTY_FOLDER = 'ro,nosuid,nodev,size=1m,mode=755'

export interface ContainerPlan {
  readonly task: Task
  readonly container: ContainerTask
  /** the engine's name for exactly this image */
  readonly imageId: string
  /** folders that the image declares as volumes */
  readonly volumes: readonly string[]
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
  /** a filter of system calls that is stricter than the engine's own, as the engine takes it */
  readonly systemCalls?: string | undefined
  readonly runtime?: string | undefined
  readonly devices: readonly GpuAccess[]
  readonly imageEnv?: Readonly<Record<string, string>> | undefined
  /** whether an init process collects the task's orphans; false only where the engine has none */
  readonly init: boolean
}

/** All that a container may do. Every restriction on a stranger's app is in here. */
export function containerSpec(plan: ContainerPlan, engine: EngineInfo): ContainerCreateOptions {
  const { task, container } = plan
  const memory = task.limits.memoryMiB * MIB
  const tmpMiB = Math.max(16, Math.min(MAX_TMP_MIB, Math.floor(task.limits.memoryMiB / 2)))
  const dumpBytes = engine.rootless ? dumpBytesOfUser() : DUMP_BYTES
  const [program = '', ...args] = plan.command
  // it takes such a first process for the system's own, and lets it write control groups
  if (engine.name === 'podman' && !plan.init && posix.basename(program) === 'systemd')
    throw new TaskFailure(sandboxFailure('Podman runs no program with the name systemd here'))
  const gpus = engineGpuEdits(plan.devices, engine, withShortPath({ ...plan.imageEnv, ...plan.env }))
  return {
    Image: plan.imageId,
    Entrypoint: [program],
    Cmd: args,
    Env: Object.entries({ ...withShortPath(plan.env), ...gpus.env }).map(([name, value]) => `${name}=${value}`),
    WorkingDir: APP_DIR,
    User: plan.user,
    Hostname: 'nightshift',
    // other programs of this machine, such as a reverse proxy, may obey labels: those of the image say nothing here
    Labels: { ...Object.fromEntries(plan.imageLabels.map(name => [name, ''])), ...plan.labels },
    AttachStdin: false,
    AttachStdout: true,
    AttachStderr: true,
    Tty: false,
    ...(engine.name === 'docker' ? { StopTimeout: GIVE_UP_SECONDS } : {}),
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
      CpuShares: Math.max(2, processorShares(plan.niceness, 1024)),
      NanoCpus: nanoCpus(plan.cores),
      PidsLimit: LIMITS.containerProcesses,
      ShmSize: Math.min(SHM_BYTES, Math.floor(memory / 2)),
      OomScoreAdj: 500,
      Ulimits: [
        { Name: 'nofile', Soft: MAX_OPEN_FILES, Hard: MAX_OPEN_FILES },
        { Name: 'memlock', Soft: LOCKED_KIB * 1024, Hard: LOCKED_KIB * 1024 },
        { Name: 'core', Soft: dumpBytes, Hard: dumpBytes },
        // Without a value Podman sets one that it may not set.
        ...(engine.name === 'podman' ? [{ Name: 'nproc', Soft: MAX_PROCESSES, Hard: MAX_PROCESSES }] : []),
        { Name: 'fsize', Soft: largestFile(task.limits), Hard: largestFile(task.limits) }
      ],
      Tmpfs: {
        '/tmp': `rw,nosuid,nodev,exec,size=${tmpMiB}m,mode=1777`,
        ...(task.userCache === undefined ? { [USER_CACHE_DIR]: `rw,nosuid,nodev,exec,size=${tmpMiB}m,mode=1777` } : {}),
        [SHARED_CACHE_DIR]: EMPTY_FOLDER,
        [TERMINALS]: EMPTY_FOLDER,
        // Podman shows keys of the machine there, such as those of a subscription with Red Hat
        ...(engine.name === 'podman' ? { '/run/secrets': EMPTY_FOLDER } : {}),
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
 * The volumes that the image declares, in the spelling of engines. One that nothing is mounted at would become a folder
 * of the machine, which the app could fill.
 */
function volumesOf({ volumes, container }: ContainerPlan): readonly string[] {
  // what follows a colon is no part of the path for Podman, which then makes the volume itself
  if (volumes.length > MAX_VOLUMES || volumes.some(path => path.includes(':')))
    throw new TaskFailure({
      failureClass: 'transport',
      code: 'IMAGE_REFUSED',
      message: `the image ${container.image.reference} declares more than ${MAX_VOLUMES} volumes, or one with a colon`
    })
  return volumes.map(path => posix.normalize(path).replace(/(?<=.)\/$/, ''))
}

/** Cores as an engine counts them. */
export function nanoCpus(cores: number): number {
  return Math.max(10_000_000, Math.round(cores * 1e9))
}

function networkMode({ container, egressNetwork = 'none' }: ContainerPlan): string {
  if (container.network === 'none') return 'none'
  return container.isOwn === true ? 'host' : egressNetwork
}
