import { CHECKER_EXIT, resultCheckerOf } from '../../../model/block.ts'
import type { ReasonCode } from '../../../model/reasons.ts'
import { attemptIsLive } from '../../../model/states.ts'
import { canRunReference, mayRunReference } from '../local-checks.ts'
import { comparesEveryResult, fixedReplicas, isAdaptive, hasSampledChecker } from '../policy.ts'
import {
  decideByMajority,
  decideByQuorum,
  type Decision,
  mostCredible,
  riskOfBatch,
  riskOfOne,
  riskOfVotes,
  CERTAIN
} from '../../../verification/credibility.ts'
import {
  type Attempt,
  attemptsIn,
  countedValue,
  holdersOf,
  precedes,
  type RevealedAttempt,
  revealedAttempts
} from '../../attempt.ts'
import { chunkNumericClass, comparesBytes, comparesContent, isVerifiable } from '../comparability.ts'
import { attemptsWanted, mayRun, participants } from '../../scheduling/eligibility.ts'
import { passesFor, weighedVote } from '../trust.ts'
import { type Chunk, isStored, type Job, type JobRecord } from '../../job-state.ts'
import type { CoordinatorState } from '../../state.ts'
import {
  canCheckResults,
  checksEachResult,
  equalValues,
  hasOwnChecker,
  hasResultChecker,
  nextResultCheck,
  resultCheckerIsBroken,
  verdictAbout,
  lastCheckerFault,
  leftToBatch,
  passedChecker
} from './checker-verdicts.ts'
import { contradictsReference, isRepeatDue, openRepeat, referenceResult, repeatOf } from './repeat-runs.ts'
import { breakDeadlock, seekColdRun, staleWarmResults, type WarmPlan } from './cold-checks.ts'
import { isWarmRun } from '../warm-runs.ts'
import { referenceFailures, maxColluders } from '../collusion/unable-hosts.ts'
import {
  hasIndependentQuorum,
  lacksChecks,
  MAX_DIFFERING_RESULTS,
  maxRunsOf,
  UNPROVEN_QUORUM,
  othersMayCome,
  weighVotes
} from '../collusion/votes.ts'
import { attemptPolicy, isAuthoritative } from '../attempt-policy.ts'
import { type Blame, faultOf, isCertain } from './blame.ts'
import { wasKilled } from './honest-differences.ts'
import { tieBreak } from './tie-break.ts'
import { mustBeChecked } from '../../result-feed.ts'
import { isPlausibilityOnly } from '../../../model/checker-config.ts'
import { counted } from '../../../model/labels.ts'

/** The next step for a chunk. `decideChunk` finds it and changes nothing; `applyPlan` carries it out. */
export type Plan =
  | WarmPlan
  /** for results that are about to come, or for a run that is under way or will be started */
  | { readonly kind: 'wait'; readonly for: 'results' | 'run' }
  /** run the result checker first */
  | { readonly kind: 'check-results' }
  /** two reference runs differ only in metadata */
  | { readonly kind: 'compare-content' }
  /** they differ only in standard error */
  | { readonly kind: 'ignore-stderr' }
  /** equivalences changed: each result now counts as the paired value */
  | { readonly kind: 'note-equal'; readonly results: readonly (readonly [RevealedAttempt, string | undefined])[] }
  | { readonly kind: 'ask-for-reveals' }
  /** the audit of the batch this result is in decides */
  | { readonly kind: 'wait-for-batch'; readonly attempt: Attempt }
  /** these runs were overtaken, or cannot be compared: they cannot check the results that are there */
  | { readonly kind: 'recall'; readonly attempts: readonly Attempt[] }
  /** one more worker runs the chunk */
  | { readonly kind: 'run-again' }
  /** the coordinator runs the chunk itself */
  | { readonly kind: 'run-reference' }
  /** a further run of its own is done; a repeat that differs shows non-determinism, and a replay leftover state */
  | { readonly kind: 'end-repeat'; readonly repeat: Attempt; readonly differs: boolean }
  /** the app's checker found these results wrong */
  | { readonly kind: 'reject'; readonly attempts: readonly RevealedAttempt[] }
  /** the value counts for the chunk; of the results that were compared, some may be wrong */
  | {
      readonly kind: 'accept'
      readonly value: string
      readonly risk: number
      readonly wrong: readonly WrongResult[]
      readonly comparisons: 0 | 1
      readonly disagreements: 0 | 1
    }
  /** results revealed after the decision */
  | { readonly kind: 'accept-late'; readonly risk: number | undefined; readonly wrong: readonly WrongResult[] }
  /** results differ: a reference run decides where there can be one, else more votes */
  | { readonly kind: 'dispute' }
  /** a late result contradicts a value that only workers vouch for */
  | { readonly kind: 'reopen' }
  /** a result was revealed while the accepted one's files were fetched */
  | { readonly kind: 'compare-again' }
  | { readonly kind: 'fail'; readonly code: ReasonCode; readonly text: string }

