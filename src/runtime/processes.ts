import { createReadStream, existsSync, readFileSync, statSync } from 'node:fs'
import { readdir, readFile, writeFile } from 'node:fs/promises'
import { setPriority } from 'node:os'
import { text } from 'node:stream/consumers'
import { setTimeout as delay } from 'node:timers/promises'
import { processExists } from '../fs/scratch-directory.ts'
import { orUndefined } from '../util/fallible.ts'

/** A process mark is the pid plus the start time, which stays unique when pids are reused. */
export function processMark(pid: number = process.pid): string | undefined {
  return readStat(pid)?.mark
}

/** False on macOS, and where /proc is not mounted. */
export function hasProcfs(): boolean {
  return existsSync('/proc/self/stat')
}

/** Whether the process with this mark still runs. Without /proc a reused pid counts too, which only delays cleanup. */
export function isAlive(mark: string): boolean {
  const pid = Number(mark.split('-')[0])
  if (!Number.isSafeInteger(pid) || pid <= 0) return false
  if (!hasProcfs()) return processExists(pid)
  const seen = readStat(pid)
  // an exited process stays listed as a zombie until it is reaped
  return seen?.mark === mark && seen.state !== 'Z'
}

/** The kernel's fixed inode number for its first PID namespace. */
const INITIAL_PID_NAMESPACE = 0xef_ff_ff_fc

/** Empty in the initial namespace, where all nodes clean up after each other. */
function namespaceSuffix(): string {
  const inode = orUndefined(() => statSync('/proc/self/ns/pid').ino) ?? INITIAL_PID_NAMESPACE
  return inode === INITIAL_PID_NAMESPACE ? '' : `n${inode}`
}

/** Names the owner of a cgroup or mount point, which nodes in other PID namespaces also see. */
export function ownerMark(pid: number = process.pid): string {
  return (processMark(pid) ?? `${pid}-0`) + namespaceSuffix()
}

/** Whether the process with this `ownerMark` is known to have exited. That is unknown in another PID namespace. */
export function isOwnerGone(owner: string): boolean {
  const [mark = ''] = owner.split('n')
  return owner === mark + namespaceSuffix() && !isAlive(mark)
}

/**
 * Mark for a process that an app may control, such as a container's PID 1. Stalling an `execve` there blocks reads of
 * the start time for minutes, so this uses NSpid, which only another container's PID 1 could share.
 */
export function markByNsPids(pid: number): string | undefined {
  return readStatus(pid)?.mark
}

const NSPID_SEPARATOR = ':'

/** Whether any thread of the process is alive. It appears as a zombie once its main thread exits. */
export function hasThreads(mark: string): boolean {
  const pid = Number.parseInt(mark)
  const seen = mark.includes(NSPID_SEPARATOR) ? readStatus(pid) : readStat(pid)
  // /proc is unreadable when we are out of file descriptors
  if (seen === undefined) return signalProcess(pid, 0)
  return seen.mark === mark && (seen.state !== 'Z' || seen.threads > 1)
}

/** The process's mark if it is in this process group. Guards against reuse of a pid reported earlier. */
export function markInGroup(pid: number, group: number | undefined): string | undefined {
  const seen = readStat(pid)
  return seen?.group === group ? seen?.mark : undefined
}

function readStat(pid: number): Readonly<{ mark: string; state: string; group: number; threads: number }> | undefined {
  const stat = processFileSync(pid, 'stat')
  if (stat === undefined) return undefined
  // Field 3 is the state, 5 the group, 20 the threads, 22 the start time. The name before them may contain spaces.
  const fields = stat.slice(stat.lastIndexOf(')') + 2).split(' ')
  return {
    mark: `${pid}-${fields[19] ?? '0'}`,
    state: fields[0] ?? '',
    group: Number(fields[2]),
    threads: Number(fields[17])
  }
}

function readStatus(pid: number): Readonly<{ mark: string; state: string; threads: number }> | undefined {
  const status = processFileSync(pid, 'status')
  if (status === undefined) return undefined
  const field = (name: string): string => new RegExp(`\\n${name}:\\t(.*)`).exec(status)?.[1] ?? ''
  return {
    mark: pid + NSPID_SEPARATOR + field('NSpid'),
    state: field('State').charAt(0),
    threads: Number(field('Threads'))
  }
}

/** @returns false when the process has ended, or belongs to another user */
export function signalProcess(pid: number, signal: NodeJS.Signals | 0): boolean {
  return orUndefined(() => process.kill(pid, signal)) ?? false
}

/**
 * RLIMIT_CORE for apps. With any other value, even 0, Linux runs the crash handler (such as apport) as root and
 * outside the app's limits.
 */
