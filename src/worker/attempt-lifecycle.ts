import type { Reason } from '../model/reasons.ts'
import { attemptContent, ATTEMPTS, type FinishedAttempt, isFinished, localKey, type WorkerAttempt } from './attempts.ts'
import type { WorkerState, WorkerTurn } from './state.ts'

/** Declines a lease that was taken, so that another worker gets it. Its task ends if it has begun. */
export function giveBackLease(turn: WorkerTurn, key: string, attempt: WorkerAttempt, why: Reason): void {
  cancelTask(turn, key, attempt)
  removeAttempt(turn, key, attempt)
  turn.send(attempt.coordinator, { decline: { attempt: attempt.id, reason: why } })
}

/** Ends a task that is not wanted any more. Its time is charged when the sandbox has said how long it ran. */
export function cancelTask(turn: WorkerTurn, key: string, attempt: WorkerAttempt): void {
  if (attempt.state !== 'RUNNING') return
  turn.effect({ kind: 'cancel', key })
  turn.state.cancelled.set(key, attempt)
}

/** Writes a result to the database. From then on `removeAttempt` deletes it there too. */
export function storeResult(turn: WorkerTurn, attempt: FinishedAttempt): void {
  delete attempt.isUnstored
  turn.write(ATTEMPTS.put(localKey(attempt.coordinator, attempt.id), attempt))
}

/** Forgets an attempt and the content that only it needed. The app stays until `JobBundles` lets it go. */
export function removeAttempt(turn: WorkerTurn, key: string, attempt: WorkerAttempt): void {
  const { attempts, ended } = turn.state
  attempts.delete(key)
  ended.set(key, true)
  if (isFinished(attempt) && attempt.isUnstored !== true) turn.write(ATTEMPTS.delete(key))
  turn.forget(attemptContent(attempt).map(ref => ref.sha256))
}

/** At the end of a turn: deletes the content that its events let go, unless another attempt needs it. */
export function forgetUnneededContent(turn: WorkerTurn): void {
  const { attempts } = turn.state
  const hashes = [...turn.forgotten].filter(sha256 => !attempts.need(sha256))
  turn.forgotten.clear()
  if (hashes.length > 0) turn.effect({ kind: 'forget', hashes })
}

/** Hashes of all that attempts here need, or are. */
export function neededContent(state: Pick<WorkerState, 'attempts'>): ReadonlySet<string> {
  const needed = new Set<string>()
  for (const attempt of state.attempts.values()) for (const ref of attemptContent(attempt)) needed.add(ref.sha256)
  return needed
}
