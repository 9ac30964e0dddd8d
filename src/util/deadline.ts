import { expectManyListeners, type IdleTimer, idleTimer } from '#timers'

/** Longer delays overflow and fire immediately. */
const MAX_TIMER_MS = 2 ** 31 - 1

/**
 * A signal that aborts with a `TimeoutError` after `ms`, or when a parent does. Avoids `AbortSignal.any`, which
 * leaks through a long-lived parent.
 */
export function deadline(ms: number, ...parents: readonly AbortSignal[]): AbortSignal {
  return new Watchdog(ms, timeoutError, ...parents).signal
}

/** An inactivity timeout that also aborts when a parent signal does. */
export class Watchdog {
  readonly #controller = new AbortController()
  readonly #parents: readonly AbortSignal[]
  /** The event loop holds the timer and the timer holds this object, so it cannot be collected before it fires. */
  readonly #timer: IdleTimer

  /**
   * @param ms maximum time without progress
   * @param why creates the timeout error
   */
  constructor(ms: number, why: () => Error, ...parents: readonly AbortSignal[]) {
    this.#parents = parents
    this.#timer = idleTimer(() => this.#abort(why()), Math.min(ms, MAX_TIMER_MS))
    if (parents.length > 0) expectManyListeners(...parents)
    const aborted = parents.find(parent => parent.aborted)
    if (aborted !== undefined) this.#abort(aborted.reason)
    else for (const parent of parents) parent.addEventListener('abort', this.#onParent)
  }

  get signal(): AbortSignal {
    return this.#controller.signal
  }

  /** Restarts the timeout. */
  readonly progress = (): void => {
    this.#timer.restart()
  }

  /** Cancels the watchdog without aborting its signal. */
  readonly close = (): void => {
    this.#timer.cancel()
    for (const parent of this.#parents) parent.removeEventListener('abort', this.#onParent)
  }

  readonly #onParent = (event: Event): void => this.#abort((event.target as AbortSignal).reason)

  #abort(reason: unknown): void {
    this.close()
    this.#controller.abort(reason)
  }
}

function timeoutError(): Error {
  return new DOMException('The operation was aborted due to timeout', 'TimeoutError')
}

/** Rejects as soon as `signal` aborts. The work behind `promise` still runs to its end. */
export async function abortable<T>(promise: Promise<T>, signal: AbortSignal): Promise<T> {
  let onAbort: () => void = () => undefined
  const aborted = new Promise<never>((_, reject) => {
    onAbort = () => reject(signal.reason as Error)
    signal.addEventListener('abort', onAbort, { once: true })
  })
  try {
    signal.throwIfAborted()
    return await Promise.race([promise, aborted])
  } finally {
    signal.removeEventListener('abort', onAbort)
    promise.catch(() => undefined)
  }
}

/** Resolves to `fallback` if `promise` has not settled after `ms`. */
export async function raceTimeout<T>(promise: Promise<T>, ms: number, fallback: T): Promise<T> {
  let timer: NodeJS.Timeout | undefined
  const timeout = new Promise<T>(resolve => {
    timer = setTimeout(resolve, ms, fallback)
  })
  return await Promise.race([promise, timeout]).finally(() => clearTimeout(timer))
}
