import { checkpointSettingsOf } from '../model/block.ts'
import { LIMITS } from '../model/limits.ts'
import type { LossCause } from '../model/lost-time.ts'
import type { Reason } from '../model/reasons.ts'
import { attemptIsOpen } from '../model/states.ts'
import { refFromWire, refToWire } from '../protocol/codec.ts'
import type { Checkpoint, CheckpointTerms } from '../protocol/control.ts'
import { isAuthoritative } from './verification/attempt-policy.ts'
import type { Attempt } from './attempt.ts'
import type { CheckpointFetched } from './events.ts'
import { type AttemptContext, type Chunk, chunksAt, idOf, type Job } from './job-state.ts'
import { recordLoss } from './lost-time.ts'
import { progressMs } from './scheduling/absence.ts'
import type { Turn } from './turn.ts'

// Every worker keeps its task's latest checkpoint, to continue the same attempt after a restart. Own workers also hand
// it to the coordinator, which passes it on with the chunk's next lease.

/** A checkpoint cannot be verified, so it passes only between workers whose results count unverified and unpaid. */
function sharesCheckpoints(attempt: Attempt): boolean {
  return attempt.own === true && isAuthoritative(attempt)
}

/** Lets a new attempt continue from the chunk's checkpoint if it may. Returns the terms for its lease. */
export function grantCheckpoints({ job, chunk, attempt }: AttemptContext): CheckpointTerms | undefined {
  const settings = checkpointSettingsOf(job.record.spec.app.manifest)
  if (settings === undefined) return undefined
  const isMovable = sharesCheckpoints(attempt)
  const { checkpoint } = chunk
  if (!isMovable || checkpoint === undefined || checkpoint.numericClass !== attempt.numericClass)
    return { ...settings, isMovable }
  attempt.resumedMs = checkpoint.ranMs
  return { ...settings, isMovable, earlier: refToWire(checkpoint.content) }
}

/** Fetches an announced checkpoint, or warns the job's user that none could be saved. */
export function onCheckpoint(turn: Turn, found: AttemptContext, { content, ranMs, problem }: Checkpoint): void {
  const { job, chunk, attempt } = found
  const settings = checkpointSettingsOf(job.record.spec.app.manifest)
  if (settings === undefined) return
  if (problem !== undefined && job.record.unsavedChunk === undefined) {
    job.record.unsavedChunk = chunk.index
    turn.saveJob(job)
  }
  if (content === undefined || !sharesCheckpoints(attempt)) return
  // the archive adds a header to the files
  if (content.size > settings.maxBytes + LIMITS.inlineBytes) return
  const ref = refFromWire(content)
  if (chunk.checkpoint?.content.sha256 === ref.sha256) return acknowledge(turn, found, ref.sha256)
  turn.effect({ kind: 'fetch-checkpoint', attempt: idOf(found), worker: attempt.worker, content: ref, ranMs })
}

/** Keeps a fetched checkpoint unless the chunk has one that is further along. */
export function onCheckpointFetched(turn: Turn, job: Job, { attempt: id, content, ranMs }: CheckpointFetched): void {
  const chunk = job.chunks[id.chunk]
  const attempt = chunk?.attempts.find(({ epoch }) => epoch === id.epoch)
  if (chunk === undefined || attempt === undefined) return turn.effect({ kind: 'delete-checkpoint', content })
  const totalMs = (attempt.resumedMs ?? 0) + ranMs
  const isUndecided = chunk.state === 'ACTIVE' || chunk.state === 'PENDING'
  const isWanted = isUndecided && sharesCheckpoints(attempt) && totalMs >= (chunk.checkpoint?.ranMs ?? 0)
  if (attemptIsOpen(attempt.state)) acknowledge(turn, { job, chunk, attempt }, content.sha256)
  if (chunk.checkpoint?.content.sha256 === content.sha256) return
  if (!isWanted) return turn.effect({ kind: 'delete-checkpoint', content })
  dropCheckpoint(turn, job, chunk)
  const { worker, numericClass } = attempt
  chunk.checkpoint = { content, ranMs: totalMs, worker, ...(numericClass === undefined ? {} : { numericClass }) }
  attempt.savedMs = ranMs
  // the chunk advances on short-lived workers too
  job.cutOffMs?.delete(chunk.index)
  turn.saveChunk(job, chunk)
}

function acknowledge(turn: Turn, found: AttemptContext, sha256: string): void {
  turn.send(found.attempt.worker, { checkpointAck: { attempt: idOf(found), sha256: Uint8Array.fromHex(sha256) } })
}

export function dropCheckpoint(turn: Turn, job: Job, chunk: Chunk): void {
  if (chunk.checkpoint === undefined) return
  turn.effect({ kind: 'delete-checkpoint', content: chunk.checkpoint.content })
  delete chunk.checkpoint
  turn.saveChunk(job, chunk)
}

export function dropCheckpointsOf(turn: Turn, workers: readonly string[]): void {
  for (const job of turn.state.unfinishedJobs)
    for (const chunk of chunksAt(job, [...job.active, ...job.needsAttempt]))
      if (workers.includes(chunk.checkpoint?.worker ?? '')) dropCheckpoint(turn, job, chunk)
}

/** Accounts for a task that went back to its checkpoint, or to its beginning. */
export function onRollback(turn: Turn, found: AttemptContext, keptMs: number, why: Reason): void {
  const { job, chunk, attempt } = found
  const settings = checkpointSettingsOf(job.record.spec.app.manifest)
  if (attempt.commitment !== undefined || settings === undefined) return
  const assumedMs = progressMs(turn.state, found, turn.now)
  const unkeptMs = Math.max(0, assumedMs - keptMs)
  // the worker may have been down for all the time that this process did not observe
  const observedMs = Math.max(0, assumedMs - (attempt.unobservedMs ?? 0))
  const lostMs = keptMs === 0 ? unkeptMs : Math.min(unkeptMs, observedMs + settings.intervalMs)
  attempt.lostMs = (attempt.lostMs ?? 0) + unkeptMs
  delete attempt.unobservedMs
  turn.saveChunk(job, chunk)
  if (why.code !== 'CHECKPOINT_UNUSABLE') return void recordLoss(turn, found, causeOfRestart(why), lostMs)
  const { resumedMs = 0 } = attempt
  recordLoss(turn, found, 'BAD_CHECKPOINT', resumedMs + lostMs)
  const isTheChunks = chunk.checkpoint?.ranMs === resumedMs + (attempt.savedMs ?? 0)
  if (isTheChunks && sharesCheckpoints(attempt)) dropCheckpoint(turn, job, chunk)
  delete attempt.resumedMs
  delete attempt.savedMs
  job.record.restartedChunk ??= chunk.index
}

function causeOfRestart({ code }: Reason): LossCause {
  return code === 'WORKER_GONE' ? 'WORKER_LOST' : 'EVICTED'
}

/** Warnings for the job's user. The details are in the chunk's log, since they come from the worker. */
export function checkpointWarnings({ id, unsavedChunk, restartedChunk }: Job['record']): readonly string[] {
  const warning = (chunk: number | undefined, what: string): string[] =>
    chunk === undefined
      ? []
      : [`a checkpoint of chunk ${chunk} ${what}: see "nightshift job logs ${id} --chunk ${chunk}"`]
  return [
    ...warning(unsavedChunk, 'could not be saved'),
    ...warning(restartedChunk, 'was unusable, so it started afresh')
  ]
}
