import { Limiter } from '../util/limits/limiter.ts'
import type { ContentWait, LeasedTask, QueuedAttempt, StartedAttempt } from './attempts.ts'
import { coordinatorPolicy } from './coordinator-policy.ts'
import { resourceFractions } from './eligibility.ts'
import { boundsOf } from './leases.ts'
import { shareKey } from './owner/weights.ts'
import type { WorkerState, WorkerTurn } from './state.ts'
import { isReadyToStart, reportResumption } from './checkpoints.ts'
import { anticipatedShares, anticipateNextLease, endAnticipation, isOthersTurn } from './weighted-turns.ts'

/** @param wait undefined once the content has arrived */
export function noteContentWait({ state }: WorkerTurn, key: string, wait: ContentWait | undefined): void {
  const attempt = state.attempts.get(key)
  if (attempt?.state !== 'RUNNING') return
  const { contentWait: _, ...task } = attempt
  state.attempts.set(key, wait === undefined ? task : { ...task, contentWait: wait })
}

/** Records that a task was frozen or continues. The next tick tells its coordinator. */
export function notePause({ state }: WorkerTurn, key: string, isPaused: boolean): void {
  const attempt = state.attempts.get(key)
  if (attempt?.state !== 'RUNNING') return
  state.attempts.set(key, { ...attempt, isPaused })
  const view = state.coordinators.get(attempt.coordinator)
  if (view?.admitted === true) view.nextHeartbeatMs = 0
}

/**
 * Dispatches queued leases: FIFO per coordinator, fair-queued by weighted run time across coordinators. A few extra are
 * dispatched so that their input is prefetched. Tasks with late content count only against their own coordinator. A
 * task whose disk reservation does not fit is skipped for now.
 */
export function startQueued(turn: WorkerTurn): void {
  const { attempts, config, queue } = turn.state
  const waiting = new Map<string, [string, QueuedAttempt][]>()
  const active = new Set(anticipatedShares(turn))
  const { diskMiB } = boundsOf(turn.state)
  const reservedMiB = new Limiter()
  const dispatched = new Map<string, number>()
  const fetching: StartedAttempt[] = []
  let running = 0
  for (const [key, attempt] of attempts.unfinished) {
    if (attempt.state === 'QUEUED' && !isReadyToStart(turn, attempt)) continue
    const its = shareKey(turn.state, attempt)
    active.add(its)
    if (attempt.state === 'RUNNING') {
      if (attempt.contentWait !== 'late') running++
      if (attempt.contentWait === 'moment') fetching.push(attempt)
      dispatched.set(its, (dispatched.get(its) ?? 0) + dispatchWeight(turn.state, attempt))
      reservedMiB.add(its, attempt.announced.minDiskMiB)
      continue
    }
    const pending = waiting.get(its) ?? []
    waiting.set(its, pending)
    pending.push([key, attempt])
  }
  queue.setActive(active)
  for (const pending of waiting.values()) pending.reverse()
  for (;;) {
    const share = queue.next(waiting.keys())
    if (share === undefined) return
    const limit = config.slots * (1 + tasksAhead(queue.runMs(share)))
    if (running >= limit && running - countYielding(turn, share, fetching) >= limit) {
      // content waits are charged only on completion, so it may be first in the queue undeservedly
      waiting.delete(share)
      const second = queue.next(waiting.keys())
      const its = fetching.filter(task => shareKey(turn.state, task) === share)
      if (second === undefined || countYielding(turn, second, its) === 0) return
      continue
    }
    if (isOthersTurn(turn.state, share, running)) {
      waiting.delete(share)
      continue
    }
    const own = dispatched.get(share) ?? 0
    const pending = waiting.get(share) ?? []
    const next = own < limit ? pending.pop() : undefined
    if (next === undefined || pending.length === 0) waiting.delete(share)
    if (next === undefined) continue
    const [key, queued] = next
    const { parked: _, ...task } = queued
    const neededMiB = task.announced.minDiskMiB
    if (neededMiB > 0 && running + own > 0 && !reservedMiB.fitsFairly(share, neededMiB, diskMiB)) continue
    reservedMiB.add(share, neededMiB)
    dispatched.set(share, own + dispatchWeight(turn.state, task))
    const started = { state: 'RUNNING', begunAtMs: turn.now, chargedMs: queue.begin(share) } as const
    attempts.set(key, Object.assign({}, task, started))
    endAnticipation(turn.state, share)
    reportResumption(turn, queued)
    turn.effect({ kind: 'run', key, task })
    running++
  }
}

/**
 * Counts others' downloading tasks that yield to `share` because, including that wait, they have had at least as
 * much time. Otherwise an untrusted peer could block all slots for seconds whenever the queue is empty.
 */
function countYielding({ state, now }: WorkerTurn, share: string, fetching: readonly StartedAttempt[]): number {
  const ofOthers = fetching.filter(task => shareKey(state, task) !== share)
  return ofOthers.filter(task => state.queue.leadMs(share, shareKey(state, task)) <= now - task.begunAtMs).length
}

/** Large untrusted tasks count as several: they run serially, so two per slot could block others for weeks. */
function dispatchWeight(state: WorkerState, task: LeasedTask): number {
  return coordinatorPolicy(state, task.coordinator).enforcesQuotas ? slotsTakenBy(state, task) : 1
}

/** Target total run time of the tasks dispatched ahead per slot. */
const AHEAD_MS = 500
const MAX_TASKS_AHEAD = 16

function tasksAhead(runMs: number): number {
  return Math.min(MAX_TASKS_AHEAD, Math.max(1, Math.ceil(AHEAD_MS / runMs)))
}

/** When the most recently taken slot became free; 0 until all slots have been used. */
export function slotFreeAt({ ends, config }: Pick<WorkerState, 'ends' | 'config'>): number {
  return ends[ends.length - config.slots] ?? 0
}

/** A task's dominant resource share, in slots: one that uses all memory, cores or GPUs counts as every slot. */
export function slotsTakenBy(state: WorkerState, { announced }: LeasedTask): number {
  return Math.max(1, state.owner.allowance.tasks * Math.max(...resourceFractions(state, announced)))
}

/**
 * Charges a finished task's slot time to its coordinator. It counts from when the slot became free, so it includes
 * content transfer but not queueing, and is at least the run time.
 * @returns the slot time, milliseconds
 */
export function endRun(
  state: WorkerState,
  attempt: StartedAttempt,
  { ranMs, waitedMs }: { readonly ranMs: number; readonly waitedMs: number },
  now: number
): number {
  const { ends, queue, config } = state
  const tookMs = Math.max(ranMs, now - Math.max(attempt.begunAtMs + waitedMs, slotFreeAt(state)))
  const share = shareKey(state, attempt)
  anticipateNextLease(state, share, tookMs, now)
  queue.end(share, attempt.chargedMs, tookMs, (slotsTakenBy(state, attempt) - 1) * ranMs)
  ends.push(now)
  if (ends.length > config.slots) ends.shift()
  return tookMs
}
