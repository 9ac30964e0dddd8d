import type { CoordinatorIo } from '../io/coordinator-io.ts'

/** Change notifications of a job for one reader. A change that arrives while the reader is busy is latched. */
export class JobChangeSignal {
  readonly stop: () => void
  #hasChanged = false
  #wake: (() => void) | undefined

  /** @param signal counts as a change when it aborts */
  constructor(io: CoordinatorIo, jobId: string, signal: AbortSignal) {
    const onChange = (): void => this.notify()
    const stop = io.changes.add(jobId, onChange)
    signal.addEventListener('abort', onChange, { once: true })
    this.stop = () => {
      stop()
      signal.removeEventListener('abort', onChange)
    }
  }

  notify(): void {
    this.#hasChanged = true
    this.#wake?.()
  }

  async next(): Promise<void> {
    if (!this.#hasChanged)
      await new Promise<void>(resolve => {
        this.#wake = resolve
      })
    this.#hasChanged = false
    this.#wake = undefined
  }
}
