import { MIN_CHECKPOINT_INTERVAL_MS, OFFLINE_HOLD_MS } from '../model/checkpoint.ts'
import { type Reason, reason } from '../model/reasons.ts'
import type { BlobRef } from '../model/services.ts'
import { refFromWire, refToWire } from '../protocol/codec.ts'
import type { CheckpointAck, CheckpointTerms } from '../protocol/control.ts'
import { deleteStoredCheckpoint, removeAttempt, returnLease } from './attempt-lifecycle.ts'
import {
  CHECKPOINTED_TASKS,
  type CheckpointedTask,
  type LeasedTask,
  localKey,
  type QueuedAttempt,
  type StartedAttempt
} from './attempts.ts'
import { coordinatorPolicy } from './coordinator-policy.ts'
import { appDenied, whyNoNewWork } from './owner/restrictions.ts'
import type { CheckpointSaved, WorkerState, WorkerTurn } from './state.ts'

// A task that has saved a checkpoint is persisted with it. When it is interrupted, or the worker restarts, it is
// *parked*: it waits in the queue and then continues as the same attempt. So one worker vouches for the whole result
// and is paid for all its parts. An own worker that cannot go on hands the checkpoint over and returns the lease.

type Unfinished = QueuedAttempt | StartedAttempt

/** A checkpoint could hold the result, so only the owner's coordinator may fetch one before it has paid. */
export function acceptedTerms(
  state: WorkerState,
  coordinator: string,
  terms: CheckpointTerms
): LeasedTask['checkpoints'] {
  const isMovable = terms.isMovable && coordinatorPolicy(state, coordinator).hasOwnerAccess
  return {
    intervalMs: Math.max(MIN_CHECKPOINT_INTERVAL_MS, terms.intervalMs),
    maxBytes: terms.maxBytes,
    isMovable,
    ...(isMovable && terms.earlier !== undefined ? { earlier: refFromWire(terms.earlier) } : {})
  }
}

/** Replaces a running task's checkpoint. */
export function onCheckpointSaved(turn: WorkerTurn, { key, lock, content, ranMs }: CheckpointSaved): void {
  const { attempts } = turn.state
  const attempt = attempts.get(key)
  turn.effect({ kind: 'release', key: lock })
  if (attempt?.state !== 'RUNNING' || attempt.checkpoints === undefined) return turn.forget([content.sha256])
  deleteStoredCheckpoint(turn, key, attempt)
  const { earlier: _, ...checkpoints } = attempt.checkpoints
  const { isHandedOver: __, ...rest } = attempt
  const saved = { ...rest, checkpoints, checkpoint: { content, ranMs, savedAtMs: turn.now } }
  attempts.set(key, saved)
  turn.write(CHECKPOINTED_TASKS.put(key, storedForm(saved)))
  announce(turn, saved)
}

function storedForm(attempt: StartedAttempt & CheckpointedTask): CheckpointedTask {
  const { state: _, begunAtMs: _begun, chargedMs: _charged, contentWait: _wait, isPaused: _paused, ...task } = attempt
  return task
}

/** Tells the coordinator that a checkpoint could not be saved, or that the task has started afresh. */
export function onCheckpointProblem(turn: WorkerTurn, key: string, problem: Reason): void {
  const { attempts } = turn.state
  const attempt = attempts.get(key)
  if (attempt?.state !== 'RUNNING') return
  const { coordinator, id } = attempt
  turn.warn(problem.text, { coordinator, ...id, code: problem.code })
  if (problem.code !== 'CHECKPOINT_UNUSABLE')
    return turn.send(coordinator, { checkpoint: { attempt: id, ranMs: 0, problem } })
  deleteStoredCheckpoint(turn, key, attempt)
  const { checkpoint: _, ...task } = attempt
  attempts.set(key, task)
  turn.send(coordinator, { rollback: { attempt: id, keptMs: 0, reason: problem } })
}

/** The checkpoint that the task's coordinator has yet to fetch, if any. */
function awaitingHandover({ checkpoint, checkpoints, isHandedOver }: Unfinished): LeasedTask['checkpoint'] {
  return checkpoints?.isMovable === true && isHandedOver !== true ? checkpoint : undefined
}

function announce(turn: WorkerTurn, attempt: Unfinished): void {
  const checkpoint = awaitingHandover(attempt)
  if (checkpoint === undefined) return
  const { content, ranMs } = checkpoint
  turn.send(attempt.coordinator, {
    checkpoint: { attempt: attempt.id, content: refToWire(content), ranMs: Math.round(ranMs) }
  })
}

/** Call with each heartbeat, since an announcement or its transfer may have failed. */
export function announceCheckpoints(turn: WorkerTurn, coordinator: string): void {
  for (const attempt of turn.state.attempts.unfinished.values())
    if (attempt.coordinator === coordinator) announce(turn, attempt)
}

