import { formatByc } from '../model/bytechip.ts'
import { LIMITS } from '../model/limits.ts'
import type { PriceRules } from '../model/owner-rules.ts'
import { type Reason, reason } from '../model/reasons.ts'
import type { Announce } from '../protocol/control.ts'
import { RateLimiter } from '../limits/rate.ts'

/** An invocation of the owner's price script. */
export interface PriceQuestion {
  /** identifies the announcement */
  readonly key: string
  readonly command: readonly string[]
  readonly timeoutMs: number
  /** JSON for its standard input */
  readonly job: string
}

/** A price in units, a refusal, or a failure. */
export type PriceAnswer =
  | { readonly kind: 'price'; readonly price: bigint }
  | { readonly kind: 'no'; readonly why: string }
  | { readonly kind: 'failed'; readonly why: string }

export function questionFor(rules: PriceRules, key: string, coordinator: string, announce: Announce): PriceQuestion {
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
export function scriptTrouble(why: string): { readonly own: Reason; readonly told: Reason } {
  return {
    own: reason('PRICE_SCRIPT_FAILED', `the price script gave no price: ${why}`),
    told: reason('PRICE_SCRIPT_FAILED', "its owner's price script gave no price")
  }
}

export const MOST_ASKED = 4
/** Per coordinator or untrusted host, so that one slot stays free for others. */
export const MOST_ASKED_FOR_ONE = MOST_ASKED - 1
/** Queued announcements per coordinator or untrusted host. */
export const MOST_WAITING = 8
/** Rate limit per untrusted host: script runs are unpaid and outside the owner's resource caps. */
export const ASKED_BY_HOST = LIMITS.priceScriptRate
const REMEMBERED_HOSTS = 4096

/** An announcement awaiting a price from the script. */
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
  readonly #asked = new Map<string, AwaitedPrice>()
  /** by coordinator and job, in arrival order */
  readonly #waiting = new Map<string, AwaitedPrice>()
  readonly #rates = new RateLimiter(ASKED_BY_HOST, REMEMBERED_HOSTS)

  /** announcements being priced, by request key */
  get asked(): ReadonlyMap<string, AwaitedPrice> {
    return this.#asked
  }

  /**
   * Enqueues an announcement. Duplicates are priced once, and a later round replaces the job's earlier one.
   * @returns false if its queue or rate limit is exceeded
   */
  wait(awaited: AwaitedPrice): boolean {
    if (this.#asked.has(keyOf(awaited))) return true
    const { coordinator, charged, announce } = awaited
    const key = `${coordinator}/${announce.jobId}`
    const isNew = !this.#waiting.has(key)
    if (isNew && (countOf(this.#waiting, charged) >= MOST_WAITING || !this.#isInRate(awaited))) return false
    this.#waiting.set(key, awaited)
    return true
  }

  #isInRate({ coordinator, charged, since }: AwaitedPrice): boolean {
    if (charged === coordinator) return true
    return this.#rates.of(charged, since).tryTake(since)
  }

  /** Dequeues the next announcement; undefined if no script may start now. */
  next(): AwaitedPrice | undefined {
    if (this.#asked.size >= MOST_ASKED) return undefined
    let first: string | undefined
    let least = MOST_ASKED_FOR_ONE
    for (const [key, { charged }] of this.#waiting) {
      const count = countOf(this.#asked, charged)
      if (count >= least) continue
      first = key
      least = count
    }
    const next = this.#waiting.get(first ?? '')
    this.#waiting.delete(first ?? '')
    return next
  }

  /** Marks an announcement as being priced and returns its request key. */
  ask(awaited: AwaitedPrice): string {
    const key = keyOf(awaited)
    this.#asked.set(key, awaited)
    return key
  }

  /** Marks a script as finished and returns its announcement. */
  answered(key: string): AwaitedPrice | undefined {
    const awaited = this.#asked.get(key)
    this.#asked.delete(key)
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
