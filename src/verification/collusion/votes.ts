import { type Reason, reason } from '../../model/reasons.ts'
import { attemptIsLive } from '../../model/states.ts'
import { isAdaptive } from '../policy.ts'
import type { WeighedVote } from '../rules/credibility.ts'
import { BAD_SHARE, MOST_REPLICAS, STRANGER_SHARE } from '../rules/worker-reputation.ts'
import {
  type Attempt,
  countedValue,
  hostOf,
  mostAgreeing,
  openAttempts,
  resultsDiffer,
  revealedAttempts
} from '../../coordinator/attempt.ts'
import { passedOver, pausedWorkers, thereOrPaused } from './check-draws.ts'
import { heldBack, workersThere } from './credit.ts'
import { ableClasses, hasOtherClass, needsCheckHere } from './decisive-classes.ts'
import { mayRun, participants } from '../../coordinator/scheduling/eligibility.ts'
import { COALITION, independentAmong } from './hosts.ts'
import { checksForOne, leftOut, restsOnFew } from './left-out.ts'
import { hostsAreMissing } from './missing-hosts.ts'
import { isProven, weighedVote } from '../trust.ts'
import { type Chunk, chunksAt, type Job } from '../../coordinator/job-state.ts'
import { type CoordinatorState, RETURN_MS, type WorkerView } from '../../coordinator/state.ts'
import { checksTakenAway, failuresHere, withMissed } from './unable-hosts.ts'

// How many strangers have to agree on a result, where nothing but their word can decide.

/** Independent workers that must agree where none of them is proven. */
export const NEWCOMERS = 3

/**
 * True when enough independent workers stand behind a result, however credible they are. Two members of a coalition
 * that behaves until they meet on a chunk meet in one chunk of eleven while it is 30 % of the workers, three in one of
 * forty. So a third has to agree, where there is one that could, unless both are proven. And one of them must have been
 * drawn after a result was shown: until then a liar can wait for its accomplices, and give the chunk back if others
 * come, even one that is bound to its result.
 */
export function areEnough(state: CoordinatorState, job: Job, chunk: Chunk, value: string, now: number): boolean {
  const voters = revealedAttempts(chunk)
  if (voters.length < 2 || (needsCheckHere(state, job, chunk, now) && failuresHere(state, chunk) === 0)) return false
  // a run too many would fail the chunk
  if (!hasHadItsRuns(chunk) && restsOnFew(state, job, chunk)) return false
  const lost = hasHadItsRuns(chunk) ? 0 : checksTakenAway(state, job, withMissed(chunk), value)
  if (lost === Infinity) return false
  const unheard = unheardOn(state, job, chunk, value)
  const checks = Math.floor((checksOf(chunk, value).length - unheard.length - lost) / checksForOne(state, job, chunk))
  const areProven = voters.every(
    voter => countedValue(voter) === value && isProven(state, job, voter.worker, now, voter.network)
  )
  if (checks > 0 && areProven) return true
  // those that voted may have left, to make the hosts look few
  const hosts = new Set([...workersThere(state, job).map(hostOf), ...voters.map(hostOf)])
  const first = voters.filter(voter => voter.isCheck !== true && countedValue(voter) === value).length
  const byLot = hasManyTries(job, voters) ? checksByLot(job, Math.max(hosts.size, job.record.mostHosts ?? 0), first) : 0
  const needed = Math.max(checksOfNewcomers(job, hosts.size), byLot)
  // a run too many would fail the chunk, and each key that has itself caught undoes the checks so far
  const isChecked =
    ((checks >= needed || voters.length >= MOST_CONTESTED) && isBeyondLuck(state, job, chunk, value, checks)) ||
    (voters.length >= NEWCOMERS && areFewLeft(state, job, chunk, value, now))
  if (isChecked && outvotes(state, job, chunk, value, now)) return true
  // without a majority the last one that runs it is waited for; with one it could keep the chunk from being decided
  const hasMajority = 2 * voters.filter(voter => countedValue(voter) === value).length > voters.length
  if (!hasMajority && chunk.attempts.some(attempt => attemptIsLive(attempt.state))) return false
  // a proven liar can claim the numeric class in which only a newcomer can contradict it, and have others avoided
  if (!hasMajority && hasOtherClass(ableClasses({ state, now }, job), chunk)) return false
  const mayAnswer = (peer: string): boolean => mayStillAnswer(job, chunk, state.workers.get(peer))
  return !unheard.some(mayAnswer) && !othersMayCome(state, job, chunk, now)
}

