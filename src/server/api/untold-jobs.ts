import type { JobAccess } from '../../coordinator/access/jobs.ts'

/**
 * What a round tells of the jobs of one user, characters; the others come in the next ones. Thousands may have changed,
 * and slow readers keep many rounds in memory.
 */
const USER_CHARS = 1024 * 1024

/** Jobs that have changed, and of which a feed has not told yet. */
export class UntoldJobs {
  readonly #jobs: Pick<JobAccess, 'record'>
  readonly #ids = new Set<string>()

  constructor(jobs: Pick<JobAccess, 'record'>) {
    this.#jobs = jobs
  }

  add(id: string): void {
    this.#ids.add(id)
  }

  /**
   * Goes through those that have room in this round, with the ones that have just changed.
   * @param tell makes the news of a job, and returns its characters; a job that it adds again comes in a later round
   */
  takeRound(changed: readonly string[], tell: (id: string) => number): void {
    const charsOf = new Map<string, number>()
    for (const id of changed) this.#ids.add(id)
    for (const id of [...this.#ids]) {
      const owner = this.#jobs.record(id)?.user ?? ''
      const chars = charsOf.get(owner) ?? 0
      if (chars > USER_CHARS) continue
      this.#ids.delete(id)
      charsOf.set(owner, chars + tell(id))
    }
  }
}
