import { existsSync, readFileSync, realpathSync, statSync } from 'node:fs'
import { resolve } from 'node:path'
import { processesOf, processFile, processCmdline, signalProcess } from '../processes.ts'
import { cachedProbe, PROBE_TIMEOUT_MS } from './probe-cache.ts'
import { seccompFilter } from './seccomp.ts'
import { runFile } from '../../util/run-file.ts'
import { succeeds } from '../../util/fallible.ts'

const NOBODY = '65534'
const HOSTNAME = 'nightshift'
/** Descriptor from which bubblewrap reads the seccomp filter; see `sendFilter`. */
const FILTER_FD = 4
/** bubblewrap is started with only PATH, and shells on the way add the others. */
const OUTER_VARIABLES = ['PATH', 'PWD', 'OLDPWD', 'SHLVL', '_']

/**
 * Baseline for every sandbox: private namespaces, an unprivileged user, and termination with the node. Options that
 * relax it must come afterwards. Start bubblewrap as a session leader, so that it has no controlling terminal.
 */
export async function bubblewrapArgs(filter: Uint8Array | undefined): Promise<readonly string[]> {
  const { clearEnv, disableUserns, unshareNet } = await bubblewrapFeatures()
  return [
    '--unshare-user',
    '--unshare-all',
    // the filter then keeps the app off the network; see `programFilter`
    ...(unshareNet ? [] : ['--share-net']),
    ...(disableUserns ? ['--disable-userns'] : []),
    '--die-with-parent',
    ...(clearEnv ? ['--clearenv'] : OUTER_VARIABLES.flatMap(name => ['--unsetenv', name])),
    ...['--uid', NOBODY, '--gid', NOBODY, '--cap-drop', 'ALL', '--hostname', HOSTNAME],
    ...(filter === undefined ? [] : ['--seccomp', String(FILTER_FD)])
  ]
}

const PROGRAM_FILTERS = new Map<string, Uint8Array | undefined>()

/** The seccomp filter of a host or container app. It denies network sockets where no namespace can isolate them. */
async function programFilter(hasNetwork: boolean, hasGpus: boolean): Promise<Uint8Array | undefined> {
  const use = hasNetwork || (await bubblewrapFeatures()).unshareNet ? 'program' : 'offline-program'
  return PROGRAM_FILTERS.getOrInsertComputed(`${use} ${hasGpus}`, () => seccompFilter(use, hasGpus))
}

/** What the sandboxes of host and container apps share. */
export async function programSandbox(hasNetwork: boolean, hasGpus: boolean) {
  const features = await bubblewrapFeatures()
  const filter = await programFilter(hasNetwork, hasGpus)
  return {
    filter,
    baseArgs: [...(await bubblewrapArgs(filter)), ...(hasNetwork ? ['--share-net'] : [])],
    procAndDevArgs: [...(hasGpus ? GPU_PROC_ARGS : PROC_ARGS), ...devArgs(features)],
    tmpfs: (path: string, bytes: number) => tmpfsArgs(features, path, bytes)
  }
}

/** These leak the user's keyring and, before Linux 5.13, all processes. Engines mask them too. */
const MASKED_PROC_FILES = ['/proc/keys', '/proc/sched_debug'].filter(path => existsSync(path))

/**
 * `/proc` for program sandboxes. Read-only, because an app could write PID 1's memory to outlive its task, or change
 * its OOM score.
 *
 * PID 1's descriptors are masked because bubblewrap closes them only after starting the app. One is the host's
 * `/proc`, so an app that wins the race could reach all of the user's files through "..".
 */
export const PROC_ARGS: readonly string[] = [
  ...['--proc', '/proc', '--remount-ro', '/proc'],
  ...['/proc/1/fd', '/proc/1/task/1/fd'].flatMap(path => ['--tmpfs', path, '--remount-ro', path]),
  ...MASKED_PROC_FILES.flatMap(path => ['--ro-bind', '/dev/null', path])
]

/**
 * The `/proc` of a sandbox with GPUs. CUDA fails to start unless it can write its threads' names there, so it is
 * writable, with the first process hidden. An app can change its OOM score, so this is for the owner's apps only.
 */
