import { type Reason, reason } from '../../../model/reasons.ts'
import { attemptIsLive } from '../../../model/states.ts'
import { decidesAlone, isAdaptive, samplesResults } from '../policy.ts'
import type { WeighedVote } from '../../../verification/credibility.ts'
import { BAD_SHARE, MAX_REPLICAS, UNPROVEN_SHARE } from '../../../verification/worker-reputation.ts'
import {
  type Attempt,
  countedValue,
  hostOf,
  largestAgreement,
  openAttempts,
  precedes,
  resultsDiffer,
  revealedAttempts
} from '../../attempt.ts'
import { skippedWorkers, pausedWorkers, presentOrPaused } from './check-draws.ts'
import { workersAwaitingPay, presentWorkers, presentHosts, presentHostCount } from './credit.ts'
import { ableClasses, hasOtherClass, needsReferenceCheck } from './decisive-classes.ts'
import { mayRun, participants } from '../../scheduling/eligibility.ts'
import { COALITION, independentAmong } from './hosts.ts'
import { checkDiscount, excludedWorkers, excludesTooManyHosts } from './excluded-hosts.ts'
import { hostsAreMissing } from './missing-hosts.ts'
import { isProven, weighedVote } from '../trust.ts'
import { type Chunk, chunksAt, type Job } from '../../job-state.ts'
import { type CoordinatorState, RECONNECT_GRACE_MS, type WorkerView } from '../../state.ts'
import { cancelledChecks, referenceFailures, withMissed } from './unable-hosts.ts'

// Quorum rules for results that only untrusted workers vouch for.

/** Independent workers that must agree where none of them is proven. */
export const UNPROVEN_QUORUM = 3

/**
 * True if enough independent workers agree, regardless of credibility. In a 30 % coalition, two members share one
 * chunk in eleven and three share one in forty, so a third must agree if available, unless both are proven. One must
 * have been drawn after a reveal: until then, even a committed worker can abandon the chunk if no accomplice joins.
 */
export function hasIndependentQuorum(
  state: CoordinatorState,
  job: Job,
  chunk: Chunk,
  value: string,
  now: number
): boolean {
  const voters = revealedAttempts(chunk)
  if (voters.length < 2 || (needsReferenceCheck(state, job, chunk, now) && referenceFailures(state, chunk) === 0))
    return false
  // waived near the run limit, which would fail the chunk
  if (!hasClearMajorityAtLimit(chunk) && excludesTooManyHosts(state, job, chunk)) return false
  const lost = hasClearMajorityAtLimit(chunk) ? 0 : cancelledChecks(state, job, withMissed(chunk), value)
  if (lost === Infinity) return false
  const skipped = skippedFor(state, job, chunk, value)
  const checks = Math.floor((checksOf(chunk, value).length - skipped.length - lost) / checkDiscount(state, job, chunk))
  const needsNoProof = (voter: Attempt): boolean => voter.isCheck !== true && voters.some(it => precedes(voter, it))
  const areProven = voters.every(
    voter =>
      countedValue(voter) === value && (needsNoProof(voter) || isProven(state, job, voter.worker, now, voter.network))
  )
  if (checks > 0 && areProven) return true
  // voters may have left to shrink the host count
  const hosts = presentHosts(state, job).countWith(voters.map(hostOf))
  const first = voters.filter(voter => voter.isCheck !== true && countedValue(voter) === value).length
  const forEpsilon = hasManyTries(job, voters)
    ? checksForEpsilon(job, Math.max(hosts, job.record.mostHosts ?? 0), first)
    : 0
  const needed = Math.max(minChecksForUnproven(job, hosts), forEpsilon)
  // waived near the run limit: each key that gets itself penalized undoes the checks so far
  const isChecked =
    ((checks >= needed || voters.length >= MAX_CONTESTED_RUNS) && isSignificant(state, job, chunk, value, checks)) ||
    (voters.length >= UNPROVEN_QUORUM && areFewLeft(state, job, chunk, value, now))
  if (isChecked && outvotes(state, job, chunk, value, now)) return true
  // wait for a live run only without a majority; otherwise it could block the decision
  const hasMajority = 2 * voters.filter(voter => countedValue(voter) === value).length > voters.length
  if (!hasMajority && chunk.attempts.some(attempt => attemptIsLive(attempt.state))) return false
  // a proven attacker can pick a class where only an unproven worker contradicts it, and get other classes avoided
  if (!hasMajority && hasOtherClass(ableClasses({ state, now }, job), chunk)) return false
  const mayRespond = (peer: string): boolean => mayStillRespond(job, chunk, state.workers.get(peer))
  return !skipped.some(mayRespond) && !othersMayCome(state, job, chunk, now)
}

