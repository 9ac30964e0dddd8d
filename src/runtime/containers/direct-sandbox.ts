import type { Limits, Variables } from '../../model/task.ts'
import { MIB } from '../../model/units.ts'
import type { ControlGroup } from '../programs/control-groups.ts'
import type { ProgramCommand } from '../programs/launch.ts'
import { bubblewrapFor, programSandbox } from '../sandbox/bubblewrap.ts'
import type { Mount } from '../task-dirs.ts'
import { APP_DIR } from '../task-layout.ts'
import { type AppOverlay, imageAppArgs } from './app-overlay.ts'
import { DEV_PTS, shmBytes, tmpBytes, VOLUME_MIB } from './container-spec.ts'
import type { ContainerStart } from './container-start.ts'
import type { ReadyImage } from './image-store.ts'
import type { GpuAccess } from '../../model/gpu.ts'
import { DEFAULT_IMAGE_PATH, gpuBindArgs, gpuEnvironment } from '../gpus/injection.ts'

const NOBODY = '65534'
/** Host gid of a root node's containers. Systems leave it unassigned, whereas many services share `nobody`'s. */
export const CONTAINER_GROUP = 65529

export interface DirectRun {
  readonly image: ReadyImage
  readonly start: Pick<ContainerStart, 'mounts' | 'volumes' | 'workdir'>
  readonly overlay: AppOverlay
  readonly env: Variables
  readonly command: readonly string[]
  readonly limits: Limits
  readonly group: ControlGroup | undefined
  /** see `cpuMounts` */
  readonly cpuFiles: readonly Mount[]
  /** share the host network */
  readonly hasNetwork: boolean
  readonly gpus?: readonly GpuAccess[]
}

/** Builds the command for an engineless container, including every restriction on untrusted apps. */
export async function directCommand(run: DirectRun): Promise<ProgramCommand> {
  const { image, start, overlay, command, limits, group, hasNetwork, gpus = [] } = run
  const tmp = tmpBytes(limits)
  const env = { PATH: DEFAULT_IMAGE_PATH, ...image.env, ...run.env }
  const { filter, baseArgs, procAndDevArgs, tmpfs } = await programSandbox(hasNetwork, gpus.length > 0)
  // volumes can lie in one another
  const mounts = [
    ...start.volumes.map(target => ({ target, args: tmpfs(target, VOLUME_MIB * MIB) })),
    ...start.mounts.map(({ host, target, writable }) => ({
      target,
      args: [writable ? '--bind' : '--ro-bind', host, target]
    }))
  ].sort((a, b) => a.target.length - b.target.length)
  const [file = '', ...args] = [
    ...(process.getuid?.() === 0 ? [...AS_NOBODY, ...bubblewrapFor(Number(NOBODY))] : bubblewrapFor()),
    ...baseArgs,
    ...['--ro-bind', image.id, '/'],
    ...(hasNetwork ? ['--ro-bind-try', RESOLV_CONF, RESOLV_CONF] : []),
    ...procAndDevArgs,
    ...tmpfs('/dev/shm', shmBytes(limits)),
    ...['--tmpfs', DEV_PTS, '--remount-ro', DEV_PTS],
    ...['--tmpfs', '/extra', '--tmpfs', '/sys', '--ro-bind-try', CPUS, CPUS],
    ...run.cpuFiles.flatMap(({ host, target }) => ['--ro-bind', host, target]),
    ...gpuBindArgs(gpus),
    ...(group?.shown ?? []).flatMap(([from, to]) => ['--ro-bind', from, to]),
    ...['--remount-ro', '/sys', '--remount-ro', '/dev', '--tmpfs', '/cache/shared', '--remount-ro', '/cache/shared'],
    ...tmpfs('/tmp', tmp),
    ...tmpfs('/cache/user', tmp),
    ...imageAppArgs(image.id, overlay),
    ...mounts.flatMap(mount => mount.args),
    ...['--remount-ro', '/extra', '--remount-ro', APP_DIR, '--chdir', start.workdir],
    ...['--args', '5'],
    ...['--json-status-fd', '3', '--', ...command]
  ]
  return {
    file,
    args,
    env: { PATH: process.env['PATH'] ?? '' },
    inNamespaces: true,
    inside: { ...env, ...gpuEnvironment(gpus, env) },
    filter
  }
}

/** The container user must not map to root on the host. */
const AS_NOBODY = ['setpriv', '--reuid', NOBODY, '--regid', String(CONTAINER_GROUP), '--clear-groups', '--']

const RESOLV_CONF = '/etc/resolv.conf'

/** Programs read the CPU count here. */
const CPUS = '/sys/devices/system/cpu'
