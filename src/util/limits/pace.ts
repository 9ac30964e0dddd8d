import { LIMITS } from '../../model/limits.ts'

export const PACE_TICK_MS = 1000
export const GRACE_TICKS = LIMITS.peerLagMs / PACE_TICK_MS

/**
 * Detects transfers that fall behind a minimum rate. It counts ticks instead of reading a clock, so a pause of this
 * process is not blamed on the other side.
 */
export class Pace {
  #lagTicks = 0
  #bytes = 0

  get isSlow(): boolean {
    return this.#lagTicks >= GRACE_TICKS
  }

  record(bytes: number): void {
    this.#bytes += bytes
  }

  /** Call once a second while data is expected. */
  tick(minBytesPerSecond: number): void {
    this.#lagTicks = Math.min(GRACE_TICKS, Math.max(0, this.#lagTicks + 1 - this.#bytes / minBytesPerSecond))
    this.#bytes = 0
  }
}
