import { openAttempts, revealedAttempts } from '../../attempt.ts'
import type { Chunk, Job } from '../../job-state.ts'
import type { WorkerView } from '../../state.ts'
import type { Turn } from '../../turn.ts'
import { attemptIsOpen } from '../../../model/states.ts'
import { recordExcludedShare } from '../collusion/excluded-hosts.ts'
import { countBegun } from '../collusion/unproven-workers.ts'
import { countRun } from '../collusion/turn-facts.ts'
import { comparesByClass } from '../comparability.ts'
import { isAdaptive, mayCollude, type VerificationPolicy } from '../policy.ts'
import { hasOwnChecker } from './checker-verdicts.ts'
import { provenAwards } from '../collusion/verifiers.ts'

/** Sets the chunk's quorum and updates the collusion rules' counters. Call it before adding the new attempt. */
export function prepareVerification(
  turn: Turn,
  job: Job,
  chunk: Chunk,
  worker: WorkerView,
  policy: VerificationPolicy
): void {
  if (policy === 'probation') countBegun(turn, job, chunk, worker)
  if (isAdaptive(job) && isUntouched(chunk)) chunk.quorum = policy === 'probation' ? newcomerQuorum(turn, job) : 1
  if (openAttempts(chunk).length === 0) delete chunk.leftOutShare
  if (comparesByClass(job) || revealedAttempts(chunk).length > 0) recordExcludedShare(turn.state, job, chunk)
  job.live.drawnVerifiers.delete(chunk.index)
  countRun(turn, job, worker)
}

/** Where established workers do the checks, one check is enough, and it waits until the newcomer has delivered. */
function newcomerQuorum(turn: Turn, job: Job): number {
  return provenAwards(turn, job).some(({ peer }) => mayCollude(turn, job, peer)) ? 1 : 2
}

/** True when a trusted worker's result will be the chunk's only one, so that there is nothing to copy. */
export function canSkipCommitment(job: Job, chunk: Chunk): boolean {
  return !hasOwnChecker(job) && isUntouched(chunk)
}

function isUntouched({ disputed, audit, attempts }: Chunk): boolean {
  return !disputed && audit === undefined && !attempts.some(attempt => attemptIsOpen(attempt.state))
}
