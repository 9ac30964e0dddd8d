import { randomBytes, randomFraction } from '#crypto'
import type { Clock, Random } from '../model/services.ts'

/** Maximum lag behind the wall clock before jumping forward. */
const MAX_LAG_MS = 1000

/**
 * Wall-clock time that never goes backwards, which would delay pending deadlines. It does follow forward jumps, so
 * that a laptop applies its owner's schedule correctly after sleep.
 */
export function steadyClock(wallTime: () => number, elapsed: () => number): Clock {
  let startedAt = wallTime() - elapsed()
  return {
    now: () => {
      const ms = elapsed()
      const at = wallTime() - ms
      if (at - startedAt > MAX_LAG_MS) startedAt = at
      return Math.floor(startedAt + ms)
    }
  }
}

export const systemClock: Clock = steadyClock(
  () => Date.now(),
  () => performance.now()
)

/** The operating system's randomness. */
export const systemRandom: Random = { bytes: randomBytes, fraction: randomFraction }
