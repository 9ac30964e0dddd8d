import { compareClaims, type Claim } from '../../market/job-queue.ts'
import { jobEnded } from '../../model/states.ts'
import { Median } from '../../util/median.ts'
import { plannedReplicas } from '../verification/policy.ts'
import { type Job, takesChunks } from '../job-state.ts'
import type { CoordinatorState, WorkerView } from '../state.ts'
import { slotsOf } from '../workers.ts'
import { paceOf, workMs } from './estimates.ts'

/** Recent jobs of an app used to estimate chunk durations. */
const MAX_EARLIER_JOBS = 3

/** Learns from earlier jobs of the same app: its chunks tend to be alike. */
export function learnFromEarlierJobs(state: CoordinatorState, job: Job): void {
  const similar = [...state.jobs.values()]
    .filter(other => other !== job && other.appClass === job.appClass && other.durations.count > 0)
    .sort((a, b) => b.record.createdAt - a.record.createdAt)
    .slice(0, MAX_EARLIER_JOBS)
  job.earlier = {
    jobs: similar.length,
    durations: new Median(
      Infinity,
      similar.flatMap(({ durations }) => durations.values())
    )
  }
}

/** How long runs of this job take, as measured on it or on earlier jobs of its app; undefined before any. */
export function measuredRuns({ durations, earlier }: Job): Median | undefined {
  if (durations.count > 0) return durations
  return earlier !== undefined && earlier.durations.count > 0 ? earlier.durations : undefined
}

/** Whether one more lease is expected to start on this worker within `ms`. */
export function isFreeWithin(state: CoordinatorState, worker: WorkerView, ms: number, now: number): boolean {
  const runMs = (jobId: string): number => {
    const job = state.jobs.get(jobId)
    const usual = job === undefined ? undefined : measuredRuns(job)?.value
    return job === undefined || usual === undefined ? Infinity : usual * paceOf(state, job, worker)
  }
  return worker.inFlight.beginsWithin(ms, slotsOf(worker), runMs, now)
}

function usualRunMs(job: Job): number {
  return measuredRuns(job)?.mean ?? workMs(job)
}

/** A job's remaining machine time, including verification. */
export function machineMsLeft(job: Job): number {
  const { executions, verified, reused = 0 } = job.record
  const begun = verified - reused + job.active.size
  const runs = begun === 0 ? plannedReplicas(job) : executions / begun
  return (pendingChunks(job) + job.active.size / 2) * runs * usualRunMs(job)
}

/** Window of past usage that counts towards a user's fair share. */
const USAGE_WINDOW_MS = 86_400_000

/** Jobs with pending chunks, in scheduling order. */
export function queuedJobClaims(state: CoordinatorState, now: number): readonly Claim[] {
  const waiting = [...state.unfinishedJobs].filter(
    job =>
      (job.record.state === 'RUNNING' || job.record.state === 'STALLED') && pendingChunks(job) > 0 && !isDormant(job)
  )
  const userMs = new Map<string, number>()
  if (new Set(waiting.map(({ record }) => record.user)).size > 1) {
    for (const job of state.jobs.values()) {
      const { user, executions, endedAt = now } = job.record
      if (now - endedAt > USAGE_WINDOW_MS) continue
      const leftMs = jobEnded(job.record.state) ? 0 : machineMsLeft(job)
      userMs.set(user, (userMs.get(user) ?? 0) + executions * usualRunMs(job) + leftMs)
    }
  }
  return waiting
    .map(job => ({
      jobId: job.record.id,
      user: job.record.user,
      userMs: userMs.get(job.record.user) ?? 0,
      priority: job.record.spec.config.priority ?? 0,
      // its queue is short, but its work has no end
      leftMs: takesChunks(job.record) ? Number.MAX_SAFE_INTEGER : machineMsLeft(job)
    }))
    .sort(compareClaims)
}

export function pendingChunks(job: Job): number {
  return job.needsAttempt.size + freshChunks(job)
}

/** Estimated leases needed for the pending chunks. */
export function executionsWanted(job: Job): number {
  return job.needsAttempt.size + freshChunks(job) * plannedReplicas(job)
}

/** True for a job that is paused, or on its way to a stop. */
export function isJobPaused({ record }: Job): boolean {
  return record.pausedAt !== undefined || record.stopping !== undefined
}

/** Whether not even a check may start. */
export function startsNoRun({ record }: Job): boolean {
  return record.stopping?.after === 'results'
}

/** Whether the job may begin no further chunk. Those that it has begun still get their checks. */
export function isAtParallelLimit(job: Job): boolean {
  return isJobPaused(job) || job.active.size >= (job.record.spec.config.parallel ?? Infinity)
}

/** Whether the job is paused and has finished the chunks that it had begun. */
export function isDormant(job: Job): boolean {
  return isJobPaused(job) && job.active.size === 0
}

function freshChunks({ chunks, freshFrom, reusedAhead }: Job): number {
  return chunks.length - freshFrom - reusedAhead.size
}

/** Backpressure: no fresh chunk is leased while this many await another worker. */
const MAX_WAITING = 256

export function hasFreshChunk({ freshFrom, chunks, needsAttempt }: Job): boolean {
  return freshFrom < chunks.length && needsAttempt.size < MAX_WAITING
}
