import { attemptIsOpen } from '../../model/states.ts'
import { type Attempt, isOfHost, isPaid, openAttempts } from '../attempt.ts'
import type { Chunk, Job } from '../job-state.ts'
import type { CoordinatorState, WorkerView } from '../state.ts'
import { fitsClassOf } from '../verification/comparability.ts'
import { isAuthoritative } from '../verification/attempt-policy.ts'
import { poolFact } from './pool-scans.ts'
import { awaitsOwnColdRun } from '../verification/warm-runs.ts'

/**
 * Whether the worker may lease this chunk now: it has not run it, no worker on its host holds or failed it, its
 * numeric class fits, and neither is in backoff.
 */
export function mayRun(job: Job, chunk: Chunk, worker: WorkerView, now: number): boolean {
  const { peer, network } = worker
  if ((chunk.retryAtMs ?? 0) > now || chunk.excluded.includes(peer)) return false
  const warm = awaitsOwnColdRun(chunk)
  if (warm !== undefined) return peer === warm.worker && attemptsWanted(chunk) > 0
  return (
    fitsClassOf(job, chunk, worker) &&
    !chunk.attempts.some(
      attempt =>
        (attempt.worker === peer || (isOfHost(attempt, network) && countsForHost(attempt))) && blocks(attempt, now)
    )
  )
}

/** Sybil protection: one host must not report a failure repeatedly, supply all results, or be paid twice. */
function countsForHost(attempt: Attempt): boolean {
  return attemptIsOpen(attempt.state) || attempt.state === 'FAILED' || isPaid(attempt)
}

const PAUSE_REPORT_TTL_MS = 10_000

/** Whether this attempt bars its worker from leasing the chunk again. */
function blocks(attempt: Attempt, now: number): boolean {
  // it still has the paused task, which is adopted when it continues
  if ('lapse' in attempt && now - (attempt.pausedAt ?? -Infinity) < PAUSE_REPORT_TTL_MS) return true
  if ('retryAtMs' in attempt && attempt.retryAtMs !== undefined) return attempt.retryAtMs > now
  return attempt.state !== 'EXPIRED' && attempt.state !== 'DECLINED' && attempt.state !== 'RECALLED'
}

export function awardedWorkers(state: CoordinatorState, job: Job): readonly WorkerView[] {
  return poolFact(state, job, awardedWorkers, () =>
    [...job.live.awards.keys()].map(peer => state.workers.get(peer)).filter(worker => worker !== undefined)
  )
}

/**
 * Awarded workers plus those in the current round. Many awards expire together, which would briefly leave only
 * colluders.
 */
export function participants(state: CoordinatorState, job: Job): readonly WorkerView[] {
  return poolFact(state, job, participants, () => {
    const { round } = job.live
    if (round === undefined) return awardedWorkers(state, job)
    const peers = new Set([...job.live.awards.keys(), ...round.waiting, ...round.bids.keys()])
    return [...peers].map(peer => state.workers.get(peer)).filter(worker => worker !== undefined)
  })
}

/** True when a connected worker with an award may take this chunk, now or later. */
export function canBeTaken(state: CoordinatorState, job: Job, chunk: Chunk): boolean {
  return awardedWorkers(state, job).some(worker => worker.connected && mayRun(job, chunk, worker, Infinity))
}

/** Attempts that a chunk needs beyond its open ones. One trusted attempt, open or planned, suffices. */
export function attemptsWanted(chunk: Chunk): number {
  if ((chunk.state !== 'PENDING' && chunk.state !== 'ACTIVE') || chunk.audit === 'trusted') return 0
  const open = openAttempts(chunk)
  if (open.some(isAuthoritative) && awaitsOwnColdRun(chunk) === undefined) return 0
  return Math.max(0, chunk.quorum - open.length)
}
