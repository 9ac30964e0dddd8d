import { errorMessage } from '../model/errors.ts'
import type { Executor, Task, TaskIo, TaskOutcome } from '../model/task.ts'
import { abortable } from '../util/deadline.ts'
import { cancelledFailure, sandboxFailure, withoutRun } from './failures.ts'
import { type Backoff, backoff } from '../util/backoff.ts'

const RETRY: Backoff = { firstMs: 5000, maxMs: 600_000 }

interface LazyOptions extends Pick<Executor, 'platform' | 'isolation'> {
  /** Opens and self-tests the real executor. */
  readonly open: (signal: AbortSignal) => Promise<Executor>
  /** Called after each attempt to open it; `failure` is undefined on success. */
  readonly onSelfTest: (failure: string | undefined) => void
}

/**
 * Defers the start of a runtime until a job needs it. A failed start is retried with backoff, because its cause may be
 * temporary, such as a full disk.
 */
export class LazyExecutor implements Executor {
  readonly platform: Executor['platform']
  readonly isolation: Executor['isolation']
  readonly #options: LazyOptions
  readonly #closing = new AbortController()
  #opening: Promise<Executor> | undefined
  #inner: Executor | undefined
  #isSuspended = false
  #retry: NodeJS.Timeout | undefined

  constructor(options: LazyOptions) {
    this.platform = options.platform
    this.isolation = options.isolation
    this.#options = options
  }

  async selfTest(signal: AbortSignal): Promise<void> {
    await this.#ready(signal)
  }

  async run(task: Task, io: TaskIo): Promise<TaskOutcome> {
    let inner = this.#inner
    try {
      inner ??= await this.#ready(io.signal)
    } catch (error) {
      const isCancelled = io.signal.aborted || this.#closing.signal.aborted
      return withoutRun(isCancelled ? cancelledFailure() : sandboxFailure(errorMessage(error)))
    }
    return await inner.run(task, io)
  }

  async expectTask(appHash: string): Promise<void> {
    if (this.#isSuspended) return
    // onSelfTest reports a failure
    const inner = await (this.#opening ??= this.#open()).catch(() => undefined)
    await inner?.expectTask?.(appHash)
  }

  async setSuspended(suspended: boolean): Promise<void> {
    this.#isSuspended = suspended
    await this.#inner?.setSuspended?.(suspended)
  }

  async close(): Promise<void> {
    this.#closing.abort()
    clearTimeout(this.#retry)
    await this.#opening?.catch(() => undefined)
    await this.#inner?.close()
  }

  /** `signal` aborts only this wait, because other tasks share the startup. */
  async #ready(signal: AbortSignal): Promise<Executor> {
    signal.throwIfAborted()
    this.#opening ??= this.#open()
    return await abortable(this.#opening, signal)
  }

  async #open(attempt = 1): Promise<Executor> {
    const { signal } = this.#closing
    signal.throwIfAborted()
    try {
      this.#inner = await this.#options.open(signal)
    } catch (error) {
      signal.throwIfAborted()
      this.#options.onSelfTest(errorMessage(error))
      const retryMs = backoff(RETRY, attempt, 0.5)
      this.#retry = setTimeout(() => {
        this.#opening = this.#open(attempt + 1)
        this.#opening.catch(() => undefined)
      }, retryMs).unref()
      throw error
    }
    if (!signal.aborted) this.#options.onSelfTest(undefined)
    if (this.#isSuspended) await this.#inner.setSuspended?.(true)
    return this.#inner
  }
}
