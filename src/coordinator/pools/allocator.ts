import type { AllocatorState, PoolAllocation, PoolSettings, WorkerSize } from '../../model/pool.ts'
import { backoff } from '../../util/backoff.ts'
import { RECONNECT_GRACE_MS } from '../state.ts'

/** Work that the connected workers finish sooner than this causes no allocation. */
const SCALE_UP_DELAY_MS = 2000
/** Keeps places in the queue between two jobs of a script. */
const SCALE_DOWN_DELAY_MS = 30_000
/** Allocations that may await their worker: this many, or as many as there are workers (slow start). */
const MIN_BACKLOG = 4
const MIN_POLL_MS = 5000
const MAX_POLL_MS = 60_000
/** A running allocation without a connected worker is cancelled after this time. */
const JOIN_TIMEOUT_MS = 600_000
const IN_DOUBT_MS = 120_000
const RETRY = { firstMs: 2000, maxMs: 300_000 }
const MAX_FAILED_SUBMISSIONS = 5
const MAX_FAILED_ALLOCATIONS = 3

/** A job of the pool as the batch system lists it. */
export interface QueueEntry {
  readonly id: string
  readonly phase: 'queued' | 'running' | 'ending' | 'ended'
  /** the reason while it is queued, and otherwise its state */
  readonly detail: string
}

export interface AllocatedWorker {
  readonly isBusy: boolean
  readonly hasWorked: boolean
  readonly size?: WorkerSize
}

export type AllocatorAction =
  | { readonly kind: 'poll' | 'submit' | 'cancel-all' | 'delete-pool' }
  | { readonly kind: 'cancel'; readonly ids: readonly string[]; readonly onlyIfQueued: boolean }

export interface AllocationFailure {
  readonly id: string
  readonly cause: string
}

type FailureCounter = 'failedSubmissions' | 'failedAllocations'

export function newAllocatorState(): AllocatorState {
  return { status: 'active', allocations: [], failedSubmissions: 0, failedAllocations: 0 }
}

/**
 * Decides when a pool submits, polls and cancels. It does no I/O: the caller asks for the `next` action, persists
 * `state`, performs the action and reports the outcome.
 *
 * The queue is the source of truth. After a restart or an action with an uncertain outcome nothing happens until a poll
 * has succeeded, and a poll adopts every job of the pool, including one whose id was never recorded.
 */
export class PoolAllocator {
  readonly state: AllocatorState
  /** why the last poll failed */
  outage: string | undefined
  readonly #settings: Pick<PoolSettings, 'maxWorkers' | 'idleTimeoutMs'>
  /** their end is no failure */
  readonly #cancelled = new Set<string>()
  readonly #reconnectsUntil: number
  #wanted = 0
  #mustPoll = true
  #polledAt = -Infinity
  #changedAt: number
  #retryAt = 0
  #timeouts = 0
  /** `inDoubtUntil` before the current submission */
  #earlierDoubt: number | undefined
  #shortSince: number | undefined
  #surplusSince: number | undefined

  constructor(settings: Pick<PoolSettings, 'maxWorkers' | 'idleTimeoutMs'>, state: AllocatorState, now: number) {
    this.#settings = settings
    this.state = state
    this.#changedAt = now
    // workers that are reconnecting after a restart are neither replaced nor timed out
    this.#reconnectsUntil = now + RECONNECT_GRACE_MS
    for (const allocation of state.allocations) allocation.since = now
  }

  /** @param workers the connected ones, by allocation id */
  observe(wanted: number, workers: ReadonlyMap<string, AllocatedWorker>, now: number): void {
    const { state } = this
    this.#wanted = Math.min(wanted, this.#settings.maxWorkers)
    const isWorkWaiting = wanted > [...workers.values()].filter(({ isBusy }) => isBusy).length
    for (const allocation of state.allocations) {
      const worker = workers.get(allocation.id)
      if (worker === undefined) {
        if (allocation.state === 'connected') this.#move(allocation, 'left', now)
        continue
      }
      this.#move(allocation, 'connected', now)
      state.size = worker.size ?? state.size
      if (allocation.hasWorked === true) continue
      allocation.wasSpare = !worker.isBusy && !isWorkWaiting
      allocation.hasWorked = worker.hasWorked
      if (worker.hasWorked) this.#succeeded('failedAllocations')
    }
    const reconnecting = now < this.#reconnectsUntil ? this.#allocationsIn('left').length : 0
    this.#shortSince = this.#missing > reconnecting ? (this.#shortSince ?? now) : undefined
    this.#surplusSince = this.#missing < 0 ? (this.#surplusSince ?? now) : undefined
  }

