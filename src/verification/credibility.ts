import { countsOf } from '../util/counts.ts'
import { AUDITED_BY_TRUSTED } from './audit-draw.ts'
import { BAD_SHARE, badChance } from './worker-reputation.ts'

/** One worker's result of a chunk, and the chance that the worker is bad. */
export interface WeighedVote {
  readonly value: string
  /** in [0, 1] */
  readonly bad: number
}

/**
 * The chance that each value is right, given its voters (Sarmenta 2001). With
 * good_g = ∏(1−P_bad) and bad_g = ∏P_bad over the voters of value g,
 *
 *     Cr(g) = good_g · ∏_{j≠g} bad_j / (∏_j bad_j + Σ_i good_i · ∏_{j≠i} bad_j)
 */
function credibility(votes: readonly WeighedVote[]): ReadonlyMap<string, number> {
  const values = new Map<string, { value: string; good: number; bad: number }>()
  for (const { value, bad } of votes) {
    const side = values.get(value) ?? { value, good: 1, bad: 1 }
    values.set(value, { value, good: side.good * (1 - bad), bad: side.bad * bad })
  }
  const sides = [...values.values()]
  const othersBad = (side: object): number =>
    sides.reduce((product, other) => (other === side ? product : product * other.bad), 1)
  const allBad = sides.reduce((product, { bad }) => product * bad, 1)
  const total = sides.reduce((sum, side) => sum + side.good * othersBad(side), allBad)
  return new Map(sides.map(side => [side.value, total === 0 ? 0 : (side.good * othersBad(side)) / total]))
}

/** The most credible value. Undefined without votes. */
export function mostCredible(
  votes: readonly WeighedVote[]
): { readonly value: string; readonly credibility: number } | undefined {
  let best: { value: string; credibility: number } | undefined
  for (const [value, chance] of credibility(votes))
    if (best === undefined || chance > best.credibility) best = { value, credibility: chance }
  return best
}

export type Decision =
  | { readonly kind: 'wait'; readonly missing: number }
  | { readonly kind: 'agreed'; readonly value: string }
  | { readonly kind: 'dispute'; readonly values: number }

/** `quorum` result hashes must agree. A single differing one makes a dispute, which a reference run decides. */
export function decideByQuorum(votes: readonly string[], quorum: number): Decision {
  const values = new Set(votes)
  if (values.size > 1) return { kind: 'dispute', values: values.size }
  if (votes.length < quorum) return { kind: 'wait', missing: quorum - votes.length }
  return { kind: 'agreed', value: votes[0] ?? '' }
}

/** Decides a dispute without a reference run. The winner needs two votes, the quorum, and `lead` over any other. */
export function decideByMajority(votes: readonly string[], lead: number, quorum = 2): Decision {
  const counts = countsOf(votes)
  for (const [value, count] of counts) {
    const others = Math.max(0, ...[...counts].filter(([other]) => other !== value).map(([, votes]) => votes))
    if (count >= Math.max(2, quorum) && count - others >= lead) return { kind: 'agreed', value }
  }
  return { kind: 'wait', missing: 1 }
}

/** A risk of 1. Risks are integer millionths, rounded up, so that sums are exact. */
export const CERTAIN = 1_000_000

/** A batch when it was closed. */
interface BatchFacts {
  /** verified passes that its worker had for the app */
  readonly passes: number
  /** number of results drawn for an audit */
  readonly drawn: number
}

/** The chance that an agreed value is wrong: 1 − its credibility. */
export function riskOfVotes(votes: readonly WeighedVote[], value: string): number {
  return millionths(1 - (credibility(votes).get(value) ?? 0))
}

/** The chance that a single unchecked result is wrong: `F0 / k` after k passes of its worker. */
export function riskOfOne(passes: number): number {
  return millionths(badChance(passes))
}

/**
 * The chance that an unaudited result of an accepted batch is wrong: that of a
 * single result, or the bound for any strategy of the worker where it is lower,
 *
 *     f/(1−f) · 1/(e·m·a),  a = t + (1−t)(1−f)
 *
 * with m results drawn, a share t of audits by trusted workers and f = F0. With m = 0 there is no such bound.
 */
export function riskOfBatch({ passes, drawn }: BatchFacts): number {
  const seen = AUDITED_BY_TRUSTED + (1 - AUDITED_BY_TRUSTED) * (1 - BAD_SHARE)
  const bound = BAD_SHARE / (1 - BAD_SHARE) / (Math.E * drawn * seen)
  return millionths(Math.min(badChance(passes), bound))
}

/** Minimum percentage of correct results, rounded down to four decimals. Undefined without results. */
export function confidenceOf(risk: number, results: number): number | undefined {
  if (results === 0) return undefined
  return Math.floor((results * CERTAIN - risk) / results) / (CERTAIN / 100)
}

function millionths(chance: number): number {
  return Math.min(CERTAIN, Math.max(0, Math.ceil(chance * CERTAIN - 1e-6)))
}
