import type { Clock } from '../model/services.ts'

/** Smaller samples measure latency rather than bandwidth. */
const MIN_SAMPLE_BYTES = 256 * 1024
/** A longer busy period is sampled before it ends. */
const MAX_SAMPLE_MS = 5000
const NEW_SAMPLE_WEIGHT = 0.25

/**
 * Moving average of download throughput. Concurrent transfers share the link, so their bytes are summed over the time
 * in which at least one was active.
 */
export class BandwidthMeter {
  readonly #clock: Clock
  #smoothed: number
  #active = 0
  #since = 0
  #bytes = 0

  /** @param known the previous estimate, or 0 */
  constructor(clock: Clock, known = 0) {
    this.#clock = clock
    this.#smoothed = known
  }

  /** An integer; 0 until the first sample. */
  get bytesPerSecond(): number {
    return Math.round(this.#smoothed)
  }

  /** Measures a transfer. A failed one still counts as busy time, which other transfers may have used. */
  async measure(bytes: number, transfer: () => Promise<void>): Promise<void> {
    if (this.#active++ === 0) this.#begin()
    let moved = 0
    try {
      await transfer()
      moved = bytes
    } finally {
      this.#active--
      this.#bytes += moved
      this.#sample()
    }
  }

  #begin(): void {
    this.#since = this.#clock.now()
    this.#bytes = 0
  }

  #sample(): void {
    const ms = this.#clock.now() - this.#since
    if (this.#active > 0 && ms < MAX_SAMPLE_MS) return
    if (this.#bytes >= MIN_SAMPLE_BYTES) {
      const found = (this.#bytes / Math.max(1, ms)) * 1000
      this.#smoothed = this.#smoothed === 0 ? found : this.#smoothed + NEW_SAMPLE_WEIGHT * (found - this.#smoothed)
    }
    this.#begin()
  }
}
