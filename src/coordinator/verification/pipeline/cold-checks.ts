// Decides when a chunk with warm results needs a cold run, and when the job must go on cold. leftover-state.ts applies
// these plans.
import { attemptIsLive } from '../../../model/states.ts'
import {
  attemptsIn,
  countedValue,
  largestAgreement,
  resultsDiffer,
  type RevealedAttempt,
  revealedAttempts
} from '../../attempt.ts'
import { currentAppIndex } from '../../job-app.ts'
import type { Chunk, Job } from '../../job-state.ts'
import { attemptsWanted, mayRun, participants } from '../../scheduling/eligibility.ts'
import type { CoordinatorState } from '../../state.ts'
import { isAuthoritative } from '../attempt-policy.ts'
import { maxColluders, referenceFailures } from '../collusion/unable-hosts.ts'
import { chunkNumericClass, isVerifiable } from '../comparability.ts'
import { canRunReference } from '../local-checks.ts'
import { fixedReplicas } from '../policy.ts'
import { awaitsOwnColdRun, isWarmRun } from '../warm-runs.ts'
import { referenceResult } from './repeat-runs.ts'
import { verdictAbout } from './checker-verdicts.ts'
import { isNearMiss } from './honest-differences.ts'

export type WarmPlan =
  /** these warm results no longer count */
  | { readonly kind: 'withdraw'; readonly attempts: readonly RevealedAttempt[] }
  /** the chunk gets a cold run; `isRoutine` if nothing has differed; `by` a worker that has run it warm */
  | { readonly kind: 'run-cold'; readonly isHere: boolean; readonly isRoutine: boolean; readonly by?: string }
  /** `isProved`: the evidence cannot be the work of a coalition */
  | { readonly kind: 'go-cold'; readonly isProved: boolean }

type Waiting = { readonly kind: 'wait'; readonly for: 'run' } | { readonly kind: 'ask-for-reveals' }

const WAIT: Waiting = { kind: 'wait', for: 'run' }

/** Runs that began before their job went cold still end warm. */
export function staleWarmResults({ record }: Job, chunk: Chunk): WarmPlan | undefined {
  const attempts = record.leftoverState === undefined ? [] : attemptsIn(chunk, 'REVEALED').filter(isWarmRun)
  return attempts.length === 0 ? undefined : { kind: 'withdraw', attempts }
}

/** What must happen before an agreed value is accepted, if anything. */
export function seekColdRun(
  state: CoordinatorState,
  job: Job,
  chunk: Chunk,
  value: string
): WarmPlan | Waiting | undefined {
  if (!chunk.attempts.some(isWarmRun) || !isVerifiable(job) || fixedReplicas(job) === 1) return undefined
  const holders = revealedAttempts(chunk).filter(attempt => countedValue(attempt) === value)
  const isHere = canRunHere(state, job, chunk)
  const differs = resultsDiffer(chunk)
  // a reference run overrides all others, so it must be a cold one
  const reference = referenceResult(state, chunk)
  if (reference !== undefined && isWarmRun(reference) && (differs || chunk.runsCold === true))
    return { kind: 'withdraw', attempts: [reference] }
  if (!holders.every(isWarmRun)) return undefined
  const isRoutine = !differs && chunk.runsCold !== true
  if (isRoutine && !isColdCheckDue(job, chunk)) return awaitsColdCheck(job) ? WAIT : undefined
  if (isHere) return chunk.audit === 'trusted' && !isRoutine ? WAIT : { kind: 'run-cold', isHere, isRoutine }
  const trusted = holders.find(isAuthoritative)
  if (trusted !== undefined) return seekOwnColdRun(state, job, chunk, trusted, isRoutine)
  if (chunk.attempts.some(({ state }) => attemptIsLive(state)))
    return isRoutine ? undefined : { kind: 'ask-for-reveals' }
  if (isAnyHostLeft(state, job, chunk))
    return attemptsWanted(chunk) > 0 && !isRoutine ? WAIT : { kind: 'run-cold', isHere, isRoutine }
  if (differs) return goCold(state, job, chunk)
  const by = holders.find(({ worker }) => canRunAgain(state, job, chunk, worker))?.worker
  return by === undefined || by === chunk.coldRunBy ? undefined : { kind: 'run-cold', isHere, isRoutine, by }
}

function canRunAgain(state: CoordinatorState, job: Job, chunk: Chunk, worker: string): boolean {
  return (
    !chunk.excluded.includes(worker) &&
    participants(state, job).some(({ peer, connected }) => peer === worker && connected)
  )
}

/**
 * A trusted warm result is checked on its own machine, since another could differ for other reasons. If that cold run
 * differs, a second one tells state from an app that is not deterministic.
 */
