// A warm process handles many chunks, so its results can depend on the earlier ones. The right result of a chunk is
// that of a cold run. See docs/verification.md.
import { isWarmApp } from '../../model/block.ts'
import { type Attempt, openAttempts, resultsDiffer } from '../attempt.ts'
import type { Chunk, Job } from '../job-state.ts'
import { isAuthoritative } from './attempt-policy.ts'
import { longRunMs } from '../scheduling/estimates.ts'

/** Stands for all warm results among a job's doubted workers. It is no peer ID and no address. */
export const WARM_RESULTS = 'warm results'

/** The chunks that the run's process had handled just before, oldest first, as its worker says. */
export function historyOf({ mayBeWarm, usage }: Attempt): readonly number[] {
  return (mayBeWarm === true ? usage?.after : undefined) ?? []
}

/** The first chunk of a warm process counts as cold. */
export function isWarmRun(attempt: Attempt): boolean {
  return historyOf(attempt).length > 0
}

/** True if a result with these supporters must be computed again once its app is known to keep state. */
export function restsOnWarmRun(supporters: readonly Attempt[]): boolean {
  return supporters.some(isWarmRun) && !supporters.some(run => isAuthoritative(run) && !isWarmRun(run))
}

/** The warm result whose own worker is to run the chunk again, cold. Only a trusted one does so more than once. */
export function awaitsOwnColdRun(chunk: Chunk): Attempt | undefined {
  if (chunk.coldRunBy === undefined) return undefined
  const runs = openAttempts(chunk).filter(({ worker }) => worker === chunk.coldRunBy)
  const warm = runs.find(isWarmRun)
  return warm !== undefined && (isAuthoritative(warm) || runs.length === 1) ? warm : undefined
}

export function runsWarm({ record }: Job): boolean {
  return isWarmApp(record.spec.app.manifest) && record.leftoverState === undefined
}

/** Bounds the work that a worker can cause by naming earlier chunks. */
export const MAX_REPLAY_MS = 600_000

/**
 * Whether the chunk's next run on this machine may share a process with other chunks. Chunks that are too long to be
 * replayed gain little from that, and a forger would gain an excuse.
 */
export function mayRunWarm(job: Job, chunk: Chunk, worker: string, isTrusted: boolean): boolean {
  return (
    runsWarm(job) &&
    (isTrusted || longRunMs(job) < MAX_REPLAY_MS) &&
    chunk.runsCold !== true &&
    job.live.tallies.get(worker)?.runsCold !== true &&
    !resultsDiffer(chunk)
  )
}
