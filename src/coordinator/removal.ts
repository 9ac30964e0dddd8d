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
    const { id, receiptDue } = job.record
    const since = retentionStartOf(job.record)
    if (since === undefined || receiptDue === true || awaited.has(id)) continue
    if (turn.ageOf(since) >= keepJobsMs) removeJob(turn, job)
  }
}

/** When a job expires at the earliest. Undefined while it is kept without a limit. */
export function jobExpiresAt(record: JobRecord, keepJobsMs = 0): number | undefined {
  const since = retentionStartOf(record)
  return since === undefined || keepJobsMs === 0 ? undefined : since + keepJobsMs
}

/** Undefined while the job runs, or has results that exist nowhere else. */
function retentionStartOf(record: JobRecord): number | undefined {
  const { endedAt, fetchedAt, neverExpires } = record
  if (endedAt === undefined || neverExpires === true) return undefined
  return fetchedAt ?? (hasNothingToFetch(record) ? endedAt : undefined)
}

function hasNothingToFetch({ state, spec, open, events = 0, verified, outputs }: JobRecord): boolean {
  if (state === 'COMPLETED' && spec.dataDestination !== undefined) return true
  if (open !== undefined) return open.cursor >= events
  return state === 'COMPLETED' ? outputs === 0 : verified === 0
}

/**
 * Starts a job's retention period.
 * @param endedAt of the run whose output was fetched; a retry may have replaced it since
 */
export function noteFetched(turn: Turn, id: string, endedAt: number): void {
  const job = turn.state.jobs.get(id)
  if (job?.record.endedAt !== endedAt || job.record.fetchedAt !== undefined) return
  job.record.fetchedAt = turn.date
  turn.saveJob(job)
}
