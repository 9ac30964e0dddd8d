import { isNewcomer } from '../policy.ts'
import { STRANGER_SHARE } from '../rules/worker-reputation.ts'
import { hostOf, revealedAttempts } from '../../coordinator/attempt.ts'
import { canAfford } from '../../billing/coordinator/agreements.ts'
import type { Chunk, Job } from '../../coordinator/job-state.ts'
import type { WorkerView } from '../../coordinator/state.ts'
import type { Turn } from '../../coordinator/turn.ts'
import { comparesByClass, workerClass } from '../comparability.ts'
import { decisiveClasses } from './decisive-classes.ts'
import { awardedWorkers, mayRun } from '../../coordinator/scheduling/eligibility.ts'
import { independentAmong } from './hosts.ts'
import { factsOf, newcomerOf } from './turn-facts.ts'

/**
 * False for a chunk that a newcomer would begin beyond its limits. A key that is used once loses nothing when it is
 * caught, so each beginning is a free try to have a lie checked by accomplices. That goes for a chunk that was given
 * back too, and for a copy: the proven worker that has it can leave it to the newcomer.
 */
export function mayBegin(
  turn: Turn,
  job: Job,
  chunk: Chunk,
  worker: WorkerView,
  proven: () => readonly WorkerView[]
): boolean {
  if (!wouldBegin(chunk) || !isNewcomer(turn, job, worker)) return true
  if (!mayBeginAnother(turn, job, worker)) return false
  const couldTake = (other: WorkerView): boolean => {
    const award = job.awards.get(other.peer)
    return mayRun(job, chunk, other, Infinity) && (award === undefined || canAfford(turn, job, award))
  }
  return !strangersHaveTheirShare(turn, job, proven()) || !beginners(turn, job, proven()).some(couldTake)
}

export function wouldBegin(chunk: Chunk): boolean {
  return revealedAttempts(chunk).length === 0 && newcomerOf(chunk) === undefined
}

/** Chunks that a host of newcomers may have begun and that are not decided, beside one for each verified result. */
const MOST_BEGUN = 3

/** Those that make their results up are always free, and would begin nearly all chunks. */
export function mayBeginAnother(turn: Turn, job: Job, worker: WorkerView): boolean {
  const { begun, passes } = factsOf(turn, job)
  return (begun.get(hostOf(worker)) ?? 0) < MOST_BEGUN + (passes.get(hostOf(worker)) ?? 0)
}

/** A newcomer is about to get a lease of this chunk. */
export function countBegun(turn: Turn, job: Job, chunk: Chunk, worker: WorkerView): void {
  if (!wouldBegin(chunk)) return
  job.record.strangers++
  const { begun } = factsOf(turn, job)
  begun.set(hostOf(worker), (begun.get(hostOf(worker)) ?? 0) + 1)
}

/** True when half of the hosts are proven, and strangers had what is left for them. */
export function strangersHaveTheirShare(turn: Turn, job: Job, proven: readonly WorkerView[]): boolean {
  return (
    job.record.strangers >= Math.max(1, STRANGER_SHARE * job.record.chunkCount) &&
    (factsOf(turn, job).isHalfProven ??=
      2 * independentAmong(beginners(turn, job, proven)) >=
      independentAmong(beginners(turn, job, awardedWorkers(turn.state, job))))
  )
}

/** Those whose numeric class may begin chunks. What is kept for the others would wait for good. */
function beginners(turn: Turn, job: Job, workers: readonly WorkerView[]): readonly WorkerView[] {
  if (!comparesByClass(job)) return workers
  const classes = (factsOf(turn, job).classes ??= decisiveClasses(turn, job))
  return workers.filter(worker => classes.has(workerClass(job, worker)))
}
