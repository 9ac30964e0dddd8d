import { execFile } from 'node:child_process'
import { existsSync, readFileSync, realpathSync, statSync } from 'node:fs'
import { resolve } from 'node:path'
import { promisify } from 'node:util'
import { processesOf, processFile, processWords, signalProcess } from '../processes.ts'

const run = promisify(execFile)

const NOBODY = '65534'
const HOSTNAME = 'nightshift'
/** The descriptor on which bubblewrap reads the filter of system calls; see `sendFilter`. */
const FILTER_FD = 4

/**
 * What bubblewrap is told for every sandbox, so that none is weaker than the others: namespaces of its own, a user
 * without rights, and the end when its node ends. Options that weaken something must come after these. Bubblewrap must
 * lead a session of its own, so that no terminal can be reached.
 */
export async function bubblewrapArgs(filter: Uint8Array | undefined): Promise<readonly string[]> {
  return [
    '--unshare-user',
    '--unshare-all',
    ...((await bubblewrapFeatures()).disableUserns ? ['--disable-userns'] : []),
    '--die-with-parent',
    '--clearenv',
    ...['--uid', NOBODY, '--gid', NOBODY, '--cap-drop', 'ALL', '--hostname', HOSTNAME],
    ...(filter === undefined ? [] : ['--seccomp', String(FILTER_FD)])
  ]
}

/** They name the keys of the node's user and, before Linux 5.13, all processes. Engines cover them too. */
const COVERED = ['/proc/keys', '/proc/sched_debug'].filter(path => existsSync(path))

/**
 * The `/proc` of a sandbox for programs. It is read-only: one file there is the memory of the first process, with which
 * an app could stay after its task, and another says whom the kernel ends where memory runs out.
 *
 * The descriptors of that process are covered. Bubblewrap starts the app first, and only then closes its own there. One
 * is the `/proc` of this machine, whose ".." leads to all files of the node's user, and a quick app can get to it.
 */
export const PROC_ARGS: readonly string[] = [
  ...['--proc', '/proc', '--remount-ro', '/proc'],
  ...['/proc/1/fd', '/proc/1/task/1/fd'].flatMap(path => ['--tmpfs', path, '--remount-ro', path]),
  ...COVERED.flatMap(path => ['--ro-bind', '/dev/null', path])
]

/**
 * The `/proc` of a sandbox with GPUs. CUDA fails to start unless it can write its threads' names there, so it is
 * writable, with the first process hidden. An app can change its OOM score, so this is for the owner's apps only.
 */
export const GPU_PROC_ARGS: readonly string[] = [
  ...['--proc', '/proc', '--tmpfs', '/proc/1', '--remount-ro', '/proc/1', '--ro-bind', '/proc/sys', '/proc/sys'],
  ...COVERED.flatMap(path => ['--ro-bind', '/dev/null', path])
]

/**
 * The `/dev` of a sandbox for programs. Its `tty` would be that of the machine: a watch on it tells the moment of each
 * key that a program of the owner reads there.
 */
export const DEV_ARGS: readonly string[] = ['--dev', '/dev', '--ro-bind', '/dev/null', '/dev/tty']

/**
 * Mounts the file of its first word read-only, and becomes that. Where it cannot, nothing runs. The `mount` of BusyBox
 * leaves a new one writable without a word, and needs a second call.
 */
const CALL_READ_ONLY = `
close() { PATH=$PATH:/usr/bin:/bin mount -n -o "$1",ro,nosuid,nodev "$0" "$0"; }
close bind && { [ ! -w "$0" ] || close remount,bind; } && exec "$0" "$@"`

/**
 * The words that call bubblewrap for a program. That reaches bubblewrap's file by `/proc`, and outlives it by a moment.
 * Where the file is of its user, as it is for root, or open to a group, it could write its own code there, for the next
 * start. So such a one is called through a read-only mount.
 * @param uid of the program, on this machine
 */
export function bubblewrapFor(uid = process.getuid?.()): readonly string[] {
  const file = programFile('bwrap')
  if (file === undefined) return ['bwrap']
  const { uid: owner, mode } = statSync(file)
  if (owner !== uid && (mode & 0o022) === 0) return ['bwrap']
  // some systems give namespaces only to the real root
  const user = uid === 0 && mayMount() ? [] : ['--map-root-user']
  const apart = [programFile('unshare') ?? '/usr/bin/unshare', ...user, '--mount', '--propagation', 'slave']
  return [...apart, '/bin/sh', '-c', CALL_READ_ONLY, realpathSync(file)]
}

function programFile(name: string): string | undefined {
  const folders = (process.env['PATH'] ?? '').split(':')
  return folders.map(folder => resolve('/', folder, name)).find(path => existsSync(path))
}

