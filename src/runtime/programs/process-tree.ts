import { readdirSync, readFileSync } from 'node:fs'
import { readdir, stat } from 'node:fs/promises'
import pLimit from 'p-limit'
import { cpuMsOf } from '../hardware/usage.ts'
import { freeBytes } from '../../fs/disk-reserve.ts'
import { hasProcfs, processFile, signalProcess } from '../processes.ts'
import type { GroupUsage } from './control-groups.ts'
import { treeFromPs } from './ps.ts'

const PAGE_BYTES = 4096
/** of all processes together */
const MOST_OPEN_FILES = 65_536
/** No program may have so many. A bomb of them would grow faster than they can be listed. */
const MOST_PROCESSES = 4096
const MOST_ROUNDS = 64
/** A file for each thread of an app at once would leave the node no descriptor for its database. */
const READ_AT_ONCE = 32

/** Both return undefined for a process that has exited. */
interface ProcReader {
  readonly file: (pid: number, name: string) => Promise<string | undefined>
  readonly threads: (pid: number) => Promise<readonly string[] | undefined>
}

const ASYNC_READER: ProcReader = {
  file: processFile,
  threads: async pid => await readdir(`/proc/${pid}/task`).catch(() => undefined)
}

/** Much cheaper than the thread pool, but a hostile process could block the event loop. */
const SYNC_READER: ProcReader = {
  file: async (pid, name) => await unlessExited(() => readFileSync(`/proc/${pid}/${name}`, 'utf8')),
  threads: async pid => await unlessExited(() => readdirSync(`/proc/${pid}/task`))
}

async function unlessExited<T>(read: () => T): Promise<T | undefined> {
  return await Promise.resolve()
    .then(read)
    .catch(() => undefined)
}

/** A process with all that it started, where no control group holds them together. */
export class ProcessTree {
  readonly #root: number
  readonly #proc: ProcReader
  readonly #inTurn = pLimit(READ_AT_ONCE)
  #stopped = new Set<number>()
  /** all that were there when they were stopped */
  #known: ReadonlySet<number> = new Set()

  constructor(root: number, { isTrusted = false } = {}) {
    this.#proc = isTrusted ? SYNC_READER : ASYNC_READER
    this.#root = root
  }

