import { errorMessage } from '../../model/errors.ts'
import { attemptKey } from '../../model/task.ts'
import type { CoordinatorEffect } from '../effects.ts'
import type { CoordinatorIo } from './coordinator-io.ts'

type FetchEffect = Extract<CoordinatorEffect, { readonly kind: 'fetch-checkpoint' }>

/** Fetches own workers' checkpoints, one at a time per attempt. A worker repeats its latest until it is stored. */
export class CheckpointTransfers {
  readonly #io: CoordinatorIo
  readonly #running = new Set<string>()

  constructor(io: CoordinatorIo) {
    this.#io = io
  }

  async fetch({ attempt, worker, content, ranMs }: FetchEffect, signal: AbortSignal): Promise<void> {
    const io = this.#io
    const key = attemptKey(attempt)
    if (this.#running.has(key)) return
    this.#running.add(key)
    const step = io.locks.openStep(attempt.jobId, io.blobs)
    try {
      if (!(await step.has(content.sha256))) await io.transport.fetch(worker, content, io.blobs, signal)
      await io.blobs.sync()
      if (!signal.aborted) io.post({ kind: 'checkpoint-fetched', jobId: attempt.jobId, attempt, content, ranMs })
    } catch (error) {
      if (!signal.aborted) io.log.debug({ attempt: key, why: errorMessage(error) }, 'a checkpoint could not be fetched')
    } finally {
      step.close()
      this.#running.delete(key)
    }
  }
}
