import { WaitQueue } from './wait-queue.ts'

/** A single-flight load. Each waiter can abort independently; the load is cancelled when none remain. */
export class SharedLoad<T> {
  readonly #abort = new AbortController()
  readonly #loading: Promise<T>
  /** `Promise.race` would leak each aborted waiter until the load ends, which a peer can delay indefinitely. */
  readonly #waiters = new WaitQueue()
  #waiting = 0
  #isDone = false
  /** resolves when the load settles */
  readonly ended: Promise<void>

  constructor(load: (signal: AbortSignal) => Promise<T>) {
    this.#loading = load(this.#abort.signal).finally(() => {
      this.#isDone = true
      this.#waiters.notifyAll()
    })
    this.ended = this.#loading.then(
      () => undefined,
      () => undefined
    )
  }

  /** Whether the load was cancelled because all waiters left. */
  get abandoned(): boolean {
    return this.#abort.signal.aborted
  }

  /** Resolves with what was loaded. Rejects as the load does, or with the signal's reason. */
  async wait(signal: AbortSignal): Promise<T> {
    this.#waiting++
    try {
      await this.#waiters.wait(() => this.#isDone || undefined, signal)
      signal.throwIfAborted()
      return await this.#loading
    } finally {
      this.#waiting--
      if (this.#waiting === 0 && !this.#isDone) this.#abort.abort(signal.reason)
    }
  }
}
