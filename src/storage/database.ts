import { setTimeout as delay } from 'node:timers/promises'
import type { Level } from 'level'
import { databaseBytesLeft, noSpace } from '../fs/disk-reserve.ts'
import { whileOwn } from '../fs/same-owners.ts'
import { hasFreeFiles, isOutOfFiles } from '../util/open-files.ts'

/** A shortage is looked at this often. */
const LOOK_MS = 50
/** No program writes so much in that time. With less, the disk is looked at before each write. */
const PLENTY_BYTES = 1024 ** 3

/** How a store behaves while its machine is short of disk space or files. */
export interface ShortageOptions {
  /** told why writes wait, and when they go on */
  readonly log?: (message: string) => void
  /** once it has aborted, writes fail that would have to wait */
  readonly signal?: AbortSignal
}

interface DatabaseOptions extends ShortageOptions {
  /** another folder that writes go to */
  readonly secondDir?: string
  /** throws when the database lacks something after it was opened again */
  readonly verify?: () => Promise<void>
}

/**
 * A LevelDB whose writes wait while the disk is full, or the process can open no file.
 *
 * The disk is looked at before a write, because one that has failed there must not be tried again. Of a write that
 * lacked a file nothing was written, but LevelDB may refuse all later ones until it is opened again.
 */
export class Database<V> {
  readonly #level: Level<string, V>
  readonly #options: DatabaseOptions
  /** LevelDB makes new files by their paths, also after many reads, and would follow the links of another user */
  readonly #checkFolder: () => string
  #plentyAt = -Infinity
  #looking: Promise<void> | undefined
  #recovering: Promise<void> | undefined
  /** the part of that in which it is closed */
  #reopening: Promise<void> | undefined

  constructor(level: Level<string, V>, options: DatabaseOptions) {
    this.#level = level
    this.#options = options
    this.#checkFolder = whileOwn(level.location)
  }

  /** An iterator that it makes fails when the database is opened again. */
  async read<T>(work: (level: Level<string, V>) => T | Promise<T>): Promise<T> {
    while (this.#reopening !== undefined) await this.#reopening
    this.#checkFolder()
    return await work(this.#level)
  }

  /** The work may run more than once. */
  async write(work: (level: Level<string, V>) => Promise<unknown>): Promise<void> {
    for (;;) {
      if (performance.now() - this.#plentyAt > LOOK_MS)
        await (this.#looking ??= this.#untilSpace().finally(() => (this.#looking = undefined)))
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

  async #untilSpace(): Promise<void> {
    const { location } = this.#level
    const { secondDir, log } = this.#options
    const dirs = secondDir === undefined ? [location] : [location, secondDir]
    const bytesLeft = async (): Promise<number> => Math.min(...(await Promise.all(dirs.map(databaseBytesLeft))))
    const left = await bytesLeft()
    if (left >= PLENTY_BYTES) this.#plentyAt = performance.now()
    if (left >= 0) return
    log?.(`the disk is full, so writes to ${location} wait: free some space`)
    await this.#until(async () => (await bytesLeft()) >= 0, noSpace(location))
    log?.(`the disk has space again, and writes to ${location} go on`)
  }

  async #recover(error: unknown): Promise<void> {
    const { location } = this.#level
    this.#options.log?.(
      `no more files can be opened, so writes to ${location} wait: let this node open more (ulimit -n)`
    )
    await this.#until(hasFreeFiles, error)
    await (this.#reopening = this.#reopen().finally(() => (this.#reopening = undefined)))
    this.#options.log?.(`files can be opened again, and writes to ${location} go on`)
  }

  async #reopen(): Promise<void> {
    for (;;) {
      try {
        await this.#level.close()
        this.#checkFolder()
        await this.#level.open({ createIfMissing: false })
        return await this.#options.verify?.()
      } catch (error) {
        if (!isOutOfFiles(error)) throw error
        await this.#until(hasFreeFiles, error)
      }
    }
  }

  async #until(isOver: () => boolean | Promise<boolean>, shortage: unknown): Promise<void> {
    do {
      if (this.#options.signal?.aborted === true) throw shortage
      await delay(LOOK_MS)
    } while (!(await isOver()))
  }
}
