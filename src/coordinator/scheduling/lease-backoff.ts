import { reason, type Reason } from '../../model/reasons.ts'
import { backoff, type Backoff } from '../../util/backoff.ts'
import type { Expiries, Job } from '../job-state.ts'
import type { Turn } from '../turn.ts'
import { invalidatePoolFacts } from './pool-scans.ts'

/** Consecutive expiries after which a worker enters backoff for the job. */
const MAX_CONSECUTIVE_EXPIRIES = 3
const EXPIRY_BACKOFF: Backoff = { firstMs: 60_000, maxMs: 3_600_000 }

/**
 * Records an expired or lost lease. All in one turn count as one, since a disconnect or restart loses them together.
 */
export function recordLeaseExpiry(turn: Turn, job: Job, worker: string, pauses = EXPIRY_BACKOFF): void {
  const before = job.live.expiries.get(worker)
  if (before?.lastAt === turn.now) return
  const inARow = (before?.inARow ?? 0) + 1
  const pause = inARow < MAX_CONSECUTIVE_EXPIRIES ? 0 : backoff(pauses, inARow - MAX_CONSECUTIVE_EXPIRIES + 1, 0.5)
  job.live.expiries.set(worker, { inARow, lastAt: turn.now, until: turn.now + pause })
  invalidatePoolFacts(turn.state, job)
  if (pause > 0) job.live.awards.delete(worker)
}

/** Shorter backoff for declined leases: the worker may just be busy elsewhere. */
const DECLINE_BACKOFF: Backoff = { firstMs: 30_000, maxMs: 30_000 }
/** Declines within this window count as one. */
const DECLINE_WINDOW_MS = 1000

/** Records a declined lease. Taking and declining leases is free for an attacker, and fills the journal. */
export function recordLeaseDecline(turn: Turn, job: Job, worker: string): void {
  if (turn.now - (job.live.expiries.get(worker)?.lastAt ?? -Infinity) >= DECLINE_WINDOW_MS)
    recordLeaseExpiry(turn, job, worker, DECLINE_BACKOFF)
}

/** The reason, if the worker is in backoff for this job. */
export function leaseBackoffReason({ live: { expiries } }: Job, worker: string, now: number): Reason | undefined {
  const found = expiries.get(worker)
  if (!isOnTrial(found) || found.until <= now) return undefined
  return reason(
    'LEASES_EXPIRED',
    `it took ${found.inARow} leases of this job in a row without a result: ` +
      `it is eligible again in ${Math.ceil((found.until - now) / 1000)} s`
  )
}

/** After a backoff, a worker gets one lease at a time until it delivers a result. */
export function isOnTrial(expiries: Expiries | undefined): expiries is Expiries {
  return expiries !== undefined && expiries.inARow >= MAX_CONSECUTIVE_EXPIRIES
}
