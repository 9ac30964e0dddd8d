import { peerAccount } from '../../../ledger/accounts.ts'
import { BASE_CREDIT, creditLimit } from '../../../ledger/payment-channel.ts'
import { chunkPrice } from '../../../market/pricing.ts'
import { canRunReference } from '../local-checks.ts'
import { isAdaptive, mayCollude } from '../policy.ts'
import { BAD_SHARE, MAX_REPLICAS } from '../../../verification/worker-reputation.ts'
import { attemptsIn, hostOf, openAttempts, undelivered } from '../../attempt.ts'
import { type Chunk, chunksAt, type Job } from '../../job-state.ts'
import type { CoordinatorState, WorkerView } from '../../state.ts'
import type { Turn } from '../../turn.ts'
import { awardedWorkers, mayRun, participants } from '../../scheduling/eligibility.ts'
import { robustDurationMs } from '../../scheduling/estimates.ts'
import { isProven } from '../trust.ts'
import { COALITION, independentAmong, HostIndex } from './hosts.ts'
import { poolFact } from '../../scheduling/pool-scans.ts'

// Workers extend limited credit, and only verified results are paid. With long chunks, all could exhaust their credit
// before anything is verified, stalling the job or leaving it to a coalition.

/** True if only other workers can verify a result. */
export function needsCreditForChecks(state: CoordinatorState, job: Job): boolean {
  return isAdaptive(job) && !canRunReference(state, job)
}

/** Undecided chunks that a typical worker's credit covers; Infinity if credit need not be rationed. */
export function runsOnCredit(turn: Turn, job: Job): number {
  const { state } = turn
  if (!needsCreditForChecks(state, job)) return Infinity
  const { needs, record } = job
  if (participants(state, job).some(({ peer }) => !mayCollude(turn, job, peer))) return Infinity
  const all = presentWorkers(state, job)
  // assume the timeout until measured: estimates can be wrong, and forged results are instant
  const price = chunkPrice(needs, robustDurationMs(job, all) ?? record.spec.config.taskTimeout * 1000, 1000)
  const credits = all.map(worker => creditAt(state, worker)).sort((a, b) => Number(a - b))
  return Math.max(1, Number((credits[Math.floor((credits.length - 1) / 2)] ?? 0n) / price))
}

/**
 * Maximum undecided chunks that leave workers enough credit for the checks.
 * @param each see `runsOnCredit`
 */
export function maxUndecidedOf({ state, now }: Turn, job: Job, each: number): number {
  if (each === Infinity) return Infinity
  const all = presentWorkers(state, job)
  const hosts = independentAmong(all)
  const areNew = 2 * independentAmong(all.filter(({ peer }) => isProven(state, job, peer, now))) < hosts
  // all but the last result of a chunk wait, and half of the credit is to stay free
  const waiting = areNew ? unprovenQuorum(job) - 1 : 1
  return Math.max(1, Math.floor((hosts * each) / (2 * waiting)))
}

/** A run counts as stalled after this multiple of the typical duration. */
const STALLED_RUN_FACTOR = 8

/**
 * True if a host may start a chunk beyond `maxUndecidedOf` to provide a timing. No check is late until enough hosts
 * have timings, so stalling the first runs would otherwise stop the job.
 * @param beyond chunks already over the limit
 */
export function mayStartTimingRun({ state, now }: Turn, job: Job, worker: WorkerView, beyond: number): boolean {
  const { durations, active } = job
  const { hostMs } = job.live
  if (durations.count === 0 || hostMs.has(hostOf(worker)) || worker.inFlight.ofJob(job.record.id) > 0) return false
  const all = presentWorkers(state, job)
  if (beyond > COALITION * independentAmong(all) + 1 || robustDurationMs(job, all) !== undefined) return false
  const runs = chunksAt(job, active).flatMap(chunk => attemptsIn(chunk, 'LEASED', 'RUNNING'))
  return runs.some(({ leasedAt }) => now - leasedAt > STALLED_RUN_FACTOR * durations.value)
}

