import { BoundedMap } from '../bounded-map.ts'

/** Debt is capped because peers that share an abuser's address wait for it too. */
const MAX_DEBT_MS = 5 * 60_000

export class TokenBucket {
  readonly #perMs: number
  readonly #burst: number
  readonly #parent: TokenBucket | undefined
  readonly #maxDebt: number
  #tokens: number
  #refilledAt: number

  /** @param parent an enclosing bucket that is charged as well */
  constructor(perSecond: number, burst: number, now: number, parent?: TokenBucket, maxDebtMs = MAX_DEBT_MS) {
    this.#parent = parent
    this.#perMs = perSecond / 1000
    this.#maxDebt = maxDebtMs * this.#perMs
    this.#burst = burst
    this.#tokens = burst
    this.#refilledAt = now
  }

  /** Takes tokens, going into debt if necessary. Returns the milliseconds to wait, or 0 within the rate. */
  take(tokens: number, now: number): number {
    this.#refill(now)
    this.#tokens = Math.max(this.#tokens - tokens, -this.#maxDebt)
    const waitMs = this.#tokens >= 0 ? 0 : -this.#tokens / this.#perMs
    return this.#parent === undefined ? waitMs : Math.max(waitMs, this.#parent.take(tokens, now))
  }

  /** Takes tokens only if enough are available. */
  tryTake(now: number, tokens = 1): boolean {
    this.#refill(now)
    if (this.#tokens < tokens || this.#parent?.tryTake(now, tokens) === false) return false
    this.#tokens -= tokens
    return true
  }

  /** Whether the balance was negative at the last use. */
  get wasInDebt(): boolean {
    return this.#tokens < 0
  }

  refund(): void {
    this.#tokens++
    this.#parent?.refund()
  }

  #refill(now: number): void {
    this.#tokens = Math.min(this.#burst, this.#tokens + Math.max(0, now - this.#refilledAt) * this.#perMs)
    this.#refilledAt = now
  }
}

export interface RateLimit {
  readonly perSecond: number
  readonly burst: number
  /** the longest wait that debt can cause; five minutes by default */
  readonly maxDebtMs?: number
}

/** One token bucket per scope. Beyond `maxScopes` the least recently charged scope is forgotten. */
export class RateLimiter {
  readonly #rate: RateLimit
  readonly #buckets: BoundedMap<string, TokenBucket>

  constructor(rate: RateLimit, maxScopes = 4096) {
    this.#rate = rate
    this.#buckets = new BoundedMap(maxScopes)
  }

  /** The bucket to charge: with `tryTake` to reject on overflow, with `take` to wait. */
  of(scope: string, now: number, parent?: TokenBucket): TokenBucket {
    const { perSecond, burst, maxDebtMs } = this.#rate
    const bucket = this.#buckets.get(scope) ?? new TokenBucket(perSecond, burst, now, parent, maxDebtMs)
    this.#buckets.set(scope, bucket)
    return bucket
  }

  /** The bucket of a scope, if it is remembered. Does not count as a charge. */
  peek(scope: string): TokenBucket | undefined {
    return this.#buckets.get(scope)
  }

  /** Whether a scope has taken more than its rate allows. Does not count as a charge. */
  isExceeded(scope: string, now: number): boolean {
    return (this.#buckets.get(scope)?.take(0, now) ?? 0) > 0
  }

  clear(): void {
    this.#buckets.clear()
  }
}