interface WrongResult {
  readonly attempt: RevealedAttempt
  readonly fault: Blame
}

/** Compares a chunk's revealed results. */
export function decideChunk(state: CoordinatorState, job: Job, chunk: Chunk, now: number): Plan {
  const stale = staleWarmResults(job, chunk)
  if (stale !== undefined) return stale
  if (isStored(chunk)) return decideLateResults(state, job, chunk, now)
  if (chunk.state !== 'ACTIVE' || revealIsDue(state, job, chunk)) return { kind: 'wait', for: 'results' }
  const first = followResultChecker(state, job, chunk)
  if (first !== undefined) return first
  const batched = leftToBatch(job, chunk)
  if (batched !== undefined) return { kind: 'wait-for-batch', attempt: batched }
  const decision = compareResults(state, job, chunk, now)
  if (decision.kind === 'agreed') return acceptValue(state, job, chunk, decision.value, now)
  const plan = seekAgreement(state, job, chunk, decision)
  return breakDeadlock(state, job, chunk, plan.kind === 'fail') ?? plan
}

function seekAgreement(
  state: CoordinatorState,
  job: Job,
  chunk: Chunk,
  decision: Exclude<Decision, { kind: 'agreed' }>
): Plan {
  if (decision.kind === 'dispute') return chunk.disputed ? { kind: 'wait', for: 'run' } : { kind: 'dispute' }
  if (isAdaptive(job)) return seekCredibility(state, job, chunk, decision.missing)
  if (!chunk.disputed || !needsAnotherRun(chunk, decision.missing)) return { kind: 'ask-for-reveals' }
  if (attemptsWanted(chunk) > 0) return { kind: 'wait', for: 'run' }
  const shown = attemptsIn(chunk, 'REVEALED').length
  if (checksEachResult(job) && hasTriedEnoughHosts(state, job, chunk, shown))
    return checkerFailure(job, `gives no answer about ${counted(shown, 'result')} of this chunk`)
  return shown < MAX_DIFFERING_RESULTS
    ? { kind: 'run-again' }
    : { kind: 'fail', code: 'NO_AGREEMENT', text: `${shown} workers ran it, and no result has more votes than others` }
}

/** True while the decision must wait for a connected worker's requested reveal. */
function revealIsDue(state: CoordinatorState, job: Job, chunk: Chunk): boolean {
  return (
    awaitsReveals(state, job, chunk) &&
    attemptsIn(chunk, 'COMMITTED').some(
      ({ reveal, worker }) => reveal.askedAt !== undefined && state.workers.get(worker)?.connected === true
    )
  )
}

/**
 * True where all results that were asked for are compared, and paid, together: after a reference run, and where a
 * result checker decides, which is not called again for a late result.
 */
export function awaitsReveals(state: CoordinatorState, job: Job, chunk: Chunk): boolean {
  const isChecked = hasResultChecker(job) && !acceptsUnchecked(state, job)
  return attemptsIn(chunk, 'REVEALED').some(({ worker }) => worker === state.self) || isChecked
}

/**
 * True if the job accepts any single result and the comparator cannot run here. A speculative copy's second result
 * would otherwise wait forever to be compared.
 */
function acceptsUnchecked(state: CoordinatorState, job: Job): boolean {
  return !checksEachResult(job) && fixedReplicas(job) === 1 && !canCheckResults(state, job)
}

