import { existsSync, lstatSync, readdirSync, readlinkSync, realpathSync, statSync } from 'node:fs'
import { mkdir, writeFile } from 'node:fs/promises'
import { dirname, join } from 'node:path'
import { isWithin } from '../../fs/entries.ts'
import type { HostTask } from '../../model/task.ts'
import { bubblewrapFor, programSandbox } from '../sandbox/bubblewrap.ts'
import type { RunnerIsolation } from '../sandbox/isolation.ts'
import type { Mount, TaskDirs } from '../task-dirs.ts'
import { APP_DIR, SHARED_CACHE_DIR, USER_CACHE_DIR } from '../task-layout.ts'
import { type FoundProgram, SYSTEM_PROGRAM_DIRS } from './machine-programs.ts'
import type { ProgramCommand } from '../programs/launch.ts'
import type { GpuAccess } from '../../model/gpu.ts'
import { gpuBindArgs, gpuEnvironment, gpuSelection } from '../gpus/injection.ts'

/**
 * Allowlist of system configuration, excluding passwords, keys and service settings. User and host databases are
 * synthesized.
 */
const SYSTEM_SETTINGS = [
  '/etc/alternatives',
  '/etc/ca-certificates',
  '/etc/crypto-policies',
  '/etc/fonts',
  '/etc/ghostscript',
  '/etc/ld.so.cache',
  '/etc/ld.so.conf',
  '/etc/ld.so.conf.d',
  '/etc/libreoffice',
  '/etc/localtime',
  '/etc/magic',
  '/etc/mime.types',
  '/etc/OpenCL',
  '/etc/openmpi',
  '/etc/papersize',
  '/etc/paperspecs',
  '/etc/perl',
  '/etc/pki/ca-trust',
  '/etc/pki/java',
  '/etc/pki/tls/certs',
  '/etc/protocols',
  '/etc/R',
  '/etc/services',
  '/etc/ssl/certs',
  '/etc/ssl/openssl.cnf',
  '/etc/texmf',
  '/etc/vulkan',
  '/var/cache/fontconfig',
  '/var/lib/ghostscript',
  '/var/lib/texmf',
  '/sys/devices/system'
] as const

/** Directories in /etc whose names carry a version, such as java-17-openjdk. */
const VERSIONED_SETTINGS = /^(java|ImageMagick|python3)([-.\d]|$)/

let versioned = { changedMs: NaN, paths: [] as readonly string[] }

function versionedSettings(): readonly string[] {
  const { mtimeMs } = statSync('/etc')
  if (mtimeMs !== versioned.changedMs) {
    const names = readdirSync('/etc').filter(name => VERSIONED_SETTINGS.test(name))
    versioned = { changedMs: mtimeMs, paths: names.map(name => `/etc/${name}`) }
  }
  return versioned.paths
}

/** Mounted only for tasks with network access. */
const NETWORK_SETTINGS = ['/etc/resolv.conf', '/etc/gai.conf'] as const

const NOBODY = '65534'

const SYNTHETIC_ETC: Readonly<Record<string, string>> = {
  passwd: `root:x:0:0:root:/nonexistent:/bin/false\nnightshift:x:${NOBODY}:${NOBODY}:nightshift:/tmp:/bin/sh\n`,
  group: `root:x:0:\nnightshift:x:${NOBODY}:\n`,
  hosts: '127.0.0.1 localhost nightshift\n::1 localhost\n',
  'nsswitch.conf': 'passwd: files\ngroup: files\nhosts: files dns\n'
}

/** Writes the synthetic /etc files shared by all sandboxes. */
export async function writeSyntheticEtc(dir: string): Promise<void> {
  await mkdir(dir, { recursive: true, mode: 0o755 })
  for (const [name, text] of Object.entries(SYNTHETIC_ETC)) await writeFile(join(dir, name), text)
}

export interface HostRun {
  readonly host: HostTask
  readonly gpus?: readonly GpuAccess[]
  readonly dirs: Pick<TaskDirs, 'mounts' | 'env'>
  /** mounted at /tmp */
  readonly tmp: string
  /** see `writeSyntheticEtc` */
  readonly settings: string
  /** directories with keys and data; masked even inside system directories */
  readonly hidden: readonly string[]
  /** the program to start, followed by the task's other required programs */
  readonly programs: readonly FoundProgram[]
  readonly args: readonly string[]
  /** the task's limit; half may be shared memory */
  readonly memoryMiB: number
  /** wrapper command when there are no namespaces; see `diesWithParent` */
  readonly prefix: readonly string[]
}

/** Builds the command for a host program: in bubblewrap, or as a plain process if that is allowed. */
export async function hostCommand(run: HostRun, isolation: RunnerIsolation): Promise<ProgramCommand> {
  return isolation === 'namespaces' ? await inNamespaces(run) : asProcess(run)
}

/** A symlink to a program stays a symlink, because programs find their libraries relative to their real path. */
function needArgs(path: string, needs: readonly string[]): string[] {
  const others = needs.filter(need => need !== path)
  if (statSync(path, { throwIfNoEntry: false })?.isFile() === true && !isWithin(path, others)) {
    const target = realpathSync(path)
    if (target !== path && isWithin(target, [...others, ...SYSTEM_PROGRAM_DIRS])) return ['--symlink', target, path]
  }
  return ['--ro-bind', path, path]
}