/**
 * True when the hosts that could still check a value may all cheat together, and those that agree on it may not. A
 * stranger that holds its result back has copies go to all others, which are no checks, and could seem about to give
 * one for good. Hosts that are too dear, or have left, would not come either.
 */
function areFewLeft(state: CoordinatorState, job: Job, chunk: Chunk, value: string, now: number): boolean {
  if (wasBreak(state, chunk, now) || hostsAreMissing(job)) return false
  const voters = revealedAttempts(chunk)
  const there = thereOrPaused(state, job)
  const liars = mostLiars(state, job, [...there, ...voters])
  const agreeing = new Set(voters.filter(voter => countedValue(voter) === value).map(hostOf))
  const left = there.filter(worker => !agreeing.has(hostOf(worker)) && mayStillAnswer(job, chunk, worker))
  return agreeing.size > liars && new Set(left.map(hostOf)).size <= liars
}

/** Hosts that a coalition may have, among those that take part and those that the job leaves out. */
function mostLiars(state: CoordinatorState, job: Job, takingPart: readonly (WorkerView | Attempt)[]): number {
  const all = [...takingPart, ...leftOut(state, job)]
  // with a fixed number of replicas no count of hosts is kept, and liars can have the outvoted ones pause
  const earlier = isAdaptive(job) ? [] : job.hostMs.keys()
  return COALITION * Math.max(new Set([...all.map(hostOf), ...earlier]).size, job.record.mostHosts ?? 0)
}

/** The lots put a coalition so far ahead in less than 1 % of its disputes, however long these go on. */
const CHECKS_AHEAD = 6

/**
 * False while a coalition may have outvoted those that differ by luck. It can begin a chunk with two results, and has
 * further lots after each that falls on an honest host: so it would get many more lies through than where none differs.
 * @param checks those of the value that count
 */
export function isBeyondLuck(
  state: CoordinatorState,
  job: Job,
  chunk: Chunk,
  value: string,
  checks = checksOf(chunk, value).length - unheardOn(state, job, chunk, value).length
): boolean {
  const voters = revealedAttempts(chunk)
  const agreeing = voters.filter(voter => countedValue(voter) === value)
  const differing = voters.length - agreeing.length
  if (differing === 0 || checks - differing >= CHECKS_AHEAD || hasHadItsRuns(chunk, voters.length)) return true
  return new Set(agreeing.map(hostOf)).size > mostLiars(state, job, [...thereOrPaused(state, job), ...voters])
}

function checksOf(chunk: Chunk, value: string): readonly Attempt[] {
  return revealedAttempts(chunk).filter(voter => voter.isCheck === true && countedValue(voter) === value)
}

/**
 * The workers that were passed over for the checks of a value. Each might have contradicted it, and so takes one check
 * away, until more hosts agree than may cheat together. Not where half of the hosts deliver meanwhile: some are always
 * busy, and honest jobs would take twice as long. But always where results differ: a coalition that is most of the free
 * hosts would get any number of checks ahead, and have the others struck.
 */
function unheardOn(state: CoordinatorState, job: Job, chunk: Chunk, value: string): readonly string[] {
  // a run too many would fail the chunk
  if (chunk.drawn === undefined || hasHadItsRuns(chunk)) return []
  const voters = revealedAttempts(chunk)
  // after a break those that were passed over look as if they had left
  if (hostsAreMissing(job)) return chunk.drawn.filter(peer => !voters.some(({ worker }) => worker === peer))
  const passed = passedOver(state, job, chunk, checksOf(chunk, value).map(hostOf))
  if (passed.length === 0) return []
  const agreeing = new Set(voters.filter(voter => countedValue(voter) === value).map(hostOf))
  const paused = pausedWorkers(state, job)
  const all = [...workersThere(state, job), ...paused, ...passed, ...voters]
  const peers = passed.map(({ peer }) => peer)
  if (resultsDiffer(chunk)) return agreeing.size > mostLiars(state, job, all) ? [] : peers
  const hosts = new Set(all.map(hostOf))
  const begunAt = Math.min(...voters.map(({ leasedAt }) => leasedAt))
  // one that has given its leases back since then is in no lot, whatever it has delivered
  const away = new Set(paused.map(hostOf))
  const delivering = [...hosts].filter(host => !away.has(host) && (job.deliveredAt.get(host) ?? -Infinity) >= begunAt)
  const doHalfDeliver = 2 * delivering.length >= hosts.size && chunk.wasDrawnAmongFew !== true
  return agreeing.size > COALITION * hosts.size || doHalfDeliver ? [] : peers
}

