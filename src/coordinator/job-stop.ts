import { OFFLINE_HOLD_MS } from '../model/checkpoint.ts'
import type { AbortAfter } from '../model/job.ts'
import { reason } from '../model/reasons.ts'
import { attemptKey } from '../model/task.ts'
import { attemptsIn } from './attempt.ts'
import { abortJob, recallOpenWork } from './job-end.ts'
import { type AttemptContext, chunksAt, idOf, isJobRunning, isStored, type Job } from './job-state.ts'
import { endAttempt, firstQuorum, requeue } from './scheduling/attempts.ts'
import type { CoordinatorState } from './state.ts'
import type { Turn } from './turn.ts'
import { chunkRangesOf } from '../model/partial-result.ts'

// A job that is aborted or told to finish begins no chunk, but goes on until the work that it still wants is decided.
// Then an aborted job ends, and a finished one assembles what it has.

/** After `results`, the user waits. After a day, workers have dropped their results. */
export const MAX_STOP_MS: Readonly<Record<AbortAfter, number>> = {
  results: 10_000,
  checks: OFFLINE_HOLD_MS,
  runs: 2 * OFFLINE_HOLD_MS
}

const ABORTED = reason('JOB_ENDED', 'the job was stopped')

/** Begins a stop, or shortens one that is under way. */
export function stopJob(turn: Turn, job: Job, wanted: AbortAfter, finish?: 'asked' | 'found'): void {
  const { record } = job
  if (!isJobRunning(job)) return abortJob(turn, job)
  const { stopping } = record
  const isShorter = stopping === undefined || MAX_STOP_MS[wanted] < MAX_STOP_MS[stopping.after]
  const { after, until } = isShorter ? { after: wanted, until: turn.now + MAX_STOP_MS[wanted] } : stopping
  record.stopping = { after, until, ...(finish && { finish }) }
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

/** Begins the stop of a job that has found its answer, and completes one that has nothing left to wait for. */
export function advanceStop(turn: Turn, job: Job): void {
  const { record } = job
  if (!isJobRunning(job)) return
  if (record.found !== undefined && record.stopping === undefined) stopJob(turn, job, 'checks', 'found')
  const { stopping } = record
  if (stopping === undefined || (turn.now < stopping.until && isAwaited(turn.state, job, stopping.after))) return
  if (stopping.finish === undefined) return abortJob(turn, job)
  const undecided = chunksAt(job, job.active)
  recallOpenWork(turn, job, ABORTED)
  // they run again if the answer that was found is revoked
  for (const chunk of undecided) {
    Object.assign(chunk, { audit: undefined, value: undefined, disputed: false, quorum: firstQuorum(job) })
    requeue(turn, job, chunk)
  }
}

/** The job's record is written at every change. */
const MAX_LEFT_OUT_RANGES = 100

/** Call when a job that was told to finish has all the results that it will get. */
export function noteLeftOut({ record, chunks }: Job): void {
  if (record.open !== undefined) record.open.isClosed = true
  const missing = Object.values(chunks).filter(chunk => chunk.state !== 'DECIDED' && !isStored(chunk))
  const ranges = chunkRangesOf(missing.map(({ index }) => index)).slice(0, MAX_LEFT_OUT_RANGES)
  if (missing.length > 0) record.leftOut = { count: missing.length, ranges }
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
