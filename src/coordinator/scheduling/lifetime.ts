import { freeTimeForRetry, lifetimeTooShortText } from '../../model/free-time.ts'
import { type Reason, reason } from '../../model/reasons.ts'
import type { Job } from '../job-state.ts'
import type { CoordinatorState, WorkerView } from '../state.ts'
import type { Turn } from '../turn.ts'
import { savesCheckpoints } from './absence.ts'
import { estimatedMs } from './estimates.ts'
import { hasFreshChunk } from './work-left.ts'

/**
 * Rejects an ephemeral worker that would exit before any waiting chunk ends. Even a single measurement counts,
 * because a job of long chunks has few.
 */
export function lifetimeObstacle(
  state: CoordinatorState,
  job: Job,
  { peer, offer }: WorkerView,
  now: number
): readonly Reason[] {
  if (offer?.freeUntil === undefined || !state.ephemeral.has(peer)) return []
  const usualMs = job.durations.count > 0 ? job.durations.quantile(0.9) : estimatedMs(job)
  // with checkpoints, a chunk may take several lifetimes
  const neededMs = Math.max(savesCheckpoints(job) ? 0 : usualMs, freeTimeForRetry(shortestCutOffMs(job)))
  return offer.freeUntil - now >= neededMs ? [] : [reason('FREE_TIME_TOO_SHORT', lifetimeTooShortText(neededMs))]
}

/** Whether the chunk was cut off before, and this ephemeral worker has too little time left to retry it. */
export function outlastsWorker({ state, now }: Turn, job: Job, chunk: number, { peer, offer }: WorkerView): boolean {
  const ranMs = job.cutOffMs?.get(chunk)
  if (ranMs === undefined || offer?.freeUntil === undefined || !state.ephemeral.has(peer)) return false
  return offer.freeUntil - now < freeTimeForRetry(ranMs)
}

/** Zero unless every waiting chunk was cut off. */
function shortestCutOffMs(job: Job): number {
  if (job.cutOffMs === undefined || job.needsAttempt.size === 0 || hasFreshChunk(job)) return 0
  let shortestMs = Infinity
  for (const chunk of job.needsAttempt) {
    shortestMs = Math.min(shortestMs, job.cutOffMs.get(chunk) ?? 0)
    if (shortestMs === 0) break
  }
  return shortestMs
}