/**
 * True if the remaining verifiers might all collude but the agreeing hosts cannot. A staller can cause speculative
 * copies, which are not checks, to go to all others, and then remain the last verifier forever. Overpriced and
 * departed hosts would not verify either.
 */
function areFewLeft(state: CoordinatorState, job: Job, chunk: Chunk, value: string, now: number): boolean {
  if (spansRecentOutage(state, chunk, now) || hostsAreMissing(job)) return false
  const voters = revealedAttempts(chunk)
  if (voters.length <= COALITION * presentHostCount(state, job)) return false
  const there = presentOrPaused(state, job)
  const colluders = maxColluders(state, job, [...there, ...voters])
  const agreeing = new Set(voters.filter(voter => countedValue(voter) === value).map(hostOf))
  const left = there.filter(worker => !agreeing.has(hostOf(worker)) && mayStillRespond(job, chunk, worker))
  return agreeing.size > colluders && new Set(left.map(hostOf)).size <= colluders
}

/** Maximum coalition size among participating and excluded hosts. */
function maxColluders(state: CoordinatorState, job: Job, takingPart: readonly (WorkerView | Attempt)[]): number {
  const all = [...takingPart, ...excludedWorkers(state, job)]
  // fixed-replica jobs keep no host count, and attackers can get outvoted hosts suspended
  const earlier = isAdaptive(job) ? [] : job.live.hostMs.keys()
  return COALITION * Math.max(new Set([...all.map(hostOf), ...earlier]).size, job.record.mostHosts ?? 0)
}

/** A coalition reaches this lead in under 1 % of disputes, however long they last. */
const CHECKS_AHEAD = 6

/**
 * False while a coalition may have won a dispute by lucky draws. It can start with two results and gets more draws
 * after each honest one, so disputes need a stricter bound.
 * @param checks effective checks for the value
 */
export function isSignificant(
  state: CoordinatorState,
  job: Job,
  chunk: Chunk,
  value: string,
  checks = checksOf(chunk, value).length - skippedFor(state, job, chunk, value).length
): boolean {
  const voters = revealedAttempts(chunk)
  const agreeing = voters.filter(voter => countedValue(voter) === value)
  const differing = voters.length - agreeing.length
  if (differing === 0 || checks - differing >= CHECKS_AHEAD || hasClearMajorityAtLimit(chunk, voters.length))
    return true
  return new Set(agreeing.map(hostOf)).size > maxColluders(state, job, [...presentOrPaused(state, job), ...voters])
}

function checksOf(chunk: Chunk, value: string): readonly Attempt[] {
  return revealedAttempts(chunk).filter(voter => voter.isCheck === true && countedValue(voter) === value)
}

/**
 * Workers skipped in the draws for a value's checks. Each cancels one check until more hosts agree than can collude.
 * Waived if half the hosts are delivering, as some are always busy and honest jobs would take twice as long; but never
 * in a dispute, where an idle coalition could build any lead and get honest hosts struck.
 */
function skippedFor(state: CoordinatorState, job: Job, chunk: Chunk, value: string): readonly string[] {
  // waived near the run limit, which would fail the chunk
  if (chunk.drawn === undefined || hasClearMajorityAtLimit(chunk)) return []
  const voters = revealedAttempts(chunk)
  // after an outage, skipped workers look as if they had left
  if (hostsAreMissing(job)) return chunk.drawn.filter(peer => !voters.some(({ worker }) => worker === peer))
  const passed = skippedWorkers(state, job, chunk, checksOf(chunk, value).map(hostOf))
  if (passed.length === 0) return []
  const agreeing = new Set(voters.filter(voter => countedValue(voter) === value).map(hostOf))
  const paused = pausedWorkers(state, job)
  const all = [...presentWorkers(state, job), ...paused, ...passed, ...voters]
  const peers = passed.map(({ peer }) => peer)
  if (resultsDiffer(chunk)) return agreeing.size > maxColluders(state, job, all) ? [] : peers
  const hosts = new Set(all.map(hostOf))
  const hasHonestWitness = agreeing.size > COALITION * hosts.size
  const begunAt = Math.min(...voters.map(({ leasedAt }) => leasedAt))
  // hosts in lease backoff cannot be drawn, whatever they delivered
  const away = new Set(paused.map(hostOf))
  const delivering = [...hosts].filter(
    host => !away.has(host) && (job.live.deliveredAt.get(host) ?? -Infinity) >= begunAt
  )
  const mostHostsDeliver = 2 * delivering.length >= hosts.size && chunk.wasDrawnAmongFew !== true
  if (hasHonestWitness || mostHostsDeliver) return []
  return peers
}

