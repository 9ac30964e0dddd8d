import { readdirSync } from 'node:fs'
import { readdir, stat } from 'node:fs/promises'
import { createSemaphore, mapLimited } from '../../util/limits/semaphore.ts'
import { orUndefined } from '../../util/fallible.ts'
import { cpuMsOf } from '../hardware/usage.ts'
import { freeBytes } from '../../fs/disk-reserve.ts'
import { hasProcfs, processFile, processFileSync, signalProcess } from '../processes.ts'
import type { GroupUsage } from './control-groups.ts'
import { treeFromPs } from './ps.ts'
import { pageBytes } from '../hardware/page-size.ts'

/** Across the whole tree. */
const MAX_OPEN_FILES = 65_536
/** Above any task's limit. Bounds the scan, which a fork bomb would outrun. */
const MAX_PROCESSES = 4096
const MAX_STOP_ROUNDS = 64
/** Opening one file per app thread at once could leave no descriptors for the database. */
const READ_CONCURRENCY = 32

/** Threads of one scan whose children are listed synchronously. */
const MAX_SYNC_THREADS = 128

/** Both return undefined for a process that has exited. */
interface ProcReader {
  readonly file: (pid: number, name: string) => Promise<string | undefined>
  readonly threads: (pid: number) => Promise<readonly string[] | undefined>
}

const ASYNC_READER: ProcReader = {
  file: processFile,
  threads: async pid => await readdir(`/proc/${pid}/task`).catch(() => undefined)
}

/**
 * Much cheaper than the thread pool. A hostile process can block a read of its state for as long as it likes, and one
 * of its threads and children only by their number.
 */
const SYNC_READER: ProcReader = {
  file: (pid, name) => Promise.resolve(processFileSync(pid, name)),
  threads: pid => Promise.resolve(orUndefined(() => readdirSync(`/proc/${pid}/task`)))
}

interface FoundProcess {
  readonly pid: number
  threads: readonly string[]
}

/** A process and its descendants, for use without cgroups. */
export class ProcessTree {
  readonly #root: number
  readonly #proc: ProcReader
  readonly #limit = createSemaphore(READ_CONCURRENCY)
  /** at the last scan */
  #threads = 0
  #stopped = new Set<number>()
  /** all pids seen by `stop` */
  #known: ReadonlySet<number> = new Set()

  constructor(root: number, { isTrusted = false } = {}) {
    this.#proc = isTrusted ? SYNC_READER : ASYNC_READER
    this.#root = root
  }

