/**
 * Callers that wait for something scarce. Each time some of it is given back, they try again in the order they came.
 */
export class WaitingLine {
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

  /** To be called whenever something was given back. */
  next(): void {
    for (const tryAgain of [...this.#waiting]) tryAgain()
  }
}

/** A fixed number of places. */
export class Slots {
  #free: number
  readonly #line = new WaitingLine()

  constructor(count: number) {
    this.#free = count
  }

  /** Resolves with true once a place is free, with false when `signal` aborts first. */
  async acquire(signal: AbortSignal): Promise<boolean> {
    const taken = await this.#line.wait(() => {
      if (this.#free === 0) return undefined
      this.#free--
      return true
    }, signal)
    return taken === true
  }

  release(): void {
    this.#free++
    this.#line.next()
  }
}

/** One turn at a time for each name. */
export class Turns {
  readonly #taken = new Set<string>()
  readonly #waiting = new Map<string, number>()
  readonly #line = new WaitingLine()

  /** Resolves with what ends the turn, or with undefined when `signal` aborts first. */
  async take(name: string, signal: AbortSignal): Promise<(() => void) | undefined> {
    this.#count(name, 1)
    const endTurn = await this.#line.wait(() => {
      if (this.#taken.has(name)) return undefined
      this.#taken.add(name)
      return () => {
        this.#taken.delete(name)
        this.#line.next()
      }
    }, signal)
    this.#count(name, -1)
    return endTurn
  }

  /** How many wait for a turn of this name. */
  waiting(name: string): number {
    return this.#waiting.get(name) ?? 0
  }

  #count(name: string, change: number): void {
    this.#waiting.set(name, this.waiting(name) + change)
    if (this.waiting(name) === 0) this.#waiting.delete(name)
  }
}
