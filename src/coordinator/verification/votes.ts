import { type Reason, reason } from '../../model/reasons.ts'
import { attemptIsLive } from '../../model/states.ts'
import type { Decision, WeighedVote } from '../../verification/credibility.ts'
import { BAD_SHARE, MOST_REPLICAS } from '../../verification/worker-reputation.ts'
import { type Attempt, countedValue, hostOf, openAttempts, revealedAttempts } from '../attempt.ts'
import { isLeftToFew, workersThere } from '../scheduling/credit.ts'
import { canBeTaken, mayRun } from '../scheduling/eligibility.ts'
import { hostsAreMissing } from '../scheduling/missing-hosts.ts'
import { COALITION, independentAmong, isProven, weighedVote } from '../scheduling/trust.ts'
import { type Chunk, chunksAt, type Job } from '../job-state.ts'
import { type CoordinatorState, RETURN_MS, type WorkerView } from '../state.ts'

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
  if (voters.length < 2) return false
  const checks = voters.filter(voter => voter.isCheck === true && countedValue(voter) === value).length
  const areProven = voters.every(
    voter => countedValue(voter) === value && isProven(state, job, voter.worker, now, voter.network)
  )
  if (checks > 0 && areProven) return true
  // those that voted may have left, to make the hosts look few
  const hosts = new Set([...workersThere(state, job).map(hostOf), ...voters.map(hostOf)])
  if (checks >= checksOfNewcomers(job, hosts.size) && outvotes(state, job, chunk, value, now)) return true
  // without a majority the last one that runs it is waited for; with one it could keep the chunk from being decided
  const hasMajority = 2 * voters.filter(voter => countedValue(voter) === value).length > voters.length
  if (!hasMajority && chunk.attempts.some(attempt => attemptIsLive(attempt.state))) return false
  return !othersMayCome(state, job, chunk, now)
}

/**
 * The workers that a value has to wait for: its check has gone from lot to lot, and no more hosts deliver than may
 * cheat together. As a coordinator a liar can keep the others busy, until each lot falls on its accomplice.
 */
function silentWorkers(state: CoordinatorState, job: Job, chunk: Chunk, value: string): readonly WorkerView[] {
  if (chunk.isDrawnAgain !== true && job.expiries.size === 0) return []
  const voters = revealedAttempts(chunk).filter(voter => countedValue(voter) === value)
  const checkedFrom = Math.min(...voters.flatMap(({ isCheck, leasedAt }) => (isCheck === true ? leasedAt : [])))
  const silent = [...job.owedSince]
    .flatMap(([peer, since]) => (since <= checkedFrom ? (state.workers.get(peer) ?? []) : []))
    .filter(worker => mayDeliver(job, worker))
  // one whose leases have ended may not be drawn at all
  if (chunk.isDrawnAgain !== true && !silent.some(({ peer }) => job.expiries.has(peer))) return []
  const others = workersThere(state, job).filter(worker => !silent.includes(worker))
  const delivering = new Set([...others, ...voters].map(hostOf))
  return delivering.size <= COALITION * new Set([...delivering, ...silent.map(hostOf)]).size ? silent : []
}

/** False for one that has left, or will get no lease: it does not bid, asks too much, or is taken back soon. */
function mayDeliver(job: Job, { peer, offer, inFlight }: WorkerView): boolean {
  if (offer === undefined || offer.suspended !== undefined) return false
  const whyNot = job.explanations.get(peer) ?? []
  return inFlight.ofJob(job.record.id) > 0 || whyNot.every(({ code }) => code === 'LEASES_EXPIRED')
}

export function waitForSilent(state: CoordinatorState, job: Job, chunk: Chunk, value: string): Decision | undefined {
  const silent = silentWorkers(state, job, chunk, value)
  if (silent.length === 0) return undefined
  const awarded = silent.filter(({ peer }) => job.awards.has(peer))
  if (awarded.length === 0 || silent.some(({ inFlight }) => inFlight.ofJob(job.record.id) > 0))
    return { kind: 'wait', missing: 0 }
  // without a lease they could never show that they are back, but a run too many would fail the chunk
  const mayRunIt = chunk.quorum < mostRunsOf(chunk) && awarded.some(worker => mayRun(job, chunk, worker, Infinity))
  return mayRunIt ? { kind: 'wait', missing: 1 } : undefined
}

const MOST_ARE_SILENT = reason(
  'LEASES_EXPIRED',
  'most of its workers took leases and came to no result, and the others may cheat together: start more, ' +
    'trust one with "coordinator --trust <peer>", or send those away with "nightshift node dismiss PEER"'
)

export function whyChecksWait(state: CoordinatorState, job: Job): Reason | undefined {
  const waits = (chunk: Chunk): boolean =>
    revealedAttempts(chunk).some(
      voter => voter.isCheck === true && waitForSilent(state, job, chunk, countedValue(voter)) !== undefined
    )
  return chunksAt(job, job.active).some(waits) ? MOST_ARE_SILENT : undefined
}

/**
 * One chunk of forty is more than a job accepts, and a key that leaves after its lie is never caught. So a second check
 * is drawn where there are so many hosts that three may cheat together.
 */
function checksOfNewcomers({ policy }: Job, hosts: number): number {
  return policy.epsilon < COALITION ** NEWCOMERS && COALITION * hosts >= NEWCOMERS ? 2 : 1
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
  const { heardSince } = state
  const wasBreak = now < heardSince + RETURN_MS && openAttempts(chunk).some(({ leasedAt }) => leasedAt < heardSince)
  if (job.round !== undefined || wasBreak || hostsAreMissing(job)) return true
  return canBeTaken(state, job, chunk) || isLeftToFew(state, job, chunk)
}

/** How many workers run a chunk that a worker on probation has, when there are only these. */
export function votersAmong(state: CoordinatorState, job: Job, workers: readonly WorkerView[], now: number): number {
  if (workers.some(({ peer }) => isProven(state, job, peer, now))) return 2
  const hosts = independentAmong(workers)
  return Math.min(2 + checksOfNewcomers(job, hosts), Math.max(2, hosts))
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

/** Runs of a chunk on which several agree: the lot may fall on the same few liars for a long while. */
const MOST_CONTESTED = 5 * MOST_REPLICAS

export function mostRunsOf(chunk: Chunk): number {
  if (!chunk.disputed) return MOST_REPLICAS
  const values = revealedAttempts(chunk).map(countedValue)
  const isContested = values.some(value => values.filter(other => other === value).length >= NEWCOMERS)
  return isContested ? MOST_CONTESTED : MOST_DIFFERING
}