/** Requests or applies result checker verdicts, which precede voting. */
function followResultChecker(state: CoordinatorState, job: Job, chunk: Chunk): Plan | undefined {
  if (nextResultCheck(state, job, chunk) !== undefined) {
    if (!acceptsUnchecked(state, job)) return { kind: 'check-results' }
    const shown = revealedAttempts(chunk)
    const kept = shown.find(isAuthoritative) ?? shown.at(-1)
    return { kind: 'recall', attempts: shown.filter(attempt => attempt !== kept) }
  }
  if (!hasResultChecker(job)) return undefined
  if (resultCheckerIsBroken(job, chunk))
    return checkerFailure(job, 'gives no answer, or a wrong one, even about the result of a reference run')
  const equal = equalValues(job, chunk).filter(([{ result }, value]) => result.sameAs !== value)
  if (equal.length > 0) return { kind: 'note-equal', results: equal }
  if (!checksEachResult(job)) return undefined
  const wrong = attemptsIn(chunk, 'REVEALED').filter(
    attempt => !isAuthoritative(attempt) && verdictAbout(job, chunk, attempt, '') === 'no'
  )
  return wrong.length > 0 ? { kind: 'reject', attempts: wrong } : undefined
}

/** Colluders could make their results unreadable on purpose. One result is enough only if no other can come. */
function hasTriedEnoughHosts(state: CoordinatorState, job: Job, chunk: Chunk, results: number): boolean {
  if (results <= maxColluders(state, job, chunk)) return false
  return results > 1 || !participants(state, job).some(worker => mayRun(job, chunk, worker, Infinity))
}

function checkerFailure(job: Job, what: string): Plan {
  const script = resultCheckerOf(job.record.spec.app.manifest) ?? 'result checker'
  const contract = `it exits with ${CHECKER_EXIT.yes} for yes and ${CHECKER_EXIT.no} for no`
  const text = `the app's ${script} ${what}${lastCheckerFault(job)}: ${contract}`
  return { kind: 'fail', code: 'RESULT_CHECKER_FAILED', text }
}

function compareResults(state: CoordinatorState, job: Job, chunk: Chunk, now: number): Decision {
  if (checksEachResult(job)) return decideByChecker(state, job, chunk)
  // a reference run overrides even a trusted worker
  const reference = referenceResult(state, chunk)
  if (reference !== undefined) return { kind: 'agreed', value: countedValue(reference) }
  return isAdaptive(job) ? decideByCredibility(state, job, chunk, now) : decideByReplicas(state, job, chunk, now)
}

/** One result that the app's checker finds right is enough. */
function decideByChecker(state: CoordinatorState, job: Job, chunk: Chunk): Decision {
  const voters = revealedAttempts(chunk)
  const right = voters.find(isAuthoritative) ?? voters.find(attempt => verdictAbout(job, chunk, attempt, '') === 'yes')
  if (right !== undefined) return { kind: 'agreed', value: countedValue(right) }
  // without a reference run, another worker's result must show whether the checker or this result is at fault
  const isOpen = voters.length > 0 && (!chunk.disputed || canRunReference(state, job))
  return isOpen ? { kind: 'dispute', values: voters.length } : { kind: 'wait', missing: 1 }
}

/** A value counts once the workers that gave it are credible together. Results that differ are a dispute first. */
function decideByCredibility(state: CoordinatorState, job: Job, chunk: Chunk, now: number): Decision {
  const voters = revealedAttempts(chunk)
  const values = new Set(voters.map(countedValue)).size
  const hasReference = canRunReference(state, job, chunkNumericClass(chunk))
  const authority = voters.find(isAuthoritative)
  if (authority !== undefined) {
    if (isAuditedHere(chunk)) return { kind: 'wait', missing: 0 }
    // a compromised trusted worker must not get others struck
    const isOpen = values > 1 && isVerifiable(job) && hasReference
    return isOpen ? { kind: 'dispute', values } : { kind: 'agreed', value: countedValue(authority) }
  }
  if (values > 1 && (!chunk.disputed || hasReference)) return { kind: 'dispute', values }
  const best = mostCredible(weighVotes(state, job, voters, now))
  if (best === undefined) return { kind: 'wait', missing: chunk.quorum }
  return hasIndependentQuorum(state, job, chunk, best.value, now) && best.credibility >= 1 - job.policy.epsilon
    ? { kind: 'agreed', value: best.value }
    : { kind: 'wait', missing: 1 }
}

