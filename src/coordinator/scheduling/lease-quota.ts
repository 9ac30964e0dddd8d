import { LIMITS } from '../../model/limits.ts'
import { type Reason, reason } from '../../model/reasons.ts'
import { type Attempt, hostOf } from '../attempt.ts'
import type { Job } from '../job-state.ts'
import type { CoordinatorState, WorkerView } from '../state.ts'
import type { Turn } from '../turn.ts'
import { isOwnOrAllowlisted } from '../verification/trust.ts'

// Every lease to an untrusted worker grows the journal permanently, and wasting one costs a fresh key nothing. So
// results earn leases, and unearned leases are rate-limited per host.

/** Rate limit of unearned leases, per host and job. */
const UNEARNED = LIMITS.unearnedLeaseRate
export const LEASES_PER_RESULT = 4

export function earnLeases({ live: { earnedLeases } }: Job, worker: string, count: number): void {
  earnedLeases.set(worker, (earnedLeases.get(worker) ?? 0) + count)
}

function hasEarnedLeases({ live: { earnedLeases } }: Job, worker: string): boolean {
  return (earnedLeases.get(worker) ?? 0) > 0
}

/** Charges one lease, and ends the worker's award if its quota is exhausted. */
export function spendLease({ state, now }: Turn, job: Job, worker: WorkerView): void {
  const { peer } = worker
  if (isOwnOrAllowlisted(state, peer)) return
  if (hasEarnedLeases(job, peer)) earnLeases(job, peer, -1)
  else job.live.unearnedLeases.of(hostOf(worker), now).take(1, now)
  if (leaseQuotaObstacle(state, job, worker, now) !== undefined) job.live.awards.delete(peer)
}

/** Penalty for a wrong or unreadable result, which may have taken minutes to check. */
const WORKER_PENALTY = 60
/** Charged to the host if the worker cannot cover it. Two wrong results ban a key, so a third means another key. */
const HOST_PENALTY = { no: UNEARNED.burst / 2.5, failed: Infinity } as const

/** @returns false if neither worker nor host can cover the penalty; the host then gets no lease for five minutes */
export function chargeRejectedResult(
  { state, now }: Turn,
  job: Job,
  attempt: Attempt,
  verdict: 'no' | 'failed'
): boolean {
  const { worker } = attempt
  if (isOwnOrAllowlisted(state, worker)) return true
  const earned = job.live.earnedLeases.get(worker) ?? 0
  earnLeases(job, worker, -Math.min(earned, WORKER_PENALTY))
  return (
    earned >= WORKER_PENALTY || job.live.unearnedLeases.of(hostOf(attempt), now).take(HOST_PENALTY[verdict], now) === 0
  )
}

const QUOTA_EXHAUSTED = reason(
  'LEASES_EXPIRED',
  `its host took ${UNEARNED.burst} leases of this job without a result, or returned results that were ` +
    `wrong or unreadable: it is limited to one every ${1 / UNEARNED.perSecond} s, and more for each result`
)

/** The reason, if the worker's lease quota for this job is exhausted. */
export function leaseQuotaObstacle(
  state: CoordinatorState,
  job: Job,
  worker: WorkerView,
  now: number
): Reason | undefined {
  const { peer } = worker
  const isUsedUp = job.live.unearnedLeases.isExceeded(hostOf(worker), now)
  return isUsedUp && !hasEarnedLeases(job, peer) && !isOwnOrAllowlisted(state, peer) ? QUOTA_EXHAUSTED : undefined
}
