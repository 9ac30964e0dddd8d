import { delay, yieldToIo } from '#timers'
import { Limiter } from './limits/limiter.ts'

export async function rest(ms: number): Promise<void> {
  await delay(ms)
}

/** How long a loop may run before yielding. */
const SLICE_MS = 5

/**
 * Yields to the event loop periodically in a CPU-bound loop. Yielding on every iteration would make the loop wait for
 * all other work each time.
 */
export class TimeSlicer {
  #sliceStart = performance.now()
  /** loops that share an instance share its time slice */
  #pendingYield: Promise<void> | undefined

  /** Call on each iteration. */
  async yieldIfDue(): Promise<void> {
    if (performance.now() - this.#sliceStart < SLICE_MS) return
    this.#pendingYield ??= yieldToIo().then(() => {
      this.#pendingYield = undefined
      this.#sliceStart = performance.now()
    })
    await this.#pendingYield
  }
}

/** Texts up to this length need no permit. */
const SHORT_TEXT = 16 * 1024
const parsing = new Limiter(1)

/**
 * Call immediately before parsing untrusted text synchronously. Large parses are serialized, each followed by an
 * equally long pause, so that a burst cannot block the event loop for their total time.
 * @throws the signal's reason
 */
export async function acquireParsePermit(length: number, signal = new AbortController().signal): Promise<void> {
  if (length <= SHORT_TEXT) return
  const release = await parsing.acquire({ signal })
  if (release === undefined) throw signal.reason
  const start = performance.now()
  // The caller has finished parsing by the next turn.
  void yieldToIo().then(async () => {
    await rest(performance.now() - start)
    release()
  })
}