/** True if a result needs more checks because hosts were skipped. */
export function lacksChecks(state: CoordinatorState, job: Job, chunk: Chunk): boolean {
  if (chunk.state !== 'ACTIVE' || (chunk.drawn?.length ?? 0) < 2) return false
  const values = new Set(revealedAttempts(chunk).map(countedValue))
  return [...values].some(value => skippedFor(state, job, chunk, value).length > 0)
}

const MAJORITY_SILENT = reason(
  'LEASES_EXPIRED',
  'most of its workers took leases and delivered nothing, and the others may collude: start more, ' +
    'trust one with "coordinator --trust <peer>", or remove those with "nightshift node dismiss PEER"'
)

export function whyChecksWait(state: CoordinatorState, job: Job): Reason | undefined {
  return chunksAt(job, job.active).some(chunk => lacksChecks(state, job, chunk)) ? MAJORITY_SILENT : undefined
}

/**
 * Requires a second check where three hosts can collude: one chunk in forty exceeds the error budget, and a disposable
 * key is never penalized.
 */
function minChecksForUnproven({ policy }: Job, hosts: number): number {
  return policy.epsilon < COALITION ** UNPROVEN_QUORUM && COALITION * hosts >= UNPROVEN_QUORUM ? 2 : 1
}

/**
 * Up to one forgery in eleven passes two checks, which stays within 1 % only while unproven workers start a tenth of
 * the job. Where keys count as hosts, as in a local cluster, more checks add nothing.
 */
function hasManyTries({ record }: Job, workers: readonly { network?: string }[], begun = record.strangers): boolean {
  return begun > UNPROVEN_SHARE * record.chunkCount && workers.some(({ network }) => network !== undefined)
}

/** A coalition wins this many consecutive draws less than 1 % of the time. */
const MAX_CHECKS = 4

/**
 * Checks needed until the probability that all go to accomplices is at most epsilon.
 * @param first coalition members that already had the chunk
 */
function checksForEpsilon({ policy }: Job, hosts: number, first: number): number {
  const colluders = Math.floor(COALITION * hosts)
  let checks = 0
  for (let chance = 1; chance > policy.epsilon && checks < MAX_CHECKS; checks++)
    chance *= (colluders - first - checks) / Math.max(1, hosts - first - checks)
  return checks
}

/**
 * True if a value leads by three votes, or by two with no host left to ask. Reputation is ignored: a coalition could
 * otherwise use it to get honest unproven workers struck one by one.
 */
export function outvotes(state: CoordinatorState, job: Job, chunk: Chunk, value: string, now: number): boolean {
  const voters = revealedAttempts(chunk)
  const agreeing = voters.filter(voter => countedValue(voter) === value).length
  const lead = agreeing - (voters.length - agreeing)
  return agreeing >= UNPROVEN_QUORUM && lead >= (othersMayCome(state, job, chunk, now) ? UNPROVEN_QUORUM : 2)
}

/**
 * True while another worker could run the chunk now or soon, after a bidding round or an outage. Two colluders could
 * otherwise exploit such a gap.
 */
export function othersMayCome(state: CoordinatorState, job: Job, chunk: Chunk, now: number): boolean {
  if (spansRecentOutage(state, chunk, now) || hostsAreMissing(job)) return true
  // An open round alone is not enough: a voter can keep one open forever. A polled worker that left counts as missing
  // only when the round ends.
  const mayTake = (worker: WorkerView): boolean =>
    (worker.connected || job.live.round !== undefined) && mayRun(job, chunk, worker, Infinity)
  return participants(state, job).some(mayTake) || awaitsPaused(state, job, chunk)
}

/**
 * Paused and unpaid workers are awaited while one offers an extra run, or the agreeing hosts might all collude.
 * Dissenters do not count.
 */
