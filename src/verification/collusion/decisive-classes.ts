import { hostOf, revealedAttempts } from '../../coordinator/attempt.ts'
import type { Chunk, Job } from '../../coordinator/job-state.ts'
import type { CoordinatorState, WorkerView } from '../../coordinator/state.ts'
import type { Turn } from '../../coordinator/turn.ts'
import { byNumericClass, chunkNumericClass, comparesByClass, workerClass } from '../comparability.ts'
import { canRunReference } from '../local-checks.ts'
import { decidesAlone, fixedReplicas } from '../policy.ts'
import { reachableCredibilityIn } from '../reachable-credibility.ts'
import { hostsThere, waitingVoters, workersThere } from './credit.ts'
import { awardedWorkers } from '../../coordinator/scheduling/eligibility.ts'
import { COALITION, independentAmong } from './hosts.ts'

/**
 * Numeric classes in which the workers with an award could decide a chunk if they all agreed. A lease in any other
 * class would be for nothing. Workers say themselves which is theirs: a class with no more of the hosts than may cheat
 * together may be theirs alone, and no other worker could check it.
 */
export function ableClasses({ state, now }: Pick<Turn, 'state' | 'now'>, job: Job): readonly string[] {
  const awarded = [...new Set([...awardedWorkers(state, job), ...waitingVoters(state, job, job.wanting)])]
  const most = mostLiars(state, job, independentAmong(awarded))
  const fixed = fixedReplicas(job)
  const isDecisive = ([numericClass, workers]: readonly [string, readonly WorkerView[]]): boolean => {
    if (workers.some(({ peer }) => decidesAlone(state, job, peer, now))) return true
    const size = independentAmong(workers)
    // its submitter believes any workers that agree
    if (fixed !== undefined) return size >= fixed
    const isCheckedHere = size === 1 && canRunReference(state, job, numericClass)
    if (size <= most && !isCheckedHere) return false
    return reachableCredibilityIn(state, job, numericClass, workers, now) >= 1 - job.policy.epsilon
  }
  // those without an offer, as after a break, would all count for an empty class, which liars can claim too
  const known = comparesByClass(job) ? awarded.filter(({ offer }) => offer !== undefined) : awarded
  const classes = byNumericClass(job, known)
  const able = [...classes].filter(isDecisive).map(([numericClass]) => numericClass)
  if (able.length > 0 || fixed !== undefined || !comparesByClass(job)) return able
  // else one more host in its class would stop the job, see `needsCheckHere`
  return [...classes.keys()].filter(numericClass => canRunReference(state, job, numericClass))
}

/** Those of `ableClasses` in which chunks begin: the ones that the job avoids come last. */
export function decisiveClasses(turn: Pick<Turn, 'state' | 'now'>, job: Job): ReadonlySet<string> {
  const all = ableClasses(turn, job)
  const untried = all.filter(numericClass => !job.avoidedClasses.has(numericClass))
  if (untried.length > 0) return new Set(untried)
  // only one: else a chunk that no class can decide would go from one to the other without end, and without pay
  return new Set([...job.avoidedClasses].filter(numericClass => all.includes(numericClass)).slice(0, 1))
}

function mostLiars(state: CoordinatorState, job: Job, hosts = 0): number {
  // a chunk stays in its class: hosts that are back later could not check it
  const expected = comparesByClass(job) ? (job.lately?.hosts ?? 0) : 0
  return COALITION * Math.max(hosts, hostsThere(state, job), expected)
}

/**
 * True for a chunk in the coordinator's class while that may be of liars alone. One stranger may begin chunks there, as
 * the coordinator checks it, and its accomplices could then claim the class to do that instead.
 */
export function needsCheckHere(state: CoordinatorState, job: Job, chunk: Chunk, now: number): boolean {
  const begun = chunkNumericClass(chunk)
  if (!comparesByClass(job) || !canRunReference(state, job, begun)) return false
  const alike = workersThere(state, job).filter(worker => workerClass(job, worker) === begun)
  // beside a trusted worker many strangers may begin chunks, more than the coordinator could check
  if (alike.some(({ peer }) => decidesAlone(state, job, peer, now))) return false
  return new Set([...alike, ...revealedAttempts(chunk)].map(hostOf)).size <= mostLiars(state, job)
}

/** True when a chunk could begin again in one of these classes. */
export function hasOtherClass(classes: Iterable<string>, chunk: Chunk): boolean {
  return [...classes].some(numericClass => numericClass !== (chunkNumericClass(chunk) ?? ''))
}
