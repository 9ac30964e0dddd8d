import { reason, type Reason } from '../../model/reasons.ts'
import { backoff, type Backoff } from '../../util/backoff.ts'
import type { Expiries, Job } from '../job-state.ts'
import type { Turn } from '../turn.ts'

/** After so many expiries in a row a worker gets nothing of the job for a while. */
const MOST_IN_A_ROW = 3
/** The pause after that expiry and those that follow. */
const PAUSE: Backoff = { firstMs: 60_000, mostMs: 3_600_000 }

/**
 * A lease ended without a word of its worker, or the worker came back without it. Leases that end so in one turn count
 * as one expiry: a worker that loses its connection, or is restarted, loses all.
 */
export function noteExpiry(turn: Turn, job: Job, worker: string, pauses = PAUSE): void {
  const before = job.expiries.get(worker)
  if (before?.lastAt === turn.now) return
  const inARow = (before?.inARow ?? 0) + 1
  const pause = inARow < MOST_IN_A_ROW ? 0 : backoff(pauses, inARow - MOST_IN_A_ROW + 1, 0.5)
  job.expiries.set(worker, { inARow, lastAt: turn.now, until: turn.now + pause })
  if (pause > 0) job.awards.delete(worker)
}

/** The pause of a worker that gave leases back: it may be busy with the work of others. */
const SHORT_PAUSE: Backoff = { firstMs: 30_000, mostMs: 30_000 }
/** Leases that are given back within this time count as one. */
const TOGETHER_MS = 1000

/** A worker gave a lease back. To take leases and give them back costs a stranger nothing, and fills the journal. */
export function noteReturn(turn: Turn, job: Job, worker: string): void {
  if (turn.now - (job.expiries.get(worker)?.lastAt ?? -Infinity) >= TOGETHER_MS)
    noteExpiry(turn, job, worker, SHORT_PAUSE)
}

/** Why a worker gets nothing of the job for now; undefined when it may. */
export function pausedBecause({ expiries }: Job, worker: string, now: number): Reason | undefined {
  const found = expiries.get(worker)
  if (!isOnTrial(found) || found.until <= now) return undefined
  return reason(
    'LEASES_EXPIRED',
    `it took ${found.inARow} leases of this job in a row and came to no result: ` +
      `it may have one again in ${Math.ceil((found.until - now) / 1000)} s`
  )
}

/** Until it comes to a result, a worker that was paused gets one lease at a time. */
export function isOnTrial(expiries: Expiries | undefined): expiries is Expiries {
  return expiries !== undefined && expiries.inARow >= MOST_IN_A_ROW
}