export const GPU_PROC_ARGS: readonly string[] = [
  ...['--proc', '/proc', '--tmpfs', '/proc/1', '--remount-ro', '/proc/1', '--ro-bind', '/proc/sys', '/proc/sys'],
  ...MASKED_PROC_FILES.flatMap(path => ['--ro-bind', '/dev/null', path])
]

/** What `--dev` creates, except for terminals. */
const DEV_WITHOUT_TERMINALS: readonly string[] = [
  ...['--tmpfs', '/dev', '--dir', '/dev/shm', '--dir', '/dev/pts', '--symlink', '/proc/self/fd', '/dev/fd'],
  ...['null', 'zero', 'full', 'random', 'urandom'].flatMap(name => ['--dev-bind', `/dev/${name}`, `/dev/${name}`]),
  ...['stdin', 'stdout', 'stderr'].flatMap((name, fd) => ['--symlink', `/proc/self/fd/${fd}`, `/dev/${name}`])
]

/** `/dev` for program sandboxes. Masks the host's `tty`, where inotify would leak the owner's keystroke timing. */
export function devArgs({ perms: isAtLeast05 }: BubblewrapFeatures): readonly string[] {
  // bubblewrap 0.4 opens a mount point first, which fails for the `tty` of `--dev`
  return [...(isAtLeast05 ? ['--dev', '/dev'] : DEV_WITHOUT_TERMINALS), '--ro-bind', '/dev/null', '/dev/tty']
}

/**
 * Bind-mounts $0 read-only and execs it; fails closed. BusyBox `mount` silently leaves a new bind mount writable,
 * hence the remount.
 */
const CALL_READ_ONLY = `
close() { PATH=$PATH:/usr/bin:/bin mount -n -o "$1",ro,nosuid,nodev "$0" "$0"; }
close bind && { [ ! -w "$0" ] || close remount,bind; } && exec "$0" "$@"`

/**
 * The command that invokes bubblewrap. A sandboxed program can reach the binary through `/proc` and briefly outlive
 * it, so it could overwrite one that its user owns (as root does) or that is group-writable. Such a binary is run
 * through a read-only mount.
 * @param uid the program's host uid
 */
export function bubblewrapFor(uid = process.getuid?.()): readonly string[] {
  const file = programFile('bwrap')
  if (file === undefined) return ['bwrap']
  const { uid: owner, mode } = statSync(file)
  if (owner !== uid && (mode & 0o022) === 0) return ['bwrap']
  // some systems allow namespaces only for the real root
  const user = uid === 0 && mayMount() ? [] : ['--map-root-user']
  const unshare = [programFile('unshare') ?? '/usr/bin/unshare', ...user, '--mount', '--propagation', 'slave']
  return [...unshare, '/bin/sh', '-c', CALL_READ_ONLY, realpathSync(file)]
}

function programFile(name: string): string | undefined {
  const dirs = (process.env['PATH'] ?? '').split(':')
  return dirs.map(dir => resolve('/', dir, name)).find(path => existsSync(path))
}

const CAP_SYS_ADMIN = 1n << 21n

/** Whether we have CAP_SYS_ADMIN, which root may lack in a container. */
export function mayMount(): boolean {
  const [, capabilities = '0'] = /^CapEff:\t(\w+)/m.exec(readFileSync('/proc/self/status', 'utf8')) ?? []
  return (BigInt(`0x${capabilities}`) & CAP_SYS_ADMIN) !== 0n
}

/** Closes all descriptors from $1 up and execs the remaining arguments; fails closed. */
const CLOSE_OTHERS = `
for fd in /proc/self/fd/*; do
  fd=\${fd##*/}
  case $fd in *[!0-9]*) exit 125; esac
  [ "$fd" -lt "$1" ] || eval "exec $fd>&-" || exit 125
done
shift; exec "$@"`

/** Dash cannot address descriptors above 9; systems that use it also have bash. */
const CLOSING_SHELL = existsSync('/bin/bash') ? ['/bin/bash', '--norc', '-p'] : ['/bin/sh']