/**
 * Remaining runs per host once some await payment; undefined before. Capped at a typical worker's credit, since a
 * coalition extends any credit and would win every draw.
 * @param each see `runsOnCredit`
 */
export function runsLeftOf(state: CoordinatorState, job: Job, each: number): Map<string, number> | undefined {
  const unpaid = new Set(each === Infinity ? [] : outOfCredit(state, job).map(hostOf))
  if (unpaid.size === 0) return undefined
  const open = chunksAt(job, job.active).flatMap(openAttempts)
  const runs = new Map(presentWorkers(state, job).map(worker => [hostOf(worker), 0]))
  // any larger set contains an honest host
  const colluders = Math.floor(COALITION * runs.size)
  for (const host of open.map(hostOf)) runs.set(host, (runs.get(host) ?? 0) + 1)
  // owners may lend less than is usual
  const ofUnpaid = [...unpaid].flatMap(host => runs.get(host) || []).sort((a, b) => a - b)
  const max = Math.min(each, ofUnpaid[colluders] ?? each)
  return new Map([...runs].map(([host, count]) => [host, max - count]))
}

/** A worker's credit limit if it has had no losses, in units. Grows once the base credit has been paid. */
function creditAt({ ledger }: CoordinatorState, { peer, offer }: WorkerView): bigint {
  const base = BigInt(offer?.baseCredit ?? BASE_CREDIT)
  const paid = ledger.account(peerAccount(peer)).creditsPosted
  return paid < base ? base : creditLimit(base, paid, 0n)
}

/** Number of unproven workers that must agree. */
function unprovenQuorum({ policy: { epsilon } }: Job): number {
  return Math.min(MAX_REPLICAS, Math.max(3, Math.ceil(Math.log(epsilon) / Math.log(BAD_SHARE / (1 - BAD_SHARE)))))
}

/** Workers that stopped bidding until they are paid. They still count as present. */
export function outOfCredit(state: CoordinatorState, job: Job): readonly WorkerView[] {
  return poolFact(state, job, outOfCredit, () =>
    [...job.live.explanations].flatMap(([peer, [why]]) =>
      why?.code === 'CREDIT_LIMIT' && hasPendingPay(state, peer) ? (state.workers.get(peer) ?? []) : []
    )
  )
}

/** Validates a claim to be awaiting payment; a false one would stall the job forever. */
export function hasPendingPay(state: CoordinatorState, peer: string): boolean {
  return state.workers.get(peer)?.undecidedAt !== undefined || hasUndecided(state, peer)
}

/** Excludes decided results, which are paid on request. */
function hasUndecided({ ledger, unpaid }: CoordinatorState, peer: string): boolean {
  return ledger.account(peerAccount(peer)).creditsPending > (unpaid.get(peer) ?? 0n)
}

/** Time for a worker to be paid, and to bid in the next round. */
const BIDS_AGAIN_MS = 10_000

/** Called on each tick. */
export function noteUndecided({ state, now }: Turn): void {
  for (const worker of state.workers.values()) {
    if (hasUndecided(state, worker.peer)) worker.undecidedAt = now
    else if (Math.abs(now - (worker.undecidedAt ?? now)) > BIDS_AGAIN_MS) delete worker.undecidedAt
  }
}

/** Workers whose results of these chunks are not decided. They may bid no more until these are paid. */
export function waitingVoters(state: CoordinatorState, job: Job, chunks: Iterable<number>): readonly WorkerView[] {
  const results = chunksAt(job, chunks).flatMap(chunk => attemptsIn(chunk, 'COMMITTED', 'REVEALED'))
  return results.flatMap(({ worker }) => state.workers.get(worker) ?? [])
}

