import { Limiter } from '../../util/limits/limiter.ts'
import type { CoordinatorIo } from './coordinator-io.ts'

// Per-user concurrency limits for expensive work, so that one user cannot block the others.

/** A longer output list needs a permit to be loaded into memory. */
export const LONG_OUTPUT_LIST_FILES = 10_000

const limiters = new WeakMap<object, Map<number, Limiter>>()

/** The limiter that a coordinator or executor uses for all scopes of this capacity. */
export function limiterOf(owner: object, perScope: number): Limiter {
  const byCapacity = limiters.get(owner) ?? new Map<number, Limiter>()
  const limiter = byCapacity.get(perScope) ?? new Limiter(perScope)
  limiters.set(owner, byCapacity.set(perScope, limiter))
  return limiter
}

/** Acquires one of the `limit` permits of a named semaphore. Resolves with the release function. */
export async function acquireUserPermit(
  { state }: CoordinatorIo,
  name: string,
  limit: number,
  signal: AbortSignal
): Promise<() => void> {
  const release = await limiterOf(state, limit).acquire({ scope: name, signal })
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
  io: CoordinatorIo,
  user: string,
  bytes: number,
  signal: AbortSignal
): Promise<() => void> {
  if (bytes <= SMALL_UPLOAD_BYTES) return () => undefined
  const kind = bytes > LARGE_UPLOAD_BYTES ? 'large' : 'medium'
  return await acquireUserPermit(io, `send ${kind} ${user}`, UPLOADS_PER_USER[kind], signal)
}
