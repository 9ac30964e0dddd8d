import { NightshiftError } from '../model/errors.ts'
import { jobEnded } from '../model/states.ts'
import type { Job, JobRecord } from './job-state.ts'
import { awaitedJobs, requireUnawaited } from './predecessors.ts'
import type { Turn } from './turn.ts'
import { enforceResultQuota } from './kept-results.ts'

/**
 * Removes a finished job and its output. Payments stay in the ledger, and downloaded receipts stay valid.
 * @throws NS_E_JOB_STATE if the job has not ended, or a successor still needs it
 */
export function removeJob(turn: Turn, job: Job): void {
  const { id, state } = job.record
  if (!jobEnded(state))
    throw new NightshiftError('NS_E_JOB_STATE', `job ${id} is ${state.toLowerCase()}: it must end before removal`, {
      remedy: `abort it first: nightshift job abort ${id}`
    })
  requireUnawaited(turn.state, id)
  turn.deleteJob(id)
  // free a failed job's chunks now: they count against no quota, and a queued request may still reference the job
  job.chunks = []
  turn.effect({ kind: 'tidy' })
}

/** Interval between sweeps for expired jobs and unreferenced uploads. */
const GC_INTERVAL_MS = 600_000

export function collectGarbageIfDue(turn: Turn): void {
  const { state, now } = turn
  if (Math.abs(now - state.lastGcAt) < GC_INTERVAL_MS) return
  state.lastGcAt = now
  removeOldJobs(turn)
  enforceResultQuota(turn)
  turn.effect({ kind: 'tidy' })
}

function removeOldJobs(turn: Turn): void {
  const { config, jobs } = turn.state
  const { keepJobsMs = 0 } = config
  if (keepJobsMs === 0) return
  const awaited = awaitedJobs(turn.state)
  for (const job of jobs.values()) {
    const { id, endedAt, neverExpires, receiptDue } = job.record
    if (endedAt === undefined || neverExpires === true || receiptDue === true || awaited.has(id)) continue
    if (turn.ageOf(endedAt) >= keepJobsMs) removeJob(turn, job)
  }
}

/** When a job expires at the earliest. Undefined if it is still open or retention is unlimited. */
export function jobExpiresAt({ endedAt, neverExpires }: JobRecord, keepJobsMs = 0): number | undefined {
  return endedAt === undefined || keepJobsMs === 0 || neverExpires ? undefined : endedAt + keepJobsMs
}
