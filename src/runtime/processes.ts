import { createReadStream, existsSync, readFileSync, statSync } from 'node:fs'
import { readdir, readFile, writeFile } from 'node:fs/promises'
import { setPriority } from 'node:os'
import { text } from 'node:stream/consumers'
import { setTimeout as delay } from 'node:timers/promises'
import { processExists } from '../fs/work-folder.ts'

/** The id of a process and the time of its start, because the system gives its id to a later process. */
export function processMark(pid: number = process.pid): string | undefined {
  return look(pid)?.mark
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
  const seen = look(pid)
  // one that has ended stays in the list until its parent, or who took its place, has looked at it
  return seen?.mark === mark && seen.state !== 'Z'
}

/**
 * The mark of a process that an app may control, as it can the first one of an engine's container. By holding up an
 * `execve` there, it keeps those waiting for minutes who ask for the time of the start. So this has the ids of the
 * process in all its namespaces instead: only the first one of another container could get the same.
 */
export function markByIds(pid: number): string | undefined {
  return lookAtStatus(pid)?.mark
}

const BY_IDS = ':'

/** Whether any thread of the process with this mark is left. Without its first one it looks as if it had ended. */
export function hasThreads(mark: string): boolean {
  const pid = Number.parseInt(mark)
  const seen = mark.includes(BY_IDS) ? lookAtStatus(pid) : look(pid)
  // without free descriptors nothing can be read of any process
  if (seen === undefined) return signalProcess(pid, 0)
  return seen.mark === mark && (seen.state !== 'Z' || seen.threads > 1)
}

/** The mark of a process of this group. An id that was told a while ago may be that of another program by now. */
export function markInGroup(pid: number, group: number | undefined): string | undefined {
  const seen = look(pid)
  return seen?.group === group ? seen?.mark : undefined
}

function look(pid: number): Readonly<{ mark: string; state: string; group: number; threads: number }> | undefined {
  try {
    const stat = readFileSync(`/proc/${pid}/stat`, 'utf8')
    // Field 3 is the state, 5 the group, 20 the threads, 22 the start time. The name before them may contain spaces.
    const fields = stat.slice(stat.lastIndexOf(')') + 2).split(' ')
    return {
      mark: `${pid}-${fields[19] ?? '0'}`,
      state: fields[0] ?? '',
      group: Number(fields[2]),
      threads: Number(fields[17])
    }
  } catch {
    return undefined
  }
}

function lookAtStatus(pid: number): Readonly<{ mark: string; state: string; threads: number }> | undefined {
  try {
    const status = readFileSync(`/proc/${pid}/status`, 'utf8')
    const field = (name: string): string => new RegExp(`\\n${name}:\\t(.*)`).exec(status)?.[1] ?? ''
    return { mark: pid + BY_IDS + field('NSpid'), state: field('State').charAt(0), threads: Number(field('Threads')) }
  } catch {
    return undefined
  }
}

/** @returns false when the process has ended, or belongs to another user */
export function signalProcess(pid: number, signal: NodeJS.Signals | 0): boolean {
  try {
    return process.kill(pid, signal)
  } catch {
    return false
  }
}

/**
 * The limit for dumps of an app's memory. At any other, also at 0, each crash has Linux start the machine's handler for
 * them, such as apport: as root, and outside of all limits of the app.
 */
export const DUMP_BYTES = 1

/** That limit, or 0 where this user may have no more. */
export function dumpBytesOfUser(): number {
  const limits = process.platform === 'linux' ? readFileSync('/proc/self/limits', 'utf8') : ''
  return /^Max core file size +0 +0 /m.test(limits) ? 0 : DUMP_BYTES
}

/**
 * What a shell does before it becomes a process that runs an app: where memory runs out the kernel ends that one first,
 * and where it crashes nothing of its memory goes to the disk. A shell itself counts that limit in blocks.
 */
export const GIVE_WAY =
  'echo 500 2> /dev/null > /proc/self/oom_score_adj; ' +
  `PATH=/usr/bin:/bin:$PATH prlimit --pid=$$ --core=${DUMP_BYTES} 2> /dev/null || ulimit -c 0`

/** What each process of a program may lock in memory. The files that it was given count for its node. */
export const LOCKED_KIB = 64

/**
 * Has a process step back behind others. What it starts later does so too.
 * @param niceness 0 to 19
 */
export function stepBack(pid: number | undefined, niceness: number): void {
  if (pid === undefined || niceness === 0) return
  try {
    setPriority(pid, niceness)
  } catch {
    // it has ended by itself
    return
  }
  if (process.platform === 'linux') void stepBackAsSession(pid, niceness)
}

const SESSION_TRIES = 50
const SESSION_RETRY_MS = 200

/** Most systems share the processor among sessions first, and priorities count only within each. */
async function stepBackAsSession(pid: number, niceness: number): Promise<void> {
  const stat = (await processFile(pid, 'stat')) ?? ''
  const [, , , session] = stat.slice(stat.lastIndexOf(')') + 2).split(' ')
  // else it would be that of other programs too
  if (session !== String(pid)) return
  for (let tries = 0; tries < SESSION_TRIES; tries++) {
    try {
      return await writeFile(`/proc/${pid}/autogroup`, String(niceness), { flag: 'r+' })
    } catch (error) {
      // the kernel takes ten changes a second from all users; without such groups, or the process, there is no file
      if ((error as NodeJS.ErrnoException).code !== 'EAGAIN') return
    }
    await delay(SESSION_RETRY_MS, undefined, { ref: false })
  }
}

/** The part of the processor for a niceness, where `usual` is that of any program. A step means a fifth less. */
export function processorShares(niceness: number, usual: number): number {
  return Math.max(1, Math.round(usual / 1.25 ** niceness))
}

/** What Linux tells of a process in one of its files, such as `status`; undefined when the process has ended. */
export async function processFile(pid: number | string, file: string): Promise<string | undefined> {
  return await readFile(`/proc/${pid}/${file}`, 'utf8').catch(() => undefined)
}

/**
 * The processes that these users have started; none elsewhere than on Linux. Any other user can give a process the name
 * and the words of theirs, and keep those waiting who ask for its words.
 */
export async function processesOf(users: readonly number[]): Promise<readonly number[]> {
  // synchronous: /proc is in memory, and five trips through the thread pool for each process slow a start down
  const isOfUsers = (pid: number): boolean => {
    try {
      // another user's status can have half a megabyte of groups; a set-uid program is root's here, whoever called it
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

/** Of the words of a process. Any can give itself gigabytes of them, at no cost to itself. */
const MOST_WORDS_BYTES = 256 * 1024

/** How Linux says that a process was called. */
export async function processWords(pid: number | string): Promise<readonly string[]> {
  const start = createReadStream(`/proc/${pid}/cmdline`, { end: MOST_WORDS_BYTES })
  return (await text(start).catch(() => '')).split('\0')
}
