import { delay } from '#timers'
import { Limiter } from './limits/limiter.ts'
import { RateLimiter } from './limits/rate.ts'
import { LIMITS } from '../model/limits.ts'

/** Bytes per host. A megabyte of worst-case JSON takes 250 ms to parse; honest documents are kilobytes. */
const RATE = LIMITS.documentByteRate
/** Fixed charge for fetching and storing a document. */
const OVERHEAD_BYTES = 2048

/** Rate-limits document parsing per host, since it blocks the event loop and is free for the sender. */
export class DocumentRates {
  readonly #hosts = new RateLimiter(RATE)
  /** Serializes waiters: bucket debt is capped, so they would otherwise all resume together. */
  readonly #permits = new Limiter(1)

  /**
   * Resolves when a document of this size may be fetched and read.
   * @throws when the signal aborts first
   */
  async admit(host: string, bytes: number, signal: AbortSignal): Promise<void> {
    const release = await this.#permits.acquire({ scope: host, signal })
    try {
      signal.throwIfAborted()
      const now = performance.now()
      const waitMs = this.#hosts.of(host, now).take(bytes + OVERHEAD_BYTES, now)
      if (waitMs > 0) await delay(waitMs, signal)
    } finally {
      release?.()
    }
  }
}