  next(now: number): AllocatorAction | undefined {
    const { state } = this
    const mayHaveJobs = this.#mustPoll || state.allocations.length > 0 || state.inDoubtUntil !== undefined
    const action = this.#mustPoll ? undefined : (this.#cancellation(now) ?? this.#submission(now))
    if (action !== undefined) return action
    if (!mayHaveJobs) return state.status === 'removing' ? { kind: 'delete-pool' } : undefined
    const interval = Math.min(MAX_POLL_MS, Math.max(MIN_POLL_MS, (now - this.#changedAt) / 2))
    return now - this.#polledAt >= interval ? { kind: 'poll' } : undefined
  }

  /** Returns at most one failure, for `allocationFailed`: allocations that fail together usually share a cause. */
  polled(queue: readonly QueueEntry[], now: number): AllocationFailure | undefined {
    const { state } = this
    this.#polledAt = now
    this.#mustPoll = false
    this.outage = undefined
    if (now >= (state.inDoubtUntil ?? Infinity)) delete state.inDoubtUntil
    const ended = new Map(state.allocations.map(allocation => [allocation.id, allocation]))
    // why a job ended is known only after its epilog, which can hang on a dead node
    const awaitsEnd = (id: string): boolean =>
      state.status !== 'removing' &&
      (ended.get(id)?.state === 'connected' || now - (ended.get(id)?.since ?? -Infinity) < JOIN_TIMEOUT_MS)
    state.allocations = queue
      .filter(({ id, phase }) => (phase === 'ending' ? awaitsEnd(id) : phase !== 'ended'))
      .map(({ id, phase, detail }) => {
        const allocation: PoolAllocation = ended.get(id) ?? { id, state: 'queued', since: now }
        ended.delete(id)
        this.#cancelled.delete(id)
        if (allocation.state !== 'queued') return allocation
        if (phase !== 'queued') this.#move(allocation, 'starting', now)
        else allocation.reason = detail
        return allocation
      })
      .sort((a, b) => Number(a.id) - Number(b.id))
    const failures = [...ended.values()].flatMap(({ id, state: last, hasWorked, wasSpare }) => {
      const detail = queue.find(entry => entry.id === id)?.detail
      if (this.#cancelled.delete(id) || hasWorked === true || wasSpare === true || detail === 'PREEMPTED') return []
      const hasJoined = last === 'connected' || last === 'left'
      if (hasJoined && detail === 'CANCELLED') return []
      const missed = hasJoined ? 'finished a task' : 'joined'
      return { id, cause: `ended${detail === undefined ? '' : ` (${detail})`} before its worker ${missed}` }
    })
    return failures[0]
  }

  /** An outage is not the pool's fault, so it never pauses it. */
  pollFailed(message: string, now: number): void {
    this.#polledAt = now
    this.#mustPoll = true
    this.outage = message
  }

  submitted(id: string, now: number): void {
    this.state.allocations.push({ id, state: 'queued', since: now })
    this.#settleSubmission()
    this.#timeouts = 0
    this.#succeeded('failedSubmissions')
  }

  submissionRejected(message: string, now: number): void {
    this.#settleSubmission()
    // with other allocations alive, this is usually a per-user job limit
    this.#failed(
      'failedSubmissions',
      this.state.allocations.length > 0 ? Infinity : MAX_FAILED_SUBMISSIONS,
      message,
      now
    )
  }

  /** The controller did not answer, and may have accepted the job all the same. */
  submissionInDoubt(message: string, now: number): void {
    this.pollFailed(message, now)
    if (this.state.status === 'active') this.state.lastError = message
    this.#retryAt = now + backoff(RETRY, ++this.#timeouts, 0.5)
  }

  allocationFailed(message: string, now: number): void {
    this.#failed('failedAllocations', MAX_FAILED_ALLOCATIONS, message, now)
  }

  pause(message: string): void {
    if (this.state.status !== 'active') return
    this.state.status = 'paused'
    this.state.lastError = message
  }

  resume(): void {
    Object.assign(this.state, { status: 'active', failedSubmissions: 0, failedAllocations: 0 })
    delete this.state.lastError
    delete this.state.size
    this.#retryAt = 0
  }

  /** The next actions follow without delay, because the owner is waiting. */
  remove(now: number): void {
    this.#changedAt = now
    this.state.status = 'removing'
    this.#mustPoll = false
    this.#polledAt = -Infinity
  }

  /** Negative if there are too many. */
  get #missing(): number {
    return this.#wanted - this.#allocationsIn('queued', 'starting', 'connected').length
  }

  #allocationsIn(...states: readonly PoolAllocation['state'][]): PoolAllocation[] {
    return this.state.allocations.filter(({ state }) => states.includes(state))
  }

  /** Connected workers are never cancelled: they exit when idle, which cannot race with a new task. */
  #cancellation(now: number): AllocatorAction | undefined {
    const { status, allocations } = this.state
    const stuck = this.#allocationsIn('starting', 'left').filter(({ since }) => now - since >= JOIN_TIMEOUT_MS)
    const isSurplusDue =
      now - (this.#surplusSince ?? now) >= Math.min(SCALE_DOWN_DELAY_MS, this.#settings.idleTimeoutMs)
    const surplus = isSurplusDue && this.#missing < 0 ? this.#allocationsIn('queued').slice(this.#missing) : []
    if ((status === 'removing' ? allocations.length : stuck.length + surplus.length) === 0) return undefined
    this.#mustPoll = true
    if (status === 'removing') return { kind: 'cancel-all' }
    if (stuck.length > 0) return { kind: 'cancel', ids: stuck.map(({ id }) => id), onlyIfQueued: false }
    this.#changedAt = now
    for (const { id } of surplus) this.#cancelled.add(id)
    return { kind: 'cancel', ids: surplus.map(({ id }) => id), onlyIfQueued: true }
  }

  #submission(now: number): AllocatorAction | undefined {
    const { state } = this
    if (state.status !== 'active' || now < this.#retryAt || now - (this.#shortSince ?? now) < SCALE_UP_DELAY_MS) return
    if (this.#missing <= 0 || state.allocations.length >= this.#settings.maxWorkers) return
    // one allocation goes first while the size of a worker is unknown, or the last one failed
    const isProbing = state.size === undefined || state.failedAllocations > 0
    const backlog = isProbing ? 1 : Math.max(MIN_BACKLOG, this.#allocationsIn('connected').length)
    if (this.#allocationsIn('queued', 'starting').length >= backlog) return
    this.#earlierDoubt = state.inDoubtUntil
    state.inDoubtUntil = now + IN_DOUBT_MS
    this.#changedAt = now
    return { kind: 'submit' }
  }

  #settleSubmission(): void {
    this.state.inDoubtUntil = this.#earlierDoubt
  }

  #move(allocation: PoolAllocation, state: PoolAllocation['state'], now: number): void {
    if (allocation.state === state) return
    Object.assign(allocation, { state, since: now })
    delete allocation.reason
    if (state !== 'connected') this.#changedAt = now
  }

  #succeeded(counter: FailureCounter): void {
    const { state } = this
    if (state.status !== 'active') return
    state[counter] = 0
    if (state.failedSubmissions + state.failedAllocations === 0) delete state.lastError
  }

  #failed(counter: FailureCounter, limit: number, message: string, now: number): void {
    const { state } = this
    if (state.status !== 'active') return
    state.lastError = message
    this.#retryAt = now + backoff(RETRY, ++state[counter], 0.5)
    if (state[counter] >= limit) this.pause(message)
  }
}
