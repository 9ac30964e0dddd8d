import { mostCredible } from '../../../verification/credibility.ts'
import { countedValue, type RevealedAttempt, revealedAttempts } from '../../attempt.ts'
import type { AttemptContext, Chunk, Job } from '../../job-state.ts'
import { type CoordinatorState, RECONNECT_GRACE_MS } from '../../state.ts'
import { isAuthoritative } from '../attempt-policy.ts'
import { isSignificant, outvotes, weighVotes } from '../collusion/votes.ts'
import { provedNondeterministic } from '../comparability.ts'
import { isAdaptive } from '../policy.ts'
import { hasOwnChecker, verdictAbout } from './checker-verdicts.ts'
import { type Excuse, excuseFor, isNearMiss } from './honest-differences.ts'
import { mayStemFromState, referenceResult } from './repeat-runs.ts'

/** Who is to blame for a result that differs from the accepted one. */
export type Blame = 'worker' | 'own-machine' | 'app' | 'nondeterminism' | 'result-checker' | 'none' | 'unclear' | Excuse

export function faultOf(
  state: CoordinatorState,
  job: Job,
  chunk: Chunk,
  attempt: RevealedAttempt,
  accepted: string,
  isAppsFault: boolean,
  now: number
): Blame {
  if (provedNondeterministic(job)) return 'nondeterminism'
  if (hasOwnChecker(job) && verdictAbout(job, chunk, attempt, accepted) !== 'no') return 'result-checker'
  if (job.record.spec.app.manifest.determinism === 'none') return 'none'
  const excuse = attempt.own === true ? undefined : excuseFor(state, { job, chunk, attempt }, accepted)
  // two colluders must not get an honest worker excluded
  if (excuse !== undefined) return isCertain(state, job, chunk, accepted, now) ? excuse : 'unclear'
  if (mayStemFromState(state, chunk, attempt)) return 'leftover-state'
  if (isAppsFault) return 'app'
  if (attempt.own === true) return 'own-machine'
  return isCertain(state, job, chunk, accepted, now) ? 'worker' : 'unclear'
}

/** True if a reference run contradicts an own machine that decides chunks alone, by more than rounding or metadata. */
export function isOwnMachineWrong(
  state: CoordinatorState,
  { job, chunk, attempt }: AttemptContext<RevealedAttempt>,
  accepted: string
): boolean {
  if (attempt.own !== true || !isAuthoritative(attempt) || referenceResult(state, chunk) === undefined) return false
  return !isNearMiss(verdictAbout(job, chunk, attempt, accepted))
}

/** Credibility required for a strike, regardless of the job's confidence. */
const MIN_STRIKE_CREDIBILITY = 0.989999

/** True if a value is certain enough to blame dissenters. One untrusted vote never is. */
export function isCertain(state: CoordinatorState, job: Job, chunk: Chunk, value: string, now: number): boolean {
  const voters = revealedAttempts(chunk)
  if (hasOwnChecker(job) || voters.some(voter => isAuthoritative(voter) && countedValue(voter) === value)) return true
  if (!outvotes(state, job, chunk, value, now) || !isSignificant(state, job, chunk, value)) return false
  // fixed-replica jobs do not wait for missing hosts, and attackers reconnect first after an outage
  if (!isAdaptive(job)) return now >= state.responsiveSince + RECONNECT_GRACE_MS
  const best = mostCredible(weighVotes(state, job, voters, now))
  return best?.value === value && best.credibility >= MIN_STRIKE_CREDIBILITY
}