  /** Cumulative CPU time and current memory. */
  async measure(): Promise<GroupUsage & { readonly processes: number; readonly threads: number }> {
    const all = hasProcfs()
      ? await mapLimited(this.#limit, await this.#scan(), async found => await measureOne(found, this.#proc))
      : (await treeFromPs(this.#root)).map(listed => ({ ...listed, threads: 1 }))
    return {
      processes: all.length,
      threads: all.reduce((sum, { threads }) => sum + threads, 0),
      cpuMs: all.reduce((sum, { cpuMs }) => sum + cpuMs, 0),
      peakBytes: all.reduce((sum, { bytes }) => sum + bytes, 0)
    }
  }

  /**
   * Disk space held by deleted files that are still open.
   * @param device the file system's device number
   * @returns bytes; Infinity if there are too many open files to scan, or a process hides them
   */
  async deletedBytes(device: number): Promise<number> {
    const found = new Map<number, number>()
    let left = MAX_OPEN_FILES
    for (const pid of await this.#list()) {
      const open = await readdir(`/proc/${pid}/fd`).catch((error: NodeJS.ErrnoException) =>
        error.code === 'EACCES' ? undefined : []
      )
      if (open === undefined || (left -= open.length) < 0) return Infinity
      // Sequential: an app that stalls an `execve` blocks each stat, and with it one of libuv's four threads.
      for (const fd of open) {
        const file = await stat(`/proc/${pid}/fd/${fd}`).catch(() => undefined)
        if (file?.isFile() === true && file.nlink === 0 && file.dev === device) found.set(file.ino, file.blocks * 512)
      }
    }
    return [...found.values()].reduce((sum, bytes) => sum + bytes, 0)
  }

  /**
   * Sends SIGSTOP to all processes, repeating until no new ones appear.
   * @throws if they keep appearing
   */
  async stop(): Promise<void> {
    for (let before = -1, round = 0; before !== this.#stopped.size; round++) {
      if (round === MAX_STOP_ROUNDS) throw new Error('the app starts processes faster than they can be stopped')
      before = this.#stopped.size
      this.#known = new Set(await this.#list())
      for (const pid of this.#known)
        if (!this.#stopped.has(pid) && signalProcess(pid, 'SIGSTOP')) this.#stopped.add(pid)
    }
  }

  /** Whether a process was forked since `stop`, which means the app resumed itself. */
  async hasNew(): Promise<boolean> {
    return (await this.#list()).some(pid => !this.#known.has(pid))
  }

  /** Signals all processes, or only those below the root. */
  async signal(name: NodeJS.Signals, { includesRoot }: { readonly includesRoot: boolean }): Promise<void> {
    for (const pid of await this.#list()) if (includesRoot || pid !== this.#root) signalProcess(pid, name)
  }

  resume(): void {
    for (const pid of this.#stopped) signalProcess(pid, 'SIGCONT')
    this.#stopped = new Set()
  }

  async #list(): Promise<readonly number[]> {
    if (!hasProcfs()) return (await treeFromPs(this.#root)).map(({ pid }) => pid)
    return (await this.#scan()).map(({ pid }) => pid)
  }

  async #scan(): Promise<readonly FoundProcess[]> {
    const found: FoundProcess[] = [{ pid: this.#root, threads: [] }]
    let threads = 0
    const reader = (): ProcReader => (Math.max(threads, this.#threads) <= MAX_SYNC_THREADS ? SYNC_READER : this.#proc)
    for (const process of found) {
      if (found.length > MAX_PROCESSES) break
      const { pid } = process
      process.threads = (await reader().threads(pid)) ?? []
      threads += process.threads.length
      // children are listed per thread
      const children = await mapLimited(
        this.#limit,
        process.threads,
        async id => await reader().file(pid, `task/${id}/children`)
      )
      const pids = children.flatMap(text => (text ?? '').split(' ').filter(Boolean))
      for (const child of pids) found.push({ pid: Number(child), threads: [] })
    }
    this.#threads = threads
    return found
  }
}

/** Scan regardless of free space, because space freed by others can mask a task's usage. */
const SCAN_INTERVAL_MS = 2000
/** Ratio of idle to scan time. Many open files make scans slow, at the node's expense. */
const IDLE_RATIO = 20

/** Detects a task that exceeds its output quota through deleted open files. */
export class DeletedFiles {
  readonly #dir: string
  readonly #maxBytes: number
  readonly #freeAtStart: Promise<number>
  #nextScanMs = performance.now() + SCAN_INTERVAL_MS

  /** Construct before the task starts writing, with a directory on the disk it writes to. */
  constructor(dir: string, maxBytes: number) {
    this.#dir = dir
    this.#maxBytes = maxBytes
    this.#freeAtStart = freeBytes(dir)
    this.#freeAtStart.catch(() => undefined)
  }

  /** @param root returns the task's root pid */
  async exceedQuota(root: () => Promise<number>): Promise<boolean> {
    // free space is a cheap trigger for the slow scan, but no proof, since the disk is shared
    const isFuller = (await this.#freeAtStart) - (await freeBytes(this.#dir)) > this.#maxBytes
    const startMs = performance.now()
    if (!isFuller && startMs < this.#nextScanMs) return false
    const { dev } = await stat(this.#dir)
    const bytes = await new ProcessTree(await root()).deletedBytes(dev)
    const endMs = performance.now()
    this.#nextScanMs = endMs + Math.max(SCAN_INTERVAL_MS, (endMs - startMs) * IDLE_RATIO)
    // unscannable files count against the task only if free space has dropped
    return bytes > this.#maxBytes && (isFuller || bytes < Infinity)
  }
}

async function measureOne(
  { pid, threads }: FoundProcess,
  proc: ProcReader
): Promise<{ cpuMs: number; bytes: number; threads: number }> {
  // the main thread may have exited and would then report no memory
  const thread = threads.find(id => id !== String(pid)) ?? pid
  const [stat, memory] = await Promise.all([proc.file(pid, 'stat'), proc.file(pid, `task/${thread}/statm`)])
  const [, resident = '0', shared = '0'] = memory?.split(' ') ?? []
  const bytes = (Number(resident) - Number(shared)) * pageBytes()
  return { cpuMs: stat === undefined ? 0 : cpuMsOf(stat), bytes, threads: threads.length }
}
