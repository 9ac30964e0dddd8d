import { formatByc } from '../../model/bytechip.ts'
import { isPaid } from '../attempt.ts'
import type { Chunk } from '../job-state.ts'

/** Payment per result, as decimal strings in ByteChips. */
interface Paid {
  readonly min: string
  readonly median: string
  readonly max: string
  readonly total: string
  readonly results: number
}

interface WorkerShare {
  readonly worker: string
  readonly executions: number
  readonly paid: string
  readonly results: number
  readonly runMs: number
  /** unsuccessful executions, by reason code */
  readonly lost: Readonly<Record<string, number>>
}

/** Breakdown of a job's work and cost. Times are summed over all executions. */
export interface JobCosts {
  readonly executions: number
  /** executions by kind: first runs, verification replicas, retries and reference runs */
  readonly first: number
  readonly replicas: number
  readonly retries: number
  readonly own: number
  /** lease to commit, minus the run: latency, transfers and queueing */
  readonly queueMs: number
  /** self-reported by workers */
  readonly runMs: number
  /** commit until the result was accepted and stored */
  readonly verifyMs: number
  readonly paid?: Paid
  /** highest paid first */
  readonly workers: readonly WorkerShare[]
}

interface Share {
  executions: number
  paid: bigint
  results: number
  runMs: number
  readonly lost: Map<string, number>
}

/** Accumulates costs chunk by chunk, since a job may have a hundred thousand. */
export class JobCostCounter {
  readonly #self: string
  readonly #totals = { executions: 0, first: 0, replicas: 0, retries: 0, own: 0, queueMs: 0, runMs: 0, verifyMs: 0 }
  /** result count by price; a job has few distinct prices */
  readonly #prices = new Map<bigint, number>()
  readonly #shares = new Map<string, Share>()

  /** @param self the coordinator, whose reference runs cost nothing */
  constructor(self: string) {
    this.#self = self
  }

  add({ attempts, storedAt }: Chunk): void {
    const totals = this.#totals
    let lost = 0
    let fresh = true
    for (const attempt of [...attempts].sort((a, b) => a.epoch - b.epoch)) {
      totals.executions++
      if (attempt.worker === this.#self) totals.own++
      else if (fresh) totals.first++
      else if (lost > 0) {
        totals.retries++
        lost--
      } else totals.replicas++
      if (attempt.worker !== this.#self) fresh = false
      const share = this.#share(attempt.worker)
      share.executions++
      const ran = attempt.usage?.wallMs ?? 0
      share.runMs += ran
      totals.runMs += ran
      if (attempt.commitment !== undefined) {
        const { at } = attempt.commitment
        totals.queueMs += Math.max(0, at - attempt.leasedAt - ran)
        if (storedAt !== undefined) totals.verifyMs += Math.max(0, storedAt - at)
      }
      if ('reason' in attempt) {
        lost++
        const { code } = attempt.reason
        share.lost.set(code, (share.lost.get(code) ?? 0) + 1)
      }
      if (isPaid(attempt) && attempt.worker !== this.#self) {
        share.paid += attempt.price
        if (attempt.state === 'SETTLED') share.results++
        this.#prices.set(attempt.price, (this.#prices.get(attempt.price) ?? 0) + 1)
      }
    }
  }

  result(): JobCosts {
    const totals = this.#totals
    const workers = [...this.#shares].sort(([, a], [, b]) =>
      a.paid === b.paid ? b.executions - a.executions : a.paid < b.paid ? 1 : -1
    )
    return {
      ...totals,
      queueMs: Math.round(totals.queueMs),
      runMs: Math.round(totals.runMs),
      verifyMs: Math.round(totals.verifyMs),
      ...(this.#prices.size === 0 ? {} : { paid: this.#paid() }),
      workers: workers.map(([worker, { executions, paid, results, runMs, lost }]) => ({
        worker,
        executions,
        paid: formatByc(paid),
        results,
        runMs: Math.round(runMs),
        lost: Object.fromEntries(lost)
      }))
    }
  }

  #paid(): Paid {
    const prices = [...this.#prices].sort(([a], [b]) => (a < b ? -1 : 1))
    const results = prices.reduce((sum, [, count]) => sum + count, 0)
    let seen = 0
    const [median = 0n] = prices.find(([, count]) => (seen += count) * 2 >= results) ?? []
    return {
      min: formatByc(prices[0]?.[0] ?? 0n),
      median: formatByc(median),
      max: formatByc(prices.at(-1)?.[0] ?? 0n),
      total: formatByc(prices.reduce((sum, [price, count]) => sum + price * BigInt(count), 0n)),
      results
    }
  }

  #share(worker: string): Share {
    return this.#shares.getOrInsertComputed(worker, () => ({
      executions: 0,
      paid: 0n,
      results: 0,
      runMs: 0,
      lost: new Map()
    }))
  }
}