/** True while the result of a trusted peer is to be compared with the reference run. */
export function isAuditedHere(chunk: Chunk): boolean {
  return (
    chunk.audit === 'trusted' &&
    attemptsIn(chunk, 'REVEALED').some(
      run => attemptPolicy(run).audit === 'single' && run.commitment?.auditBy !== undefined
    )
  )
}

/**
 * Votes settle a dispute only if no reference run can. Two may collude, so more must agree if available, and never
 * fewer than the requested replicas: attackers reveal first and need no credit, so honest workers may be absent.
 */
function decideByReplicas(state: CoordinatorState, job: Job, chunk: Chunk, now: number): Decision {
  const hasReference = canRunReference(state, job, chunkNumericClass(chunk))
  const voters = revealedAttempts(chunk)
  const authority = voters.find(isAuthoritative)
  if (authority !== undefined) return { kind: 'agreed', value: countedValue(authority) }
  const votes = voters.map(countedValue)
  if (votes.length === 0) return { kind: 'wait', missing: chunk.quorum }
  // others reported an app failure, so an untrusted result cannot decide
  if (chunk.audit === 'trusted') return { kind: 'wait', missing: 0 }
  if (!chunk.disputed || hasReference) return decideByQuorum(votes, chunk.quorum)
  return decideByMajority(votes, othersMayCome(state, job, chunk, now) ? UNPROVEN_QUORUM : 1, fixedReplicas(job))
}

/** The results are not credible enough: one more run is needed, unless one is under way. */
function seekCredibility(state: CoordinatorState, job: Job, chunk: Chunk, missing: number): Plan {
  const revealed = attemptsIn(chunk, 'REVEALED')
  // its batch may have passed while another result of the chunk waited for the result checker
  const batched = revealed.find(({ commitment }) => job.live.batches.has(commitment?.batch?.id ?? ''))
  const restsOnBatch = batched !== undefined && revealed.every(other => other === batched || precedes(other, batched))
  if (restsOnBatch && chunk.audit === undefined && !chunk.disputed) return { kind: 'wait-for-batch', attempt: batched }
  const isOvertaken = (run: Attempt): boolean =>
    run.isCheck !== true || (revealed.some(({ epoch }) => epoch > run.epoch) && lacksChecks(state, job, chunk))
  const overtaken = attemptsIn(chunk, 'LEASED', 'RUNNING').filter(run => !isAuthoritative(run) && isOvertaken(run))
  if (revealed.length >= Math.max(2, chunk.quorum) && overtaken.length > 0)
    return { kind: 'recall', attempts: overtaken }
  if (revealed.length === 0 || !needsAnotherRun(chunk, missing)) return { kind: 'ask-for-reveals' }
  if (attemptsWanted(chunk) > 0) return { kind: 'wait', for: 'run' }
  // the second run of a chunk is a volunteer's
  if (chunk.quorum === 1 && revealed.length === 1 && chunk.audit === undefined && !chunk.disputed)
    return { kind: 'run-again' }
  const isAtRunLimit = chunk.quorum >= maxRunsOf(state, job, chunk)
  const hasReference = canRunReference(state, job, chunkNumericClass(chunk))
  // otherwise each review of a queued reference run would raise the quorum, until the run limit waives checks
  if (hasReference && chunk.audit === 'trusted') return { kind: 'wait', for: 'run' }
  const isWorthTrying = mayRunReference(state, job) && referenceFailures(state, chunk) === 0
  if (hasReference && (isAtRunLimit || isWorthTrying)) return { kind: 'run-reference' }
  if (!isAtRunLimit) return { kind: 'run-again' }
  return {
    kind: 'fail',
    code: 'NO_AGREEMENT',
    text: `${chunk.quorum} workers ran it, and no result is credible enough: add workers, or trust one`
  }
}

/** True when another result is needed, and none is on its way. */
function needsAnotherRun(chunk: Chunk, missing: number): boolean {
  return missing > 0 && !chunk.attempts.some(attempt => attemptIsLive(attempt.state))
}

/** A result of a batch that passed its audits counts, unless the chunk is decided or has others that differ. */
export function decideAuditedResult(
  state: CoordinatorState,
  job: Job,
  chunk: Chunk,
  attempt: Attempt,
  now: number
): Plan {
  const value = countedValue(attempt)
  // `decideChunk` may not yet have seen the other results, or the removal of the one this is equivalent to
  const allAgree = revealedAttempts(chunk).every(other => countedValue(other) === value)
  const isOpen = chunk.state === 'ACTIVE' && !chunk.disputed && nextResultCheck(state, job, chunk) === undefined
  return isOpen && allAgree && holdersOf(chunk, value).length > 0
    ? acceptValue(state, job, chunk, value, now)
    : { kind: 'wait', for: 'results' }
}

