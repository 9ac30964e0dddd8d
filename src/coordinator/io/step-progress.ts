import type { StepView } from '../../model/job-view.ts'
import type { Clock } from '../../model/services.ts'
import type { JobListeners } from './job-logs.ts'

/** Minimum interval between progress notifications. */
const NOTIFY_INTERVAL_MS = 1000

/** Bytes read by partitioning and assembly. For display only: it changes too often to be stored. */
export class StepProgress {
  readonly #clock: Clock
  readonly #changes: JobListeners
  readonly #steps = new Map<string, { readonly total: number; readonly startedAt: number; bytes: number }>()

  /** @param changes notified of progress */
  constructor(clock: Clock, changes: JobListeners) {
    this.#clock = clock
    this.#changes = changes
  }

  /** @param total bytes that the step has to read */
  start(
    jobId: string,
    total: number
  ): { readonly count: Count; readonly add: (bytes: number) => void; readonly end: () => void } {
    const step = { total, startedAt: this.#clock.now(), bytes: 0 }
    this.#steps.set(jobId, step)
    let notifiedAt = step.startedAt
    const add = (bytes: number): void => {
      step.bytes += bytes
      const now = this.#clock.now()
      if (now - notifiedAt < NOTIFY_INTERVAL_MS) return
      notifiedAt = now
      this.#changes.notify(jobId)
    }
    return {
      add,
      count: async function* (data) {
        for await (const part of data) {
          add(part.length)
          yield part
        }
      },
      end: () => {
        if (this.#steps.get(jobId) === step) this.#steps.delete(jobId)
      }
    }
  }

  /** Undefined if the job has no step in progress. */
  view(jobId: string): StepView | undefined {
    const step = this.#steps.get(jobId)
    if (step === undefined) return undefined
    const seconds = Math.max(0.001, (this.#clock.now() - step.startedAt) / 1000)
    return { bytes: step.bytes, total: step.total, bytesPerSecond: Math.round(step.bytes / seconds) }
  }
}

type Count = (data: AsyncIterable<Uint8Array>) => AsyncIterable<Uint8Array>