async function inNamespaces(run: HostRun): Promise<ProgramCommand> {
  const { host, dirs, tmp, settings, programs, args, memoryMiB, gpus = [] } = run
  const [program] = programs
  const env = { ...environment(programs), ...dirs.env }
  const needs = [...new Set(programs.flatMap(program => program.needs))]
  // a data directory may be next to the program, for example in /opt
  const realPaths = run.hidden.filter(path => existsSync(path)).map(path => realpathSync(path))
  const hidden = [
    ...realPaths.filter(realPath => isWithin(realPath, SYSTEM_PROGRAM_DIRS)),
    ...needs.flatMap(need => sandboxPathsUnder(need, realPaths))
  ]
  // outermost first, because later mounts cover earlier ones
  const shownAndHidden = [...needs.map(path => needArgs(path, needs)), ...hidden.map(path => ['--tmpfs', path])]
    .sort((a, b) => (a.at(-1) ?? '').length - (b.at(-1) ?? '').length)
    .flat()
  const shown = [...SYSTEM_SETTINGS, ...versionedSettings(), ...(host.network === 'none' ? [] : NETWORK_SETTINGS)]
  const { filter, baseArgs, procAndDevArgs, tmpfs } = await programSandbox(host.network !== 'none', gpus.length > 0)
  const [file = '', ...first] = bubblewrapFor()
  return {
    file,
    args: [
      ...first,
      ...baseArgs,
      ...SYSTEM_PROGRAM_DIRS.flatMap(systemDirArgs),
      ...shown.flatMap(path => ['--ro-bind-try', path, path]),
      ...Object.keys(SYNTHETIC_ETC).flatMap(name => ['--ro-bind', join(settings, name), `/etc/${name}`]),
      ...procAndDevArgs,
      ...gpuBindArgs(gpus),
      ...['--bind', tmp, '/tmp'],
      // a persistent cache is mounted over this one
      ...['--bind', tmp, USER_CACHE_DIR, '--dir', SHARED_CACHE_DIR],
      ...tmpfs('/dev/shm', memoryMiB * 512 * 1024),
      ...['--remount-ro', '/dev'],
      ...shownAndHidden,
      ...dirs.mounts.flatMap(({ host: from, target, writable }) => [writable ? '--bind' : '--ro-bind', from, target]),
      // files in these tmpfs mounts would use memory that is charged to no process
      ...[...hidden, '/'].flatMap(path => ['--remount-ro', path]),
      ...['--args', '5'],
      ...['--chdir', APP_DIR, '--json-status-fd', '3', '--', program?.path ?? '', ...args]
    ],
    env: { PATH: process.env['PATH'] ?? '' },
    inNamespaces: true,
    inside: { ...env, ...gpuEnvironment(gpus, env) },
    filter
  }
}

/** Maps real paths to sandbox paths under a directory whose mount path may contain symlinks. */
function sandboxPathsUnder(dir: string, realPaths: readonly string[]): readonly string[] {
  const real = realpathSync(dir)
  return realPaths.filter(realPath => isWithin(realPath, [real])).map(realPath => dir + realPath.slice(real.length))
}

/** On many systems /bin and others are symlinks into /usr. */
function systemDirArgs(path: string): readonly string[] {
  if (!existsSync(path)) return []
  return lstatSync(path).isSymbolicLink() ? ['--symlink', readlinkSync(path), path] : ['--ro-bind', path, path]
}

function environment(programs: readonly FoundProgram[]): Record<string, string> {
  const outside = programs.map(({ path }) => dirname(path)).filter(dir => !isWithin(dir, SYSTEM_PROGRAM_DIRS))
  const inside = (process.env['PATH'] ?? '').split(':').filter(dir => isWithin(dir, SYSTEM_PROGRAM_DIRS))
  const path = [...new Set([...outside, ...inside, '/usr/local/bin', '/usr/bin', '/bin'])].join(':')
  return { ...Object.fromEntries(programs.flatMap(({ env }) => Object.entries(env))), PATH: path, TMPDIR: '/tmp' }
}

/** Without namespaces, sandbox paths are translated to host paths. */
function asProcess({ dirs, tmp, programs, args, prefix, gpus = [] }: HostRun): ProgramCommand {
  const [program] = programs
  const temporary = ['/tmp', USER_CACHE_DIR].map(target => ({ host: tmp, target, writable: true }))
  const mounts: readonly Mount[] = [...dirs.mounts, ...temporary]
  const onHost = (path: string): string => {
    const mount = mounts.find(({ target }) => isWithin(path, [target]))
    return mount === undefined ? path : mount.host + path.slice(mount.target.length)
  }
  const env = { ...environment(programs), ...dirs.env, ...gpuSelection(gpus, 'all') }
  const [file = '', ...rest] = [...prefix, program?.path ?? '', ...args].map(onHost)
  return {
    file,
    args: rest,
    env: Object.fromEntries(Object.entries(env).map(([name, value]) => [name, onHost(value)])),
    cwd: onHost(APP_DIR),
    inNamespaces: false
  }
}
