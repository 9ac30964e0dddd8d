import { resultCheckerOf, type Verdict } from '../../../model/block.ts'
import { isReferenceRun, resultsDiffer, type RevealedAttempt, revealedAttempts } from '../../attempt.ts'
import type { Chunk, Job } from '../../job-state.ts'
import { isAuthoritative } from '../attempt-policy.ts'
import type { CoordinatorState } from '../../state.ts'
import { canRunReference, canRunChecker } from '../local-checks.ts'
import { chunkNumericClass, comparesContent, hasComparator, isVerifiable } from '../comparability.ts'
import { groupResults, verdictOn } from './result-groups.ts'
import { hasSampledChecker } from '../policy.ts'
import { LIMITS } from '../../../model/limits.ts'

// A result checker is the built-in comparator or a script of the app: a checker validates one result, a comparator
// compares two. Verdicts are cached on the chunk.

/** True if results with different bytes can be accepted. */
export function hasResultChecker(job: Job): boolean {
  return hasOwnChecker(job) || comparesContent(job)
}

export function hasOwnChecker({ record }: Job): boolean {
  return resultCheckerOf(record.spec.app.manifest) !== undefined
}

export function canCheckResults(state: CoordinatorState, job: Job): boolean {
  return hasOwnChecker(job) ? canRunChecker(state, job) : hasComparator(state)
}

/** The values that must be checked before the chunk can be decided, if any. */
export function nextResultCheck(state: CoordinatorState, job: Job, chunk: Chunk): readonly string[] | undefined {
  if (hasOwnChecker(job)) return leftToBatch(job, chunk) === undefined ? nextScriptCheck(job, chunk) : undefined
  if (chunk.attempts.length < 2) return undefined
  if (comparesContent(job)) return groupResults(job, chunk, true).unchecked
  // where bytes must be equal, the comparator tells an honest difference from a forgery
  if (!hasComparator(state) || !isVerifiable(job) || !resultsDiffer(chunk)) return undefined
  const hasBaseline =
    revealedAttempts(chunk).some(isAuthoritative) || !canRunReference(state, job, chunkNumericClass(chunk))
  return hasBaseline ? groupResults(job, chunk, false).unchecked : undefined
}

/** Under a sampled checker, the chunk's only result, while the audits of its batch stand in for a check of it. */
export function leftToBatch(job: Job, chunk: Chunk): RevealedAttempt | undefined {
  if (!hasSampledChecker(job) || chunk.audit !== undefined || chunk.disputed) return undefined
  const [only, ...others] = revealedAttempts(chunk)
  if (only === undefined || others.length > 0 || verdictOn(chunk, [only.result.value]) !== undefined) return undefined
  return job.live.batches.has(only.commitment?.batch?.id ?? '') ? only : undefined
}

/** True if the app's checker has accepted this value, so that it rests on nobody's reputation. */
export function passedChecker(job: Job, chunk: Chunk, value = chunk.value ?? ''): boolean {
  return checksEachResult(job) && verdictOn(chunk, [value]) === 'yes'
}

/** Has the chunk's result checked, although its batch would have covered it. */
export function requestCheck(job: Job, chunk: Chunk, now: number): void {
  chunk.audit ??= 'any'
  job.live.resultChecksDue.set(chunk.index, now)
}

/** True for apps whose checker validates a single result. */
export function checksEachResult({ record }: Job): boolean {
  return record.spec.app.manifest.determinism === 'self-checked'
}

/**
 * The next values to check (two for a comparator, one for a checker), if any. All results are compared with one
 * reference, preferably trusted, so the cost is linear and small differences cannot accumulate. If the script fails on
 * an untrusted result, it is probed with the trusted one to assign blame.
 */
function nextScriptCheck(job: Job, chunk: Chunk): readonly string[] | undefined {
  const checks = requiredChecks(job, chunk)
  const open = checks.find(values => verdictOn(chunk, values) === undefined)
  if (open !== undefined || !checks.some(values => verdictOn(chunk, values) === 'failed')) return open
  const probe = probeOf(job, chunk)
  return probe === undefined || verdictOn(chunk, probe) !== undefined ? undefined : probe
}

