import type { TaskIo, TaskOutcome } from '../model/task.ts'

/** Tracks an executor's tasks and aborts them when it closes. */
export class RunningTasks {
  readonly #closing = new AbortController()
  /** one controller per task, because `AbortSignal.any` leaks through a long-lived signal */
  readonly #running = new Map<Promise<TaskOutcome>, AbortController>()

  /** Aborts when the executor closes. */
  get signal(): AbortSignal {
    return this.#closing.signal
  }

  async run(io: TaskIo, start: (io: TaskIo) => Promise<TaskOutcome>): Promise<TaskOutcome> {
    const closing = new AbortController()
    if (this.signal.aborted) closing.abort()
    const running = start({ ...io, signal: AbortSignal.any([io.signal, closing.signal]) })
    this.#running.set(running, closing)
    try {
      return await running
    } finally {
      this.#running.delete(running)
    }
  }

  async ended(): Promise<void> {
    await Promise.allSettled(this.#running.keys())
  }

  async close(): Promise<void> {
    this.#closing.abort()
    for (const closing of this.#running.values()) closing.abort()
    await this.ended()
  }
}