/** Connected workers that wait for their pay, and have no award. */
export function workersAwaitingPay(state: CoordinatorState, job: Job): readonly WorkerView[] {
  return outOfCredit(state, job).filter(({ peer, connected }) => connected && !job.live.awards.has(peer))
}

/** Workers that take part, or will once they are paid. */
export function presentWorkers(state: CoordinatorState, job: Job): readonly WorkerView[] {
  return poolFact(state, job, presentWorkers, () => [
    ...new Set([...participants(state, job), ...workersAwaitingPay(state, job)])
  ])
}

export function presentHosts(state: CoordinatorState, job: Job): HostIndex {
  return poolFact(state, job, presentHosts, () => new HostIndex(presentWorkers(state, job)))
}

/** Number of present hosts. The coalition bound refers to these, since it may be all the bidders. */
export function presentHostCount(state: CoordinatorState, job: Job): number {
  return poolFact(state, job, presentHostCount, () => independentAmong(presentWorkers(state, job)))
}

/**
 * Returns a predicate: can a chunk get another run now? Over half the hosts must bid or already have it, since a
 * coalition never waits for pay and would win the draw.
 * @param runsLeft see `runsLeftOf`; hosts with none left do not count as bidding
 */
export function fairDrawsOf(
  state: CoordinatorState,
  job: Job,
  runsLeft?: ReadonlyMap<string, number>
): (chunk: Chunk) => boolean {
  const waiting = new Set(isAdaptive(job) ? workersAwaitingPay(state, job) : [])
  const isSpent = (worker: WorkerView): boolean => (runsLeft?.get(hostOf(worker)) ?? 1) <= 0
  if (runsLeft !== undefined) for (const worker of participants(state, job).filter(isSpent)) waiting.add(worker)
  if (waiting.size === 0) return () => true
  const bidding = new Set(participants(state, job).flatMap(worker => (waiting.has(worker) ? [] : hostOf(worker))))
  const half = new Set([...bidding, ...[...waiting].map(hostOf)]).size / 2
  if (bidding.size > half) return () => true
  return chunk => {
    const voters = openAttempts(chunk).map(hostOf)
    if (voters.length === 0) return canRunReference(state, job)
    return new Set([...bidding, ...voters]).size > half
  }
}

/** Wasted leases after which a chunk counts as handed around. */
const MAX_WASTED_LEASES = 4

/** One undelivered result suffices, since each extends the next worker's timeout. */
export function wasHandedAround(chunk: Chunk): boolean {
  return chunk.epoch - openAttempts(chunk).length >= MAX_WASTED_LEASES || undelivered(chunk).length > 0
}

/**
 * Returns a predicate: must a chunk be drawn among all hosts (see extra-runs.ts)? Its bidders might collude and return
 * it forever, while workers offering an extra run are never asked.
 */
export function handedAroundOf(state: CoordinatorState, job: Job): (chunk: Chunk) => boolean {
  // memoized: called per idle worker and waiting chunk, and each call scans all workers
  const known = new Map<Chunk, boolean>()
  return chunk => {
    if (!wasHandedAround(chunk)) return false
    return known.getOrInsertComputed(chunk, () => areLendersLeftOut(state, job, chunk))
  }
}

function areLendersLeftOut(state: CoordinatorState, job: Job, chunk: Chunk): boolean {
  const mayTake = (worker: WorkerView): boolean => mayRun(job, chunk, worker, Infinity)
  if (!workersAwaitingPay(state, job).some(worker => job.live.extraAwards.has(worker.peer) && mayTake(worker)))
    return false
  return independentAmong(awardedWorkers(state, job).filter(mayTake)) <= COALITION * presentHostCount(state, job)
}

/** True when no chunk can have its next run before workers are paid. */
export function waitsForCredit(state: CoordinatorState, job: Job): boolean {
  const isFairDraw = fairDrawsOf(state, job)
  return job.needsAttempt.size > 0 && !chunksAt(job, job.needsAttempt).some(isFairDraw)
}