/** True for a chunk with a result that needs more checks, because hosts were passed over. */
export function lacksChecks(state: CoordinatorState, job: Job, chunk: Chunk): boolean {
  if (chunk.state !== 'ACTIVE' || (chunk.drawn?.length ?? 0) < 2) return false
  const values = new Set(revealedAttempts(chunk).map(countedValue))
  return [...values].some(value => unheardOn(state, job, chunk, value).length > 0)
}

const MOST_ARE_SILENT = reason(
  'LEASES_EXPIRED',
  'most of its workers took leases and came to no result, and the others may cheat together: start more, ' +
    'trust one with "coordinator --trust <peer>", or send those away with "nightshift node dismiss PEER"'
)

export function whyChecksWait(state: CoordinatorState, job: Job): Reason | undefined {
  return chunksAt(job, job.active).some(chunk => lacksChecks(state, job, chunk)) ? MOST_ARE_SILENT : undefined
}

/**
 * One chunk of forty is more than a job accepts, and a key that leaves after its lie is never caught. So a second check
 * is drawn where there are so many hosts that three may cheat together.
 */
function checksOfNewcomers({ policy }: Job, hosts: number): number {
  return policy.epsilon < COALITION ** NEWCOMERS && COALITION * hosts >= NEWCOMERS ? 2 : 1
}

/**
 * Up to one lie in eleven gets past two checks. That is within 1 % of a job only while newcomers begin a tenth of it.
 * Where keys count as hosts, as in a local cluster, more checks would add nothing.
 */
function hasManyTries({ record }: Job, workers: readonly { network?: string }[], begun = record.strangers): boolean {
  return begun > STRANGER_SHARE * record.chunkCount && workers.some(({ network }) => network !== undefined)
}

/** The lot falls on a coalition so many times in a row in less than 1 % of its tries. */
const MOST_CHECKS = 4

/**
 * How many checks it takes until the chance that all fall on accomplices is one that the job accepts.
 * @param first how many of the coalition had the chunk before
 */
function checksByLot({ policy }: Job, hosts: number, first: number): number {
  const liars = Math.floor(COALITION * hosts)
  let checks = 0
  for (let chance = 1; chance > policy.epsilon && checks < MOST_CHECKS; checks++)
    chance *= (liars - first - checks) / Math.max(1, hosts - first - checks)
  return checks
}

/**
 * True when three more workers agree on a value than do not, or two more where no other is left to ask. What they have
 * done before does not count here: a coalition that behaves until two of its members meet would soon be more credible
 * than a newcomer that contradicts them, have it struck, and so all others one by one.
 */
export function outvotes(state: CoordinatorState, job: Job, chunk: Chunk, value: string, now: number): boolean {
  const voters = revealedAttempts(chunk)
  const agreeing = voters.filter(voter => countedValue(voter) === value).length
  const lead = agreeing - (voters.length - agreeing)
  return agreeing >= NEWCOMERS && lead >= (othersMayCome(state, job, chunk, now) ? NEWCOMERS : 2)
}

/**
 * True while another worker could run a chunk, or may soon: all are asked for bids again from time to time, and find
 * their way back after a break of the coordinator. Else two that cheat together would wait for such a moment.
 */
export function othersMayCome(state: CoordinatorState, job: Job, chunk: Chunk, now: number): boolean {
  if (wasBreak(state, chunk, now) || hostsAreMissing(job)) return true
  // Not for any round: a host that has voted can keep one open for good. One that was asked and has left since counts
  // as missing only when the round ends.
  const mayTake = (worker: WorkerView): boolean =>
    (worker.connected || job.round !== undefined) && mayRun(job, chunk, worker, Infinity)
  return participants(state, job).some(mayTake) || awaitsPaused(state, job, chunk)
}

/**
 * Those that have to pause, or wait for their pay, are waited for while all that agree may cheat together, or one of
 * them lends a run. One that differs adds nothing.
 */
