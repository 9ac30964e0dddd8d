import { LIMITS } from '../../../model/limits.ts'
import { type Attempt, attemptsIn, countedValue, type RevealedAttempt, revealedAttempts } from '../../attempt.ts'
import type { Chunk, Job } from '../../job-state.ts'
import { comparesContent, isVerifiable } from '../comparability.ts'
import type { CoordinatorState } from '../../state.ts'
import { canRunReference } from '../local-checks.ts'
import { historyOf, isWarmRun } from '../warm-runs.ts'
import { checksEachResult, hasOwnChecker, verdictAbout } from './checker-verdicts.ts'

// A reference run that contradicts a worker is repeated before the worker is blamed. Only these two runs decide whether
// the app is non-deterministic, so no worker can influence that verdict. For a warm result the coordinator then
// *replays* the worker's history: it runs the chunk in one process after the same chunks.

/** The coordinator's first result that still counts. */
export function referenceResult({ self }: CoordinatorState, chunk: Chunk): RevealedAttempt | undefined {
  return revealedAttempts(chunk).find(({ worker }) => worker === self)
}

/**
 * The run that repeats `reference`, in any state. One that a restart interrupted does not count.
 * @param replayed the run whose history it has; default: none
 */
export function repeatOf({ attempts }: Chunk, reference: Attempt, replayed?: Attempt): Attempt | undefined {
  return attempts.find(
    ({ worker, epoch, state, result, replays }) =>
      worker === reference.worker &&
      replays === replayed?.epoch &&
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

/** The repeat or replay that is running, or whose result awaits its verdict. */
export function openRepeat(chunk: Chunk, reference: Attempt): Attempt | undefined {
  const open = attemptsIn(chunk, 'RUNNING', 'REVEALED')
  return open.find(({ worker, epoch }) => worker === reference.worker && epoch > reference.epoch)
}

/** The further run that the chunk needs and that has not started yet. */
export function dueRepeat(state: CoordinatorState, job: Job, chunk: Chunk): { readonly replays?: Attempt } | undefined {
  if (chunk.attempts.length < 2 || !isVerifiable(job) || checksEachResult(job)) return undefined
  const reference = referenceResult(state, chunk)
  if (reference === undefined || isWarmRun(reference) || openRepeat(chunk, reference) !== undefined) return undefined
  if (!canRunReference(state, job, reference.numericClass)) return undefined
  const differing = [
    ...revealedAttempts(chunk).filter(attempt => contradictsReference(job, chunk, attempt, reference)),
    // the coordinator's own warm result, which this reference run has replaced
    ...attemptsIn(chunk, 'RECALLED').filter(
      attempt => attempt.worker === state.self && isWarmRun(attempt) && attempt.result?.value !== reference.result.value
    )
  ]
  if (differing.length === 0) return undefined
  if (repeatOf(chunk, reference) === undefined) return {}
  const replays = differing.find(attempt => isWarmRun(attempt) && repeatOf(chunk, reference, attempt) === undefined)
  return replays === undefined ? undefined : { replays }
}

export function isRepeatDue(state: CoordinatorState, job: Job, chunk: Chunk): boolean {
  return dueRepeat(state, job, chunk) !== undefined
}

/** True for a warm result, unless a replay of its whole history has given the reference result. */
export function mayStemFromState(state: CoordinatorState, chunk: Chunk, attempt: Attempt): boolean {
  const { length } = historyOf(attempt)
  if (length === 0) return false
  const reference = referenceResult(state, chunk)
  const replay = reference === undefined ? undefined : repeatOf(chunk, reference, attempt)
  return replay?.result === undefined || replay.usage?.after?.length !== length || length >= LIMITS.warmHistory
}
