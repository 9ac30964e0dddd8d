import { soon } from '#timers'
import { asNightshiftError } from '../model/errors.ts'
import { LIMITS } from '../model/limits.ts'
import type { Store, Write } from '../model/services.ts'
import type { Logger } from '../util/logger.ts'

/** Maximum events per turn, and so per synced batch. */
const MAX_TURN_EVENTS = 512
/**
 * A turn stops taking events once both thresholds are reached, because it blocks the rest of the node. The event
 * minimum amortizes the write.
 */
const LONG_TURN = { events: 32, ms: 8 }
/** Backpressure threshold: reading from peers pauses above this many queued events. */
const MAX_QUEUED_EVENTS = LIMITS.queuedEvents
/** The same threshold in frame bytes, since one message can be megabytes. */
const MAX_QUEUED_BYTES = LIMITS.queuedFrameBytes

/** A slower write is assumed to be waiting for disk space or file descriptors, possibly for days. */
const WRITE_STALL_MS = 10_000

/** A turn is decided in memory, then written to disk, and only then are its messages sent. */
type TurnPhase = 'decided' | 'written' | 'sent'

/** Fault injection hook, called after each phase of a turn. May throw or exit the process. */
export type TurnHook = (
  events: readonly { readonly kind: string; readonly message?: object }[],
  turn: {
    readonly sends: readonly { readonly message: object }[]
    readonly effects: readonly { readonly kind: string }[]
  },
  phase: TurnPhase
) => void

/** The deterministic core that the loop drives. */
interface LoopCore<E, T extends { writes: () => Write[] }> {
  readonly begin: (now: number) => T
  /** Throws only to reject a request, leaving the turn unchanged. NS_E_LEDGER from any other event is fatal. */
  readonly handle: (turn: T, event: E) => void
  readonly finish: (turn: T) => void
  /** Sends messages and runs effects once the turn's writes are durable. Must not throw. */
  readonly runEffects: (turn: T) => void | Promise<void>
  /** see `TurnHook` */
  readonly onTurn?: (events: readonly E[], turn: T, phase: TurnPhase) => void
}

interface Queued<E> {
  readonly event: E
  readonly done?: { readonly resolve: () => void; readonly reject: (error: Error) => void }
  /** called when the event is dequeued */
  readonly waiting: (() => void)[]
}

/**
 * Feeds events to the core in order, writes each turn in one synced batch, then sends its messages. Events that arrive
 * during a write share the next turn (group commit).
 */
export class EventLoop<E, T extends { writes: () => Write[] }> {
  readonly #core: LoopCore<E, T>
  readonly #store: Store
  readonly #now: () => number
  readonly #log: Logger
  readonly #onFatal: (error: Error) => void
  #queue: Queued<E>[] = []
  #waitingBytes = 0
  #running: Promise<void> | undefined
  #writing: Promise<void> = Promise.resolve()
  #writingSince = Infinity
  #closed: Error | undefined

  constructor(options: {
    core: LoopCore<E, T>
    store: Store
    now: () => number
    log: Logger
    onFatal: (error: Error) => void
  }) {
    this.#core = options.core
    this.#store = options.store
    this.#now = options.now
    this.#log = options.log
    this.#onFatal = options.onFatal
  }

