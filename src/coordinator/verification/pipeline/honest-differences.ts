import type { Verdict } from '../../../model/block.ts'
import { hasKilledCommand, runsCommands } from '../../../model/command-results.ts'
import { determinismOf } from '../../../model/job-comparison.ts'
import { countedValue, hostOf, type RevealedAttempt, revealedAttempts } from '../../attempt.ts'
import type { AttemptContext, Job } from '../../job-state.ts'
import type { CoordinatorState } from '../../state.ts'
import { isAuthoritative } from '../attempt-policy.ts'
import { maxColluders } from '../collusion/unable-hosts.ts'
import { demandsEqualContent, hasComparator } from '../comparability.ts'
import { isWarmRun } from '../warm-runs.ts'
import { hasOwnChecker, verdictAbout } from './checker-verdicts.ts'
import { mayStemFromState } from './repeat-runs.ts'

/**
 * An honest explanation for a result that differs from the accepted one. It spares the worker a strike, but the result
 * is rejected and the host loses its trust all the same: an attacker can fake any of these.
 *
 * - `killed`: a signal or the timeout ended a command in one of the two runs
 * - `numeric-class`: no run on a machine like its own contradicts it
 * - `near-miss`: it is close, or differs only in standard error
 * - `not-understood`: the comparator could not read the files, and the app does not promise equal bytes
 * - `leftover-state`: earlier chunks in a warm process may have changed one of the two results
 */
export const EXCUSES = ['killed', 'numeric-class', 'near-miss', 'not-understood', 'leftover-state'] as const
export type Excuse = (typeof EXCUSES)[number]

/** Returns `unclear` if the two results were never compared, and undefined if the difference deserves a strike. */
export function excuseFor(
  state: CoordinatorState,
  found: AttemptContext<RevealedAttempt>,
  accepted: string
): Excuse | 'unclear' | undefined {
  const { chunk, attempt } = found
  const supporters = revealedAttempts(chunk).filter(other => countedValue(other) === accepted)
  const excuse = excuseByMachine(state, found, accepted, supporters)
  if (excuse !== undefined) return excuse
  const lacksColdRun = supporters.length > 0 && supporters.every(isWarmRun)
  return lacksColdRun || mayStemFromState(state, chunk, attempt) ? 'leftover-state' : undefined
}

function excuseByMachine(
  state: CoordinatorState,
  found: AttemptContext<RevealedAttempt>,
  accepted: string,
  supporters: readonly RevealedAttempt[]
): Excuse | 'unclear' | undefined {
  const { job, chunk, attempt } = found
  if ([attempt, ...supporters].some(run => wasKilled(job, run))) return 'killed'
  if (hasOwnChecker(job)) return undefined
  const isAlike = hasLikeWitness(state, found, supporters)
  if (!isAlike && determinismOf(job.record.spec) === 'class') return 'numeric-class'
  const verdict = verdictAbout(job, chunk, attempt, accepted)
  if (isNearMiss(verdict)) return 'near-miss'
  if (!isAlike) return 'numeric-class'
  if (verdict === 'uncertain') return demandsEqualContent(job) ? undefined : 'not-understood'
  return verdict === 'no' || !hasComparator(state) ? undefined : 'unclear'
}

export function isNearMiss(verdict: Verdict | undefined): boolean {
  return verdict === 'near' || verdict === 'yes' || verdict === 'stderr'
}

/** A result of `map` reports the exit status of each command, so a crash is part of it. */
export function wasKilled({ record }: Job, { result }: RevealedAttempt): boolean {
  return runsCommands(record.spec.app.manifest) && hasKilledCommand(result.files ?? [])
}

/**
 * True if a machine of the worker's own kind gave the accepted result. A coalition could claim the worker's class and
 * compute on another CPU, so its word is not enough.
 */
function hasLikeWitness(
  state: CoordinatorState,
  { job, chunk, attempt }: AttemptContext<RevealedAttempt>,
  supporters: readonly RevealedAttempt[]
): boolean {
  if (attempt.isUnpinned === true) return false
  const alike = supporters.filter(other => classOf(other) === classOf(attempt) && other.isUnpinned !== true)
  if (alike.length === supporters.length || alike.some(isAuthoritative)) return true
  return new Set(alike.map(hostOf)).size > Math.max(1, maxColluders(state, job, chunk))
}

function classOf({ machineClass, numericClass }: RevealedAttempt): string | undefined {
  return machineClass ?? numericClass
}