  /** Processor time that the kernel knows of so far, and memory at the moment. */
  async measure(): Promise<GroupUsage & { readonly processes: number; readonly threads: number }> {
    const all = hasProcfs()
      ? await this.#inTurn.map(await this.#list(), async pid => await measureOne(pid, this.#proc))
      : (await treeFromPs(this.#root)).map(listed => ({ ...listed, threads: 1 }))
    return {
      processes: all.length,
      threads: all.reduce((sum, { threads }) => sum + threads, 0),
      cpuMs: all.reduce((sum, { cpuMs }) => sum + cpuMs, 0),
      peakBytes: all.reduce((sum, { bytes }) => sum + bytes, 0)
    }
  }

  /**
   * Space on one disk that files take which have no name any more, but are still open.
   * @param device the number of the disk
   * @returns bytes; infinite when more files are open than can be looked at, or a process hides its own
   */
  async deletedBytes(device: number): Promise<number> {
    const found = new Map<number, number>()
    let left = MOST_OPEN_FILES
    for (const pid of await this.#list()) {
      const open = await readdir(`/proc/${pid}/fd`).catch((error: NodeJS.ErrnoException) =>
        error.code === 'EACCES' ? undefined : []
      )
      if (open === undefined || (left -= open.length) < 0) return Infinity
      // One at a time: an app that holds up an `execve` keeps each look waiting, and with it one of the four threads
      // that Node has for all files.
      for (const fd of open) {
        const file = await stat(`/proc/${pid}/fd/${fd}`).catch(() => undefined)
        if (file?.isFile() === true && file.nlink === 0 && file.dev === device) found.set(file.ino, file.blocks * 512)
      }
    }
    return [...found.values()].reduce((sum, bytes) => sum + bytes, 0)
  }

  /**
   * Stops all processes. One that was started meanwhile is found in the next round.
   * @throws when there are always new ones
   */
  async stop(): Promise<void> {
    for (let before = -1, round = 0; before !== this.#stopped.size; round++) {
      if (round === MOST_ROUNDS) throw new Error('the app starts processes faster than they can be stopped')
      before = this.#stopped.size
      this.#known = new Set(await this.#list())
      for (const pid of this.#known)
        if (!this.#stopped.has(pid) && signalProcess(pid, 'SIGSTOP')) this.#stopped.add(pid)
    }
  }

  /** True when a process has started since all were stopped: then the app wakes its own ones up. */
  async hasNew(): Promise<boolean> {
    return (await this.#list()).some(pid => !this.#known.has(pid))
  }

  resume(): void {
    for (const pid of this.#stopped) signalProcess(pid, 'SIGCONT')
    this.#stopped = new Set()
  }

  async #list(): Promise<readonly number[]> {
    if (!hasProcfs()) return (await treeFromPs(this.#root)).map(({ pid }) => pid)
    const found = [this.#root]
    for (const pid of found) {
      if (found.length > MOST_PROCESSES) break
      // each thread has the processes that it started itself
      const children = await this.#inTurn.map(
        (await this.#proc.threads(pid)) ?? [],
        async id => await this.#proc.file(pid, `task/${id}/children`)
      )
      for (const text of children) found.push(...(text ?? '').split(' ').filter(Boolean).map(Number))
    }
    return found
  }
}

/** Room that others make on the disk hides what a task takes: its open files are looked at so often in any case. */
const LOOK_MS = 2000
/** An app with many open files makes a look take long. That time is the node's, and outside of the app's limits. */
const RESTS_PER_LOOK = 20

/** Notices when files that were deleted while they are open take more than a task may write. */
export class DeletedFiles {
  readonly #folder: string
  readonly #mostBytes: number
  readonly #freeAtStart: Promise<number>
  #nextLookMs = performance.now() + LOOK_MS

  /**
   * To be made before the task writes.
   * @param folder on the disk to which it will
   */
  constructor(folder: string, mostBytes: number) {
    this.#folder = folder
    this.#mostBytes = mostBytes
    this.#freeAtStart = freeBytes(folder)
    this.#freeAtStart.catch(() => undefined)
  }

  /** @param root tells the first process of the task */
  async areTooMany(root: () => Promise<number>): Promise<boolean> {
    // looking at all open files takes long, and others use the disk as well
    const isFuller = (await this.#freeAtStart) - (await freeBytes(this.#folder)) > this.#mostBytes
    const startMs = performance.now()
    if (!isFuller && startMs < this.#nextLookMs) return false
    const { dev } = await stat(this.#folder)
    const bytes = await new ProcessTree(await root()).deletedBytes(dev)
    const endMs = performance.now()
    this.#nextLookMs = endMs + Math.max(LOOK_MS, (endMs - startMs) * RESTS_PER_LOOK)
    // files that cannot be seen count against a task only where the disk is fuller
    return bytes > this.#mostBytes && (isFuller || bytes < Infinity)
  }
}

async function measureOne(pid: number, proc: ProcReader): Promise<{ cpuMs: number; bytes: number; threads: number }> {
  const threads = (await proc.threads(pid)) ?? []
  // the first thread may have ended, and would then say that there is no memory
  const thread = threads.at(-1) ?? pid
  const [stat, memory] = await Promise.all([proc.file(pid, 'stat'), proc.file(pid, `task/${thread}/statm`)])
  const [, resident = '0', shared = '0'] = memory?.split(' ') ?? []
  const bytes = (Number(resident) - Number(shared)) * PAGE_BYTES
  return { cpuMs: stat === undefined ? 0 : cpuMsOf(stat), bytes, threads: threads.length }
}
