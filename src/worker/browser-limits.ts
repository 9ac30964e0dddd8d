import type { Reason } from '../model/reasons.ts'
import type { LeasedTask } from './attempts.ts'
import type { TaskResult, WorkerState, WorkerTurn } from './state.ts'

/** A stack overflow may depend on the chunk, so a tab gives a job up only after this many in a row. */
const MAX_IN_A_ROW = 3
const RETRY_MS = 300_000

/** Counts the tasks of a job that have hit a limit of the browser since its last result. */
export function noteBrowserLimit(
  { state, now }: WorkerTurn,
  { coordinator, id }: LeasedTask,
  result: TaskResult
): void {
  const key = `${coordinator} ${id.jobId}`
  if (result.ok) state.browserLimits.delete(key)
  else if (result.givenBack?.code === 'BROWSER_LIMIT') {
    const count = (state.browserLimits.get(key)?.count ?? 0) + 1
    state.browserLimits.set(key, { count, at: now, reason: result.givenBack })
  }
}

/** Returns the reason if this tab does not bid on the job for now. */
export function browserObstacle(state: WorkerState, peer: string, jobId: string, now: number): Reason | undefined {
  const hit = state.browserLimits.get(`${peer} ${jobId}`)
  return hit !== undefined && hit.count >= MAX_IN_A_ROW && now < hit.at + RETRY_MS ? hit.reason : undefined
}
