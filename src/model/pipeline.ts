import type { JobError } from './job.ts'
import type { JobView } from './job-view.ts'
import { type Reason, reason } from './reasons.ts'

/** What keeps a job from starting: `waiting` for now, `error` for good. With neither, it can start. */
export interface Readiness {
  readonly waiting?: Reason
  readonly error?: JobError
}

/** The response of `POST /v1/computing/jobs/predecessors`. */
export interface PredecessorReport {
  /** the full ids of all that were asked for */
  readonly after: readonly string[]
  /** those that have not completed */
  readonly pending: readonly string[]
  readonly waiting?: Reason
}

/** A job in a chain, as `job explain` and the dashboard show it. */
export type ChainLink = Pick<JobView, 'id' | 'name' | 'state' | 'reason' | 'after' | 'inputFrom'>

export function predecessorPending(id: string): Reason {
  return reason('PREDECESSOR_PENDING', `job ${id} has not finished`)
}

/** @param what says what happened to it, such as "has failed" */
export function predecessorFailed(id: string, what: string): Reason {
  const command = `nightshift job retry ${id}`
  return reason('PREDECESSOR_FAILED', `job ${id} ${what}; "${command}" continues the chain`, command)
}

/** The reason to show for several predecessors. A failure comes first, because the user must act on it. */
export function mainReason(reasons: readonly (Reason | undefined)[]): Reason | undefined {
  return reasons.find(it => it?.code === 'PREDECESSOR_FAILED') ?? reasons.find(it => it !== undefined)
}

/** The error of a job whose predecessor can never complete. */
export function predecessorGone(id: string, what: string): JobError {
  return {
    code: 'NS_E_ABORTED',
    message: `job ${id}, which this one follows, ${what}`,
    remedy: 'submit the chain again from that job on'
  }
}