export const CORE_LIMIT_BYTES = 1

/** `CORE_LIMIT_BYTES`, or 0 if the user's hard limit is 0. */
export function userCoreLimitBytes(): number {
  const limits = process.platform === 'linux' ? readFileSync('/proc/self/limits', 'utf8') : ''
  return /^Max core file size +0 +0 /m.test(limits) ? 0 : CORE_LIMIT_BYTES
}

/**
 * Shell prelude for app processes: makes them the OOM killer's first choice and disables core dumps. Prefers prlimit
 * because ulimit counts in blocks.
 */
export const APP_SHELL_PRELUDE =
  'echo 500 2> /dev/null > /proc/self/oom_score_adj; ' +
  `PATH=/usr/bin:/bin:$PATH prlimit --pid=$$ --core=${CORE_LIMIT_BYTES} 2> /dev/null || ulimit -c 0`

/** RLIMIT_MEMLOCK per process. Locked input files would be charged to the node. */
export const MEMLOCK_KIB = 64

/**
 * Lowers the priority of a process and its future children.
 * @param niceness 0 to 19
 */
export function reniceProcess(pid: number | undefined, niceness: number): void {
  if (pid === undefined || niceness === 0) return
  try {
    setPriority(pid, niceness)
  } catch {
    // already exited
    return
  }
  if (process.platform === 'linux') void reniceAutogroup(pid, niceness)
}

const SESSION_TRIES = 50
const SESSION_RETRY_MS = 200

/** With autogroup scheduling, the usual default, niceness applies only within a session; renice that too. */
async function reniceAutogroup(pid: number, niceness: number): Promise<void> {
  const stat = (await processFile(pid, 'stat')) ?? ''
  const [, , , session] = stat.slice(stat.lastIndexOf(')') + 2).split(' ')
  // a shared session would affect other programs
  if (session !== String(pid)) return
  for (let tries = 0; tries < SESSION_TRIES; tries++) {
    try {
      return await writeFile(`/proc/${pid}/autogroup`, String(niceness), { flag: 'r+' })
    } catch (error) {
      // EAGAIN is the system-wide limit of ten changes per second; otherwise the autogroup or process is gone
      if ((error as NodeJS.ErrnoException).code !== 'EAGAIN') return
    }
    await delay(SESSION_RETRY_MS, undefined, { ref: false })
  }
}

/** Converts niceness to a CPU weight, starting from the default weight. Each step is 20 % less. */
export function cpuWeight(niceness: number, defaultWeight: number): number {
  return Math.max(1, Math.round(defaultWeight / 1.25 ** niceness))
}

/** The children of one thread, oldest first; none if it has exited. */
export function childProcesses(pid: number, thread: number | string = pid): number[] {
  return (processFileSync(pid, `task/${thread}/children`)?.match(/\d+/g) ?? []).map(Number)
}

/** Reads `/proc/<pid>/<file>`; undefined if the process has exited. */
export async function processFile(pid: number | string, file: string): Promise<string | undefined> {
  return await readFile(`/proc/${pid}/${file}`, 'utf8').catch(() => undefined)
}

/** Procfs does no disk I/O, and the thread pool would be ten times slower. */
export function processFileSync(pid: number, file: string): string | undefined {
  return orUndefined(() => readFileSync(`/proc/${pid}/${file}`, 'utf8'))
}

/**
 * Pids of these users' processes (Linux only). Other users' processes can spoof their name and arguments, and block
 * readers of their cmdline.
 */
export async function processesOf(users: readonly number[]): Promise<readonly number[]> {
  // synchronous: /proc is in memory, and five thread pool round trips per process slow startup
  const isOfUsers = (pid: number): boolean => {
    try {
      // stat first: another user's status can list 0.5 MB of groups. Setuid processes appear as root's here.
      const owner = statSync(`/proc/${pid}`).uid
      if (owner !== 0 && !users.includes(owner)) return false
      return users.includes(Number(/\nUid:\t(\d+)/.exec(readFileSync(`/proc/${pid}/status`, 'utf8'))?.[1]))
    } catch {
      return false
    }
  }
  const pids = (await readdir('/proc').catch((): string[] => [])).filter(name => /^\d+$/.test(name)).map(Number)
  return pids.filter(isOfUsers)
}

/** Any process can inflate its cmdline to gigabytes at no cost. */
const MAX_CMDLINE_BYTES = 256 * 1024

export async function processCmdline(pid: number | string): Promise<readonly string[]> {
  const start = createReadStream(`/proc/${pid}/cmdline`, { end: MAX_CMDLINE_BYTES })
  return (await text(start).catch(() => '')).split('\0')
}
