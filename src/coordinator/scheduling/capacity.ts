import { billingPolicy } from '../billing/policy.ts'
import { prefetchDepth } from '../../market/estimate.ts'
import { leasesByReputation, plannedReplicas } from '../verification/policy.ts'
import { circuitOf } from '../../verification/worker-reputation.ts'
import { reputationOf } from '../verification/trust.ts'
import type { Award } from '../awards.ts'
import type { Job } from '../job-state.ts'
import type { WorkerView } from '../state.ts'
import type { Turn } from '../turn.ts'
import { nextInputBytes, paceOf, transferMs, workMs } from './estimates.ts'
import { isOnTrial } from './lease-backoff.ts'
import { leaseQuotaObstacle } from './lease-quota.ts'
import { lifetimeObstacle } from './lifetime.ts'
import { isFreeWithin, isAtParallelLimit } from './work-left.ts'
import { workerPolicy } from '../worker-policy.ts'

/**
 * A worker's remaining capacity for this job: prefetch depth times slots, minus its leases of the job. Zero while its
 * queue outlasts the time to deliver a lease.
 */
export function leasesLeft(turn: Turn, job: Job, award: Award, worker: WorkerView): number {
  const { inFlight } = worker
  // further attempts of a started chunk do not count against the parallelism limit
  if (isAtParallelLimit(job) && job.needsAttempt.size === 0) return 0
  if (leaseQuotaObstacle(turn.state, job, worker, turn.now) !== undefined) return 0
  if (lifetimeObstacle(turn.state, job, worker, turn.now).length > 0) return 0
  if (circuitOf(reputationOf(turn.state, worker.peer), turn.now) === 'half-open') return 1 - inFlight.size
  if (isOnTrial(job.live.expiries.get(worker.peer))) return 1 - inFlight.ofJob(job.record.id)
  const slots = Math.min(award.slots, worker.offer?.slotsTotal ?? 0)
  const left = job.record.chunkCount - job.record.verified - job.record.failed
  const { resultBatchMs } = billingPolicy(turn.state, job, worker.peer)
  const depth = prefetchDepth({
    roundTripMs: Math.max(worker.overheadMs, worker.roundTripMs, resultBatchMs),
    chunkMs: (job.durations.count > 0 ? job.durations.value : workMs(job)) * paceOf(turn.state, job, worker),
    chunksLeft: left * plannedReplicas(job),
    workers: job.live.awards.slots
  })
  const ahead = Math.min(depth, leasesByReputation(turn, job, worker.peer)) * slots
  const capacity = Math.min(ahead, leasesByDisk(turn, job, worker)) - inFlight.ofJob(job.record.id)
  return capacity <= 0 || isFreeSoon(turn, job, worker) ? capacity : 0
}

/**
 * Leases whose inputs fit the offered disk, of which a third-party coordinator gets half. The worker would decline
 * more, lose its award and end up in backoff.
 */
function leasesByDisk({ state }: Turn, job: Job, { peer, offer }: WorkerView): number {
  const diskBytes = (offer?.diskMiB ?? 0) * 1024 ** 2 * workerPolicy(state, peer).diskShare
  return Math.max(1, Math.floor(diskBytes / Math.max(1, nextInputBytes(job))))
}

/** Approximate limit on queueing at a worker, so that prefetched chunks do not block later jobs. */
const MAX_PREFETCH_MS = 500

function isFreeSoon({ state, now }: Turn, job: Job, worker: WorkerView): boolean {
  const deliveryMs = 1.5 * Math.max(worker.overheadMs, worker.roundTripMs, transferMs(job, worker))
  return isFreeWithin(state, worker, MAX_PREFETCH_MS + deliveryMs, now)
}
