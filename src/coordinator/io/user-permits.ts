import { Limiter } from '../../util/limits/limiter.ts'
import type { StorageIo } from './storage-io.ts'

// Per-user concurrency limits for expensive work, so that one user cannot block the others.

/** A longer output list needs a permit to be loaded into memory. */
export const LONG_OUTPUT_LIST_FILES = 10_000

/** Acquires one of the `limit` permits of a named semaphore. Resolves with the release function. */
export async function acquireUserPermit(
  { limiters }: StorageIo,
  name: string,
  limit: number,
  signal: AbortSignal
): Promise<() => void> {
  const limiter = limiters.getOrInsertComputed(limit, () => new Limiter(limit))
  const release = await limiter.acquire({ scope: name, signal })
  if (release === undefined) throw signal.reason
  return release
}

/** A larger upload buffers several parts in memory. */
export const LARGE_UPLOAD_BYTES = 8 * 1024 * 1024
/** Other files are buffered whole, which is negligible up to this size. */
const SMALL_UPLOAD_BYTES = 1024 * 1024
const UPLOADS_PER_USER = { large: 4, medium: 16 } as const

/** Bounds the memory that a user's uploads to buckets take. */
export async function acquireUploadPermit(
  io: StorageIo,
  user: string,
  bytes: number,
  signal: AbortSignal
): Promise<() => void> {
  if (bytes <= SMALL_UPLOAD_BYTES) return () => undefined
  const kind = bytes > LARGE_UPLOAD_BYTES ? 'large' : 'medium'
  return await acquireUserPermit(io, `send ${kind} ${user}`, UPLOADS_PER_USER[kind], signal)
}
