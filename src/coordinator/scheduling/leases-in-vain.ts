import { LIMITS } from '../../model/limits.ts'
import { type Reason, reason } from '../../model/reasons.ts'
import { type Attempt, hostOf } from '../attempt.ts'
import type { Job } from '../job-state.ts'
import type { CoordinatorState, WorkerView } from '../state.ts'
import type { Turn } from '../turn.ts'
import { isNamed } from '../../verification/trust.ts'

// Each lease of a stranger stays in the journal for good, and to end it without a result costs a new key nothing. So
// leases are earned by results, and the keys of a host share the few that are not.

/** Leases of one job that a host gets without having earned them. */
const UNEARNED = LIMITS.unearnedLeaseRate
/** Leases that a worker earns by an accepted result. */
export const LEASES_FOR_RESULT = 4

export function earnLeases({ earnedLeases }: Job, worker: string, count: number): void {
  earnedLeases.set(worker, (earnedLeases.get(worker) ?? 0) + count)
}

function hasEarnedLeases({ earnedLeases }: Job, worker: string): boolean {
  return (earnedLeases.get(worker) ?? 0) > 0
}

/** Counts a lease. The award of a worker ends with the last one that it may have. */
export function spendLease({ state, now }: Turn, job: Job, worker: WorkerView): void {
  const { peer } = worker
  if (isNamed(state, peer)) return
  if (hasEarnedLeases(job, peer)) earnLeases(job, peer, -1)
  else job.unearnedLeases.of(hostOf(worker), now).take(1, now)
  if (noLeaseLeft(state, job, worker, now) !== undefined) job.awards.delete(peer)
}

/** What a result costs that was wrong, or that the result checker could not read: it may have taken minutes here. */
const REFUSED_LEASES = 60
/** What its host pays where its worker has not earned that. Two wrong results ban a key: a third is of another. */
const REFUSED_OF_HOST = { no: UNEARNED.atOnce / 2.5, failed: Infinity } as const

/** @returns false when neither its worker nor its host can pay: that has no lease left for five minutes then */
export function payForRefused({ state, now }: Turn, job: Job, attempt: Attempt, verdict: 'no' | 'failed'): boolean {
  const { worker } = attempt
  if (isNamed(state, worker)) return true
  const earned = job.earnedLeases.get(worker) ?? 0
  earnLeases(job, worker, -Math.min(earned, REFUSED_LEASES))
  return (
    earned >= REFUSED_LEASES || job.unearnedLeases.of(hostOf(attempt), now).take(REFUSED_OF_HOST[verdict], now) === 0
  )
}

const USED_UP = reason(
  'LEASES_EXPIRED',
  `its host took ${UNEARNED.atOnce} leases of this job that have come to no result, or gave some that were ` +
    `wrong or could not be read: it may have one every ${1 / UNEARNED.perSecond} s, and more for each result`
)

/** Why a worker gets no lease of the job for now; undefined when it may. */
export function noLeaseLeft(state: CoordinatorState, job: Job, worker: WorkerView, now: number): Reason | undefined {
  const { peer } = worker
  const isUsedUp = job.unearnedLeases.isExceeded(hostOf(worker), now)
  return isUsedUp && !hasEarnedLeases(job, peer) && !isNamed(state, peer) ? USED_UP : undefined
}
