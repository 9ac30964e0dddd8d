import type { Reason } from '../model/reasons.ts'
import {
  attemptContent,
  ATTEMPTS,
  CHECKPOINTED_TASKS,
  type FinishedAttempt,
  isFinished,
  type LeasedTask,
  localKey,
  type WorkerAttempt
} from './attempts.ts'
import type { WorkerState, WorkerTurn } from './state.ts'

/** Declines an accepted lease so that it can be reassigned, cancelling its task if started. */
export function returnLease(turn: WorkerTurn, key: string, attempt: WorkerAttempt, why: Reason): void {
  cancelTask(turn, key, attempt)
  removeAttempt(turn, key, attempt)
  turn.send(attempt.coordinator, { decline: { attempt: attempt.id, reason: why } })
}

/** Cancels a running task. Its time is charged once the sandbox reports it. */
export function cancelTask(turn: WorkerTurn, key: string, attempt: WorkerAttempt): void {
  if (attempt.state !== 'RUNNING') return
  turn.effect({ kind: 'cancel', key })
  turn.state.cancelled.set(key, attempt)
}

/** Persists a result, which `removeAttempt` must then delete from the database too. */
export function storeResult(turn: WorkerTurn, attempt: FinishedAttempt): void {
  delete attempt.isUnstored
  turn.write(ATTEMPTS.put(localKey(attempt.coordinator, attempt.id), attempt))
}

/** Removes an attempt and releases its content. The app stays cached until `JobBundles` evicts it. */
export function removeAttempt(turn: WorkerTurn, key: string, attempt: WorkerAttempt): void {
  const { attempts, ended } = turn.state
  attempts.delete(key)
  ended.set(key, true)
  if (isFinished(attempt) && attempt.isUnstored !== true) turn.write(ATTEMPTS.delete(key))
  if (!isFinished(attempt)) deleteStoredCheckpoint(turn, key, attempt)
  turn.forget(attemptContent(attempt).map(ref => ref.sha256))
}

/** Deletes a task's stored checkpoint. The caller must remove or replace the attempt in the same turn. */
export function deleteStoredCheckpoint(turn: WorkerTurn, key: string, { checkpoint }: LeasedTask): void {
  if (checkpoint === undefined) return
  turn.write(CHECKPOINTED_TASKS.delete(key))
  turn.forget([checkpoint.content.sha256])
}

/** At the end of a turn, deletes released content that no other attempt references. */
export function forgetUnneededContent(turn: WorkerTurn): void {
  const { attempts } = turn.state
  const hashes = [...turn.forgotten].filter(sha256 => !attempts.isReferenced(sha256))
  turn.forgotten.clear()
  if (hashes.length > 0) turn.effect({ kind: 'forget', hashes })
}

/** Hashes of all attempts' inputs, checkpoints and results. */
export function neededContent(state: Pick<WorkerState, 'attempts'>): ReadonlySet<string> {
  const needed = new Set<string>()
  for (const attempt of state.attempts.values()) for (const ref of attemptContent(attempt)) needed.add(ref.sha256)
  return needed
}
