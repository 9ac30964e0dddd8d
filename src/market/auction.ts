import { formatByc } from '../model/bytechip.ts'
import { type Reason, reason } from '../model/reasons.ts'

/** One sealed bid of a round. */
interface BidView {
  readonly worker: string
  readonly price: bigint
  /** chunks at a time */
  readonly slots: number
  readonly validUntil: number
}

/**
 * One pay-as-bid auction round for all of a job's pending chunks. It closes when every invited worker has responded,
 * or at its deadline.
 */
export interface Round {
  readonly number: number
  readonly endsAt: number
  /** workers that have not answered yet */
  readonly waiting: Set<string>
  readonly bids: Map<string, BidView>
  readonly refusals: Map<string, Reason>
  /** the excess of bids above the price ceiling */
  readonly overCeiling: Map<string, { readonly byUnits: bigint; readonly byPerMille: number }>
}

export const ROUND_MS = 2000
/** Interval between rounds while a job lacks capacity. */
export const REOPEN_MS = 3000

export function openRound(number: number, now: number, asked: readonly string[]): Round {
  return {
    number,
    endsAt: now + ROUND_MS,
    waiting: new Set(asked),
    bids: new Map(),
    refusals: new Map(),
    overCeiling: new Map()
  }
}

/** Used by the worker before bidding and by the coordinator on a bid. Amounts are units. */
export function priceTooHigh(price: bigint, ceiling: bigint): Reason {
  return reason(
    'PRICE_TOO_HIGH',
    `asks ${formatByc(price)} BYC a chunk, the job pays at most ${formatByc(ceiling)} BYC`
  )
}

/** Ignores a worker that was not invited or has responded. */
export function addBid(round: Round, bid: BidView, maxPrice: bigint): void {
  if (!round.waiting.delete(bid.worker)) return
  if (bid.price <= maxPrice) {
    round.bids.set(bid.worker, bid)
    return
  }
  const byUnits = bid.price - maxPrice
  const byPerMille = maxPrice === 0n ? 0 : Number((byUnits * 1000n + maxPrice - 1n) / maxPrice)
  round.refusals.set(bid.worker, priceTooHigh(bid.price, maxPrice))
  round.overCeiling.set(bid.worker, { byUnits, byPerMille })
}

export function addRefusal(round: Round, worker: string, why: Reason): void {
  if (round.waiting.delete(worker)) round.refusals.set(worker, why)
}

export function removeBidder(round: Round, worker: string): void {
  round.waiting.delete(worker)
  round.bids.delete(worker)
}

export function roundIsOver(round: Round, now: number): boolean {
  return round.waiting.size === 0 || now >= round.endsAt
}

export type BidOutcome =
  | { readonly kind: 'won' }
  /** relative to the marginal winning bid */
  | { readonly kind: 'lost'; readonly loss: Loss }
  /** above the price ceiling */
  | { readonly kind: 'too-dear'; readonly byUnits: bigint; readonly byPerMille: number }
  /** no chunk was left to run when the round closed */
  | { readonly kind: 'unneeded' }

interface ClosedRound {
  /** best first; losing bids remain on standby */
  readonly ranking: readonly BidView[]
  /** of workers that did not bid, or bid too much */
  readonly refusals: ReadonlyMap<string, Reason>
  /** of workers that bid */
  readonly outcomes: ReadonlyMap<string, BidOutcome>
}

/**
 * Ranks bids by expected cost. The best win until their slots cover the demand.
 * @param wanted executions waiting to be leased
 */
export function closeRound(round: Round, scoreOf: (bid: BidView) => ScoreTerms, wanted: number): ClosedRound {
  const scored = [...round.bids.values()]
    .map(bid => ({ bid, terms: scoreOf(bid) }))
    .sort((a, b) => total(a.terms) - total(b.terms) || (a.bid.worker < b.bid.worker ? -1 : 1))
  const refusals = new Map(round.refusals)
  for (const worker of round.waiting) refusals.set(worker, reason('NO_ANSWER', `did not answer within ${ROUND_MS} ms`))
  const outcomes = new Map<string, BidOutcome>()
  let covered = 0
  let last: (typeof scored)[number] | undefined
  for (const entry of scored) {
    if (covered < wanted) {
      outcomes.set(entry.bid.worker, { kind: 'won' })
      last = entry
    } else if (last === undefined) outcomes.set(entry.bid.worker, { kind: 'unneeded' })
    else outcomes.set(entry.bid.worker, { kind: 'lost', loss: lossAgainst(entry.terms, last.terms) })
    covered += entry.bid.slots
  }
  for (const [worker, byUnits] of round.overCeiling) outcomes.set(worker, { kind: 'too-dear', ...byUnits })
  return { ranking: scored.map(({ bid }) => bid), refusals, outcomes }
}

