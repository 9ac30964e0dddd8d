import { leftOfRun } from '../market/estimate.ts'

interface Held {
  readonly jobId: string
  /** hash of the task's input */
  readonly input: string
  readonly expectedMs: number
  /** unset while it waits for a slot */
  begunAt?: number
}

/** A worker's open leases, keyed by `jobId/chunk/epoch`. The worker runs them in FIFO order. */
export class InFlight {
  readonly #held = new Map<string, Held>()
  readonly #ofJob = new Map<string, number>()
  readonly #ofInput = new Map<string, number>()
  #running = 0

  get size(): number {
    return this.#held.size
  }

  /** leases that have a slot */
  get running(): number {
    return this.#running
  }

  /** When a lease got its slot; undefined while it is queued. */
  begunAt(key: string): number | undefined {
    return this.#held.get(key)?.begunAt
  }

  [Symbol.iterator](): IterableIterator<string> {
    return this.#held.keys()
  }

  ofJob(jobId: string): number {
    return this.#ofJob.get(jobId) ?? 0
  }

  /** ids of the jobs with a lease here */
  get jobs(): Iterable<string> {
    return this.#ofJob.keys()
  }

  hasInput(sha256: string): boolean {
    return this.#ofInput.has(sha256)
  }

  /**
   * @param input hash of the task's input
   * @param slots the worker's concurrency
   * @param expectedMs machine time charged to the job's fair share
   */
  add(key: string, input: string, slots: number, now: number, expectedMs = Infinity): void {
    const jobId = jobOf(key)
    this.#held.set(key, { jobId, input, expectedMs })
    count(this.#ofJob, jobId, 1)
    count(this.#ofInput, input, 1)
    this.#beginNext(slots, now)
  }

  /** @returns how much longer than expected the lease had a slot, milliseconds */
  delete(key: string, slots: number, now: number): number {
    const held = this.#held.get(key)
    if (held === undefined) return 0
    this.#held.delete(key)
    count(this.#ofJob, held.jobId, -1)
    count(this.#ofInput, held.input, -1)
    if (held.begunAt !== undefined) this.#running--
    this.#beginNext(slots, now)
    return Math.max(0, now - (held.begunAt ?? now) - held.expectedMs)
  }

  #beginNext(slots: number, now: number): void {
    if (this.#running >= Math.min(slots, this.size)) return
    for (const held of this.#held.values()) {
      if (held.begunAt !== undefined) continue
      held.begunAt = now
      if (++this.#running >= slots) return
    }
  }

  /**
   * Whether one more lease is expected to start within `ms`.
   * @param runMs a job's run time on this worker; Infinity if unknown
   */
  beginsWithin(ms: number, slots: number, runMs: (jobId: string) => number, now: number): boolean {
    if (this.size < slots) return true
    let allMs = 0
    for (const [jobId, count] of this.#ofJob) allMs += count * runMs(jobId)
    if (allMs <= ms * slots) return true
    const freeIn: number[] = []
    for (const { jobId, begunAt } of this.#held.values()) {
      const usualMs = runMs(jobId)
      if (begunAt !== undefined) freeIn.push(leftOfRun(now - begunAt, usualMs))
      else {
        const first = freeIn.indexOf(Math.min(...freeIn))
        freeIn[first] = (freeIn[first] ?? 0) + usualMs
      }
    }
    return Math.min(...freeIn) <= ms
  }
}

function count(counts: Map<string, number>, name: string, by: 1 | -1): void {
  const sum = (counts.get(name) ?? 0) + by
  if (sum > 0) counts.set(name, sum)
  else counts.delete(name)
}

function jobOf(key: string): string {
  return key.slice(0, key.indexOf('/'))
}
