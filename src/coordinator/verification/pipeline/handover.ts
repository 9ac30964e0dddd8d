// A result whose machine may be gone before its chunk is decided is collected at once. It then counts, and is paid,
// without that machine.
import { type Attempt, isLongRun } from '../../attempt.ts'
import type { CoordinatorState } from '../../state.ts'

/** True for a long run, for a worker that has announced its exit, and for a tab, which can close without a word. */
export function isCollectedAtOnce({ workers }: CoordinatorState, attempt: Attempt): boolean {
  const worker = workers.get(attempt.worker)
  return isLongRun(attempt) || worker?.draining === true || worker?.offer?.isolation === 'browser'
}
