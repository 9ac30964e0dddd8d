import { setTimeout as delay } from 'node:timers/promises'
import type { Level } from 'level'
import { databaseBytesLeft, noSpace } from '../fs/disk-reserve.ts'
import { hasFreeFiles, isOutOfFiles } from '../util/open-files.ts'
import { RootedDir } from '../fs/rooted-dir.ts'

/** Poll interval for disk space and file descriptors. */
const POLL_MS = 50
/** More than can be written in one poll interval. Each such amount of free space saves the checks of one interval. */
const AMPLE_FREE_BYTES = 1024 ** 3
const MAX_UNCHECKED_MS = 1000

/** Behaviour when disk space or file descriptors run out. */
export interface ShortageOptions {
  /** logs when writes pause and resume */
  readonly log?: (message: string) => void
  /** once aborted, writes fail instead of waiting */
  readonly signal?: AbortSignal
}

interface DatabaseOptions extends ShortageOptions {
  /** another directory that writes need free space in */
  readonly secondDir?: string
  /** throws if data is missing after a reopen */
  readonly verify?: () => Promise<void>
}

/**
 * A LevelDB whose writes wait while the disk is full or file descriptors are exhausted. Free space is checked up
 * front, because a write that hits ENOSPC is unsafe to retry. A write that lacked a descriptor wrote nothing, but
 * LevelDB may reject all later ones until it is reopened.
 */
export class Database<V> {
  readonly #level: Level<string, V>
  readonly #options: DatabaseOptions
  /** LevelDB creates files by path, even in read-triggered compactions, and would follow another user's symlinks */
  readonly #checkDir: () => string
  #hasSpaceUntil = -Infinity
  #spaceCheck: Promise<void> | undefined
  #recovering: Promise<void> | undefined
  /** the phase of recovery during which the database is closed */
  #reopening: Promise<void> | undefined

  constructor(level: Level<string, V>, options: DatabaseOptions) {
    this.#level = level
    this.#options = options
    this.#checkDir = new RootedDir(level.location).ownerGuardedPath()
  }

  /** Iterators created by `work` fail if the database is reopened. */
  async read<T>(work: (level: Level<string, V>) => T | Promise<T>): Promise<T> {
    while (this.#reopening !== undefined) await this.#reopening
    this.#checkDir()
    return await work(this.#level)
  }

  /** `work` may be retried. */
  async write(work: (level: Level<string, V>) => Promise<unknown>): Promise<void> {
    for (;;) {
      if (performance.now() >= this.#hasSpaceUntil)
        await (this.#spaceCheck ??= this.#waitForSpace().finally(() => (this.#spaceCheck = undefined)))
      try {
        await this.read(work)
        return
      } catch (error) {
        if (!isOutOfFiles(error)) throw error
        await (this.#recovering ??= this.#recover(error).finally(() => (this.#recovering = undefined)))
      }
    }
  }

  async close(): Promise<void> {
    await Promise.allSettled([this.#recovering])
    await this.#level.close()
  }

  async #waitForSpace(): Promise<void> {
    const { location } = this.#level
    const { secondDir, log } = this.#options
    const dirs = secondDir === undefined ? [location] : [location, secondDir]
    const bytesLeft = async (): Promise<number> => Math.min(...(await Promise.all(dirs.map(databaseBytesLeft))))
    const left = await bytesLeft()
    this.#hasSpaceUntil = performance.now() + Math.min(MAX_UNCHECKED_MS, POLL_MS * Math.floor(left / AMPLE_FREE_BYTES))
    if (left >= 0) return
    log?.(`the disk is full, so writes to ${location} wait: free some space`)
    await this.#waitUntil(async () => (await bytesLeft()) >= 0, noSpace(location))
    log?.(`the disk has space again, and writes to ${location} go on`)
  }

  async #recover(error: unknown): Promise<void> {
    const { location } = this.#level
    this.#options.log?.(
      `no more files can be opened, so writes to ${location} wait: raise the open file limit (ulimit -n)`
    )
    await this.#waitUntil(hasFreeFiles, error)
    await (this.#reopening = this.#reopen().finally(() => (this.#reopening = undefined)))
    this.#options.log?.(`files can be opened again, and writes to ${location} go on`)
  }

  async #reopen(): Promise<void> {
    for (;;) {
      try {
        await this.#level.close()
        this.#checkDir()
        await this.#level.open({ createIfMissing: false })
        return await this.#options.verify?.()
      } catch (error) {
        if (!isOutOfFiles(error)) throw error
        await this.#waitUntil(hasFreeFiles, error)
      }
    }
  }

  async #waitUntil(isOver: () => boolean | Promise<boolean>, shortage: unknown): Promise<void> {
    do {
      if (this.#options.signal?.aborted === true) throw shortage
      await delay(POLL_MS)
    } while (!(await isOver()))
  }
}
