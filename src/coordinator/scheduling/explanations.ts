import { type Reason, shortened } from '../../model/reasons.ts'
import type { Job } from '../job-state.ts'
import type { CoordinatorState } from '../state.ts'
import { isNamed } from '../../verification/trust.ts'

/** Each key of a stranger can say kilobytes to each of thousands of jobs, so they share the room. */
const CHARS = { ofAll: 4_000_000, least: 64 } as const

/** A reason of a worker, as a job may keep it. */
export function keptReason(state: CoordinatorState, worker: string, why: Reason): Reason {
  const most = Math.max(CHARS.least, CHARS.ofAll / (state.openJobs.size * state.workers.size))
  return why.text.length <= most || isNamed(state, worker) ? why : { code: why.code, text: shortened(why.text, most) }
}

/** Notes why a job leaves a worker out. */
export function explain(state: CoordinatorState, job: Job, worker: string, reasons: readonly Reason[]): void {
  // what is decided rests on the first, and people are shown the others as they are then
  const kept = reasons.slice(0, 1).map(why => keptReason(state, worker, why))
  job.explanations.set(worker, kept)
}
