import { isOnProbation, isAdaptive } from '../policy.ts'
import { UNPROVEN_SHARE } from '../../../verification/worker-reputation.ts'
import { hostOf, revealedAttempts } from '../../attempt.ts'
import { canAfford } from '../../billing/agreements.ts'
import type { Chunk, Job } from '../../job-state.ts'
import type { WorkerView } from '../../state.ts'
import type { Turn } from '../../turn.ts'
import { comparesByClass, workerClass } from '../comparability.ts'
import { decisiveClasses } from './decisive-classes.ts'
import { awardedWorkers, mayRun } from '../../scheduling/eligibility.ts'
import { independentAmong } from './hosts.ts'
import { factsOf, unprovenStarterOf } from './turn-facts.ts'

/**
 * False if starting this chunk would exceed the limits for unproven workers. A disposable key has nothing to lose, so
 * each start is a free chance to be verified by accomplices. Returned chunks and speculative copies count, since a
 * proven accomplice can hand those over.
 */
export function mayBegin(
  turn: Turn,
  job: Job,
  chunk: Chunk,
  worker: WorkerView,
  proven: () => readonly WorkerView[]
): boolean {
  if (!wouldBegin(chunk) || !isOnProbation(turn, job, worker)) return true
  if (!mayBeginAnother(turn, job, worker)) return false
  const couldTake = (other: WorkerView): boolean => {
    const award = job.live.awards.get(other.peer)
    return mayRun(job, chunk, other, Infinity) && (award === undefined || canAfford(turn, job, award))
  }
  return !isUnprovenShareUsed(turn, job, proven()) || !eligibleStarters(turn, job, proven()).some(couldTake)
}

export function wouldBegin(chunk: Chunk): boolean {
  return revealedAttempts(chunk).length === 0 && unprovenStarterOf(chunk) === undefined
}

/** Undecided chunks that a host's unproven workers may have started, plus one per pass. */
const MAX_STARTED_PER_HOST = 3

/** Workers that forge results are always idle and would otherwise start nearly all chunks. */
export function mayBeginAnother(turn: Turn, job: Job, worker: WorkerView): boolean {
  const { begun, passes } = factsOf(turn, job)
  return (begun.get(hostOf(worker)) ?? 0) < MAX_STARTED_PER_HOST + (passes.get(hostOf(worker)) ?? 0)
}

/** Call before leasing the chunk to an unproven worker. */
export function countBegun(turn: Turn, job: Job, chunk: Chunk, worker: WorkerView): void {
  if (!wouldBegin(chunk)) return
  job.record.strangers++
  const { begun } = factsOf(turn, job)
  begun.set(hostOf(worker), (begun.get(hostOf(worker)) ?? 0) + 1)
}

/** Share of the chunks so far that unproven workers may always begin, so that a long job goes on proving them. */
export const RUNNING_SHARE = 0.2

/** True if half the hosts are proven and unproven workers have used their share. A checker has no accomplices. */
export function isUnprovenShareUsed(turn: Turn, job: Job, proven: readonly WorkerView[]): boolean {
  const share = Math.max(1, UNPROVEN_SHARE * job.record.chunkCount, RUNNING_SHARE * job.freshFrom)
  return (
    isAdaptive(job) &&
    job.record.strangers >= share &&
    (factsOf(turn, job).isHalfProven ??=
      2 * independentAmong(eligibleStarters(turn, job, proven)) >=
      independentAmong(eligibleStarters(turn, job, awardedWorkers(turn.state, job))))
  )
}

/** Workers whose numeric class may start chunks. Chunks reserved for others would wait forever. */
function eligibleStarters(turn: Turn, job: Job, workers: readonly WorkerView[]): readonly WorkerView[] {
  if (!comparesByClass(job)) return workers
  const classes = (factsOf(turn, job).classes ??= decisiveClasses(turn, job))
  return workers.filter(worker => classes.has(workerClass(job, worker)))
}
