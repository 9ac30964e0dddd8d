import { hostOf, revealedAttempts } from '../../attempt.ts'
import type { Chunk, Job } from '../../job-state.ts'
import type { CoordinatorState, WorkerView } from '../../state.ts'
import type { Turn } from '../../turn.ts'
import { byNumericClass, chunkNumericClass, comparesByClass, workerClass } from '../comparability.ts'
import { canRunReference } from '../local-checks.ts'
import { decidesAlone, fixedReplicas } from '../policy.ts'
import { reachableCredibilityIn } from '../reachable-credibility.ts'
import { presentHostCount, waitingVoters, presentWorkers } from './credit.ts'
import { awardedWorkers } from '../../scheduling/eligibility.ts'
import { COALITION, independentAmong } from './hosts.ts'

/**
 * Numeric classes whose awarded workers could decide a chunk; a lease elsewhere would be wasted. Classes are
 * self-declared, so one no larger than a coalition might contain only colluders.
 */
export function ableClasses({ state, now }: Pick<Turn, 'state' | 'now'>, job: Job): readonly string[] {
  const awarded = [...new Set([...awardedWorkers(state, job), ...waitingVoters(state, job, job.needsAttempt)])]
  const max = maxColluders(state, job, independentAmong(awarded))
  const fixed = fixedReplicas(job)
  // workers without an offer, as after an outage, would inflate the empty class, which attackers can claim
  const known = comparesByClass(job) ? awarded.filter(({ offer }) => offer !== undefined) : awarded
  const classes = byNumericClass(job, known)
  const able = [...classes]
    .filter(([name, workers]) => isDecisiveClass({ state, now }, job, name, workers, max))
    .map(([numericClass]) => numericClass)
  if (able.length > 0 || fixed !== undefined || !comparesByClass(job)) return able
  // otherwise one more host in the coordinator's class would stall the job; see `needsReferenceCheck`
  return [...classes.keys()].filter(numericClass => canRunReference(state, job, numericClass))
}

/** @param max the number of hosts that may collude */
export function isDecisiveClass(
  { state, now }: Pick<Turn, 'state' | 'now'>,
  job: Job,
  numericClass: string,
  workers: readonly WorkerView[],
  max: number
): boolean {
  const fixed = fixedReplicas(job)
  if (workers.some(({ peer }) => decidesAlone(state, job, peer, now))) return true
  const size = independentAmong(workers)
  // with fixed replicas, any agreeing workers suffice
  if (fixed !== undefined) return size >= fixed
  const isCheckedHere = size === 1 && canRunReference(state, job, numericClass)
  if (size <= max && !isCheckedHere) return false
  return reachableCredibilityIn(state, job, numericClass, workers, now) >= 1 - job.policy.epsilon
}

/** The `ableClasses` in which chunks may start. Avoided classes are a last resort. */
export function decisiveClasses(turn: Pick<Turn, 'state' | 'now'>, job: Job): ReadonlySet<string> {
  const all = ableClasses(turn, job)
  const untried = all.filter(numericClass => !job.live.avoidedClasses.has(numericClass))
  if (untried.length > 0) return new Set(untried)
  // only one, or an undecidable chunk would bounce between classes forever, unpaid
  return new Set([...job.live.avoidedClasses].filter(numericClass => all.includes(numericClass)).slice(0, 1))
}

function maxColluders(state: CoordinatorState, job: Job, hosts = 0): number {
  // count recently seen hosts: a chunk stays in its class, so they could not verify it on return
  const expected = comparesByClass(job) ? (job.recentHosts?.hosts ?? 0) : 0
  return COALITION * Math.max(hosts, presentHostCount(state, job), expected)
}

/**
 * True if the chunk is in the coordinator's class and that class might contain only colluders. One worker may start
 * chunks there because reference runs verify it; its accomplices must not take that over.
 */
export function needsReferenceCheck(state: CoordinatorState, job: Job, chunk: Chunk, now: number): boolean {
  const begun = chunkNumericClass(chunk)
  if (!comparesByClass(job) || !canRunReference(state, job, begun)) return false
  const similar = presentWorkers(state, job).filter(worker => workerClass(job, worker) === begun)
  // with a trusted worker, more chunks may start than the coordinator could verify
  if (similar.some(({ peer }) => decidesAlone(state, job, peer, now))) return false
  return new Set([...similar, ...revealedAttempts(chunk)].map(hostOf)).size <= maxColluders(state, job)
}

/** True when a chunk could begin again in one of these classes. */
export function hasOtherClass(classes: Iterable<string>, chunk: Chunk): boolean {
  return [...classes].some(numericClass => numericClass !== (chunkNumericClass(chunk) ?? ''))
}