/**
 * A value is agreed, others may be wrong. When the reference run gave something that none of several differing workers
 * gave, the app's results may depend on the machine.
 */
function acceptValue(state: CoordinatorState, job: Job, chunk: Chunk, value: string, now: number): Plan {
  if (needsTrustedCrash(state, job, chunk, value))
    return chunk.audit === 'trusted' ? { kind: 'wait', for: 'run' } : { kind: 'run-reference' }
  if (lacksRequestedCheck(job, chunk, value)) return seekRequestedCheck(state, job, chunk)
  const further = tieBreak(state, job, chunk, value) ?? seekColdRun(state, job, chunk, value)
  if (further !== undefined) return further
  const compared = attemptsIn(chunk, 'REVEALED')
  const reference = referenceResult(state, chunk)
  const repeat = reference && (openRepeat(chunk, reference) ?? repeatOf(chunk, reference))
  if (reference !== undefined && repeat?.state === 'REVEALED') {
    const verdict = verdictAbout(job, chunk, repeat, reference.result.value)
    if (verdict === 'yes' && comparesBytes(job)) return { kind: 'compare-content' }
    if (verdict === 'stderr' && job.record.spec.ignoresStderr !== true) return { kind: 'ignore-stderr' }
    return { kind: 'end-repeat', repeat, differs: contradictsReference(job, chunk, repeat, reference) }
  }
  if (repeat?.state === 'RUNNING' || isRepeatDue(state, job, chunk)) return { kind: 'wait', for: 'run' }
  const byWorkers = new Set(compared.filter(({ worker }) => worker !== state.self).map(countedValue))
  const comparisons = compared.length < 2 ? 0 : 1
  const disagreements = comparisons === 1 && byWorkers.size >= 2 && !byWorkers.has(value) ? 1 : 0
  const { checks } = job.record
  const isAppsFault =
    disagreements === 1 || workersOftenDiffer({ checks: { ...checks, comparisons: checks.comparisons + comparisons } })
  const differing = compared.filter(attempt => countedValue(attempt) !== value)
  // with a second key, a trusted worker could shift blame to the app and keep its unaudited wrong results
  const isConclusive = isAdaptive(job) && !hasOwnChecker(job) && repeat?.result !== undefined
  const suspects = isConclusive ? differing.filter(attempt => isAuthoritative(attempt) && attempt.own !== true) : []
  const wrong = differing.map(attempt => ({
    attempt,
    fault: faultOf(state, job, chunk, attempt, value, isAppsFault && !suspects.includes(attempt), now)
  }))
  const risk = riskOf(state, job, chunk, without(revealedAttempts(chunk), wrong), value, now)
  return { kind: 'accept', value, risk, wrong, comparisons, disagreements }
}

/** One result can be enough for the votes: in a job with one replica, or if its worker far outweighs another. */
function lacksRequestedCheck(job: Job, chunk: Chunk, value: string): boolean {
  const [only, other] = revealedAttempts(chunk).filter(attempt => countedValue(attempt) === value)
  if (only === undefined || other !== undefined || isAuthoritative(only) || checksEachResult(job)) return false
  return comparesEveryResult(job) || mustBeChecked(job, chunk, only.result.files)
}

function seekRequestedCheck(state: CoordinatorState, job: Job, chunk: Chunk): Plan {
  if (chunk.audit === 'trusted' || !needsAnotherRun(chunk, 1) || attemptsWanted(chunk) > 0)
    return { kind: 'ask-for-reveals' }
  const isHere = canRunReference(state, job, chunkNumericClass(chunk)) && referenceFailures(state, chunk) === 0
  return { kind: isHere ? 'run-reference' : 'run-again' }
}

/** Machines that lack the same instruction crash alike, so their agreement does not show a fault of the command. */
function needsTrustedCrash(state: CoordinatorState, job: Job, chunk: Chunk, value: string): boolean {
  const holders = holdersOf(chunk, value)
  return (
    holders.some(attempt => wasKilled(job, attempt)) &&
    !holders.some(isAuthoritative) &&
    canRunReference(state, job, chunkNumericClass(chunk)) &&
    referenceFailures(state, chunk) === 0
  )
}

