import { openAttempts, resultsDiffer } from '../../coordinator/attempt.ts'
import { cannotAffordMajority } from '../../billing/coordinator/agreements.ts'
import type { Chunk, Job } from '../../coordinator/job-state.ts'
import type { WorkerView } from '../../coordinator/state.ts'
import type { Turn } from '../../coordinator/turn.ts'
import { isAdaptive, mayCollude } from '../policy.ts'
import { drawVerifier, pausedWorkers } from './check-draws.ts'
import { chunkNumericClass, fitsClassOf } from '../comparability.ts'
import { outOfCredit, wasHandedAround } from './credit.ts'
import { mayRun, participants } from '../../coordinator/scheduling/eligibility.ts'
import { independentAmong } from './hosts.ts'
import { excludedWorkers } from './excluded-hosts.ts'
import { hostsAreMissing } from './missing-hosts.ts'
import { mayBegin } from './unproven-workers.ts'
import { isProven } from '../trust.ts'
import { CHUNK_TIMES, factsOf, hasRunsLeft, verifierTimeoutFor, worksElsewhere } from './turn-facts.ts'

/**
 * Proven participants that act as verifiers. Only trusted ones qualify until half the hosts are proven: a fast
 * coalition is proven first and would verify itself.
 */
export function provenAwards(turn: Turn, job: Job): readonly WorkerView[] {
  const { state, now } = turn
  if (!isAdaptive(job)) return []
  const workers = participants(state, job)
  const proven = workers.filter(worker => isProven(state, job, worker.peer, now) && hasRunsLeft(turn, job, worker))
  return halfOrTrusted(turn, job, proven, [...workers, ...outOfCredit(state, job)])
}

function halfOrTrusted(turn: Turn, job: Job, proven: readonly WorkerView[], all: readonly WorkerView[]) {
  return 2 * independentAmong(proven) >= independentAmong([...new Set(all)]) ? proven : trustedOf(turn, job, proven)
}

function trustedOf(turn: Turn, job: Job, workers: readonly WorkerView[]): readonly WorkerView[] {
  return workers.filter(({ peer }) => !mayCollude(turn, job, peer))
}

/**
 * The `provenAwards` for which a chunk's checks are reserved. In a dispute, only trusted ones: a coalition may be most
 * of the proven hosts and get honest ones struck.
 */
export function provenVerifiers(
  turn: Turn,
  job: Job,
  chunk: Chunk,
  proven: () => readonly WorkerView[]
): readonly WorkerView[] {
  const checkers = provenOfClass(turn, job, chunk, proven)
  return resultsDiffer(chunk) ? trustedOf(turn, job, checkers) : checkers
}

/** Busy hosts and other numeric classes do not count towards the proven half: the rest may be a coalition. */
function provenOfClass(turn: Turn, job: Job, chunk: Chunk, proven: () => readonly WorkerView[]): readonly WorkerView[] {
  const { state } = turn
  const { checkers } = factsOf(turn, job)
  const known = checkers.get(chunkNumericClass(chunk))
  if (known !== undefined) return known
  const fits = (worker: WorkerView): boolean => fitsClassOf(job, chunk, worker)
  // nor do excluded hosts: each round polls them again, and attackers can time their reveals to that
  const isThere = ({ peer }: WorkerView): boolean => takesPart(turn, job, peer) && !job.explanations.has(peer)
  const there = proven().filter(worker => fits(worker) && isThere(worker))
  // excluded and paused hosts count in the total: a coalition may be half of the rest
  const all = [
    ...participants(state, job),
    ...outOfCredit(state, job),
    ...excludedWorkers(state, job),
    ...pausedWorkers(state, job)
  ]
  const found = halfOrTrusted(turn, job, there, all.filter(fits))
  checkers.set(chunkNumericClass(chunk), found)
  return found
}

/** False while an untrusted worker may not verify this chunk. See `fairDrawsOf` and missing-hosts.ts. */
export function mayCheck(turn: Turn, job: Job, chunk: Chunk, worker: WorkerView): boolean {
  if (!mayCollude(turn, job, worker.peer)) return true
  if (hostsAreMissing(job) && openAttempts(chunk).length > 0) return false
  const isFair = !isAdaptive(job) || (hasRunsLeft(turn, job, worker) && factsOf(turn, job).isFairDraw(chunk))
  return isFair && (job.extraAwards.size === 0 || !factsOf(turn, job).isHandedAround(chunk))
}

