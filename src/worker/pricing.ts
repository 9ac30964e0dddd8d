import { formatByc } from '../model/bytechip.ts'
import { LIMITS } from '../model/limits.ts'
import type { PriceRules } from '../model/owner-rules.ts'
import { type Reason, reason } from '../model/reasons.ts'
import type { Announce } from '../protocol/control.ts'
import { RateLimiter } from '../limits/rate.ts'

/** A question to the owner's price script. */
export interface PriceQuestion {
  /** names the announcement it is about */
  readonly key: string
  readonly command: readonly string[]
  readonly timeoutMs: number
  /** JSON for its standard input */
  readonly job: string
}

/** Its answer: a price in units, the owner's refusal, or why there is neither. */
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

/** Why there is no price, for the owner, and with less detail for the coordinator: the script's output is private. */
export function scriptTrouble(why: string): { readonly own: Reason; readonly told: Reason } {
  return {
    own: reason('PRICE_SCRIPT_FAILED', `the price script gave no price: ${why}`),
    told: reason('PRICE_SCRIPT_FAILED', "its owner's price script gave no price")
  }
}

/** Price scripts that run at a time. */
export const MOST_ASKED = 4
/** Of these for one coordinator, or all strangers of one host, so that others need not wait for them. */
export const MOST_ASKED_FOR_ONE = MOST_ASKED - 1
/** Announcements of one of these that wait. */
export const MOST_WAITING = 8
/** Announcements of the strangers of one host: they pay nothing for a script, and no cap of the owner holds it. */
export const ASKED_BY_HOST = LIMITS.priceScriptRate
const REMEMBERED_HOSTS = 4096

/** An announcement whose price the owner's price script says. */
export interface AwaitedPrice {
  readonly coordinator: string
  /** whom its place in the line is charged to, see `chargedFor` */
  readonly charged: string
  readonly announce: Announce
  /** when it came, milliseconds */
  readonly since: number
}

/**
 * Announcements that wait for the owner's price script. The next turn goes to the coordinator, or the host of
 * strangers, with the fewest scripts running for it, so one that announces many jobs delays only itself.
 */
export class PriceQueue {
  readonly #asked = new Map<string, AwaitedPrice>()
  /** by coordinator and job, in the order in which they came */
  readonly #waiting = new Map<string, AwaitedPrice>()
  readonly #rates = new RateLimiter(ASKED_BY_HOST, REMEMBERED_HOSTS)

  /** the announcements that a script runs for, by the question's key */
  get asked(): ReadonlyMap<string, AwaitedPrice> {
    return this.#asked
  }

  /**
   * Adds an announcement. A repeated one is not asked about twice, and one of a later round replaces the job's earlier
   * one.
   * @returns false when too many wait, or have come, that are charged alike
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

  /** Takes out the next announcement to ask about; undefined when no script may start at the moment. */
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

  /** Notes that a script runs for an announcement. Returns the question's key. */
  ask(awaited: AwaitedPrice): string {
    const key = keyOf(awaited)
    this.#asked.set(key, awaited)
    return key
  }

  /** Notes that the script has ended. Returns the announcement that it ran for. */
  answered(key: string): AwaitedPrice | undefined {
    const awaited = this.#asked.get(key)
    this.#asked.delete(key)
    return awaited
  }

  /** Drops what waits for a coordinator that has disconnected. Scripts that run for it count until they end. */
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
