import { formatByc } from '../model/bytechip.ts'
import { LIMITS } from '../model/limits.ts'
import type { PriceRules } from '../model/owner-rules.ts'
import { type Reason, reason } from '../model/reasons.ts'
import type { Announce } from '../protocol/control.ts'
import { RateLimiter } from '../util/limits/rate.ts'

/** An invocation of the owner's price script. */
export interface PriceRequest {
  /** identifies the announcement */
  readonly key: string
  readonly command: readonly string[]
  readonly timeoutMs: number
  /** JSON for its standard input */
  readonly job: string
}

/** A price in units, a refusal, or a failure. */
export type PriceResponse =
  | { readonly kind: 'price'; readonly price: bigint }
  | { readonly kind: 'no'; readonly why: string }
  | { readonly kind: 'failed'; readonly why: string }

export function priceRequestFor(rules: PriceRules, key: string, coordinator: string, announce: Announce): PriceRequest {
  const { requirements, jobId, appName, appHash, workMs, chunksPending, maxPrice, trust } = announce
  return {
    key,
    command: rules.script ?? [],
    timeoutMs: rules.scriptMs,
    job: JSON.stringify({
      job: jobId,
      coordinator,
      app: { name: appName, hash: appHash },
      chunks: chunksPending,
      workMs,
      maxPrice: formatByc(maxPrice),
      trust,
      requirements
    })
  }
}

/** Failure reasons for the owner and for the coordinator, which must not see the script's output. */
export function priceScriptFailure(why: string): { readonly own: Reason; readonly publicReason: Reason } {
  return {
    own: reason('PRICE_SCRIPT_FAILED', `the price script gave no price: ${why}`),
    publicReason: reason('PRICE_SCRIPT_FAILED', "its owner's price script gave no price")
  }
}

export const MAX_PRICE_SCRIPTS = 4
/** Per coordinator or untrusted host, so that one slot stays free for others. */
export const MAX_PRICE_SCRIPTS_PER_HOST = MAX_PRICE_SCRIPTS - 1
/** Queued announcements per coordinator or untrusted host. */
export const MAX_QUEUED_PRICE_REQUESTS = 8
/** Rate limit per untrusted host: script runs are unpaid and outside the owner's resource caps. */
export const PRICE_SCRIPT_RATE = LIMITS.priceScriptRate
const MAX_TRACKED_HOSTS = 4096

export interface AwaitedPrice {
  readonly coordinator: string
  /** fair-share key, see `chargedFor` */
  readonly charged: string
  readonly announce: Announce
  /** arrival time, milliseconds */
  readonly since: number
}

/**
 * Fair queue for the price script. The coordinator or untrusted host with the fewest running scripts goes next, so one
 * that announces many jobs delays only itself.
 */
export class PriceQueue {
  readonly #running = new Map<string, AwaitedPrice>()
  /** by coordinator and job, in arrival order */
  readonly #waiting = new Map<string, AwaitedPrice>()
  readonly #rates = new RateLimiter(PRICE_SCRIPT_RATE, MAX_TRACKED_HOSTS)

  /** announcements being priced, by request key */
  get asked(): ReadonlyMap<string, AwaitedPrice> {
    return this.#running
  }

  /**
   * Enqueues an announcement. Duplicates are priced once, and a later round replaces the job's earlier one.
   * @returns false if its queue or rate limit is exceeded
   */
  enqueue(awaited: AwaitedPrice): boolean {
    if (this.#running.has(keyOf(awaited))) return true
    const { coordinator, charged, announce } = awaited
    const key = `${coordinator}/${announce.jobId}`
    const isNew = !this.#waiting.has(key)
    if (isNew && (countOf(this.#waiting, charged) >= MAX_QUEUED_PRICE_REQUESTS || !this.#tryTakeToken(awaited)))
      return false
    this.#waiting.set(key, awaited)
    return true
  }

  #tryTakeToken({ coordinator, charged, since }: AwaitedPrice): boolean {
    if (charged === coordinator) return true
    return this.#rates.of(charged, since).tryTake(since)
  }

  /** Dequeues the next announcement; undefined if no script may start now. */
  next(): AwaitedPrice | undefined {
    if (this.#running.size >= MAX_PRICE_SCRIPTS) return undefined
    let first: string | undefined
    let min = MAX_PRICE_SCRIPTS_PER_HOST
    for (const [key, { charged }] of this.#waiting) {
      const count = countOf(this.#running, charged)
      if (count >= min) continue
      first = key
      min = count
    }
    const next = this.#waiting.get(first ?? '')
    this.#waiting.delete(first ?? '')
    return next
  }

  /** Marks an announcement as being priced and returns its request key. */
  markRunning(awaited: AwaitedPrice): string {
    const key = keyOf(awaited)
    this.#running.set(key, awaited)
    return key
  }

  /** Marks a script as finished and returns its announcement. */
  markDone(key: string): AwaitedPrice | undefined {
    const awaited = this.#running.get(key)
    this.#running.delete(key)
    return awaited
  }

  /** Drops a disconnected coordinator's queued announcements. Its running scripts count until they exit. */
  leave(coordinator: string): void {
    for (const [key, awaited] of this.#waiting) if (awaited.coordinator === coordinator) this.#waiting.delete(key)
  }
}

function countOf(awaited: ReadonlyMap<string, AwaitedPrice>, charged: string): number {
  return [...awaited.values()].filter(one => one.charged === charged).length
}

function keyOf({ coordinator, announce: { jobId, round } }: AwaitedPrice): string {
  return `${coordinator}/${jobId}/${round}`
}
