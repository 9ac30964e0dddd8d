import { type Attempt, countedValue, type RevealedAttempt, revealedAttempts } from '../../attempt.ts'
import type { Chunk, Job } from '../../job-state.ts'
import { comparesContent, isVerifiable } from '../comparability.ts'
import type { CoordinatorState } from '../../state.ts'
import { canRunReference } from '../local-checks.ts'
import { checksEachResult, hasOwnChecker, verdictAbout } from './checker-verdicts.ts'

// A reference run that contradicts a worker is repeated before the worker is blamed. Only these two runs decide whether
// the app is non-deterministic, so no worker can influence that verdict.

/** The coordinator's first result that still counts. */
export function referenceResult({ self }: CoordinatorState, chunk: Chunk): RevealedAttempt | undefined {
  return revealedAttempts(chunk).find(({ worker }) => worker === self)
}

/** The run that repeats `reference`, in any state. One that a restart interrupted does not count. */
export function repeatOf({ attempts }: Chunk, reference: Attempt): Attempt | undefined {
  return attempts.find(
    ({ worker, epoch, state, result }) =>
      worker === reference.worker &&
      epoch > reference.epoch &&
      (result !== undefined || state === 'RUNNING' || state === 'FAILED')
  )
}

/** An app's own comparator must have said no; one that gave no answer contradicts nothing. */
export function contradictsReference(
  job: Job,
  chunk: Chunk,
  attempt: RevealedAttempt,
  { result: { value } }: RevealedAttempt
): boolean {
  if (countedValue(attempt) === value) return false
  const verdict = verdictAbout(job, chunk, attempt, value)
  if (comparesContent(job)) return verdict !== undefined && verdict !== 'yes'
  return !hasOwnChecker(job) || verdict === 'no'
}

/** True when the chunk needs a repeat run that has not started yet. */
export function isRepeatDue(state: CoordinatorState, job: Job, chunk: Chunk): boolean {
  if (chunk.attempts.length < 2 || !isVerifiable(job) || checksEachResult(job)) return false
  const reference = referenceResult(state, chunk)
  return (
    reference !== undefined &&
    repeatOf(chunk, reference) === undefined &&
    canRunReference(state, job, reference.numericClass) &&
    revealedAttempts(chunk).some(attempt => contradictsReference(job, chunk, attempt, reference))
  )
}
