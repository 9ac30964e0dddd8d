import type { Limits } from '../../model/task.ts'
import { MIB } from '../../model/units.ts'
import type { ControlGroup } from '../programs/control-groups.ts'
import type { ProgramCommand } from '../programs/program-run.ts'
import {
  bubblewrapArgs,
  bubblewrapFeatures,
  bubblewrapFor,
  devArgs,
  GPU_PROC_ARGS,
  PROC_ARGS,
  programFilter,
  tmpfsArgs
} from '../sandbox/bubblewrap.ts'
import type { TaskDirs } from '../task-dirs.ts'
import { APP_DIR } from '../task-layout.ts'
import { type AppOverlay, imageAppArgs, overlayMounts } from './app-overlay.ts'
import { SHM_BYTES, DEV_PTS } from './container-spec.ts'
import type { ReadyImage } from './image-store.ts'
import type { GpuAccess } from '../../model/gpu.ts'
import { gpuBindArgs, gpuEnvironment } from '../gpus/injection.ts'

const NOBODY = '65534'
/** Host gid of a root node's containers. Systems leave it unassigned, whereas many services share `nobody`'s. */
export const CONTAINER_GROUP = 65529
/** Same sizes as in `containerSpec`. */
const MAX_TMP_BYTES = 4096 * MIB
const VOLUME_BYTES = 16 * MIB

export interface DirectRun {
  readonly image: ReadyImage
  readonly dirs: Pick<TaskDirs, 'mounts' | 'env'> & { readonly overlay: AppOverlay }
  readonly command: readonly string[]
  readonly limits: Limits
  readonly group: ControlGroup | undefined
  /** share the host network */
  readonly hasNetwork: boolean
  readonly gpus?: readonly GpuAccess[]
}

/** Builds the command for an engineless container, including every restriction on untrusted apps. */
export async function directCommand(run: DirectRun): Promise<ProgramCommand> {
  const { image, dirs, command, limits, group, hasNetwork, gpus = [] } = run
  const memory = limits.memoryMiB * MIB
  const tmp = Math.max(16 * MIB, Math.min(MAX_TMP_BYTES, Math.floor(memory / 2)))
  const env = { PATH: DEFAULT_PATH, ...image.env, ...dirs.env }
  const mounts = overlayMounts(dirs.mounts, dirs.overlay)
  const features = await bubblewrapFeatures()
  const filter = await programFilter(hasNetwork)
  const tmpfs = (path: string, bytes: number): readonly string[] => tmpfsArgs(features, path, bytes)
  const [file = '', ...args] = [
    ...(process.getuid?.() === 0 ? [...AS_NOBODY, ...bubblewrapFor(Number(NOBODY))] : bubblewrapFor()),
    ...(await bubblewrapArgs(filter)),
    ...(hasNetwork ? ['--share-net'] : []),
    ...['--ro-bind', image.id, '/'],
    ...(hasNetwork ? ['--ro-bind-try', RESOLV_CONF, RESOLV_CONF] : []),
    ...(gpus.length > 0 ? GPU_PROC_ARGS : PROC_ARGS),
    ...devArgs(features),
    ...tmpfs('/dev/shm', Math.min(SHM_BYTES, Math.floor(memory / 2))),
    ...['--tmpfs', DEV_PTS, '--remount-ro', DEV_PTS],
    ...['--tmpfs', '/extra', '--tmpfs', '/sys', '--ro-bind-try', CPUS, CPUS],
    ...gpuBindArgs(gpus),
    ...(group?.shown ?? []).flatMap(([from, to]) => ['--ro-bind', from, to]),
    ...['--remount-ro', '/sys', '--remount-ro', '/dev', '--tmpfs', '/cache/shared', '--remount-ro', '/cache/shared'],
    ...image.volumes.flatMap(path => tmpfs(path, VOLUME_BYTES)),
    ...tmpfs('/tmp', tmp),
    ...tmpfs('/cache/user', tmp),
    ...imageAppArgs(image.id, dirs.overlay),
    ...mounts.flatMap(({ host, target, writable }) => [writable ? '--bind' : '--ro-bind', host, target]),
    ...['--remount-ro', '/extra', '--remount-ro', APP_DIR, '--chdir', APP_DIR],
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

const DEFAULT_PATH = '/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin'

const RESOLV_CONF = '/etc/resolv.conf'

/** Programs read the CPU count here. */
const CPUS = '/sys/devices/system/cpu'
