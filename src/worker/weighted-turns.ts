// Coordinators lease long chunks just in time, so the fair queue rarely has a choice, and would alternate between two
// labs whatever their weights. These rules give it one. They apply only between shares of different weights.
import { reason, type Reason } from '../model/reasons.ts'
import { returnLease } from './attempt-lifecycle.ts'
import { shareKey } from './owner/weights.ts'
import type { WorkerState, WorkerTurn } from './state.ts'

/** A freed slot waits for its share's next lease for this fraction of the task's time, up to a limit. */
const ANTICIPATION = 0.1
const MAX_ANTICIPATION_MS = 2000
/** A lease that would wait longer for its turn is refused, so that it neither expires nor delays its job. */
const MAX_WAIT_MS = 30_000

export function anticipateNextLease(state: WorkerState, share: string, tookMs: number, now: number): void {
  if (Object.keys(state.owner.rules?.weights ?? {}).length === 0) return
  state.anticipated.push({ share, until: now + Math.min(MAX_ANTICIPATION_MS, ANTICIPATION * tookMs) })
}

/** The shares whose next lease is awaited, once for each slot. */
export function anticipatedShares({ state, now }: WorkerTurn): readonly string[] {
  if (state.anticipated.length > 0) state.anticipated = state.anticipated.filter(({ until }) => until > now)
  return state.anticipated.map(({ share }) => share)
}

export function endAnticipation({ anticipated }: WorkerState, share: string): void {
  const index = anticipated.findIndex(awaited => awaited.share === share)
  if (index >= 0) anticipated.splice(index, 1)
}

/**
 * True if dispatching a task now would take the turn of another share.
 * @param dispatched tasks that run or are dispatched ahead
 */
export function isOthersTurn(state: WorkerState, share: string, dispatched: number): boolean {
  const { queue, anticipated } = state
  if (queue.weightedWaitMs(share) === 0) return false
  const reserved = anticipated.filter(awaited => queue.leadMs(share, awaited.share) > 0).length
  return dispatched + reserved >= usableSlots(state)
}

/** Set while others use all slots, and their weights keep this share waiting for long. */
export function turnIsFarOff(state: WorkerState, share: string): Reason | undefined {
  const slots = usableSlots(state)
  if (state.queue.weightedWaitMs(share) <= MAX_WAIT_MS * slots) return undefined
  const running = [...state.attempts.unfinished.values()].filter(
    task => task.state === 'RUNNING' && task.contentWait !== 'late'
  )
  if (running.length < slots || running.some(task => shareKey(state, task) === share)) return undefined
  return reason('BUSY', 'its owner divides it among coordinators, and it is the turn of others')
}

/** On each tick. A lease with a checkpoint stays, or its progress would be lost. */
export function returnFarOffLeases(turn: WorkerTurn): void {
  for (const [key, task] of turn.state.attempts.unfinished) {
    if (task.state !== 'QUEUED' || task.checkpoint !== undefined) continue
    const why = turnIsFarOff(turn.state, shareKey(turn.state, task))
    if (why !== undefined) returnLease(turn, key, task, why)
  }
}

function usableSlots({ config, owner }: WorkerState): number {
  return Math.max(1, Math.min(config.slots, owner.allowance.tasks))
}