/**
 * Wraps a command so that it inherits only the first `count` descriptors. The database opens its files without
 * O_CLOEXEC, and bubblewrap would pass them on to the app.
 */
export function withDescriptors(count: number, command: readonly string[]): readonly string[] {
  return [...CLOSING_SHELL, '-c', CLOSE_OTHERS, 'sh', String(count), ...command]
}

/** Options that bubblewrap 0.4, the oldest supported version, lacks, or that the kernel can refuse. */
const OPTIONAL_ARGS = {
  /** since 0.5 */
  clearEnv: ['--clearenv'],
  /** since 0.5 */
  perms: ['--perms', '1777', '--tmpfs', '/dev'],
  /** since 0.7 */
  tmpfsSize: ['--size', '4096', '--tmpfs', '/dev'],
  /** Since 0.8. Without it only the seccomp filter denies nested user namespaces. */
  disableUserns: ['--disable-userns'],
  /** many clusters set `user.max_net_namespaces` to 0 */
  unshareNet: ['--unshare-net']
} as const

export type BubblewrapFeatures = Readonly<Record<keyof typeof OPTIONAL_ARGS, boolean>>

/** Probes the options, all at once first. The version does not tell: a setuid bubblewrap rejects some. */
export const bubblewrapFeatures = cachedProbe<BubblewrapFeatures>(async () => {
  const hasAll = await accepts(Object.values(OPTIONAL_ARGS).flat())
  const probes = Object.entries(OPTIONAL_ARGS).map(async ([name, args]) => [name, hasAll || (await accepts(args))])
  return Object.fromEntries(await Promise.all(probes)) as BubblewrapFeatures
})

async function accepts(options: readonly string[]): Promise<boolean> {
  const args = ['--unshare-user', '--ro-bind', '/', '/', ...options, '--', '/bin/sh', '-c', ':']
  return await succeeds(runFile('bwrap', args, { cwd: '/', timeout: PROBE_TIMEOUT_MS }))
}

/** Mounts a tmpfs that the app can write. Without `--size` only the task's cgroup, if any, bounds its content. */
export function tmpfsArgs({ perms, tmpfsSize }: BubblewrapFeatures, path: string, bytes: number): readonly string[] {
  return [...(perms ? ['--perms', '1777'] : []), ...(tmpfsSize ? ['--size', String(bytes)] : []), '--tmpfs', path]
}

/** Kills bubblewrap's process group. Killing bubblewrap alone during setup would leave PID 1 waiting forever. */
export function killSandbox(bubblewrap: number | undefined): void {
  if (bubblewrap !== undefined) signalProcess(-bubblewrap, 'SIGKILL')
}

/**
 * Kills sandboxes orphaned during setup by a crashed node; complete ones die with it. Linux only.
 * @returns the number killed
 */
export async function killOrphanedSandboxes(): Promise<number> {
  const pids = await processesOf(USERS)
  const orphaned = await Promise.all(pids.map(isOrphaned))
  return pids.filter((pid, i) => orphaned[i] === true && signalProcess(pid, 'SIGKILL')).length
}

/** Uids that own this user's sandboxes; root starts containers as nobody. */
const USERS = process.getuid?.() === 0 ? [0, Number(NOBODY)] : [Number(process.getuid?.())]

/** Whether the process is the PID 1 of one of our sandboxes whose bubblewrap has exited. */
async function isOrphaned(pid: number): Promise<boolean> {
  const [name = '', parent = '', ids = ''] = await statusOf(pid)
  // check for PID 1 first: any app process can call itself bwrap and block readers of its cmdline
  if (name !== 'bwrap' || !ids.endsWith('\t1') || (await statusOf(parent))[0] === 'bwrap') return false
  return (await processCmdline(pid)).some((arg, i, argv) => arg === '--hostname' && argv[i + 1] === HOSTNAME)
}

async function statusOf(pid: number | string): Promise<readonly string[]> {
  const status = (await processFile(pid, 'status')) ?? ''
  return /^Name:\t(.*)$[^]*^PPid:\t(.*)$[^]*^NSpid:\t(.*)$/m.exec(status)?.slice(1) ?? []
}
