import { Limiter } from '../../limits/limiter.ts'
import type { CoordinatorIo } from './coordinator-io.ts'

// What takes much memory or time is done for one user only a few times at once, and keeps no other user waiting.

/** A job with more output files has a long list of them, which takes turns wherever it is in memory. */
export const FEW_OUTPUTS = 10_000

const limiters = new WeakMap<object, Map<number, Limiter>>()

/** The limiter that a coordinator or executor uses for all scopes of this capacity. */
export function limiterOf(owner: object, perScope: number): Limiter {
  const byCapacity = limiters.get(owner) ?? new Map<number, Limiter>()
  const limiter = byCapacity.get(perScope) ?? new Limiter(perScope)
  limiters.set(owner, byCapacity.set(perScope, limiter))
  return limiter
}

/** Waits until fewer than `most` have a turn of this name. Resolves with what ends the turn. */
export async function takeTurn(
  { state }: CoordinatorIo,
  name: string,
  most: number,
  signal: AbortSignal
): Promise<() => void> {
  const release = await limiterOf(state, most).acquire({ scope: name, signal })
  if (release === undefined) throw signal.reason
  return release
}
