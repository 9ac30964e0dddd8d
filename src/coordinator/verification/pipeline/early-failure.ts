import { attemptsIn, hostOf } from '../../attempt.ts'
import { type AttemptContext, chunksAt, type EarlyFailure, type Job, survivesFailure } from '../../job-state.ts'
import { runningJobRemedy } from '../../remedies.ts'
import { requeue } from '../../scheduling/attempts.ts'
import { pendingChunks } from '../../scheduling/work-left.ts'
import type { Turn } from '../../turn.ts'
import type { Reason } from '../../../model/reasons.ts'
import type { JobWarning } from '../../../model/job.ts'
import { maxColluders } from '../collusion/unable-hosts.ts'
import { giveUpChunk } from './strikes.ts'
import { dequeue } from '../../job-counts.ts'

// A mistake in a job, such as a timeout that is too short, fails every run, and failed runs are not paid. So when the
// first chunks fail alike, only they are retried, and the retries of the others are deferred until one succeeds.
//
// Untrusted workers can fake failures, but that only changes the order of the retries. Deferred chunks are given up
// only after the first ones have failed by the usual rules, and only if that has already decided the job's outcome.

/** How many chunks keep all their retries. */
const FIRST_CHUNKS = 3
/** A deferred chunk keeps its worker's text in memory, and does not hold back fresh chunks. */
const MAX_DEFERRED = 100

/** Call after the app has failed on a chunk and the attempt has ended. */
export function noteEarlyFailure(turn: Turn, { job, chunk, attempt }: AttemptContext, reason: Reason): void {
  if (hasResult(job)) return
  const { spec } = job.record
  // a single failure of another kind may have been that machine's
  if (job.live.earlyFailure?.first.size === 1 && job.live.earlyFailure.reason.code !== reason.code)
    delete job.live.earlyFailure
  const early = (job.live.earlyFailure ??= { spec, reason, first: new Set(), deferred: new Set(), hosts: new Set() })
  if (early.spec !== spec || early.reason.code !== reason.code) return
  if (early.first.size < FIRST_CHUNKS) early.first.add(chunk.index)
  // a coalition must not be able to tell the owner that the job is broken
  if (early.isCredible !== true && early.hosts.add(hostOf(attempt)).size > maxColluders(turn.state, job, chunk))
    early.isCredible = true
  if (early.first.has(chunk.index) || chunk.state !== 'PENDING' || early.isMakingUp === true) return
  if (early.deferred.size >= MAX_DEFERRED) return
  early.deferred.add(chunk.index)
  dequeue(job, chunk)
}

/** Makes up the deferred retries, or gives their chunks up once nothing else is left to run or too many wait. */
export function reviewEarlyFailure(turn: Turn, job: Job): void {
  const { record, live } = job
  const early = live.earlyFailure
  if (early === undefined) return
  const isOver = hasResult(job) || early.spec !== record.spec
  // with partial results, one chunk that only forgers have tried can change the outcome
  const isLost = !isOver && haveFirstFailed(job, early) && !survivesFailure(record)
  const isBusy = !isOver && pendingChunks(job) + job.active.size > 0
  if (isBusy && !(isLost && early.deferred.size >= MAX_DEFERRED)) return
  if (isOver) delete live.earlyFailure
  for (const chunk of chunksAt(job, early.deferred)) {
    if (chunk.state !== 'PENDING') continue
    const { code, text } = attemptsIn(chunk, 'FAILED').at(-1)?.reason ?? early.reason
    if (isLost) giveUpChunk(turn, job, chunk, code, `${text}; not retried, since the first chunks had failed alike`)
    else requeue(turn, job, chunk)
  }
  early.deferred.clear()
  if (!isBusy) early.isMakingUp = true
}

export function earlyFailureWarning(job: Job): JobWarning | undefined {
  const early = job.live.earlyFailure
  if (early === undefined || early.first.size < FIRST_CHUNKS || hasResult(job)) return undefined
  if (early.isCredible !== true && job.record.failed === 0) return undefined
  const [chunk = 0] = early.first
  const { code, text } = early.reason
  const others = survivesFailure(job.record) ? 'are retried last' : 'get one try each'
  const remedy = runningJobRemedy(job.record, chunk, code)
  return {
    ...remedy,
    text:
      `the first chunks have failed alike, and none has succeeded; until one does, the others ${others}. ` +
      `${code}: ${text}; ${remedy.text}`,
    isUrgent: true
  }
}

/** Includes results that are not verified yet. Reused ones say nothing about this job's settings. */
function hasResult({ record, live }: Job): boolean {
  return record.verified > (record.reused ?? 0) || live.hasResult === true
}

function haveFirstFailed(job: Job, { first }: EarlyFailure): boolean {
  return chunksAt(job, first).every(({ state }) => state === 'FAILED')
}
