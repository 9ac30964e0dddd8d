// A job with predecessors is accepted like any other, and stays SUBMITTED with `isWaiting` until all have completed.
// The core does not know command jobs, so service/pipelines.ts watches predecessors and reports on them.
import { NightshiftError } from '../model/errors.ts'
import type { CoordinatorState } from './state.ts'

/** For each job that another still waits for, or has yet to take input or results from, the id of that other. */
export function awaitedJobs({ unfinishedJobs }: CoordinatorState): ReadonlyMap<string, string> {
  const awaited = new Map<string, string>()
  for (const { record } of unfinishedJobs) {
    if (record.state === 'SUBMITTED') for (const id of record.spec.after ?? []) awaited.set(id, record.id)
    const isStarting = record.state === 'SUBMITTED' || record.state === 'PARTITIONING'
    if (isStarting && record.spec.reuse !== undefined) awaited.set(record.spec.reuse.job, record.id)
  }
  return awaited
}

/** @throws NS_E_JOB_STATE if a job that has not started yet follows this one */
export function requireUnawaited(state: CoordinatorState, id: string): void {
  const successor = awaitedJobs(state).get(id)
  if (successor === undefined) return
  throw new NightshiftError('NS_E_JOB_STATE', `job ${successor} follows job ${id}, and has not started yet`, {
    remedy: `remove it later, or first run: nightshift job abort ${successor}`
  })
}