  /** Enqueues an event. A rejection is only logged. */
  post(event: E): void {
    if (this.#closed !== undefined) return
    this.#queue.push({ event, waiting: [] })
    this.#wake()
  }

  /** Whether a stalled write is blocking the loop. */
  get isHeldUp(): boolean {
    return performance.now() - this.#writingSince >= WRITE_STALL_MS
  }

  /** Enqueues a periodic event. Dropped while a write is stalled, to bound memory. */
  postPeriodic(event: E): void {
    if (!this.isHeldUp) this.post(event)
  }

  /** Enqueues a request. Resolves once its outcome is durable; rejects if it is refused. */
  async request(event: E): Promise<void> {
    await new Promise<void>((resolve, reject) => {
      if (this.#closed !== undefined) {
        reject(this.#closed)
        return
      }
      this.#queue.push({ event, done: { resolve, reject }, waiting: [] })
      this.#wake()
    })
  }

  /**
   * Backpressure: await before reading more from a peer, so that a fast sender cannot exhaust memory or starve others.
   * If the queue is over its limits, resolves once the events now queued are dequeued.
   * @param bytes size of the frame that carried the latest events
   */
  async waitForCapacity(bytes = 0): Promise<void> {
    const last = this.#queue.at(-1)
    if (last === undefined) return
    this.#waitingBytes += bytes
    if (bytes > 0) last.waiting.push(() => (this.#waitingBytes -= bytes))
    if (this.#queue.length <= MAX_QUEUED_EVENTS && this.#waitingBytes <= MAX_QUEUED_BYTES) return
    await new Promise<void>(resolve => last.waiting.push(resolve))
  }

  /** Resolves when everything decided so far is on disk. */
  async flushed(): Promise<void> {
    await this.#writing
  }

  /** Resolves once all currently queued events are processed and durable. */
  async caughtUp(): Promise<void> {
    const last = this.#queue.at(-1)
    if (last !== undefined) await new Promise<void>(resolve => last.waiting.push(resolve))
    if (this.#closed !== undefined) throw this.#closed
    await this.#writing
  }

  /** Stops the loop after the current turn and reports a fatal error detected outside it. */
  fail(error: Error): void {
    if (this.#closed === undefined) this.#fail(error)
  }

  /** Finishes the turn in progress and takes no more events. */
  async close(): Promise<void> {
    this.#closed ??= asNightshiftError(new Error('the node is shutting down'), 'NS_E_ABORTED')
    await this.#running
    this.#refuseAll(this.#closed)
  }

  #wake(): void {
    this.#running ??= new Promise<void>(resolve => soon(resolve))
      .then(async () => await this.#drain())
      .catch((error: unknown) => this.#fail(asNightshiftError(error)))
      .finally(() => {
        this.#running = undefined
        if (this.#queue.length > 0 && this.#closed === undefined) this.#wake()
      })
  }

  async #drain(): Promise<void> {
    while (this.#queue.length > 0 && this.#closed === undefined) {
      const queued = this.#queue.splice(0, MAX_TURN_EVENTS)
      try {
        await this.#turn(queued)
      } catch (error) {
        this.#queue.unshift(...queued)
        throw error
      }
      // yield explicitly: a turn without writes never waits for I/O
      if (this.#queue.length > 0) await new Promise<void>(resolve => soon(resolve))
    }
  }

  async #turn(queued: Queued<E>[]): Promise<void> {
    const turn = this.#core.begin(this.#now())
    const end = performance.now() + LONG_TURN.ms
    let taken = 0
    const accepted: Queued<E>[] = []
    for (const entry of queued) {
      if (taken >= LONG_TURN.events && performance.now() > end) break
      taken++
      for (const notify of entry.waiting) notify()
      if (this.#apply(turn, entry)) accepted.push(entry)
    }
    this.#queue.unshift(...queued.splice(taken))
    this.#core.finish(turn)
    const { onTurn } = this.#core
    const events = onTurn === undefined ? [] : accepted.map(({ event }) => event)
    onTurn?.(events, turn, 'decided')
    const writes = turn.writes()
    if (writes.length > 0) {
      this.#writing = this.#store.batch(writes)
      this.#writingSince = performance.now()
      await this.#writing
      this.#writingSince = Infinity
    }
    onTurn?.(events, turn, 'written')
    for (const { done } of accepted) done?.resolve()
    await this.#core.runEffects(turn)
    onTurn?.(events, turn, 'sent')
  }

  #apply(turn: T, { event, done }: Queued<E>): boolean {
    try {
      this.#core.handle(turn, event)
      return true
    } catch (error) {
      const refused = asNightshiftError(error)
      // not a refusable request, so the ledger and the core's state have diverged
      if (done === undefined && refused.code === 'NS_E_LEDGER') throw refused
      if (done === undefined) this.#log.error({ code: refused.code, err: refused }, 'an event was refused')
      else done.reject(refused)
      return false
    }
  }

  /** A failed write is fatal: no message may announce a decision that a crash would undo. */
  #fail(error: Error): void {
    this.#closed = error
    this.#refuseAll(error)
    this.#onFatal(error)
  }

  #refuseAll(why: Error): void {
    for (const { done, waiting } of this.#queue) {
      done?.reject(why)
      for (const notify of waiting) notify()
    }
    this.#queue = []
  }
}
