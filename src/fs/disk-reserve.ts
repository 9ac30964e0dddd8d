import { statfsSync } from 'node:fs'
import { setTimeout as delay } from 'node:timers/promises'
import { createSemaphore } from '../util/limits/semaphore.ts'
import { NightshiftError } from '../model/errors.ts'
import { LIMITS } from '../model/limits.ts'
import { scratchBytesLeft } from './scratch-limit.ts'

/** Disk space kept free, because a node stalls when its database cannot write. */
export const RESERVE_BYTES = LIMITS.diskReserveBytes
/** Bytes that may be written between free-space checks. */
export const DISK_CHECK_INTERVAL_BYTES = 8 * 1024 * 1024

export async function freeBytes(dir: string): Promise<number> {
  const { bavail, bsize } = statfsSync(dir)
  return Math.min(bavail * bsize, scratchBytesLeft(dir))
}

/** Database writes pause below this much free space: a flush can create a file of several megabytes. */
const MIN_DATABASE_BYTES = 16 * 1024 * 1024
const MIN_DATABASE_INODES = 32

/** Bytes a database may still write. Negative if it must wait, which only other programs can cause. */
export async function databaseBytesLeft(dir: string): Promise<number> {
  const { bavail, bsize, files, ffree } = statfsSync(dir)
  return files > 0 && ffree < MIN_DATABASE_INODES ? -1 : bavail * bsize - MIN_DATABASE_BYTES
}

/** @throws NS_E_DISK if a database in this directory has no space to write */
export async function requireDatabaseSpace(dir: string): Promise<void> {
  if ((await databaseBytesLeft(dir)) < 0) throw noSpace(dir)
}

/** Inodes kept free, capped at 5% of the file system's total. */
const RESERVE_INODES = 50_000

/** Whether a write of `pendingBytes` bytes and `pendingFiles` inodes would cut into the reserve. */
export function isDiskLow(dir: string, pendingBytes = 0, pendingFiles = 0): boolean {
  const { bavail, bsize, files, ffree } = statfsSync(dir)
  return (
    Math.min(bavail * bsize, scratchBytesLeft(dir)) - pendingBytes < RESERVE_BYTES ||
    (files > 0 && ffree - pendingFiles < Math.min(RESERVE_INODES, files / 20))
  )
}

/** Smaller content is not stored in a file of its own. */
const MIN_FILE_BYTES = 16 * 1024

/** Free space, capped by the free inodes so that the reserve covers those too. */
async function usableBytes(dir: string): Promise<number> {
  const { bavail, bsize, files, ffree } = statfsSync(dir)
  // Reserve at most 5% of the inodes.
  const bytesPerInode = Math.max(MIN_FILE_BYTES, RESERVE_BYTES / (files / 20))
  return Math.min(bavail * bsize, scratchBytesLeft(dir), files > 0 ? ffree * bytesPerInode : Infinity)
}

/** A record temporarily has several copies: in the log, the tables and the mirror. */
const WRITE_AMPLIFICATION = 4
/** Polling interval while the disk is full. */
const POLL_MS = 2000
/** Records up to this size may use half the reserve, so that requests to free space still succeed. */
const SHORT_RECORD_BYTES = 4096

let admitted = 0

/** All bytes that this process has been admitted to write. It tells its own use of a disk from other programs'. */
export function admittedBytes(): number {
  return admitted
}

/** Repeats a write that finds the disk full, as long as `waitForSpace` returns true. */
export async function whenSpace<T>(write: () => Promise<T>, waitForSpace?: () => Promise<boolean>): Promise<T> {
  for (;;) {
    try {
      return await write()
    } catch (error) {
      const { code } = error as { code?: string }
      if ((code !== 'NS_E_DISK' && code !== 'ENOSPC') || (await waitForSpace?.()) !== true) throw error
    }
  }
}

/** Keeps unbounded content and large records from filling the disk. */
export class DiskReserve {
  readonly dir: string
  readonly #bytes: number
  readonly #serialize = createSemaphore(1)
  #unchecked = DISK_CHECK_INTERVAL_BYTES

  constructor(dir: string, bytes = RESERVE_BYTES) {
    this.dir = dir
    this.#bytes = bytes
  }

  /**
   * Call before writing content.
   * @param share fraction of the reserve that must stay free
   * @throws NS_E_DISK if the disk is nearly full
   */
  async admit(bytes: number, share = 1): Promise<void> {
    this.#unchecked += bytes
    if (this.#unchecked >= DISK_CHECK_INTERVAL_BYTES) {
      const left = (await usableBytes(this.dir)) - bytes
      // Reset only once the whole reserve is known to be free, or other writers would skip the check on a full disk.
      if (left >= this.#bytes) this.#unchecked = 0
      if (left < share * this.#bytes) throw noSpace(this.dir)
    }
    admitted += bytes
  }

  /** Bytes available above the reserve. */
  async spareBytes(): Promise<number> {
    return (await usableBytes(this.dir)) - this.#bytes
  }

  /** Whether content is currently rejected. */
  async isUsed(): Promise<boolean> {
    return (await this.spareBytes()) < 0
  }

  /** Call after a rejection. Resolves when space is available or the signal aborts. */
  async waitForSpace(signal?: AbortSignal): Promise<void> {
    do await delay(POLL_MS, undefined, { ref: false, ...(signal && { signal }) }).catch(() => undefined)
    while (signal?.aborted !== true && (await this.isUsed().catch(() => false)))
  }

  /**
   * Admits a database write. Large writes are serialized so that each sees the space left by the last.
   * @throws NS_E_DISK if the disk is nearly full
   */
  async record<T>(bytes: number, write: () => Promise<T>): Promise<T> {
    if (bytes <= SHORT_RECORD_BYTES) {
      await this.admit(WRITE_AMPLIFICATION * bytes, 0.5)
      return await write()
    }
    return await this.#serialize(async () => {
      await this.admit(WRITE_AMPLIFICATION * bytes)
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