function awaitsPaused(state: CoordinatorState, job: Job, chunk: Chunk): boolean {
  const paused = isAdaptive(job) ? [...pausedWorkers(state, job), ...heldBack(state, job)] : []
  if (!paused.some(worker => mayStillAnswer(job, chunk, worker))) return false
  if (paused.some(worker => job.extraAwards.has(worker.peer) && mayRun(job, chunk, worker, Infinity))) return true
  const voters = revealedAttempts(chunk)
  const hosts = new Set([...workersThere(state, job), ...voters, ...paused].map(hostOf))
  return mostAgreeing(chunk) <= COALITION * Math.max(hosts.size, job.record.mostHosts ?? 0)
}

function mayStillAnswer(job: Job, chunk: Chunk, worker: WorkerView | undefined): boolean {
  if (worker === undefined) return false
  return mayRun(job, chunk, worker, Infinity) || openAttempts(chunk).some(attempt => attempt.worker === worker.peer)
}

/** True for a chunk that was begun before a break of the coordinator, while workers find their way back. */
export function wasBreak({ heardSince }: CoordinatorState, chunk: Chunk, now: number): boolean {
  return now < heardSince + RETURN_MS && openAttempts(chunk).some(({ leasedAt }) => leasedAt < heardSince)
}

/** How many workers run a chunk that a worker on probation has, when there are only these. */
export function votersAmong(state: CoordinatorState, job: Job, workers: readonly WorkerView[], now: number): number {
  if (workers.some(({ peer }) => isProven(state, job, peer, now))) return 2
  const hosts = independentAmong(workers)
  const usual = 2 + checksOfNewcomers(job, hosts)
  const begun = (hosts * job.policy.establishedAfter) / usual
  const byLot = hasManyTries(job, workers, begun) ? 2 + checksByLot(job, hosts, 2) : 0
  return Math.min(Math.max(usual, byLot), Math.max(2, hosts))
}

/** Those who are outvoted weigh as much as newcomers: else a few that have long behaved would outweigh all others. */
export function weighVotes(state: CoordinatorState, job: Job, voters: readonly Attempt[], now: number): WeighedVote[] {
  const votes = voters.map(voter => weighedVote(state, job, voter, now))
  const countOf = ({ value }: WeighedVote): number => votes.filter(vote => vote.value === value).length
  const most = Math.max(...votes.map(countOf))
  return votes.map(vote => (countOf(vote) < most ? { ...vote, bad: BAD_SHARE } : vote))
}

/** Results of a chunk that nothing but more of them can decide: all are kept, with the lists of their files. */
export const MOST_DIFFERING = 2 * MOST_REPLICAS

/** Runs of a chunk after which a clear majority is enough: the lot may fall on the same few liars for a long while. */
const MOST_CONTESTED = 5 * MOST_REPLICAS

/** A mere majority would be that of a coalition wherever many hosts are in no lot, as they are too dear or busy. */
const CLEAR_MAJORITY = 0.9

/**
 * True where so many runs end the wait for the hosts that had no part in them. Not in a dispute that has passed over
 * most of those that it drew: a coalition may be nearly all of the rest.
 */
function hasHadItsRuns(chunk: Chunk, runs = chunk.quorum): boolean {
  if (runs < MOST_CONTESTED) return false
  const results = revealedAttempts(chunk).length
  if (resultsDiffer(chunk) && (chunk.drawn?.length ?? 0) > 2 * results) return false
  return mostAgreeing(chunk) >= CLEAR_MAJORITY * results
}

/** Without a clear majority: room for a whole coalition among 300 hosts, and for more honest ones than that. */
const MOST_DIVIDED = 6 * MOST_CONTESTED

export function mostRunsOf(state: CoordinatorState, job: Job, chunk: Chunk): number {
  if (chunk.disputed && mostAgreeing(chunk) >= NEWCOMERS) return MOST_DIVIDED
  if (lacksChecks(state, job, chunk)) return MOST_CONTESTED
  const hasFailed = (chunk.unable ?? chunk.missed) !== undefined || chunk.failedAtTrusted === true
  if (!chunk.disputed && (hasFailed || checksForOne(state, job, chunk) > 1)) return MOST_CONTESTED
  // the two further checks must not fail a chunk that had copies
  if (!chunk.disputed) return MOST_REPLICAS + (hasManyTries(job, revealedAttempts(chunk)) ? 2 : 0)
  return MOST_DIFFERING
}