const CAP_SYS_ADMIN = 1n << 21n

/** In a container root may not. */
export function mayMount(): boolean {
  const [, rights = '0'] = /^CapEff:\t(\w+)/m.exec(readFileSync('/proc/self/status', 'utf8')) ?? []
  return (BigInt(`0x${rights}`) & CAP_SYS_ADMIN) !== 0n
}

/** Closes all descriptors from its first word on, and becomes the rest. Where it cannot, nothing runs. */
const CLOSE_OTHERS = `
for fd in /proc/self/fd/*; do
  fd=\${fd##*/}
  case $fd in *[!0-9]*) exit 125; esac
  [ "$fd" -lt "$1" ] || eval "exec $fd>&-" || exit 125
done
shift; exec "$@"`

/** Dash can name no descriptor above 9, and the systems that have it as their shell have bash too. */
const CLOSING_SHELL = existsSync('/bin/bash') ? ['/bin/bash', '--norc', '-p'] : ['/bin/sh']

/**
 * The words that start a command with its first `count` descriptors only. The database opens its files for all children
 * of a node, and bubblewrap hands on what it gets: an app could read and write them.
 */
export function withDescriptors(count: number, command: readonly string[]): readonly string[] {
  return [...CLOSING_SHELL, '-c', CLOSE_OTHERS, 'sh', String(count), ...command]
}

/** Options that bubblewrap 0.6, the oldest supported version, lacks. */
export interface BubblewrapFeatures {
  /** `--size`, since 0.7 */
  readonly tmpfsSize: boolean
  /** `--disable-userns`, since 0.8. Without it only the seccomp filter denies nested user namespaces. */
  readonly disableUserns: boolean
}

let features: Promise<BubblewrapFeatures> | undefined

/** Probes each option once per process. The version does not tell: a setuid bubblewrap rejects both. */
export function bubblewrapFeatures(): Promise<BubblewrapFeatures> {
  features ??= Promise.all([accepts(['--size', '4096', '--tmpfs', '/dev']), accepts(['--disable-userns'])]).then(
    ([tmpfsSize, disableUserns]) => ({ tmpfsSize, disableUserns })
  )
  return features
}

async function accepts(options: readonly string[]): Promise<boolean> {
  const args = ['--unshare-user', '--ro-bind', '/', '/', ...options, '--', '/bin/sh', '-c', ':']
  return await run('bwrap', args, { cwd: '/', timeout: 10_000 }).then(
    () => true,
    () => false
  )
}

/** Mounts a world-writable tmpfs. Without `--size` only the task's cgroup, if it has one, bounds its content. */
export function tmpfsArgs({ tmpfsSize }: BubblewrapFeatures, path: string, bytes: number): readonly string[] {
  return ['--perms', '1777', ...(tmpfsSize ? ['--size', String(bytes)] : []), '--tmpfs', path]
}

/**
 * Ends a sandbox whose bubblewrap was started as the leader of a process group. Until a sandbox is made, its first
 * process waits for bubblewrap's own and would wait on when that one is gone: the group holds both.
 */
export function endSandbox(bubblewrap: number | undefined): void {
  if (bubblewrap !== undefined) signalProcess(-bubblewrap, 'SIGKILL')
}

/**
 * Ends what a killed node left of sandboxes that it was just making. Made ones end with their node. Linux only.
 * @returns how many there were
 */
export async function endLeftSandboxes(): Promise<number> {
  const pids = await processesOf(USERS)
  const areLeft = await Promise.all(pids.map(isLeft))
  return pids.filter((pid, i) => areLeft[i] === true && signalProcess(pid, 'SIGKILL')).length
}

/** Whose sandboxes are those of this user: root starts containers as nobody. */
const USERS = process.getuid?.() === 0 ? [0, Number(NOBODY)] : [Number(process.getuid?.())]

/** Whether the process waits inside a sandbox of a node for a bubblewrap that has ended. */
async function isLeft(pid: number): Promise<boolean> {
  const [name = '', parent = '', ids = ''] = await statusOf(pid)
  // inside it has the first id; any process of an app can take that name, and keep those waiting who ask for its words
  if (name !== 'bwrap' || !ids.endsWith('\t1') || (await statusOf(parent))[0] === 'bwrap') return false
  return (await processWords(pid)).some((word, i, words) => word === '--hostname' && words[i + 1] === HOSTNAME)
}

async function statusOf(pid: number | string): Promise<readonly string[]> {
  const status = (await processFile(pid, 'status')) ?? ''
  return /^Name:\t(.*)$[^]*^PPid:\t(.*)$[^]*^NSpid:\t(.*)$/m.exec(status)?.slice(1) ?? []
}