/** True when the script gives no answer, or a wrong one, even about a trusted result. */
export function resultCheckerIsBroken(job: Job, chunk: Chunk): boolean {
  const probe = hasOwnChecker(job) ? probeOf(job, chunk) : undefined
  const verdict = probe === undefined ? undefined : verdictOn(chunk, probe)
  return verdict !== undefined && verdict !== 'yes'
}

/** Each result, with the other value that it was judged equivalent to, if any. */
export function equalValues(job: Job, chunk: Chunk): readonly (readonly [RevealedAttempt, string | undefined])[] {
  const heads = hasOwnChecker(job) ? undefined : groupResults(job, chunk, true).heads
  return revealedAttempts(chunk).map(attempt => {
    const value = heads === undefined ? equalByScript(job, chunk, attempt) : heads.get(attempt.result.value)
    return [attempt, value === attempt.result.value ? undefined : value]
  })
}

function equalByScript(job: Job, chunk: Chunk, attempt: RevealedAttempt): string | undefined {
  const reference = referenceOf(job, chunk)
  const isEqual =
    reference !== undefined &&
    needsCheck(job, attempt, reference) &&
    verdictOn(chunk, checkInputs(job, attempt, reference)) === 'yes'
  return isEqual ? reference.result.value : undefined
}

/** What the checker said of one result, or the comparator of it and the accepted one. */
export function verdictAbout(
  job: Job,
  chunk: Chunk,
  { result }: RevealedAttempt,
  accepted: string
): Verdict | undefined {
  return verdictOn(chunk, checksEachResult(job) ? [result.value] : [accepted, result.value])
}

function requiredChecks(job: Job, chunk: Chunk): readonly (readonly string[])[] {
  const all = revealedAttempts(chunk)
  const reference = checksEachResult(job) ? all.find(isAuthoritative) : referenceOf(job, chunk)
  const others = all.filter(attempt => needsCheck(job, attempt, reference))
  if (checksEachResult(job)) return others.map(({ result }) => [result.value])
  return reference === undefined ? [] : others.map(attempt => checkInputs(job, attempt, reference))
}

/** A trusted result is checked only against a reference run, where a mere byte difference would count as wrong. */
function needsCheck(job: Job, attempt: RevealedAttempt, reference: RevealedAttempt | undefined): boolean {
  if (attempt.result.value === reference?.result.value) return false
  return !isAuthoritative(attempt) || (reference !== undefined && outranks(job, reference))
}

/** True for a reference run of an app with a comparator: it decides also where a trusted worker has a result. */
function outranks(job: Job, attempt: RevealedAttempt): boolean {
  return isReferenceRun(attempt) && !checksEachResult(job)
}

function checkInputs(job: Job, { result }: RevealedAttempt, reference: RevealedAttempt): readonly string[] {
  return checksEachResult(job) ? [result.value] : [reference.result.value, result.value]
}

/**
 * The baseline for comparisons: a trusted result, else the first (comparator) or the first valid one (checker). It
 * must be the deciding result, since only a verdict against that blames a worker.
 */
function referenceOf(job: Job, chunk: Chunk): RevealedAttempt | undefined {
  const all = revealedAttempts(chunk)
  return (
    all.find(attempt => outranks(job, attempt)) ??
    all.find(isAuthoritative) ??
    (checksEachResult(job) ? all.find(({ result }) => verdictOn(chunk, [result.value]) === 'yes') : all[0])
  )
}

/** Shows whether the script works at all: the trusted result, by itself or compared with itself. */
function probeOf(job: Job, chunk: Chunk): readonly string[] | undefined {
  const reference = referenceOf(job, chunk)
  if (reference === undefined || !isAuthoritative(reference)) return undefined
  const { value } = reference.result
  return checksEachResult(job) ? [value] : [value, value]
}

/** A remark for messages about a checker that gives no answer, such as its timeout. */
export function lastCheckerFault({ live: { checkerFault = '' } }: Job): string {
  return checkerFault === '' ? '' : ` (last: ${checkerFault.slice(0, LIMITS.reasonChars / 2)})`
}
