/** Whom a task's slot time is charged to. */
export interface JobShare {
  readonly job: string
  /** from -100 to 100; only the owner's jobs have one other than 0 */
  readonly priority: number
}

export const NO_SHARE: JobShare = { job: '', priority: 0 }

/** Only the owner's leases have a priority. Another user's coordinator gets one share, however many jobs it has. */
export function shareOfLease(lease: {
  readonly id: { readonly jobId: string }
  readonly coordinator: string
  readonly priority?: number
}): { readonly share: JobShare; readonly isOwners: boolean } {
  const { id, coordinator, priority } = lease
  const isOwners = priority !== undefined
  return { isOwners, share: { job: isOwners ? id.jobId : coordinator, priority: priority ?? 0 } }
}

export interface Contender {
  readonly share: JobShare
  readonly slots: number
  /** it continues a process that holds GPUs, and goes first */
  readonly hasTurn: boolean
}

/** Jobs below the highest priority together keep this part of the slot time. */
const LOW_PRIORITY_SHARE = 0.1
/** That begins once higher priorities have had this much slot time, so a short urgent job is never interrupted. */
const HEAD_START_MS = 60_000
const HALF_LIFE_MS = 3_600_000
/** A job's account outlasts the gaps between its tasks. */
const MAX_ABSENCE_MS = 10_000

interface Account {
  usedMs: number
  seenAt: number
}

/**
 * Decides which job gets a worker's next slot: the one with the highest priority, then the one that holds the fewest
 * slots, then the one that has used the least slot time. Time counts only while jobs compete, so a job gains nothing by
 * arriving late, and loses nothing by having used an idle machine.
 */
export class FairShare {
  readonly #accounts = new Map<string, Account>()
  #running: readonly Contender[] = []
  #jobs: ReadonlySet<string> = new Set()
  #chargedAt = 0

  /** Charges the time since the last call, and notes who runs and who waits from now on. */
  update(running: readonly Contender[], waiting: readonly Contender[], now: number): void {
    this.#charge(now)
    this.#running = running
    this.#jobs = new Set([...running, ...waiting].map(({ share }) => share.job))
  }

  /** Sorts waiting tasks, given oldest first, into the order in which they should start. */
  order<T extends Contender>(waiting: readonly T[], running: readonly Contender[], now: number): T[] {
    this.#charge(now)
    const held = new Map<string, number>()
    const hold = ({ share: { job }, slots }: Contender): number => {
      const before = held.get(job) ?? 0
      held.set(job, before + slots)
      return before
    }
    running.forEach(hold)
    const ranked = waiting
      .map(task => ({ task, heldSlots: hold(task), usedMs: this.#usedBy(task.share.job) }))
      .sort(
        (a, b) =>
          Number(b.task.hasTurn) - Number(a.task.hasTurn) ||
          b.task.share.priority - a.task.share.priority ||
          a.heldSlots - b.heldSlots ||
          a.usedMs - b.usedMs
      )
      .map(({ task }) => task)
    const starved = this.#findStarved(ranked, running)
    return starved === undefined ? ranked : [starved, ...ranked.filter(task => task !== starved)]
  }

  /** The first waiting task below the highest priority, if such jobs have had less than their share. */
  #findStarved<T extends Contender>(ranked: readonly T[], running: readonly Contender[]): T | undefined {
    const all = [...ranked, ...running]
    const top = Math.max(...all.map(({ share }) => share.priority))
    const isLow = ({ share }: Contender): boolean => share.priority < top
    const usedBy = (tasks: readonly Contender[]): number =>
      [...new Set(tasks.map(({ share }) => share.job))].reduce((sum, job) => sum + this.#usedBy(job), 0)
    const isBehind = usedBy(all.filter(isLow)) < LOW_PRIORITY_SHARE * (usedBy(all) - HEAD_START_MS)
    const hasSlots = running.filter(isLow).length >= LOW_PRIORITY_SHARE * (running.length + 1)
    return isBehind && !hasSlots ? ranked.find(isLow) : undefined
  }

  #usedBy(job: string): number {
    return this.#accounts.get(job)?.usedMs ?? 0
  }

  #charge(now: number): void {
    const elapsedMs = now - this.#chargedAt
    this.#chargedAt = now
    const isContended = this.#jobs.size > 1
    if (!isContended && this.#accounts.size === 0) return
    for (const job of isContended ? this.#jobs : [])
      this.#accounts.set(job, { usedMs: this.#usedBy(job) * 0.5 ** (elapsedMs / HALF_LIFE_MS), seenAt: now })
    for (const [job, { seenAt }] of this.#accounts) if (now - seenAt > MAX_ABSENCE_MS) this.#accounts.delete(job)
    if (!isContended) return
    for (const { share, slots } of this.#running) {
      const account = this.#accounts.get(share.job)
      if (account !== undefined) account.usedMs += elapsedMs * slots
    }
  }
}
