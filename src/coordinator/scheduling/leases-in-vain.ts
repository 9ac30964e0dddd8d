import { type Reason, reason } from '../../model/reasons.ts'
import { TokenBucket } from '../../util/token-bucket.ts'
import { hostOf } from '../attempt.ts'
import type { Job } from '../job-state.ts'
import type { CoordinatorState, WorkerView } from '../state.ts'
import type { Turn } from '../turn.ts'
import { isNamed } from './trust.ts'

// Each lease of a stranger stays in the journal for good, and to end it without a result costs a new key nothing. So
// leases are earned by results, and the keys of a host share the few that are not.

/** Leases of one job that a host gets without having earned them. */
const UNEARNED = { perSecond: 0.1, atOnce: 4096 } as const
/** Leases that a worker earns by an accepted result. */
export const LEASES_FOR_RESULT = 4

export function earnLeases({ earnedLeases }: Job, worker: string, count: number): void {
  earnedLeases.set(worker, (earnedLeases.get(worker) ?? 0) + count)
}

/** Counts a lease. The award of a worker ends with the last one that it may have. */
export function spendLease({ state, now }: Turn, job: Job, worker: WorkerView): void {
  const { peer } = worker
  if (isNamed(state, peer)) return
  if ((job.earnedLeases.get(peer) ?? 0) > 0) earnLeases(job, peer, -1)
  else {
    const left = job.unearnedLeases.get(hostOf(worker)) ?? new TokenBucket(UNEARNED.perSecond, UNEARNED.atOnce, now)
    left.take(1, now)
    job.unearnedLeases.set(hostOf(worker), left)
  }
  if (noLeaseLeft(state, job, worker, now) !== undefined) job.awards.delete(peer)
}

const USED_UP = reason(
  'LEASES_EXPIRED',
  `its host took ${UNEARNED.atOnce} leases of this job that have come to no result: ` +
    `it may have one every ${1 / UNEARNED.perSecond} s, and more for each result`
)

/** Why a worker gets no lease of the job for now; undefined when it may. */
export function noLeaseLeft(state: CoordinatorState, job: Job, worker: WorkerView, now: number): Reason | undefined {
  const { peer } = worker
  const isUsedUp = (job.unearnedLeases.get(hostOf(worker))?.take(0, now) ?? 0) > 0
  return isUsedUp && (job.earnedLeases.get(peer) ?? 0) === 0 && !isNamed(state, peer) ? USED_UP : undefined
}
