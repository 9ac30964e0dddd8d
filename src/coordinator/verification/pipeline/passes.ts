import type { AttemptContext, Chunk, Job } from '../../job-state.ts'
import type { Turn } from '../../turn.ts'
import { earnLeases, LEASES_PER_RESULT } from '../../scheduling/lease-quota.ts'
import { accuserIn, reputationOf } from '../trust.ts'
import { attemptsIn, type RevealedAttempt } from '../../attempt.ts'
import { checksEachResult, passedChecker } from './checker-verdicts.ts'
import { earnLogQuota } from '../../task-logs.ts'
import {
  hostName,
  isPenalizedFor,
  withOwnersPass,
  withPass,
  withSuccess
} from '../../../verification/worker-reputation.ts'
import { isAdaptive } from '../policy.ts'
import { notifyAccepted } from '../../scheduling/attempts.ts'
import { lostToExactMajority } from './result-groups.ts'
import { tallyOf } from '../tallies.ts'
import { isPlausibilityOnly } from '../../../model/checker-config.ts'
import { payWarmClaims } from '../../billing/warm-claims.ts'

/** Updates the reputation of a worker whose result was accepted, and notifies it. */
export function creditWorker(turn: Turn, found: AttemptContext<RevealedAttempt>): void {
  const { job, chunk, attempt } = found
  if (attempt.worker === turn.state.self) return
  const reputation = reputationOf(turn.state, attempt.worker)
  const isPass = wasChecked(job, chunk) && !lostToExactMajority(chunk, attempt)
  const host = attempt.network === undefined ? undefined : turn.state.reputations.get(hostName(attempt.network))
  // owner's jobs only: a member could rehabilitate a penalized host instantly with trivial chunks
  const counts = isPass && job.record.user === turn.state.config.user
  // a plausible result may have cost nothing, so it says nothing about other apps
  if (counts && !isPlausibilityOnly(job.record.spec.app.manifest))
    turn.saveReputation(withOwnersPass(reputation, job.appClass, turn.now, host))
  else turn.saveReputation(isPass ? withPass(reputation, job.appClass, turn.now) : withSuccess(reputation))
  const tally = tallyOf(job, attempt.worker)
  if (attempt.isDoubted !== true) tally.accepted++
  if (attemptsIn(chunk, 'VERIFIED').length > 1 || passedChecker(job, chunk)) tally.agreed++
  if (tally.runsCold === true || job.record.leftoverState !== undefined) payWarmClaims(turn, job)
  if (counts && host !== undefined && isPenalizedFor(host, job.appClass, turn.now, accuserIn(turn.state, job)))
    turn.saveReputation(withPass(host, job.appClass, turn.now))
  earnLeases(job, attempt.worker, LEASES_PER_RESULT)
  earnLogQuota(found)
  notifyAccepted(turn, found)
}

/** False if the job accepts a single unverified result, which must not earn reputation. */
function wasChecked(job: Job, chunk: Chunk): boolean {
  return isAdaptive(job) || checksEachResult(job) || attemptsIn(chunk, 'VERIFIED', 'SETTLED').length > 1
}
