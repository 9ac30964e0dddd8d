import { statfs } from 'node:fs/promises'
import { setTimeout as delay } from 'node:timers/promises'
import pLimit from 'p-limit'
import { NightshiftError } from '../model/errors.ts'
import { LIMITS } from '../model/limits.ts'

/** Space that stays free on the disk of a node, bytes: it stands still when its database cannot write. */
export const RESERVE_BYTES = LIMITS.diskReserveBytes
/** Bytes that may be written between two looks at the disk. */
export const CHECKED_BYTES = 8 * 1024 * 1024

export async function freeBytes(dir: string): Promise<number> {
  const { bavail, bsize } = await statfs(dir)
  return bavail * bsize
}

/** A database writes nothing with less than this: it puts a few megabytes into a new file now and then. */
const LAST_BYTES = 16 * 1024 * 1024
const LAST_FILES = 32

/** What a database may still write; negative while it has to wait. Only other programs leave so little. */
export async function databaseBytesLeft(dir: string): Promise<number> {
  const { bavail, bsize, files, ffree } = await statfs(dir)
  return files > 0 && ffree < LAST_FILES ? -1 : bavail * bsize - LAST_BYTES
}

/** @throws NS_E_DISK while a database in this folder would wait */
export async function requireDatabaseSpace(dir: string): Promise<void> {
  if ((await databaseBytesLeft(dir)) < 0) throw noSpace(dir)
}

/** Many file systems have room for a fixed number of files, however small. So many stay free, or a twentieth. */
const RESERVE_FILES = 50_000

/**
 * Whether a disk has no space to spare.
 * @param coming what is about to be written there, bytes
 * @param comingFiles and in how many files and folders
 */
export async function isDiskLow(dir: string, coming = 0, comingFiles = 0): Promise<boolean> {
  const { bavail, bsize, files, ffree } = await statfs(dir)
  return (
    bavail * bsize - coming < RESERVE_BYTES || (files > 0 && ffree - comingFiles < Math.min(RESERVE_FILES, files / 20))
  )
}

/** Smaller content takes no file of its own. Bytes. */
const LEAST_FILE_BYTES = 16 * 1024

/** The free space of a disk, as far as it has files left for it: the reserve keeps some of those too. */
async function usableBytes(dir: string): Promise<number> {
  const { bavail, bsize, files, ffree } = await statfs(dir)
  // a disk with few files keeps no more than a twentieth
  const bytesOfFile = Math.max(LEAST_FILE_BYTES, RESERVE_BYTES / (files / 20))
  return Math.min(bavail * bsize, files > 0 ? ffree * bytesOfFile : Infinity)
}

/** A database has what it stores several times for a while: in its log, its files and their mirror. */
const COPIES = 4
/** A disk that was full is looked at this often, milliseconds. */
const LOOK_MS = 2000
/** People free a disk with short requests. Bytes. */
const SHORT_RECORD_BYTES = 4096

/** Keeps content, which may have no end, and long records from taking the last space of a disk. */
export class DiskReserve {
  readonly #dir: string
  readonly #bytes: number
  readonly #inTurn = pLimit(1)
  #unchecked = CHECKED_BYTES

  constructor(dir: string, bytes = RESERVE_BYTES) {
    this.#dir = dir
    this.#bytes = bytes
  }

  get dir(): string {
    return this.#dir
  }

  /**
   * To be called before content is written.
   * @param share of the reserve that stays free
   * @throws NS_E_DISK when the disk is as good as full
   */
  async admit(bytes: number, share = 1): Promise<void> {
    this.#unchecked += bytes
    if (this.#unchecked < CHECKED_BYTES) return
    const left = (await usableBytes(this.#dir)) - bytes
    // only now, and only with room for all: else others would pass a full disk during each look, or after it
    if (left >= this.#bytes) this.#unchecked = 0
    if (left < share * this.#bytes) throw noSpace(this.#dir)
  }

  /** What content may still take. */
  async spareBytes(): Promise<number> {
    return (await usableBytes(this.#dir)) - this.#bytes
  }

  /** Whether content is refused for now. */
  async isUsed(): Promise<boolean> {
    return (await this.spareBytes()) < 0
  }

  /** To be called after a refusal. Resolves when content may be taken again, or the signal aborts. */
  async room(signal?: AbortSignal): Promise<void> {
    do await delay(LOOK_MS, undefined, { ref: false, ...(signal && { signal }) }).catch(() => undefined)
    while (signal?.aborted !== true && (await this.isUsed().catch(() => false)))
  }

  /**
   * Writes records of so many bytes to a database. Long ones wait for each other: each finds what the last one left.
   * @throws NS_E_DISK as above
   */
  async record<T>(bytes: number, write: () => Promise<T>): Promise<T> {
    if (bytes <= SHORT_RECORD_BYTES) {
      await this.admit(COPIES * bytes, 0.5)
      return await write()
    }
    return await this.#inTurn(async () => {
      await this.admit(COPIES * bytes)
      return await write()
    })
  }
}

export function noSpace(dir: string, cause?: unknown): NightshiftError {
  return new NightshiftError('NS_E_DISK', `no space is left on the disk of ${dir}`, {
    remedy: 'free some space or choose another --data',
    cause
  })
}
