import type { Executor, Task, TaskIo, TaskOutcome } from '../model/task.ts'

/** Sandboxes that are kept ready take up to 250 MiB each. Without a task for this long they end, milliseconds. */
export const SANDBOX_IDLE_MS = 60_000

/**
 * An executor that keeps no sandbox ready until a task comes or is expected, and none after a while without tasks.
 */
export class RestingExecutor implements Executor {
  readonly platform: Executor['platform']
  readonly isolation: Executor['isolation']
  readonly #inner: Executor
  readonly #idleMs: number
  readonly #onError: (error: unknown) => void
  #running = 0
  /** by the machine's owner */
  #isToldToRest = false
  #isResting = true
  #isClosed = false
  #timer: NodeJS.Timeout | undefined

  /** @param inner at rest */
  constructor(inner: Executor, onError: (error: unknown) => void, idleMs = SANDBOX_IDLE_MS) {
    this.platform = inner.platform
    this.isolation = inner.isolation
    this.#inner = inner
    this.#idleMs = idleMs
    this.#onError = onError
  }

  async selfTest(signal: AbortSignal): Promise<void> {
    await this.#inner.selfTest(signal)
  }

  async run(task: Task, io: TaskIo): Promise<TaskOutcome> {
    clearTimeout(this.#timer)
    this.#running++
    try {
      if (this.#isResting && !this.#isToldToRest) await this.#rest(false).catch(this.#onError)
      return await this.#inner.run(task, io)
    } finally {
      if (--this.#running === 0) this.#restLater()
    }
  }

  async expectTask(appHash: string): Promise<void> {
    // while tasks run, a start would take processor time from them
    if (this.#running > 0 || this.#isToldToRest || this.#isClosed) return
    // only tasks put the rest off: a stranger's announcements would keep all sandboxes in memory
    if (this.#isResting) this.#restLater()
    await this.#rest(false)
    if (!this.#isResting) await this.#inner.expectTask?.(appHash)
  }

  /** For the machine's owner: until it may work again, no sandbox is made ready. */
  async setResting(resting: boolean): Promise<void> {
    // less may be lent than before
    if (this.#isToldToRest === resting) return this.#isResting ? undefined : await this.#inner.setResting?.(false)
    this.#isToldToRest = resting
    clearTimeout(this.#timer)
    if (!resting && this.#running === 0) this.#restLater()
    this.#isResting = resting
    await this.#inner.setResting?.(resting)
  }

  async close(): Promise<void> {
    this.#isClosed = true
    clearTimeout(this.#timer)
    await this.#inner.close()
  }

  #restLater(): void {
    clearTimeout(this.#timer)
    if (this.#isClosed) return
    this.#timer = setTimeout(() => {
      this.#rest(true).catch(this.#onError)
    }, this.#idleMs).unref()
  }

  async #rest(resting: boolean): Promise<void> {
    if (this.#isResting === resting) return
    this.#isResting = resting
    await this.#inner.setResting?.(resting)
  }
}
