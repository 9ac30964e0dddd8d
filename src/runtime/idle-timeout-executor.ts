import type { Executor, Task, TaskIo, TaskOutcome } from '../model/task.ts'

/** Idle timeout for prestarted sandboxes, which take up to 250 MiB each. */
export const SANDBOX_IDLE_MS = 60_000

/** Keeps an executor resting (no prestarted sandboxes) until a task is expected, and again after an idle timeout. */
export class IdleTimeoutExecutor implements Executor {
  readonly platform: Executor['platform']
  readonly isolation: Executor['isolation']
  readonly #inner: Executor
  readonly #idleMs: number
  readonly #onError: (error: unknown) => void
  #running = 0
  #isPausedByOwner = false
  #isSuspended = true
  #isClosed = false
  #timer: NodeJS.Timeout | undefined

  /** @param inner must be resting */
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
      if (this.#isSuspended && !this.#isPausedByOwner) await this.#suspend(false).catch(this.#onError)
      return await this.#inner.run(task, io)
    } finally {
      if (--this.#running === 0) this.#startIdleTimer()
    }
  }

  async expectTask(appHash: string): Promise<void> {
    // prestarting would take CPU from running tasks
    if (this.#running > 0 || this.#isPausedByOwner || this.#isClosed) return
    // only tasks extend the timeout, or an untrusted peer's announcements could keep all sandboxes in memory
    if (this.#isSuspended) this.#startIdleTimer()
    await this.#suspend(false)
    if (!this.#isSuspended) await this.#inner.expectTask?.(appHash)
  }

  /** Pauses or resumes prestarting on behalf of the machine's owner. */
  async setSuspended(suspended: boolean): Promise<void> {
    // forward even if unchanged, because the number of slots may have dropped
    if (this.#isPausedByOwner === suspended)
      return this.#isSuspended ? undefined : await this.#inner.setSuspended?.(false)
    this.#isPausedByOwner = suspended
    clearTimeout(this.#timer)
    if (!suspended && this.#running === 0) this.#startIdleTimer()
    this.#isSuspended = suspended
    await this.#inner.setSuspended?.(suspended)
  }

  async close(): Promise<void> {
    this.#isClosed = true
    clearTimeout(this.#timer)
    await this.#inner.close()
  }

  #startIdleTimer(): void {
    clearTimeout(this.#timer)
    if (this.#isClosed) return
    this.#timer = setTimeout(() => {
      this.#suspend(true).catch(this.#onError)
    }, this.#idleMs).unref()
  }

  async #suspend(suspended: boolean): Promise<void> {
    if (this.#isSuspended === suspended) return
    this.#isSuspended = suspended
    await this.#inner.setSuspended?.(suspended)
  }
}