function seekOwnColdRun(
  state: CoordinatorState,
  job: Job,
  chunk: Chunk,
  warm: RevealedAttempt,
  isRoutine: boolean
): WarmPlan | Waiting | undefined {
  const [first, second] = attemptsIn(chunk, 'REVEALED').filter(run => run.worker === warm.worker && !isWarmRun(run))
  if (first !== undefined && isNearMiss(verdictAbout(job, chunk, first, warm.result.value)))
    return { kind: 'withdraw', attempts: [warm] }
  if (first !== undefined && second !== undefined)
    return countedValue(first) === countedValue(second)
      ? { kind: 'go-cold', isProved: true }
      : { kind: 'withdraw', attempts: [warm, second] }
  if (chunk.attempts.some(({ state }) => attemptIsLive(state)))
    return isRoutine ? undefined : { kind: 'ask-for-reveals' }
  if (!canRunAgain(state, job, chunk, warm.worker))
    return first === undefined ? undefined : { kind: 'go-cold', isProved: true }
  const isAsked = chunk.coldRunBy === warm.worker && attemptsWanted(chunk) > 0
  return isAsked ? WAIT : { kind: 'run-cold', isHere: false, isRoutine, by: warm.worker }
}

/** Warm results differ, and no further run can settle that. The chunk would otherwise wait for ever, or fail. */
export function breakDeadlock(state: CoordinatorState, job: Job, chunk: Chunk, fails: boolean): WarmPlan | undefined {
  if (!revealedAttempts(chunk).some(isWarmRun) || !resultsDiffer(chunk) || canRunHere(state, job, chunk))
    return undefined
  const mayGoOn = chunk.attempts.some(({ state }) => attemptIsLive(state)) || isAnyHostLeft(state, job, chunk)
  return fails || !mayGoOn ? goCold(state, job, chunk) : undefined
}

function goCold(state: CoordinatorState, job: Job, chunk: Chunk): WarmPlan {
  const results = revealedAttempts(chunk)
  const coldValues = new Set(results.filter(run => !isWarmRun(run)).map(countedValue))
  // a cold run that differs says nothing about state
  const unexplained = results.filter(run => !coldValues.has(countedValue(run))).length
  const wrong = Math.min(unexplained, results.length - largestAgreement(chunk))
  return { kind: 'go-cold', isProved: exceedsCoalition(state, job, chunk, wrong) }
}

function exceedsCoalition(state: CoordinatorState, job: Job, chunk: Chunk, hosts: number): boolean {
  return hosts > Math.max(1, maxColluders(state, job, chunk))
}

function canRunHere(state: CoordinatorState, job: Job, chunk: Chunk): boolean {
  const hasResult = referenceResult(state, chunk) !== undefined
  return canRunReference(state, job, chunkNumericClass(chunk)) && (hasResult || referenceFailures(state, chunk) === 0)
}

function isAnyHostLeft(state: CoordinatorState, job: Job, chunk: Chunk): boolean {
  return participants(state, job).some(worker => worker.connected && mayRun(job, chunk, worker, Infinity))
}

/** A job has its second cold check after this many results, and each further one after this multiple. */
const COLD_CHECK_GROWTH = 64

/** Warm runs with the same history agree on the same wrong result, so their agreement shows nothing about state. */
function isColdCheckDue(job: Job, chunk: Chunk): boolean {
  const { spec, coldCheck, verified } = job.record
  if ((chunk.app ?? 0) !== currentAppIndex(spec)) return false
  if (coldCheck?.app !== spec.app.hash) return true
  if (isNearEnd(job, verified) && !isNearEnd(job, coldCheck.verified)) return true
  return verified >= COLD_CHECK_GROWTH * (coldCheck.verified < COLD_CHECK_GROWTH ? 1 : coldCheck.verified)
}

/** The last cold check starts with this share of the chunks left, so that it rarely delays the end. */
const LAST_CHECK_SHARE = 1 / 32

function isNearEnd({ record: { chunkCount, failed, open }, task }: Job, verified: number): boolean {
  const isCountKnown = open === undefined ? task !== undefined : open.isClosed === true
  return isCountKnown && chunkCount - failed - verified <= Math.ceil(chunkCount * LAST_CHECK_SHARE)
}

/** Results that steer the job's owner are acted on at once, so it is too late to revoke them. */
function awaitsColdCheck({ record: { coldCheck, open, spec }, chunks }: Job): boolean {
  const checked = chunks[coldCheck?.chunk ?? -1]
  const isUnderWay =
    checked?.state === 'ACTIVE' && (checked.audit === 'trusted' || awaitsOwnColdRun(checked) !== undefined)
  return isUnderWay && (open !== undefined || spec.config.until !== undefined)
}
