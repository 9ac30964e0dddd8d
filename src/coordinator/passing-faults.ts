import type { Reason } from '../model/reasons.ts'
import type { Job } from './job-state.ts'
import type { CoordinatorState } from './state.ts'
import type { Turn } from './turn.ts'

/** The fault on the coordinator's side that a job waits out, if any. */
export function awaitedFault({ waits }: CoordinatorState, { record }: Job): Reason | undefined {
  return waits?.get(record.id)
}

export function onJobWaits(turn: Turn, jobId: string, why: Reason | undefined): void {
  const waits = (turn.state.waits ??= new Map())
  if (why === undefined) waits.delete(jobId)
  else {
    waits.set(jobId, why)
    turn.warn(why.text, { job: jobId, code: why.code })
  }
  turn.effect({ kind: 'changed', jobId })
}
