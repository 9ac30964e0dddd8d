import { FairQueue } from './fair-share.ts'

/** A queued job's demand. Times are machine time. */
export interface Claim {
  readonly jobId: string
  readonly user: string
  /** the user's recent usage plus remaining demand */
  readonly userMs: number
  /** set by the user: higher comes first */
  readonly priority: number
  readonly leftMs: number
}

/**
 * Orders jobs by lowest user demand, then priority, then shortest remaining time, so small jobs do not wait for large
 * ones.
 */
export function compareClaims(a: Claim, b: Claim): number {
  if (a.user !== b.user && a.userMs !== b.userMs) return a.userMs - b.userMs
  return b.priority - a.priority || a.leftMs - b.leftMs || (a.jobId < b.jobId ? -1 : 1)
}

/** Share of contended machine time reserved for the jobs behind the first. */
const SHARE_OF_OTHERS = 0.1

/** Caps a user's compensation at the longest task timeout. */
const MAX_OWED_MS = 86_400_000

/** A job that can lease a chunk now. */
export interface WaitingJob {
  readonly jobId: string
  readonly user: string
  /** expected for one chunk */
  readonly runMs: number
}

/** Gives most machine time to the first job, and shares the rest fairly so that no job starves. */
export class JobQueue {
  readonly #others = new FairQueue()
  /** machine time accrued for the other jobs */
  #savedMs = 0
  /** compensation by waiting user, served first; see `noteOverrun` */
  #owedMs = new Map<string, number>()

  /** @param claims all jobs with pending chunks. No time accrues while there is only one. */
  setActive(claims: readonly Claim[]): void {
    this.#others.setActive(new Set(claims.map(({ jobId }) => jobId)))
    if (claims.length < 2) this.#savedMs = 0
    this.#owedMs = new Map(claims.map(({ user }) => [user, this.#owedTo(user)]))
  }

  /**
   * Compensates other waiting users for a run that exceeded its estimate by `ms`. Users supply the estimates, and
   * could otherwise stay first forever by understating them.
   */
  noteOverrun(user: string, ms: number): void {
    const others = this.#owedMs.size - Number(this.#owedMs.has(user))
    for (const [waiting, owedMs] of this.#owedMs) {
      const change = waiting === user ? -ms : (ms * SHARE_OF_OTHERS) / others
      this.#owedMs.set(waiting, Math.min(MAX_OWED_MS, Math.max(0, owedMs + change)))
    }
  }

  #owedTo(user: string): number {
    return this.#owedMs.get(user) ?? 0
  }

  #isOwed({ user, runMs }: WaitingJob): boolean {
    return this.#owedTo(user) >= runMs
  }

  next<T extends WaitingJob>(queue: readonly T[]): T | undefined {
    const [owed] = queue.filter(job => this.#isOwed(job)).sort((a, b) => this.#owedTo(b.user) - this.#owedTo(a.user))
    if (owed !== undefined) return owed
    const [first, ...others] = queue
    const id = this.#others.next(others.map(({ jobId }) => jobId))
    const other = others.find(({ jobId }) => jobId === id)
    return other !== undefined && this.#savedMs >= other.runMs ? other : first
  }

  /** Accounts for a lease given to `job`. */
  charge(queue: readonly WaitingJob[], job: WaitingJob): void {
    const { jobId, user, runMs } = job
    if (this.#isOwed(job)) {
      this.#owedMs.set(user, this.#owedTo(user) - runMs)
      return
    }
    if (queue.length < 2) return
    if (jobId === queue[0]?.jobId) {
      this.#savedMs += (runMs * SHARE_OF_OTHERS) / (1 - SHARE_OF_OTHERS)
      return
    }
    this.#savedMs -= runMs
    this.#others.end(jobId, this.#others.begin(jobId), runMs)
  }
}
