import { awaitsIngest } from '../../model/pending-hash.ts'
import { isOnProbation } from '../verification/policy.ts'
import type { Chunk, Job } from '../job-state.ts'
import type { WorkerView } from '../state.ts'
import type { Turn } from '../turn.ts'
import {
  winsDraw,
  mayCheck,
  provenAwards,
  isReservedForProven,
  waitingChunksFor
} from '../verification/collusion/verifiers.ts'
import { awaitsGuestAgreement, chunkNumericClass } from '../verification/comparability.ts'
import { mayStartTimingRun, needsCreditForChecks } from '../verification/collusion/credit.ts'
import { mayRun } from './eligibility.ts'
import { exceedsWastedAttempts } from './wasted-attempts.ts'
import {
  mayBegin,
  mayBeginAnother,
  isUnprovenShareUsed,
  wouldBegin
} from '../verification/collusion/unproven-workers.ts'
import { factsOf, hasRunsLeft } from '../verification/collusion/turn-facts.ts'
import { outlastsWorker } from './lifetime.ts'
import { hasFreshChunk, isAtParallelLimit } from './work-left.ts'
import { takeFreshChunk } from '../job-counts.ts'
import { meetsOtherSuspect } from './lost-machines.ts'

/** Started chunks examined for a worker before it gets a fresh one. */
const LOOK_AHEAD = 128

/**
 * Picks a worker's next chunk, preferring started chunks over fresh ones.
 * @param proven see `provenAwards`
 * @param canStart whether a chunk that this worker starts can be decided; it may always join a started one
 */
export function nextChunk(
  turn: Turn,
  job: Job,
  worker: WorkerView,
  proven: () => readonly WorkerView[],
  canStart: boolean
): Chunk | undefined {
  if (!hasRunsLeft(turn, job, worker)) return undefined
  const isUnprovenWorker = isOnProbation(turn, job, worker)
  const hasCapacity = !isAtParallelLimit(job)
  let examined = 0
  const waiting = isUnprovenWorker ? waitingForUnproven(turn, job, worker, proven) : waitingChunksFor(turn, job, worker)
  for (const index of waiting) {
    const chunk = job.chunks[index]
    if (chunk === undefined || outlastsWorker(turn, job, index, worker)) continue
    if (meetsOtherSuspect(turn.state, chunk, worker)) continue
    const isOpen = (canStart || chunkNumericClass(chunk) !== undefined) && (hasCapacity || job.active.has(index))
    if (isOpen && mayRun(job, chunk, worker, turn.now) && mayCheck(turn, job, chunk, worker)) {
      const byProven = isReservedForProven(turn, job, chunk, proven)
      if (!(isUnprovenWorker && byProven) && winsDraw(turn, job, chunk, worker, proven, byProven)) return chunk
    }
    if (++examined >= LOOK_AHEAD) break
  }
  if (!canStart || !hasCapacity || (isUnprovenWorker && isUnprovenShareUsed(turn, job, proven()))) return undefined
  if (!hasFresh(turn, job, worker) || (isUnprovenWorker && !mayBeginAnother(turn, job, worker))) return undefined
  return takeFreshChunk(job)
}

/**
 * Waiting chunks within an unproven worker's limits. The checks that raise those limits may be behind thousands of
 * other chunks.
 */
function* waitingForUnproven(
  turn: Turn,
  job: Job,
  worker: WorkerView,
  proven: () => readonly WorkerView[]
): Generator<number> {
  let refused = 0
  for (const index of waitingChunksFor(turn, job, worker)) {
    if (mayBegin(turn, job, job.chunks[index] as Chunk, worker, proven)) yield index
    else if (++refused >= LOOK_AHEAD) break
  }
  if (refused < LOOK_AHEAD) return
  const waiting = (factsOf(turn, job).begunAndWaiting ??= [...job.active].filter(index => job.needsAttempt.has(index)))
  for (const index of waiting) if (job.needsAttempt.has(index) && !wouldBegin(job.chunks[index] as Chunk)) yield index
}

function hasFresh(turn: Turn, job: Job, worker: WorkerView): boolean {
  const { freshFrom, chunks, active } = job
  if (!hasFreshChunk(job) || exceedsWastedAttempts(turn.state, job, worker)) return false
  if (awaitsIngest((chunks[freshFrom] as Chunk).input) || awaitsGuestAgreement(job)) return false
  if (!needsCreditForChecks(turn.state, job)) return true
  const { maxUndecided, isFairDraw } = factsOf(turn, job)
  if (maxUndecided === Infinity) return true
  const hasCapacity = active.size < maxUndecided || mayStartTimingRun(turn, job, worker, active.size - maxUndecided)
  return hasCapacity && isFairDraw(chunks[freshFrom] as Chunk)
}

export function canBeginFresh(turn: Turn, job: Job, workers: readonly WorkerView[]): boolean {
  if (isAtParallelLimit(job)) return false
  const allowsUnproven = !isUnprovenShareUsed(turn, job, provenAwards(turn, job))
  const isAllowed = (worker: WorkerView): boolean =>
    !isOnProbation(turn, job, worker) || (allowsUnproven && mayBeginAnother(turn, job, worker))
  return workers.some(worker => hasFresh(turn, job, worker) && isAllowed(worker) && hasRunsLeft(turn, job, worker))
}
