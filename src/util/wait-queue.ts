/** A condition variable: on each notification, waiters retry in FIFO order. */
export class WaitQueue {
  readonly #waiting = new Set<() => void>()

  /** Resolves with the first result of `take` that is not undefined, or with undefined when `signal` aborts first. */
  async wait<T>(take: () => T | undefined, signal: AbortSignal): Promise<T | undefined> {
    if (signal.aborted) return undefined
    const taken = take()
    if (taken !== undefined) return taken
    return await new Promise(resolve => {
      const leave = (result: T | undefined): void => {
        this.#waiting.delete(tryAgain)
        signal.removeEventListener('abort', onAbort)
        resolve(result)
      }
      const tryAgain = (): void => {
        const taken = take()
        if (taken !== undefined) leave(taken)
      }
      const onAbort = (): void => leave(undefined)
      signal.addEventListener('abort', onAbort, { once: true })
      this.#waiting.add(tryAgain)
    })
  }

  /** Call whenever the resource is released. */
  notifyAll(): void {
    for (const tryAgain of [...this.#waiting]) tryAgain()
  }
}
