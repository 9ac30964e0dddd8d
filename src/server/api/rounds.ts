import { setTimeout as delay } from 'node:timers/promises'

/** Time between two rounds of news, milliseconds; each reader adds one, so that many of them cost little. */
const ROUND_MS = 500
/** Shortest time between two rounds, for readers that cannot wait. */
const HASTE_MS = 100

/** One who reads what happens. */
export interface Reader {
  /** what came since it was last asked */
  readonly take: () => Uint8Array | undefined
  /** it shows nothing before its first news, which comes soon */
  readonly isNew?: boolean
}

/** Prepares the news of a round, which each reader then takes. Called a last time when no reader is left. */
type Tell<R> = (changed: readonly string[], readers: readonly R[]) => Promise<void> | void

interface Changes {
  readonly onChange: (listener: (id: string) => void) => () => void
}

interface Seat {
  wake: () => void
  /** why there is no more news */
  error?: unknown
}

/**
 * Looks in rounds at the jobs that changed, and wakes the readers: what a round costs is paid once, not for each of
 * them. It listens to the coordinator only while there is a reader.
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

  /** What happens, until the signal aborts. */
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