/** Power of three choices: enough to find a good worker, and few enough to avoid herding among coordinators. */
export const SAMPLE_SIZE = 3

/**
 * Index of the cheapest of up to three random candidates.
 * @param fraction uniform in [0, 1)
 */
export function bestOfThree<T>(
  candidates: readonly T[],
  cost: (candidate: T) => number,
  fraction: () => number
): number {
  let best = -1
  let minCost = Infinity
  for (const index of sampleIndexes(candidates.length, fraction)) {
    const costs = cost(candidates[index] as T)
    if (best >= 0 && costs >= minCost) continue
    best = index
    minCost = costs
  }
  return best
}

/** Up to three distinct random numbers below `count`. */
function sampleIndexes(count: number, fraction: () => number): readonly number[] {
  if (count <= SAMPLE_SIZE) return Array.from({ length: count }, (_, i) => i)
  const picks: number[] = []
  for (let i = 0; i < SAMPLE_SIZE; i++) {
    // draw among the remaining indexes, then skip those already taken
    let pick = Math.floor(fraction() * (count - i))
    for (const taken of [...picks].sort((a, b) => a - b)) if (pick >= taken) pick++
    picks.push(pick)
  }
  return picks
}

interface ScoreInput {
  /** units for one chunk */
  readonly price: number
  /** milliseconds a chunk is expected to take on this worker, queueing and transfer included */
  readonly expectedMs: number
  /** probability that an attempt fails */
  readonly failureChance: number
  /** executions per accepted chunk there: about 2 on probation, 1 + audit rate once established */
  readonly executions: number
  /** cost of one millisecond of waiting, units */
  readonly valuePerMs: number
}

export const SCORE_TERMS = ['price', 'time', 'failure', 'executions'] as const
export type ScoreTerm = (typeof SCORE_TERMS)[number]
/** The terms of a score, in units. Their sum is a chunk's expected cost. */
export type ScoreTerms = Readonly<Record<ScoreTerm, number>>

/**
 * Expected cost of a chunk at a worker, lower wins: `J = price·R + V·E + P·(price + V·E)` with R executions, E expected
 * time, V value of time and P chance of failure. The part of `price·R` beyond one execution is a term of its own, so
 * that a bidder learns why it lost.
 */
export function scoreTerms({ price, expectedMs, failureChance, executions, valuePerMs }: ScoreInput): ScoreTerms {
  const time = valuePerMs * expectedMs
  return { price, time, failure: failureChance * (price + time), executions: price * (executions - 1) }
}

export function total(terms: ScoreTerms): number {
  return SCORE_TERMS.reduce((sum, term) => sum + terms[term], 0)
}

/**
 * Why a bid lost against another: the term that differs most, with its difference in units, and the difference of the
 * whole scores in per mille.
 */
interface Loss {
  readonly term: ScoreTerm
  readonly byUnits: number
  readonly byPerMille: number
}

export function lossAgainst(loser: ScoreTerms, winner: ScoreTerms): Loss {
  const [term] = [...SCORE_TERMS].sort((a, b) => loser[b] - winner[b] - (loser[a] - winner[a]))
  const worst = term ?? 'price'
  const whole = total(winner)
  return {
    term: worst,
    byUnits: Math.min(Number.MAX_SAFE_INTEGER, Math.max(0, Math.round(loser[worst] - winner[worst]))),
    byPerMille:
      whole <= 0 ? 0 : Math.min(MAX_PER_MILLE, Math.max(0, Math.round(((total(loser) - whole) / whole) * 1000)))
  }
}

const MAX_PER_MILLE = 1_000_000

/** Minimum age of an attempt for speculative execution. */
const MIN_AGE_MS = 2000

/** True when an attempt is so late that an idle worker should run the chunk too. */
export function isStraggler(ageMs: number, medianMs: number): boolean {
  return ageMs > Math.max(MIN_AGE_MS, 1.5 * medianMs)
}

/** Slots available for speculative copies: 15 %, and at least one. */
export function maxSpeculativeCopies(slots: number): number {
  return Math.max(1, Math.floor(slots * 0.15))
}
