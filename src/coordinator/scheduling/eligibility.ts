import { attemptIsOpen } from '../../model/states.ts'
import { type Attempt, isOfHost, isPaid, openAttempts } from '../attempt.ts'
import type { Chunk, Job } from '../job-state.ts'
import type { CoordinatorState, WorkerView } from '../state.ts'
import { fitsClassOf } from '../../verification/comparability.ts'

/**
 * True when this worker may be leased this chunk now. It did not have it before, no other of its host has it or failed
 * on it, its result would compare with those there are, and neither has to wait after a failure.
 */
export function mayRun(job: Job, chunk: Chunk, worker: WorkerView, now: number): boolean {
  const { peer, network } = worker
  return (
    (chunk.retryAtMs ?? 0) <= now &&
    !chunk.excluded.includes(peer) &&
    fitsClassOf(job, chunk, worker) &&
    !chunk.attempts.some(
      attempt =>
        (attempt.worker === peer || (isOfHost(attempt, network) && countsForHost(attempt))) && blocks(attempt, now)
    )
  )
}

/** With many keys one host could say many times that the app fails, have all results of a chunk, or be paid twice. */
function countsForHost(attempt: Attempt): boolean {
  return attemptIsOpen(attempt.state) || attempt.state === 'FAILED' || isPaid(attempt)
}

/** True while this attempt keeps its own worker from having the chunk again. */
function blocks(attempt: Attempt, now: number): boolean {
  if ('retryAtMs' in attempt && attempt.retryAtMs !== undefined) return attempt.retryAtMs > now
  return attempt.state !== 'EXPIRED' && attempt.state !== 'DECLINED' && attempt.state !== 'RECALLED'
}

/** Workers that have an award of the job. */
export function awardedWorkers(state: CoordinatorState, job: Job): readonly WorkerView[] {
  return [...job.awards.keys()].map(peer => state.workers.get(peer)).filter(worker => worker !== undefined)
}

/**
 * These, and those that are asked for a new bid just now. The awards of many end together, and for a moment a coalition
 * would be alone.
 */
export function participants(state: CoordinatorState, job: Job): readonly WorkerView[] {
  const { round } = job
  if (round === undefined) return awardedWorkers(state, job)
  const peers = new Set([...job.awards.keys(), ...round.waiting, ...round.bids.keys()])
  return [...peers].map(peer => state.workers.get(peer)).filter(worker => worker !== undefined)
}

/** True when a connected worker with an award may take this chunk, now or later. */
export function canBeTaken(state: CoordinatorState, job: Job, chunk: Chunk): boolean {
  return awardedWorkers(state, job).some(worker => worker.connected && mayRun(job, chunk, worker, Infinity))
}

/** How many more attempts a chunk needs out, beyond those open. One trusted attempt, or one to come, is enough. */
export function attemptsWanted(chunk: Chunk): number {
  if ((chunk.state !== 'PENDING' && chunk.state !== 'ACTIVE') || chunk.audit === 'trusted') return 0
  const open = openAttempts(chunk)
  if (open.some(attempt => attempt.trusted)) return 0
  return Math.max(0, chunk.quorum - open.length)
}
