import { freeTimeForRetry, lifetimeTooShortText } from '../../model/free-time.ts'
import { type Reason, reason } from '../../model/reasons.ts'
import type { Job } from '../job-state.ts'
import type { CoordinatorState, WorkerView } from '../state.ts'
import { estimatedMs } from './estimates.ts'

/**
 * Rejects an ephemeral worker that would exit before the job's next chunk ends. Even a single measurement counts,
 * because a job of long chunks has few.
 */
export function lifetimeObstacle(
  state: CoordinatorState,
  job: Job,
  { peer, offer }: WorkerView,
  now: number
): readonly Reason[] {
  if (offer?.freeUntil === undefined || !state.ephemeral.has(peer)) return []
  let neededMs = job.durations.count > 0 ? job.durations.quantile(0.9) : estimatedMs(job)
  for (const [chunk, ranMs] of job.cutOffMs ?? [])
    if (job.needsAttempt.has(chunk)) neededMs = Math.max(neededMs, freeTimeForRetry(ranMs))
  return offer.freeUntil - now >= neededMs ? [] : [reason('FREE_TIME_TOO_SHORT', lifetimeTooShortText(neededMs))]
}
