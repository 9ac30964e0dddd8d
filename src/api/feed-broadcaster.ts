import { setTimeout as delay } from 'node:timers/promises'

/** Interval between rounds. Each reader adds 1 ms, which bounds the cost of many readers. */
const ROUND_MS = 500
/** Minimum interval, used when a new reader is waiting. */
const MIN_ROUND_MS = 100

export interface Reader {
  /** returns the updates since the last call */
  readonly take: () => Uint8Array | undefined
  /** still needs its initial snapshot, so the next round starts early */
  readonly isNew?: boolean
}

/** Prepares a round's updates for the readers. Called once more after the last reader leaves. */
type Publish<R> = (changed: readonly string[], readers: readonly R[]) => Promise<void> | void

interface Changes {
  readonly onChange: (listener: (id: string) => void) => () => void
}

interface Subscription {
  wake: () => void
  /** why the feed ended */
  error?: unknown
}

/**
 * Batches job changes into rounds and wakes the readers, which share each round's cost. Subscribes to the coordinator
 * only while there are readers.
 */
export class FeedBroadcaster<R extends Reader> {
  readonly #jobs: Changes
  readonly #publish: Publish<R>
  readonly #subscriptions = new Map<R, Subscription>()
  #isListening = false
  #pause = new AbortController()

  constructor(jobs: Changes, publish: Publish<R>) {
    this.#jobs = jobs
    this.#publish = publish
  }

  /** Yields updates until the signal aborts. */
  async *read(reader: R, signal: AbortSignal): AsyncGenerator<Uint8Array> {
    const subscription: Subscription = { wake: () => undefined }
    signal.addEventListener('abort', () => subscription.wake())
    this.#subscriptions.set(reader, subscription)
    if (reader.isNew === true) this.#pause.abort()
    if (!this.#isListening) void this.#listen()
    try {
      while (!signal.aborted) {
        if (subscription.error !== undefined) throw subscription.error
        const update = reader.take()
        if (update !== undefined) yield update
        else
          await new Promise<void>(resolve => {
            subscription.wake = resolve
          })
      }
    } finally {
      this.#subscriptions.delete(reader)
      if (this.#subscriptions.size === 0) this.#pause.abort()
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
        await this.#publish(ids, [...this.#subscriptions.keys()])
        for (const subscription of this.#subscriptions.values()) subscription.wake()
        if (this.#subscriptions.size === 0) return
        await delay(MIN_ROUND_MS)
        await delay(ROUND_MS - MIN_ROUND_MS + this.#subscriptions.size, undefined, {
          signal: this.#pause.signal
        }).catch(() => undefined)
      }
    } catch (error) {
      for (const subscription of this.#subscriptions.values()) {
        subscription.error = error
        subscription.wake()
      }
    } finally {
      stop()
      this.#isListening = false
    }
  }
}
