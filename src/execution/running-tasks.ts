import type { TaskIo, TaskOutcome } from '../model/task.ts'

/** The tasks of one executor, which end when it closes. */
export class RunningTasks {
  readonly #closing = new AbortController()
  readonly #running = new Set<Promise<TaskOutcome>>()

  /** Aborts when the executor closes. */
  get signal(): AbortSignal {
    return this.#closing.signal
  }

  async run(io: TaskIo, start: (io: TaskIo) => Promise<TaskOutcome>): Promise<TaskOutcome> {
    const running = start({ ...io, signal: AbortSignal.any([io.signal, this.#closing.signal]) })
    this.#running.add(running)
    try {
      return await running
    } finally {
      this.#running.delete(running)
    }
  }

  async ended(): Promise<void> {
    await Promise.allSettled(this.#running)
  }

  async close(): Promise<void> {
    this.#closing.abort()
    await this.ended()
  }
}
