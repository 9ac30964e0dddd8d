import { OFFLINE_HOLD_MS } from '../model/checkpoint.ts'
import type { AbortAfter } from '../model/job.ts'
import { reason } from '../model/reasons.ts'
import { attemptKey } from '../model/task.ts'
import { attemptsIn } from './attempt.ts'
import { abortJob } from './job-end.ts'
import { type AttemptContext, chunksAt, idOf, type Job } from './job-state.ts'
import { endAttempt } from './scheduling/attempts.ts'
import type { CoordinatorState } from './state.ts'
import type { Turn } from './turn.ts'

// An aborted job begins no chunk, but ends only when the work that it still wants is decided and paid.

/** After `results`, the user waits. After a day, workers have dropped their results. */
export const MAX_STOP_MS: Readonly<Record<AbortAfter, number>> = {
  results: 10_000,
  checks: OFFLINE_HOLD_MS,
  runs: 2 * OFFLINE_HOLD_MS
}

const ABORTED = reason('JOB_ENDED', 'the job was aborted')

/** Begins an abort, or shortens one that is under way. */
export function stopJob(turn: Turn, job: Job, after: AbortAfter): void {
  const { record } = job
  if (record.state !== 'RUNNING' && record.state !== 'STALLED') return abortJob(turn, job)
  if (record.stopping !== undefined && MAX_STOP_MS[record.stopping.after] <= MAX_STOP_MS[after]) return
  record.stopping = { after, until: turn.now + MAX_STOP_MS[after] }
  turn.saveJob(job)
  for (const chunk of chunksAt(job, job.active))
    for (const attempt of attemptsIn(chunk, 'LEASED', 'RUNNING')) {
      const found = { job, chunk, attempt }
      if (!mayContinue(turn.state, found, after)) endAttempt(turn, found, 'RECALLED', ABORTED)
    }
}

function mayContinue({ self, workers }: CoordinatorState, found: AttemptContext, after: AbortAfter): boolean {
  const { chunk, attempt } = found
  // no message stops it, and the end of the job does
  if (attempt.worker === self) return true
  if (after === 'results') return false
  if (attemptsIn(chunk, 'COMMITTED', 'REVEALED', 'VERIFIED').length > 0) return true
  return after === 'runs' && workers.get(attempt.worker)?.inFlight.begunAt(attemptKey(idOf(found))) !== undefined
}

/** Ends a job whose abort has nothing left to wait for. */
export function finishStop(turn: Turn, job: Job): void {
  const { stopping } = job.record
  if (stopping !== undefined && (turn.now >= stopping.until || !isAwaited(turn.state, job, stopping.after)))
    abortJob(turn, job)
}

function isAwaited({ workers }: CoordinatorState, job: Job, after: AbortAfter): boolean {
  if (job.late.size > 0) return true
  const chunks = chunksAt(job, job.active)
  if (after === 'runs') return chunks.length > 0
  if (after === 'checks') return chunks.some(chunk => attemptsIn(chunk, 'COMMITTED', 'REVEALED', 'VERIFIED').length > 0)
  return (
    job.live.resultChecksDue.size > 0 ||
    chunks.some(
      chunk =>
        chunk.state === 'VERIFIED' ||
        attemptsIn(chunk, 'COMMITTED').some(
          ({ worker, reveal }) => reveal.askedAt !== undefined && workers.get(worker)?.connected === true
        )
    )
  )
}
