import { countedValue, type RevealedAttempt, revealedAttempts } from '../../attempt.ts'
import type { AttemptContext, Job } from '../../job-state.ts'
import type { CoordinatorState } from '../../state.ts'
import { isAuthoritative } from '../attempt-policy.ts'
import { comparesContent, hasComparator } from '../comparability.ts'
import { hasOwnChecker, verdictAbout } from './checker-verdicts.ts'

/**
 * An honest explanation for a result that differs from the accepted one. It spares the worker a strike, but the result
 * is rejected and the host loses its trust all the same: an attacker can fake any of these.
 *
 * - `near-miss`: it is close, in a job that demands identical results
 * - `outlier`: it is just outside the job's tolerance
 * - `numeric-class`: the app promises equal bytes only within a class
 * - `machine`: the machines differ, in a way that the comparator cannot judge
 * - `unclear`: the two were never compared
 */
export type Excuse = 'near-miss' | 'outlier' | 'numeric-class' | 'machine' | 'unclear'

export function excuseFor(
  state: CoordinatorState,
  { job, chunk, attempt }: AttemptContext<RevealedAttempt>,
  accepted: string
): Excuse | undefined {
  if (hasOwnChecker(job)) return undefined
  const supporters = revealedAttempts(chunk).filter(other => countedValue(other) === accepted)
  const witnesses = supporters.some(isAuthoritative) ? supporters.filter(isAuthoritative) : supporters
  const spansClasses = witnesses.some(other => classOf(other) !== classOf(attempt))
  if (spansClasses && job.record.spec.app.manifest.determinism === 'class') return 'numeric-class'
  const verdict = verdictAbout(job, chunk, attempt, accepted)
  if (verdict === 'near' || verdict === 'yes') return hasTolerance(job) ? 'outlier' : 'near-miss'
  const sawOtherCpus = attempt.isUnpinned === true || witnesses.every(({ isUnpinned }) => isUnpinned)
  if (sawOtherCpus || (verdict === 'uncertain' && spansClasses)) return 'machine'
  return verdict === 'no' || verdict === 'uncertain' || !hasComparator(state) ? undefined : 'unclear'
}

function classOf({ machineClass, numericClass }: RevealedAttempt): string | undefined {
  return machineClass ?? numericClass
}

function hasTolerance(job: Job): boolean {
  return comparesContent(job) && job.record.spec.config.tolerance !== 0
}
