import { setImmediate, setTimeout } from 'node:timers/promises'
import { Limiter } from '../limits/limiter.ts'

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

/** Texts up to this length are parsed at once. */
const SHORT_TEXT = 16 * 1024
const parsing = new Limiter(1)

/**
 * To be called just before a library parses a text of others, in one piece and in this thread. Many long ones that come
 * together would stop the process for the sum of their times: so they take turns, and each is followed by a rest that
 * is as long.
 * @throws the reason of the signal, where it aborts first
 */
export async function turnToParse(length: number, signal = new AbortController().signal): Promise<void> {
  if (length <= SHORT_TEXT) return
  const release = await parsing.acquire({ signal })
  if (release === undefined) throw signal.reason
  const start = performance.now()
  // by then the caller has parsed
  void setImmediate().then(async () => {
    await rest(performance.now() - start)
    release()
  })
}
