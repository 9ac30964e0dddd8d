import { randomBytes, randomFraction } from '#crypto'
import { uptimeMs } from '#timers'
import type { Clock, Random } from '../model/services.ts'

/** A smaller difference between two clocks is no jump. */
export const MAX_DRIFT_MS = 1000
/** How long a later date must last before deadlines follow it. */
export const NEW_DATE_TRIAL_MS = 600_000

export interface TimeSources {
  readonly date: () => number
  /** monotonic; it may stop while the machine sleeps */
  readonly elapsed: () => number
  /** monotonic, and counts sleep, but costs more to read */
  readonly uptime: () => number
}

export interface SteadyClock extends Clock, Pick<TimeSources, 'date' | 'uptime'> {
  /** Time that has really passed, sleep included. Only its differences have a meaning. */
  readonly passed: () => number
}

/**
 * Starts at the date and advances with real time. It never goes back, which would delay every pending deadline. It
 * catches up with a later date only once that has lasted, so that a brief error expires nothing.
 */
export function steadyClock({ date, elapsed, uptime }: TimeSources): SteadyClock {
  const uptimeOffset = uptime() - elapsed()
  let dateOffset = date() - elapsed()
  let origin = dateOffset
  let sleptMs = 0
  let behindSince: number | undefined
  const passed = (): number => {
    const ms = elapsed()
    const offset = date() - ms
    if (Math.abs(offset - dateOffset) > MAX_DRIFT_MS) {
      dateOffset = offset
      sleptMs = Math.max(sleptMs, uptime() - ms - uptimeOffset)
    }
    return ms + sleptMs
  }
  const now = (): number => {
    const ms = passed()
    const lag = dateOffset - sleptMs - origin
    behindSince = lag > MAX_DRIFT_MS ? (behindSince ?? ms) : undefined
    if (ms - (behindSince ?? ms) >= NEW_DATE_TRIAL_MS) origin += lag
    return Math.floor(origin + ms)
  }
  return { now, passed, date, uptime }
}

export const systemClock = steadyClock({ date: () => Date.now(), elapsed: () => performance.now(), uptime: uptimeMs })

export const systemRandom: Random = { bytes: randomBytes, fraction: randomFraction }
