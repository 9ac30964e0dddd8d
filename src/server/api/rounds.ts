import { setTimeout as delay } from 'node:timers/promises'

/** Interval between rounds. Each reader adds 1 ms, which bounds the cost of many readers. */
const ROUND_MS = 500
/** Minimum interval, used when a new reader is waiting. */
const HASTE_MS = 100

export interface Reader {
  /** returns the updates since the last call */
  readonly take: () => Uint8Array | undefined
  /** still needs its initial snapshot, so the next round starts early */
  readonly isNew?: boolean
}

/** Prepares a round's updates for the readers. Called once more after the last reader leaves. */
type Tell<R> = (changed: readonly string[], readers: readonly R[]) => Promise<void> | void

interface Changes {
  readonly onChange: (listener: (id: string) => void) => () => void
}

interface Seat {
  wake: () => void
  /** why the feed ended */
  error?: unknown
}

/**
 * Batches job changes into rounds and wakes the readers, which share each round's cost. Subscribes to the coordinator
 * only while there are readers.
 */
export class Rounds<R extends Reader> {
  readonly #jobs: Changes
  readonly #tell: Tell<R>
  readonly #seats = new Map<R, Seat>()
  #isListening = false
  #pause = new AbortController()

  constructor(jobs: Changes, tell: Tell<R>) {
    this.#jobs = jobs
    this.#tell = tell
  }

  /** Yields updates until the signal aborts. */
  async *read(reader: R, signal: AbortSignal): AsyncGenerator<Uint8Array> {
    const seat: Seat = { wake: () => undefined }
    signal.addEventListener('abort', () => seat.wake())
    this.#seats.set(reader, seat)
    if (reader.isNew === true) this.#pause.abort()
    if (!this.#isListening) void this.#listen()
    try {
      while (!signal.aborted) {
        if (seat.error !== undefined) throw seat.error
        const news = reader.take()
        if (news !== undefined) yield news
        else
          await new Promise<void>(resolve => {
            seat.wake = resolve
          })
      }
    } finally {
      this.#seats.delete(reader)
      if (this.#seats.size === 0) this.#pause.abort()
    }
  }

  async #listen(): Promise<void> {
    this.#isListening = true
    const changed = new Set<string>()
    const stop = this.#jobs.onChange(id => changed.add(id))
    try {
      for (;;) {
        this.#pause = new AbortController()
        const ids = [...changed]
        changed.clear()
        await this.#tell(ids, [...this.#seats.keys()])
        for (const seat of this.#seats.values()) seat.wake()
        if (this.#seats.size === 0) return
        await delay(HASTE_MS)
        await delay(ROUND_MS - HASTE_MS + this.#seats.size, undefined, { signal: this.#pause.signal }).catch(
          () => undefined
        )
      }
    } catch (error) {
      for (const seat of this.#seats.values()) {
        seat.error = error
        seat.wake()
      }
    } finally {
      stop()
      this.#isListening = false
    }
  }
}