/** True while untrusted workers may not verify at any price. See `cannotAffordMajority`. */
export function checksAwaitFunds(turn: Turn, job: Job, { peer }: WorkerView): boolean {
  if (!isAdaptive(job) || !mayCollude(turn, job, peer)) return false
  return (factsOf(turn, job).affordsTooFew ??= cannotAffordMajority(turn, job))
}

/**
 * True if the random draw lets this worker replicate the chunk. First come, first served would favor an accomplice
 * that stays idle.
 * @param ofProven draw among proven workers only
 */
export function winsDraw(
  turn: Turn,
  job: Job,
  chunk: Chunk,
  worker: WorkerView,
  proven: () => readonly WorkerView[],
  ofProven: boolean
): boolean {
  const isCheck = isAdaptive(job) && openAttempts(chunk).length > 0
  // also draw for recycled chunks: a host with cheap Sybil keys could pass one between them until it fails
  if (!isCheck && (worker.network === undefined || !wasHandedAround(chunk))) return true
  if (isCheck && checksAwaitFunds(turn, job, worker)) return false
  const before = pendingDraw(turn, job, chunk)
  if (before?.ofProven === ofProven) return before.peer === worker.peer
  const candidates = ofProven ? provenVerifiers(turn, job, chunk, proven) : participants(turn.state, job)
  const able = candidates.filter(
    candidate =>
      mayRun(job, chunk, candidate, turn.now) &&
      takesPart(turn, job, candidate.peer) &&
      mayBegin(turn, job, chunk, candidate, proven)
  )
  const drawn = drawVerifier(turn, job, chunk, [...able, ...busyMajority(turn, job, candidates)], able)
  if (drawn === undefined) return true
  job.drawnVerifiers.set(chunk.index, { peer: drawn.peer, at: waitedFrom(turn, job, drawn), ofProven })
  return drawn.peer === worker.peer
}

/** The chunk's latest draw, while its worker is still awaited. */
function pendingDraw(turn: Turn, job: Job, { index }: Chunk) {
  const draw = job.drawnVerifiers.get(index)
  const stands =
    draw !== undefined && turn.now - draw.at < verifierTimeoutFor(turn, job) && takesPart(turn, job, draw.peer)
  return stands ? draw : undefined
}

/** For a worker that is still bidding, the wait starts when the round ends, which any peer can delay. */
function waitedFrom({ now }: Turn, { awards, round }: Job, { peer }: WorkerView): number {
  return awards.has(peer) || round === undefined ? now : round.endsAt
}

/** True if the worker has an award or is bidding, and can take a chunk soon. */
function takesPart(turn: Turn, job: Job, peer: string): boolean {
  const { awards, round } = job
  if (!awards.has(peer) && round?.waiting.has(peer) !== true && round?.bids.has(peer) !== true) return false
  const worker = turn.state.workers.get(peer)
  if (worker !== undefined && !hasRunsLeft(turn, job, worker)) return false
  return worker === undefined || !factsOf(turn, job).areEnoughFree || !worksElsewhere(turn, job, worker)
}

/**
 * Busy workers, if they are most hosts. They stay in the draw and cancel a check when drawn; otherwise an idle
 * coalition would win nearly every draw.
 */
function busyMajority(turn: Turn, job: Job, workers: readonly WorkerView[]): readonly WorkerView[] {
  const away = new Set(workers.filter(worker => worksElsewhere(turn, job, worker)))
  const free = workers.filter(worker => !away.has(worker))
  return 2 * independentAmong(free) < independentAmong(workers) ? [...away] : []
}

/** Minimum time a check is reserved for proven workers. */
const FOR_PROVEN_MS = 10_000

/**
 * True while the chunk's check is reserved for proven workers. The reservation expires, since they may be few and may
 * stall. It requires a candidate, or the first worker to ask would win.
 */
export function isReservedForProven(turn: Turn, job: Job, chunk: Chunk, proven: () => readonly WorkerView[]): boolean {
  const { now } = turn
  const open = openAttempts(chunk)
  if (open.length === 0) return false
  const since = Math.max(...open.map(({ leasedAt }) => leasedAt))
  const isKept = now - since < Math.max(FOR_PROVEN_MS, CHUNK_TIMES * job.durations.value)
  const draw = pendingDraw(turn, job, chunk)
  // keep a pending draw: attackers could force redraws by outwaiting the reservation or toggling the proven half
  if (draw !== undefined) return draw.ofProven && (isKept || mayCollude(turn, job, draw.peer))
  const mayBeDrawn = (worker: WorkerView): boolean =>
    mayRun(job, chunk, worker, now) && takesPart(turn, job, worker.peer)
  return isKept && provenVerifiers(turn, job, chunk, proven).some(mayBeDrawn)
}
