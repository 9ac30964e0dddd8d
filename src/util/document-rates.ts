import { setTimeout as delay } from 'node:timers/promises'
import { Limiter } from '../limits/limiter.ts'
import { RateLimiter } from '../limits/rate.ts'
import { LIMITS } from '../model/limits.ts'

/** Of one host, bytes. A megabyte of the worst JSON takes a quarter of a second; honest documents have kilobytes. */
const RATE = LIMITS.documentByteRate
/** What it takes to fetch and store a document, however short it is. */
const EACH_BYTES = 2048

/** Keeps the documents that each host has a node parse to a rate: nothing else runs meanwhile, and it pays nothing. */
export class DocumentRates {
  readonly #hosts = new RateLimiter(RATE)
  /** a bucket forgives a long debt, so all who waited for that would go on together */
  readonly #turns = new Limiter(1)

  /**
   * Resolves when a document of this size may be fetched and read.
   * @throws when the signal aborts first
   */
  async admit(host: string, bytes: number, signal: AbortSignal): Promise<void> {
    const endTurn = await this.#turns.acquire({ scope: host, signal })
    try {
      signal.throwIfAborted()
      const now = performance.now()
      const waitMs = this.#hosts.of(host, now).take(bytes + EACH_BYTES, now)
      if (waitMs > 0) await delay(waitMs, undefined, { signal })
    } finally {
      endTurn?.()
    }
  }
}
