import { openAttempts, resultsDiffer, revealedAttempts } from '../../attempt.ts'
import { cannotAffordMajority } from '../../billing/agreements.ts'
import type { Chunk, Job } from '../../job-state.ts'
import type { WorkerView } from '../../state.ts'
import type { Turn } from '../../turn.ts'
import { isAdaptive, mayCollude } from '../policy.ts'
import { drawVerifier, pausedWorkers, acceptDraw } from './check-draws.ts'
import { chunkNumericClass, fitsClassOf } from '../comparability.ts'
import { outOfCredit, wasHandedAround } from './credit.ts'
import { mayRun, participants } from '../../scheduling/eligibility.ts'
import { independentAmong, HostIndex } from './hosts.ts'
import { excludedWorkers } from './excluded-hosts.ts'
import { hostsAreMissing } from './missing-hosts.ts'
import { mayBegin } from './unproven-workers.ts'
import { isProven } from '../trust.ts'
import { CHUNK_TIMES, factsOf, hasRunsLeft, verifierTimeoutFor, worksElsewhere, type DrawPool } from './turn-facts.ts'
import { isLargePool, poolFact } from '../../scheduling/pool-scans.ts'
import { startsNoRun } from '../../scheduling/work-left.ts'

/**
 * Proven participants that act as verifiers. Only trusted ones qualify until half the hosts are proven: a fast
 * coalition is proven first and would verify itself.
 */
export function provenAwards(turn: Turn, job: Job): readonly WorkerView[] {
  return poolFact(turn.state, job, provenAwards, () => {
    const { state, now } = turn
    if (!isAdaptive(job)) return []
    const workers = participants(state, job)
    const proven = workers.filter(worker => isProven(state, job, worker.peer, now) && hasRunsLeft(turn, job, worker))
    return halfOrTrusted(turn, job, proven, [...workers, ...outOfCredit(state, job)])
  })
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
  const isThere = ({ peer }: WorkerView): boolean => takesPart(turn, job, peer) && !job.live.explanations.has(peer)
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
  if (startsNoRun(job)) return false
  if (!mayCollude(turn, job, worker.peer)) return true
  if (hostsAreMissing(job) && openAttempts(chunk).length > 0) return false
  const isFair = !isAdaptive(job) || (hasRunsLeft(turn, job, worker) && factsOf(turn, job).isFairDraw(chunk))
  return isFair && (job.live.extraAwards.size === 0 || !factsOf(turn, job).isHandedAround(chunk))
}

/** True while untrusted workers may not verify at any price. See `cannotAffordMajority`. */
export function checksAwaitFunds(turn: Turn, job: Job, { peer }: WorkerView): boolean {
  if (!isAdaptive(job) || !mayCollude(turn, job, peer)) return false
  const facts = factsOf(turn, job)
  // funds can run out between two scans
  if (facts.affordsTooFew?.turn !== turn) facts.affordsTooFew = { turn, value: cannotAffordMajority(turn, job) }
  return facts.affordsTooFew.value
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
  const drawn = drawAmong(
    turn,
    job,
    chunk,
    candidates,
    candidate =>
      mayRun(job, chunk, candidate, turn.now) &&
      takesPart(turn, job, candidate.peer) &&
      mayBegin(turn, job, chunk, candidate, proven)
  )
  if (drawn === undefined) return true
  job.live.drawnVerifiers.set(chunk.index, { peer: drawn.peer, at: waitedFrom(turn, job, drawn), ofProven })
  turn.woken.push(drawn.peer)
  return drawn.peer === worker.peer
}

/** Draws a verifier. A large pool is scanned only in a dispute, or if the first host drawn is unavailable. */
export function drawAmong(
  turn: Turn,
  job: Job,
  chunk: Chunk,
  candidates: readonly WorkerView[],
  isReady: (worker: WorkerView) => boolean
): WorkerView | undefined {
  let first: WorkerView | undefined
  if (isLargePool(turn.state) && !resultsDiffer(chunk)) {
    const pool = drawPoolOf(turn, job, candidates)
    const canTake = (worker: WorkerView): boolean => pool.candidates.has(worker) && isReady(worker)
    const wouldBeSkipped = (worker: WorkerView): boolean =>
      pool.unavailable.has(worker) && revealedAttempts(chunk).length > 0 && mayRun(job, chunk, worker, Infinity)
    first = pool.hosts.sample(group => group.filter(group.some(canTake) ? canTake : wouldBeSkipped), turn.state.chance)
    if (first !== undefined && canTake(first) && acceptDraw(turn.state, job, chunk, first)) return first
  }
  const ready = candidates.filter(isReady)
  return drawVerifier(turn, job, chunk, [...ready, ...busyMajority(turn, job, candidates)], ready, first)
}

function drawPoolOf(turn: Turn, job: Job, candidates: readonly WorkerView[]): DrawPool {
  const { drawPools } = factsOf(turn, job)
  const known = drawPools.get(candidates)
  if (known !== undefined) return known
  const unavailable = new Set([...busyMajority(turn, job, candidates), ...pausedWorkers(turn.state, job)])
  const hosts = new HostIndex(new Set([...candidates, ...unavailable]))
  const pool = { hosts, candidates: new Set(candidates), unavailable }
  drawPools.set(candidates, pool)
  return pool
}

/** Chunks that need an attempt. A large pool omits those known since the last scan to await another worker. */
export function waitingChunksFor(turn: Turn, job: Job, { peer }: WorkerView): Iterable<number> {
  const { needsAttempt } = job
  const { drawnVerifiers } = job.live
  if (!isLargePool(turn.state) || drawnVerifiers.size === 0) return needsAttempt
  const { pendingDraws } = factsOf(turn, job)
  return (function* () {
    for (const index of needsAttempt) {
      const draw = drawnVerifiers.get(index)
      if (draw === undefined || draw.peer === peer || !pendingDraws.has(draw)) yield index
    }
  })()
}

/** The chunk's latest draw, while its worker is still awaited. */
function pendingDraw(turn: Turn, job: Job, { index }: Chunk) {
  const draw = job.live.drawnVerifiers.get(index)
  const stands =
    draw !== undefined && turn.now - draw.at < verifierTimeoutFor(turn, job) && takesPart(turn, job, draw.peer)
  if (stands) factsOf(turn, job).pendingDraws.add(draw)
  return stands ? draw : undefined
}

/** For a worker that is still bidding, the wait starts when the round ends, which any peer can delay. */
function waitedFrom({ now }: Turn, { live: { awards, round } }: Job, { peer }: WorkerView): number {
  return awards.has(peer) || round === undefined ? now : round.endsAt
}

/** True if the worker has an award or is bidding, and can take a chunk soon. */
function takesPart(turn: Turn, job: Job, peer: string): boolean {
  const { awards, round } = job.live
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