function without(attempts: readonly RevealedAttempt[], wrong: readonly WrongResult[]): readonly RevealedAttempt[] {
  return attempts.filter(attempt => !wrong.some(other => other.attempt === attempt))
}

/** Compares late reveals with the accepted value. */
export function decideLateResults(state: CoordinatorState, job: Job, chunk: Chunk, now: number): Plan {
  const { value = '', risk } = chunk
  const late = attemptsIn(chunk, 'REVEALED')
  const differing = late.filter(attempt => countedValue(attempt) !== value)
  const canReopen =
    comparesBytes(job) &&
    differing.some(({ worker }) => worker !== state.self) &&
    (!attemptsIn(chunk, 'VERIFIED').some(run => run.worker === state.self && !isWarmRun(run)) ||
      isRepeatDue(state, job, chunk))
  // bytes that differ from the accepted ones may well have the same content
  if (comparesContent(job) && differing.length > 0 && !isStored(chunk)) return { kind: 'compare-again' }
  if (canReopen && mayTurnOutWrong(state, job, chunk, differing, now)) return { kind: 'reopen' }
  const wrong = differing.map(attempt => ({
    attempt,
    // where right results may differ, a late one cannot be checked any more
    fault:
      attempt.worker === state.self || !comparesBytes(job)
        ? ('none' as const)
        : faultOf(state, job, chunk, attempt, value, workersOftenDiffer(job.record), now)
  }))
  const votes = without(revealedAttempts(chunk), wrong)
  const hasMoreSupport = risk !== undefined && late.length > wrong.length && votes.length > 1
  return {
    kind: 'accept-late',
    risk: hasMoreSupport ? Math.min(risk, riskOf(state, job, chunk, votes, value, now)) : risk,
    wrong
  }
}

/** Arrival order must not decide: a forged result comes first and would discredit the honest worker. */
function mayTurnOutWrong(state: CoordinatorState, job: Job, chunk: Chunk, against: Attempt[], now: number): boolean {
  if (canRunReference(state, job, chunkNumericClass(chunk))) return true
  if (attemptsIn(chunk, 'VERIFIED').every(isWarmRun)) return true
  if (attemptsIn(chunk, 'VERIFIED').some(isAuthoritative)) return false
  if (against.some(isAuthoritative)) return true
  return isAdaptive(job) && !isCertain(state, job, chunk, chunk.value ?? '', now)
}

/**
 * The chance that an agreed value is wrong after all, millionths.
 * @param votes results of the chunk that still count
 */
export function riskOf(
  state: CoordinatorState,
  job: Job,
  chunk: Chunk,
  votes: readonly RevealedAttempt[],
  value: string,
  now: number
): number {
  const winners = votes.filter(attempt => countedValue(attempt) === value)
  if (winners.some(isAuthoritative)) return 0
  if (isPlausibilityOnly(job.record.spec.app.manifest)) return CERTAIN
  if (checksEachResult(job) && (!hasSampledChecker(job) || passedChecker(job, chunk, value))) return 0
  if (votes.length > 1)
    return riskOfVotes(
      votes.map(attempt => weighedVote(state, job, attempt, now)),
      value
    )
  const [only] = winners
  const draw = job.live.batches.get(only?.commitment?.batch?.id ?? '')?.draw
  if (draw !== undefined) return riskOfBatch({ passes: draw.passes, drawn: draw.drawn.length })
  return riskOfOne(only === undefined ? 0 : passesFor(state, job, only.worker, now))
}

/** Comparisons before disagreements say anything about the app. */
const MIN_COMPARISONS = 20
/** Share of comparisons that may disagree before the app is the likelier culprit. */
const MAX_DISAGREEMENT_RATE = 0.05

/**
 * True when workers differ so often from each other and from the reference run that results may depend on the machine.
 * They are not struck then. Malicious workers can cause this too, so it proves nothing about the app.
 */
export function workersOftenDiffer({ checks }: Pick<JobRecord, 'checks'>): boolean {
  return checks.comparisons >= MIN_COMPARISONS && checks.disagreements > MAX_DISAGREEMENT_RATE * checks.comparisons
}
