import { attemptKey } from '../../model/task.ts'
import { checkpointSettingsOf } from '../../model/block.ts'
import { attemptPolicy } from '../verification/attempt-policy.ts'
import { OFFLINE_HOLD_MS } from '../../model/checkpoint.ts'
import { type Attempt, LONG_RUN_MS, openAttempts } from '../attempt.ts'
import { type AttemptContext, idOf, type Job } from '../job-state.ts'
import type { CoordinatorState } from '../state.ts'
import { estimatedMs } from './estimates.ts'
import { hasFreshChunk, isAtParallelLimit, measuredRuns } from './work-left.ts'

// A worker is absent from an attempt while it is silent or reports it as paused. Absence does not void any work. It
// only decides when the chunk is reopened to other workers; see adoption.ts for what happens after that.

/** When the attempt was last known to make progress. */
export function lastSeenAt({ config }: CoordinatorState, { expiresAt }: Attempt): number {
  return expiresAt - config.leaseTtlMs
}

export function isAbsent({ expiresAt }: Attempt, now: number): boolean {
  return expiresAt <= now
}

/** When the attempt got a slot; undefined if it has only been queued. */
function begunAt({ workers }: CoordinatorState, found: AttemptContext): number | undefined {
  const { worker, leasedAt, queuedMs } = found.attempt
  const fromQueue = workers.get(worker)?.inFlight.begunAt(attemptKey(idOf(found)))
  return fromQueue ?? (queuedMs === undefined ? undefined : leasedAt + queuedMs)
}

/** The run time that the attempt is known to have behind it. It may have gone on computing while it was absent. */
export function progressMs(state: CoordinatorState, found: AttemptContext, now: number): number {
  const { attempt } = found
  const { commitment, awayMs = 0, lostMs = 0 } = attempt
  const until = commitment?.at ?? (isAbsent(attempt, now) ? lastSeenAt(state, attempt) : now)
  return Math.max(0, until - (begunAt(state, found) ?? until) - awayMs - lostMs)
}

/** The run time that another worker would have to repeat. */
export function unsavedMs(state: CoordinatorState, found: AttemptContext, now: number): number {
  return Math.max(0, progressMs(state, found, now) - (found.attempt.savedMs ?? 0))
}

/** The longest wait for an absent worker while others have nothing to do. */
const MAX_IDLE_WAIT_MS = 40 * 60_000
/** The wait is this much longer while fresh chunks keep the others busy, since a copy would gain nothing. */
const BUSY_WAIT_FACTOR = 4
/** A stake of a quarter of an hour or more is then awaited for a day, since many volunteers lend some hours a day. */
const OVERNIGHT_FACTOR = 100
/** A worker that has announced its exit, or whose identity ends with its process, is unlikely to return. */
const LEAVING_WAIT_FACTOR = 0.1

/**
 * How long an absent worker is awaited. An absence is expected to last as long again, so a copy finishes sooner once
 * it exceeds the work that the copy must repeat. Young runs count as half done: they mostly go on computing offline.
 * @param usualMs the job's chunk duration
 * @param hasOtherWork whether idle workers can start other chunks
 */
export function patienceMs(
  { state, now }: { readonly state: CoordinatorState; readonly now: number },
  found: AttemptContext,
  { usualMs, hasOtherWork }: { readonly usualMs: number; readonly hasOtherWork: boolean }
): number {
  if (progressMs(state, found, now) === 0) return 0
  const unsaved = unsavedMs(state, found, now)
  if (isLeaving(state, found)) return LEAVING_WAIT_FACTOR * unsaved
  const stakeMs = Math.max(unsaved, Math.min(usualMs / 2, saveIntervalMs(found)))
  if (!hasOtherWork) return Math.min(stakeMs, MAX_IDLE_WAIT_MS)
  const overnightMs = mayStayOvernight(found) ? Math.min(OVERNIGHT_FACTOR * stakeMs, OFFLINE_HOLD_MS) : 0
  return Math.max(BUSY_WAIT_FACTOR * stakeMs, overnightMs)
}

/** True for a long run that delays nothing: no other result waits for it, and the job has fresh chunks. */
export function mayStayOvernight({ job, chunk }: AttemptContext): boolean {
  const isLong = (measuredRuns(job)?.value ?? estimatedMs(job)) >= LONG_RUN_MS
  return isLong && openAttempts(chunk).length === 1 && hasFreshChunk(job) && !isAtParallelLimit(job)
}

function isLeaving({ ephemeral, workers }: CoordinatorState, { job, attempt }: AttemptContext): boolean {
  if (ephemeral.has(attempt.worker)) return true
  // with a checkpoint, it continues after its next start
  return workers.get(attempt.worker)?.draining === true && !savesCheckpoints(job)
}

export function savesCheckpoints({ record }: Job): boolean {
  return checkpointSettingsOf(record.spec.app.manifest) !== undefined
}

/** Infinity unless the coordinator receives the attempt's checkpoints. */
function saveIntervalMs({ job, attempt }: AttemptContext): number {
  if (attempt.savedMs === undefined) return Infinity
  return checkpointSettingsOf(job.record.spec.app.manifest)?.intervalMs ?? Infinity
}

/**
 * Stops the attempt's deadlines for an absence during which it kept its chunk from other workers. Where that delays the
 * job, an untrusted worker gets one task timeout in all, or it could hold the chunk forever.
 */
export function excuseAbsence(found: AttemptContext, ms: number): void {
  const { job, attempt } = found
  const { awayMs = 0 } = attempt
  const isLimited = attemptPolicy(attempt).enforcesQuotas && !mayStayOvernight(found)
  const allowedMs = isLimited ? job.record.spec.config.taskTimeout * 1000 : Infinity
  const excusedMs = Math.max(0, Math.min(ms, allowedMs - awayMs))
  attempt.awayMs = awayMs + excusedMs
  if (attempt.state !== 'COMMITTED' || attempt.reveal.askedAt === undefined) return
  attempt.reveal.since = (attempt.reveal.since ?? attempt.reveal.askedAt) + excusedMs
}