function awaitsPaused(state: CoordinatorState, job: Job, chunk: Chunk): boolean {
  const paused = isAdaptive(job) ? [...pausedWorkers(state, job), ...workersAwaitingPay(state, job)] : []
  if (!paused.some(worker => mayStillRespond(job, chunk, worker))) return false
  if (paused.some(worker => job.live.extraAwards.has(worker.peer) && mayRun(job, chunk, worker, Infinity))) return true
  const voters = revealedAttempts(chunk)
  const hosts = new Set([...presentWorkers(state, job), ...voters, ...paused].map(hostOf))
  return largestAgreement(chunk) <= COALITION * Math.max(hosts.size, job.record.mostHosts ?? 0)
}

function mayStillRespond(job: Job, chunk: Chunk, worker: WorkerView | undefined): boolean {
  if (worker === undefined) return false
  return mayRun(job, chunk, worker, Infinity) || openAttempts(chunk).some(attempt => attempt.worker === worker.peer)
}

/** True during the reconnection grace period, for a chunk started before a coordinator outage. */
export function spansRecentOutage({ responsiveSince }: CoordinatorState, chunk: Chunk, now: number): boolean {
  return (
    now < responsiveSince + RECONNECT_GRACE_MS && openAttempts(chunk).some(({ leasedAt }) => leasedAt < responsiveSince)
  )
}

/** Expected replicas of an unproven worker's chunk, given this pool. */
export function votersAmong(state: CoordinatorState, job: Job, workers: readonly WorkerView[], now: number): number {
  // a proven host's check is enough only if it risks an audit
  const checksAlone = samplesResults(job) ? isProven : decidesAlone
  if (workers.some(({ peer }) => checksAlone(state, job, peer, now))) return 2
  const hosts = independentAmong(workers)
  const usual = 2 + minChecksForUnproven(job, hosts)
  const begun = (hosts * job.policy.establishedAfter) / usual
  const forEpsilon = hasManyTries(job, workers, begun) ? 2 + checksForEpsilon(job, hosts, 2) : 0
  return Math.min(Math.max(usual, forEpsilon), Math.max(2, hosts))
}

/** Outvoted workers weigh as unproven; otherwise a few with long records could outweigh everyone. */
export function weighVotes(state: CoordinatorState, job: Job, voters: readonly Attempt[], now: number): WeighedVote[] {
  const votes = voters.map(voter => weighedVote(state, job, voter, now))
  const countOf = ({ value }: WeighedVote): number => votes.filter(vote => vote.value === value).length
  const max = Math.max(...votes.map(countOf))
  return votes.map(vote => (countOf(vote) < max ? { ...vote, bad: BAD_SHARE } : vote))
}

/** Maximum results in a dispute that only votes can settle. All are kept in memory with their file lists. */
export const MAX_DIFFERING_RESULTS = 2 * MAX_REPLICAS

/** Runs after which a clear majority suffices. The draw may keep selecting the same few attackers. */
const MAX_CONTESTED_RUNS = 5 * MAX_REPLICAS

/** A coalition could reach a simple majority if many hosts are too expensive or busy to be drawn. */
const CLEAR_MAJORITY = 0.9

/**
 * True once enough runs agree to stop waiting for absent hosts. Not in a dispute that skipped most drawn hosts: a
 * coalition may be nearly all the rest.
 */
function hasClearMajorityAtLimit(chunk: Chunk, runs = chunk.quorum): boolean {
  if (runs < MAX_CONTESTED_RUNS) return false
  const results = revealedAttempts(chunk).length
  if (resultsDiffer(chunk) && (chunk.drawn?.length ?? 0) > 2 * results) return false
  return largestAgreement(chunk) >= CLEAR_MAJORITY * results
}

/** Run limit without a clear majority: enough to outvote a whole coalition among 300 hosts. */
const MAX_DISPUTE_RUNS = 6 * MAX_CONTESTED_RUNS

export function maxRunsOf(state: CoordinatorState, job: Job, chunk: Chunk): number {
  if (chunk.disputed && largestAgreement(chunk) >= UNPROVEN_QUORUM) return MAX_DISPUTE_RUNS
  if (lacksChecks(state, job, chunk)) return MAX_CONTESTED_RUNS
  const hasFailed = (chunk.unable ?? chunk.missed) !== undefined || chunk.failedAtTrusted === true
  if (!chunk.disputed && (hasFailed || checkDiscount(state, job, chunk) > 1)) return MAX_CONTESTED_RUNS
  // the two extra checks must not fail a chunk that had speculative copies
  if (!chunk.disputed) return MAX_REPLICAS + (hasManyTries(job, revealedAttempts(chunk)) ? 2 : 0)
  return MAX_DIFFERING_RESULTS
}
