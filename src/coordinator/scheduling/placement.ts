import { canAfford } from '../billing/agreements.ts'
import { billingPolicy } from '../billing/policy.ts'
import { bestOfThree, scoreTerms, type ScoreTerms, total } from '../../market/auction.ts'
import type { Reason } from '../../model/reasons.ts'
import { executionsOf } from '../verification/policy.ts'
import { failureChance } from '../../verification/worker-reputation.ts'
import { reputationOf } from '../verification/trust.ts'
import type { Award } from '../awards.ts'
import type { Job } from '../job-state.ts'
import type { CoordinatorState, WorkerView } from '../state.ts'
import type { Turn } from '../turn.ts'
import { leasesLeft } from './capacity.ts'
import { estimateOf, nextInputBytes, workMs } from './estimates.ts'
import {
  coordinatorOpen,
  goodStanding,
  hostAppAllowed,
  meetsRequirements,
  notBackingOff,
  notDismissed,
  notExcluded,
  trustedEnough,
  withinQuotas,
  workerAvailable,
  type WorkerFilter
} from './filters.ts'

// Placement is filters, then scorers:
//   1. `obstacles` filters the workers that may bid for a job. A valid bid becomes an award (auction.ts).
//   2. `canTakeLease` filters the awards that can take a chunk now. candidates.ts finds them without a scan.
//   3. `costTerms` scores them, and `selectAward` picks one. next-chunk.ts then picks its chunk.

/** The order matters: users see the first rejection, and the collusion rules count hosts by its code. */
const FILTERS: readonly WorkerFilter[] = [
  coordinatorOpen,
  notDismissed,
  workerAvailable,
  goodStanding,
  notExcluded,
  hostAppAllowed,
  notBackingOff,
  withinQuotas,
  trustedEnough,
  meetsRequirements
]

/** Why this worker gets no chunk of this job; empty when it may bid. */
export function obstacles(state: CoordinatorState, job: Job, worker: WorkerView, now: number): readonly Reason[] {
  const candidate = { state, job, worker, now }
  for (const filter of FILTERS) {
    const reasons = filter(candidate)
    if (reasons.length > 0) return reasons
  }
  return []
}

/** True when the worker has capacity for another lease and the job can pay for it. */
export function canTakeLease(turn: Turn, job: Job, award: Award): boolean {
  const worker = turn.state.workers.get(award.worker)
  return worker !== undefined && leasesLeft(turn, job, award, worker) > 0 && canAfford(turn, job, award)
}

/** Scores a bid on price, time, risk of failure and verification overhead. The sum is its expected cost. */
export function costTerms(
  turn: Turn,
  job: Job,
  worker: WorkerView | undefined,
  bid: { readonly worker: string; readonly price: bigint },
  value: number
): ScoreTerms {
  const { state, now } = turn
  return scoreTerms({
    price: Number(billingPolicy(state, job, bid.worker).cost(bid.price)),
    expectedMs: worker === undefined ? workMs(job) : estimateOf(state, job, worker, nextInputBytes(job)).expectedMs,
    failureChance: failureChance(reputationOf(state, bid.worker)),
    executions: executionsOf(state, job, bid.worker, now),
    valuePerMs: value
  })
}

/**
 * Samples three awards and returns the index of the one with the lowest expected cost.
 * @param value see `valuePerMs`
 * @param costs cache of scores, by worker
 */
export function selectAward(
  turn: Turn,
  job: Job,
  awards: readonly Award[],
  value: number,
  costs: Map<string, number>
): number {
  const cost = (award: Award): number => {
    return costs.getOrInsertComputed(award.worker, () =>
      total(costTerms(turn, job, turn.state.workers.get(award.worker), award, value))
    )
  }
  return bestOfThree(awards, cost, turn.state.chance)
}
