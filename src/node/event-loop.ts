import { asNightshiftError } from '../model/errors.ts'
import { LIMITS } from '../model/limits.ts'
import type { Store, Write } from '../model/services.ts'
import type { Logger } from '../util/logger.ts'

/** Events taken into one turn, and so into one synced batch, at most. */
const TURN_EVENTS = 512
/**
 * A turn that has so many events takes no more after this time, milliseconds: everything else that the node does waits
 * for it. A write for only a few would cost more than it gains.
 */
const LONG_TURN = { events: 32, ms: 8 }
/** Beyond so many events that wait, nothing more is read from peers until they were taken. */
const MOST_WAITING = LIMITS.queuedEvents
/** The same for the frames that they came in, bytes: a single message can take megabytes. */
const MOST_WAITING_BYTES = LIMITS.queuedFrameBytes

/** A write that takes longer waits for disk space or files, which may be for days. Milliseconds. */
const HELD_UP_MS = 10_000

/** A turn is decided in memory, then written to disk; only then its messages are sent. */
type TurnPhase = 'decided' | 'written' | 'sent'

/** Lets a test cluster break a node after any phase of a turn: it may throw, or end the process. */
export type TurnHook = (
  events: readonly { readonly kind: string; readonly message?: object }[],
  turn: {
    readonly sends: readonly { readonly message: object }[]
    readonly effects: readonly { readonly kind: string }[]
  },
  phase: TurnPhase
) => void

/** What a deterministic core gives the loop: one turn object per moment, filled by events. */
interface LoopCore<E, T extends { writes: () => Write[] }> {
  readonly begin: (now: number) => T
  /**
   * Throws only to refuse a request; then the turn is as if the event never came. NS_E_LEDGER of an event that is no
   * request is fatal.
   */
  readonly handle: (turn: T, event: E) => void
  readonly finish: (turn: T) => void
  /** Carries out messages and effects, after the turn's writes are on disk. Must not throw. */
  readonly runEffects: (turn: T) => void | Promise<void>
  /** see `TurnHook` */
  readonly onTurn?: (events: readonly E[], turn: T, phase: TurnPhase) => void
}

interface Queued<E> {
  readonly event: E
  readonly done?: { readonly resolve: () => void; readonly reject: (error: Error) => void }
  /** told when it leaves the queue */
  readonly waiting: (() => void)[]
}

/**
 * Takes events in order and lets the core decide. It writes the decisions of a turn in one synced batch, and only then
 * sends messages. Events that come while a batch is being written share the next turn.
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

  /** Hands an event in; a refusal is logged. */
  post(event: E): void {
    if (this.#closed !== undefined) return
    this.#queue.push({ event, waiting: [] })
    this.#wake()
  }

  /** Whether a write waits for long, so that no event is taken. */
  get isHeldUp(): boolean {
    return performance.now() - this.#writingSince >= HELD_UP_MS
  }

  /** Hands in an event that comes again and again, but not while a write is held up: they would fill the memory. */
  remind(event: E): void {
    if (!this.isHeldUp) this.post(event)
  }

  /** Hands a request in; resolves when what it decided is on disk, rejects when it was refused. */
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
   * Resolves at once while few events wait, else when those that wait now have been taken. To be awaited before more is
   * read from a peer: one that sends faster than events are taken would fill the memory, and keep all others waiting.
   * @param bytes of the frame that the last events came in
   */
  async room(bytes = 0): Promise<void> {
    const last = this.#queue.at(-1)
    if (last === undefined) return
    this.#waitingBytes += bytes
    if (bytes > 0) last.waiting.push(() => (this.#waitingBytes -= bytes))
    if (this.#queue.length <= MOST_WAITING && this.#waitingBytes <= MOST_WAITING_BYTES) return
    await new Promise<void>(resolve => last.waiting.push(resolve))
  }

  /** Resolves when everything decided so far is on disk. */
  async flushed(): Promise<void> {
    await this.#writing
  }

  /** Resolves when the events that wait now are decided too, and all that is on disk. */
  async caughtUp(): Promise<void> {
    const last = this.#queue.at(-1)
    if (last !== undefined) await new Promise<void>(resolve => last.waiting.push(resolve))
    if (this.#closed !== undefined) throw this.#closed
    await this.#writing
  }

  /** Ends the loop for something found outside of a turn: the turn in progress is its last, and the node is told. */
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
    this.#running ??= new Promise<void>(resolve => setImmediate(resolve))
      .then(async () => await this.#drain())
      .catch((error: unknown) => this.#fail(asNightshiftError(error)))
      .finally(() => {
        this.#running = undefined
        if (this.#queue.length > 0 && this.#closed === undefined) this.#wake()
      })
  }

  async #drain(): Promise<void> {
    while (this.#queue.length > 0 && this.#closed === undefined) {
      const queued = this.#queue.splice(0, TURN_EVENTS)
      try {
        await this.#turn(queued)
      } catch (error) {
        this.#queue.unshift(...queued)
        throw error
      }
      // a turn that writes nothing has waited for nothing
      if (this.#queue.length > 0) await new Promise(resolve => setImmediate(resolve))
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
      for (const tell of entry.waiting) tell()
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
      // this event is no command that could be refused: the ledger does not fit the decisions
      if (done === undefined && refused.code === 'NS_E_LEDGER') throw refused
      if (done === undefined) this.#log.error({ code: refused.code, err: refused }, 'an event was refused')
      else done.reject(refused)
      return false
    }
  }

  /** A batch that cannot be written is fatal: no message may tell a decision that a crash would undo. */
  #fail(error: Error): void {
    this.#closed = error
    this.#refuseAll(error)
    this.#onFatal(error)
  }

  #refuseAll(why: Error): void {
    for (const { done, waiting } of this.#queue) {
      done?.reject(why)
      for (const tell of waiting) tell()
    }
    this.#queue = []
  }
}
