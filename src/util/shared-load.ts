import { WaitingLine } from './waiting-line.ts'

/**
 * One load that several wait for. One that gives up stops only its own waiting; the load ends when none waits any
 * more.
 */
export class SharedLoad<T> {
  readonly #abort = new AbortController()
  readonly #loading: Promise<T>
  /** a race would keep something of each who has left until the load ends, which a stranger can put off for good */
  readonly #line = new WaitingLine()
  #waiting = 0
  #isDone = false
  /** resolves when nothing is loaded any more, whatever came of it */
  readonly ended: Promise<void>

  constructor(load: (signal: AbortSignal) => Promise<T>) {
    this.#loading = load(this.#abort.signal).finally(() => {
      this.#isDone = true
      this.#line.next()
    })
    this.ended = this.#loading.then(
      () => undefined,
      () => undefined
    )
  }

  /** True once all tasks have stopped waiting: this load brings no result. */
  get abandoned(): boolean {
    return this.#abort.signal.aborted
  }

  /** Resolves with what was loaded. Rejects as the load does, or with the signal's reason. */
  async wait(signal: AbortSignal): Promise<T> {
    this.#waiting++
    try {
      await this.#line.wait(() => this.#isDone || undefined, signal)
      signal.throwIfAborted()
      return await this.#loading
    } finally {
      this.#waiting--
      if (this.#waiting === 0 && !this.#isDone) this.#abort.abort(signal.reason)
    }
  }
}
