import type { JobAccess } from '../coordinator/access/jobs.ts'

/**
 * Update budget per user and round; the rest is deferred. Thousands of jobs may have changed, and slow readers buffer
 * many rounds.
 */
const USER_CHARS = 1024 * 1024

/** Changed jobs that a feed has not published yet. */
export class PendingJobUpdates {
  readonly #jobs: Pick<JobAccess, 'record'>
  readonly #ids = new Set<string>()

  constructor(jobs: Pick<JobAccess, 'record'>) {
    this.#jobs = jobs
  }

  add(id: string): void {
    this.#ids.add(id)
  }

  /**
   * Adds `changed`, then publishes the jobs that fit into this round.
   * @param publish builds a job's update and returns its length; a job that it re-adds waits for a later round
   */
  takeRound(changed: readonly string[], publish: (id: string) => number): void {
    const charsOf = new Map<string, number>()
    for (const id of changed) this.#ids.add(id)
    for (const id of [...this.#ids]) {
      const owner = this.#jobs.record(id)?.user ?? ''
      const chars = charsOf.get(owner) ?? 0
      if (chars > USER_CHARS) continue
      this.#ids.delete(id)
      charsOf.set(owner, chars + publish(id))
    }
  }
}