export function isCheckpointFor({ attempts }: WorkerState, coordinator: string, sha256: BlobRef['sha256']): boolean {
  return attempts.unfinished
    .values()
    .some(attempt => attempt.coordinator === coordinator && awaitingHandover(attempt)?.content.sha256 === sha256)
}

export function onCheckpointAck(turn: WorkerTurn, coordinator: string, { attempt: id, sha256 }: CheckpointAck): void {
  if (id === undefined) return
  const key = localKey(coordinator, id)
  const attempt = turn.state.attempts.unfinished.get(key)
  if (attempt?.checkpoint?.content.sha256 !== sha256.toHex()) return
  turn.state.attempts.set(key, { ...attempt, isHandedOver: true })
  reviewParked(turn)
}

/** Keeps a task that cannot get its content or a slot from restarting in a tight loop. */
const RESUME_DELAY_MS = 3000

/** Puts an interrupted task that has a checkpoint back into the queue. */
export function park(turn: WorkerTurn, key: string, attempt: StartedAttempt, why: Reason): void {
  const { begunAtMs: _begun, chargedMs: _charged, contentWait: _wait, isPaused: _paused, ...task } = attempt
  turn.state.attempts.set(key, { ...task, state: 'QUEUED', parked: { why, untilMs: turn.now + RESUME_DELAY_MS } })
  reviewParked(turn)
}

/** A stored task as the worker finds it at its start. */
export function parkedAtStart(task: CheckpointedTask): QueuedAttempt {
  return { ...task, state: 'QUEUED', parked: { why: reason('WORKER_GONE', 'the worker was restarted'), untilMs: 0 } }
}

/** Why the owner's rules keep a parked task from continuing, if they do. */
function whyHeld(state: WorkerState, { announced, app }: LeasedTask): Reason | undefined {
  const { memoryMiB, gpus } = state.owner.allowance
  const needsGpus = announced.gpuCount > 0 || announced.gpus.length > 0
  const fits = announced.minMemoryMiB <= memoryMiB && (gpus || !needsGpus)
  return (
    whyNoNewWork(state) ??
    (app === undefined ? undefined : appDenied(state, app)) ??
    (fits ? undefined : reason('MACHINE_IN_USE', 'its owner lends less of the machine'))
  )
}

/** Whether a queued task may start. A parked one needs its coordinator, which has its app and input. */
export function isReadyToStart({ state, now }: WorkerTurn, attempt: QueuedAttempt): boolean {
  if (attempt.parked === undefined) return true
  const isDelayed = now < attempt.parked.untilMs && attempt.parked.untilMs - now <= RESUME_DELAY_MS
  if (isDelayed || state.coordinators.get(attempt.coordinator)?.admitted !== true) return false
  return whyHeld(state, attempt) === undefined
}

/** Call when a queued task starts, so that its job can account for the time since the checkpoint. */
export function reportResumption(turn: WorkerTurn, { coordinator, id, parked, checkpoint }: QueuedAttempt): void {
  if (parked === undefined) return
  turn.send(coordinator, { rollback: { attempt: id, keptMs: Math.round(checkpoint?.ranMs ?? 0), reason: parked.why } })
}

/** Whether the owner keeps the task from making progress. */
export function isPaused(state: WorkerState, attempt: Unfinished): boolean {
  if (attempt.state === 'RUNNING') return attempt.isPaused === true
  return attempt.parked !== undefined && whyHeld(state, attempt) !== undefined
}

/** Returns the parked tasks that can continue elsewhere but not here. */
export function reviewParked(turn: WorkerTurn): void {
  const { state } = turn
  for (const [key, attempt] of state.attempts.unfinished) {
    if (attempt.state !== 'QUEUED' || attempt.isHandedOver !== true) continue
    const why = state.coordinators.has(attempt.coordinator) ? whyHeld(state, attempt) : undefined
    if (why !== undefined) returnLease(turn, key, attempt, why)
  }
}

/** Deletes the parked tasks of coordinators that have stayed away. */
export function forgetOldCheckpoints(turn: WorkerTurn): void {
  const { attempts, coordinators } = turn.state
  for (const [key, attempt] of attempts.unfinished) {
    if (attempt.state !== 'QUEUED' || coordinators.get(attempt.coordinator)?.admitted === true) continue
    const savedAt = attempt.checkpoint?.savedAtMs ?? turn.now
    if (Math.min(turn.now - savedAt, turn.ageOf(savedAt)) >= OFFLINE_HOLD_MS) removeAttempt(turn, key, attempt)
  }
}

/** True while a stopping worker's tasks are saving their checkpoints, or a connected coordinator is fetching them. */
export function owesCheckpoints({ attempts, coordinators }: WorkerState): boolean {
  return attempts.unfinished
    .values()
    .some(attempt =>
      attempt.state === 'RUNNING'
        ? attempt.checkpoints !== undefined
        : awaitingHandover(attempt) !== undefined && coordinators.has(attempt.coordinator)
    )
}
