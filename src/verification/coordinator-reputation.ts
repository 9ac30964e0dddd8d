import { type Reason, reason } from '../model/reasons.ts'

/** How a coordinator treated a worker. Counts of results, and of batches where draws are counted. */
export interface ConductCounts {
  /** accepted as right */
  readonly accepted: number
  /** covered by a receipt */
  readonly paid: number
  /** accepted, and not paid within a day */
  readonly unpaid: number
  /** recalled without a verdict after the worker had committed to them */
  readonly late: number
  /** rejected without evidence, or with evidence that proves nothing */
  readonly unexplained: number
  /** rejected with evidence: another peer signed for another result */
  readonly contested: number
  /** batches whose audits followed the draw */
  readonly fairDraws: number
  /** batches with a rigged draw, and reveal requests for uncommitted results */
  readonly forged: number
  /** batches whose draw was never disclosed */
  readonly missingDraws: number
}

/** A worker's local record of a coordinator. */
export interface CoordinatorReputation extends ConductCounts {
  /** time of the last change */
  readonly at: number
}

/** Counts decay, so that a coordinator can recover. */
const HALF_LIFE_MS = 7 * 24 * 3600 * 1000
/** A coordinator with fewer faults is never rejected: they may be bad luck. */
export const MIN_FAULTS = 3
/** A coordinator is unfair above this share of faults among all results that ended. */
export const UNFAIR_SHARE = 0.2
/** A forged draw is never accidental: one suffices, for one half-life. */
const FORGED = 0.5

const ZERO_COUNTS: ConductCounts = {
  accepted: 0,
  paid: 0,
  unpaid: 0,
  late: 0,
  unexplained: 0,
  contested: 0,
  fairDraws: 0,
  forged: 0,
  missingDraws: 0
}

export function newCoordinatorReputation(): CoordinatorReputation {
  return { ...ZERO_COUNTS, at: 0 }
}

export function decayedReputation(reputation: CoordinatorReputation, now: number): CoordinatorReputation {
  const fade = 0.5 ** (Math.max(0, now - reputation.at) / HALF_LIFE_MS)
  // unrolled: called eight times per chunk, where a loop cost 3 % of worker CPU
  return {
    accepted: reputation.accepted * fade,
    paid: reputation.paid * fade,
    unpaid: reputation.unpaid * fade,
    late: reputation.late * fade,
    unexplained: reputation.unexplained * fade,
    contested: reputation.contested * fade,
    fairDraws: reputation.fairDraws * fade,
    forged: reputation.forged * fade,
    missingDraws: reputation.missingDraws * fade,
    at: Math.max(now, reputation.at)
  }
}

export function withConduct(
  reputation: CoordinatorReputation,
  kind: keyof ConductCounts,
  now: number,
  weight = 1
): CoordinatorReputation {
  const before = decayedReputation(reputation, now)
  return { ...before, [kind]: before[kind] + weight }
}

/**
 * Weighted fault count. Missing draws weigh less, as messages get lost. Rejections with evidence do not count, or one
 * user's non-deterministic app would discredit an honest coordinator; the credit limit bounds their cost.
 */
export function faultsOf({ unpaid, late, unexplained, missingDraws }: ConductCounts): number {
  return unpaid + late + unexplained + missingDraws / 4
}

/** Why a worker refuses a coordinator as unfair, if it does. */
export function unfairness(reputation: CoordinatorReputation, now: number): Reason | undefined {
  const counts = decayedReputation(reputation, now)
  if (counts.forged >= FORGED)
    return reason(
      'COORDINATOR_UNFAIR',
      `it audited results that did not draw it, or asked for others than were committed to${formatCounts(counts)}`
    )
  const faults = faultsOf(counts)
  if (faults < MIN_FAULTS || faults <= UNFAIR_SHARE * (faults + Math.max(counts.paid, counts.accepted)))
    return undefined
  return reason('COORDINATOR_UNFAIR', `it left too much work unpaid without a verifiable reason${formatCounts(counts)}`)
}

function formatCounts(counts: ConductCounts): string {
  const round = (count: number): number => Math.round(count * 10) / 10
  return (
    `: accepted ${round(counts.accepted)}, paid ${round(counts.paid)}, ` +
    `accepted and never paid ${round(counts.unpaid)}, taken back late ${round(counts.late)}, ` +
    `refused without evidence ${round(counts.unexplained)}, with evidence ${round(counts.contested)}, ` +
    `forged ${round(counts.forged)}, draws shown ${round(counts.fairDraws)}, ` +
    `not shown ${round(counts.missingDraws)}; each counts half after a week`
  )
}
