import { NightshiftError } from '../model/errors.ts'
import { jobEnded } from '../model/states.ts'
import type { Job, JobRecord } from './job-state.ts'
import type { Turn } from './turn.ts'

/**
 * Forgets a job that has ended, with its output. What it was paid stays in the ledger, and receipts that were fetched
 * stay valid.
 * @throws NS_E_JOB_STATE for a job that goes on
 */
export function removeJob(turn: Turn, job: Job): void {
  const { id, state } = job.record
  if (!jobEnded(state))
    throw new NightshiftError('NS_E_JOB_STATE', `job ${id} is ${state.toLowerCase()}: only a job that has ended goes`, {
      remedy: `end it first: nightshift job abort ${id}`
    })
  turn.forgetJob(id)
  // those of a failed job count against no limit any more, and a request that waits may still have the job
  job.chunks = []
  turn.effect({ kind: 'tidy' })
}

/** Jobs whose time is over, and uploads that no job names, are looked for this often. */
const TIDY_MS = 600_000

export function tidyWhenDue(turn: Turn): void {
  const { state, now } = turn
  if (Math.abs(now - state.tidiedAt) < TIDY_MS) return
  state.tidiedAt = now
  removeOldJobs(turn)
  turn.effect({ kind: 'tidy' })
}

function removeOldJobs(turn: Turn): void {
  const { config, jobs } = turn.state
  if ((config.keepJobsMs ?? 0) === 0) return
  for (const job of jobs.values()) {
    const until = keptUntil(job.record, config.keepJobsMs)
    if (until !== undefined && until <= turn.now && job.record.receiptDue !== true) removeJob(turn, job)
  }
}

/** When a job is removed by itself. A job that goes on, and any job where all are kept, has no such time. */
export function keptUntil({ endedAt, neverExpires }: JobRecord, keepJobsMs = 0): number | undefined {
  return endedAt === undefined || keepJobsMs === 0 || neverExpires ? undefined : endedAt + keepJobsMs
}
