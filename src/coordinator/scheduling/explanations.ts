import { type Reason, shortened } from '../../model/reasons.ts'
import type { Job } from '../job-state.ts'
import type { CoordinatorState } from '../state.ts'
import { isNamed } from '../../verification/trust.ts'

/** A shared text budget: every untrusted key can send kilobytes to each of thousands of jobs. */
const CHARS = { ofAll: 4_000_000, least: 64 } as const

/** Truncates an untrusted worker's reason to its share of the budget. */
export function keptReason(state: CoordinatorState, worker: string, why: Reason): Reason {
  const most = Math.max(CHARS.least, CHARS.ofAll / (state.openJobs.size * state.workers.size))
  return why.text.length <= most || isNamed(state, worker) ? why : { code: why.code, text: shortened(why.text, most) }
}

/** Records why a job excludes a worker. */
export function explain(state: CoordinatorState, job: Job, worker: string, reasons: readonly Reason[]): void {
  // decisions use only the first reason; reports recompute the rest
  const kept = reasons.slice(0, 1).map(why => keptReason(state, worker, why))
  job.explanations.set(worker, kept)
}
