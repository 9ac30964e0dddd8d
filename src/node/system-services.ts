import { randomBytes } from 'node:crypto'
import type { Clock, Random } from '../model/services.ts'

/** Maximum lag behind the wall clock before jumping forward. */
const MOST_BEHIND_MS = 1000

/**
 * Wall-clock time that never goes backwards, which would delay pending deadlines. It does follow forward jumps, so
 * that a laptop applies its owner's schedule correctly after sleep.
 */
export function steadyClock(real: () => number, passed: () => number): Clock {
  let startedAt = real() - passed()
  return {
    now: () => {
      const ms = passed()
      const at = real() - ms
      if (at - startedAt > MOST_BEHIND_MS) startedAt = at
      return Math.floor(startedAt + ms)
    }
  }
}

export const systemClock: Clock = steadyClock(
  () => Date.now(),
  () => performance.now()
)

/** The operating system's randomness. */
export const systemRandom: Random = {
  bytes: length => randomBytes(length),
  fraction: () => randomBytes(6).readUIntBE(0, 6) / 2 ** 48
}
