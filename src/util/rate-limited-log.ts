import { TokenBucket } from './limits/rate.ts'
import type { Logger } from './logger.ts'

const PER_SECOND = 10
const BURST = 1000

/** A logger for events that peers can trigger at will. Lines over the rate limit are dropped and counted. */
export class RateLimitedLog {
  readonly #log: Logger
  readonly #rate = new TokenBucket(PER_SECOND, BURST, Date.now())
  #dropped = 0

  constructor(log: Logger) {
    this.#log = log
  }

  write(level: 'info' | 'warn', context: object, text: string): void {
    if (!this.#rate.tryTake(Date.now())) {
      this.#dropped++
      return
    }
    if (this.#dropped > 0) this.#log.warn({ lines: this.#dropped }, 'lines were left out, because there were too many')
    this.#dropped = 0
    this.#log[level](context, text)
  }
}
