import { remainingRunMs } from '../market/estimate.ts'

interface InFlightLease {
  readonly jobId: string
  /** hash of the task's input */
  readonly input: string
  readonly expectedMs: number
  /** unset while it waits for a slot */
  begunAt?: number
}

/** A worker's open leases, keyed by `jobId/chunk/epoch`. The worker runs them in FIFO order. */
export class InFlight {
  readonly #leases = new Map<string, InFlightLease>()
  readonly #countByJob = new Map<string, number>()
  readonly #countByInput = new Map<string, number>()
  #running = 0

  get size(): number {
    return this.#leases.size
  }

  /** leases that have a slot */
  get running(): number {
    return this.#running
  }

  /** When a lease got its slot; undefined while it is queued. */
  begunAt(key: string): number | undefined {
    return this.#leases.get(key)?.begunAt
  }

  [Symbol.iterator](): IterableIterator<string> {
    return this.#leases.keys()
  }

  ofJob(jobId: string): number {
    return this.#countByJob.get(jobId) ?? 0
  }

  /** ids of the jobs with a lease here */
  get jobs(): Iterable<string> {
    return this.#countByJob.keys()
  }

  hasInput(sha256: string): boolean {
    return this.#countByInput.has(sha256)
  }

  /**
   * @param input hash of the task's input
   * @param slots the worker's concurrency
   * @param expectedMs machine time charged to the job's fair share
   */
  add(key: string, input: string, slots: number, now: number, expectedMs = Infinity): void {
    const jobId = jobOf(key)
    this.#leases.set(key, { jobId, input, expectedMs })
    count(this.#countByJob, jobId, 1)
    count(this.#countByInput, input, 1)
    this.#beginNext(slots, now)
  }

  /** @returns how much longer than expected the lease had a slot, milliseconds */
  delete(key: string, slots: number, now: number): number {
    const held = this.#leases.get(key)
    if (held === undefined) return 0
    this.#leases.delete(key)
    count(this.#countByJob, held.jobId, -1)
    count(this.#countByInput, held.input, -1)
    if (held.begunAt !== undefined) this.#running--
    this.#beginNext(slots, now)
    return Math.max(0, now - (held.begunAt ?? now) - held.expectedMs)
  }

  #beginNext(slots: number, now: number): void {
    if (this.#running >= Math.min(slots, this.size)) return
    for (const held of this.#leases.values()) {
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
    for (const [jobId, count] of this.#countByJob) allMs += count * runMs(jobId)
    if (allMs <= ms * slots) return true
    const freeIn: number[] = []
    for (const { jobId, begunAt } of this.#leases.values()) {
      const usualMs = runMs(jobId)
      if (begunAt !== undefined) freeIn.push(remainingRunMs(now - begunAt, usualMs))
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
