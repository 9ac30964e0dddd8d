import { setImmediate, setTimeout } from 'node:timers/promises'

/** Leaves the process to all other work for so many milliseconds. */
export async function rest(ms: number): Promise<void> {
  await setTimeout(ms)
}

/** Other work gets its turn after this time, milliseconds. */
const TURN_MS = 5

/**
 * Breaks in a long loop that waits for nothing itself: all other work of the process would stand still until its end. A
 * break for each step would be too many, as the loop then waits for all that the process does meanwhile.
 */
export class Breaks {
  #turnStart = performance.now()
  /** loops that share these breaks share their turns, too */
  #break: Promise<void> | undefined

  /** To be called at each step. */
  async take(): Promise<void> {
    if (performance.now() - this.#turnStart < TURN_MS) return
    this.#break ??= setImmediate().then(() => {
      this.#break = undefined
      this.#turnStart = performance.now()
    })
    await this.#break
  }
}
