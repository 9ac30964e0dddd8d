import type { Job } from '../job-state.ts'
import type { CoordinatorState, WorkerView } from '../state.ts'
import { independentAmong, onePerNetwork } from './collusion/hosts.ts'
import { byNumericClass, comparesByClass } from './comparability.ts'
import { canRunReference } from './local-checks.ts'
import { comparesEveryResult, decidesAlone } from './policy.ts'
import { mostCredible } from '../../verification/credibility.ts'
import { badChance } from '../../verification/worker-reputation.ts'
import { isProven, passesFor } from './trust.ts'

/**
 * Highest credibility these workers can reach by agreeing within one numeric class; 1 if a reference run can decide.
 */
export function reachableCredibility(
  state: CoordinatorState,
  job: Job,
  workers: readonly WorkerView[],
  now: number
): number {
  return Math.max(
    0,
    ...[...byNumericClass(job, workers)].map(([numericClass, members]) =>
      reachableCredibilityIn(state, job, numericClass, members, now)
    )
  )
}

export function reachableCredibilityIn(
  state: CoordinatorState,
  job: Job,
  numericClass: string,
  workers: readonly WorkerView[],
  now: number
): number {
  // no other host could check a proven worker that is alone in its class
  const isAlone = (comparesByClass(job) || comparesEveryResult(job)) && independentAmong(workers) < 2
  const isEnough = ({ peer }: WorkerView): boolean => (isAlone ? decidesAlone : isProven)(state, job, peer, now)
  if (workers.length > 0 && (canRunReference(state, job, numericClass) || workers.some(isEnough))) return 1
  const votes = onePerNetwork(workers).map(worker => ({
    value: '',
    bad: badChance(passesFor(state, job, worker.peer, now))
  }))
  return votes.length < 2 ? 0 : (mostCredible(votes)?.credibility ?? 0)
}
