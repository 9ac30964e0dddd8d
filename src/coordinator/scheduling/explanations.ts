import { type Reason, shortened } from '../../model/reasons.ts'
import type { Job } from '../job-state.ts'
import type { CoordinatorState } from '../state.ts'
import { isOwnOrAllowlisted } from '../verification/trust.ts'
import { invalidatePoolFacts } from './pool-scans.ts'

/** A shared text budget: every untrusted key can send kilobytes to each of thousands of jobs. */
const TEXT_BUDGET = { ofAll: 4_000_000, min: 64 } as const

/** Truncates an untrusted worker's reason to its share of the budget. */
export function truncatedWorkerReason(state: CoordinatorState, worker: string, why: Reason): Reason {
  const maxChars = Math.max(TEXT_BUDGET.min, TEXT_BUDGET.ofAll / (state.unfinishedJobs.size * state.workers.size))
  return why.text.length <= maxChars || isOwnOrAllowlisted(state, worker)
    ? why
    : { code: why.code, text: shortened(why.text, maxChars) }
}

export function recordExclusionReason(
  state: CoordinatorState,
  job: Job,
  worker: string,
  reasons: readonly Reason[]
): void {
  // decisions use only the first reason; reports recompute the rest
  const kept = reasons.slice(0, 1).map(why => truncatedWorkerReason(state, worker, why))
  if (job.live.explanations.get(worker)?.[0]?.code !== kept[0]?.code) invalidatePoolFacts(state, job)
  job.live.explanations.set(worker, kept)
}
