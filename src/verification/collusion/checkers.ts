import { openAttempts, resultsDiffer } from '../../coordinator/attempt.ts'
import { affordsTooFew } from '../../billing/coordinator/agreements.ts'
import type { Chunk, Job } from '../../coordinator/job-state.ts'
import type { WorkerView } from '../../coordinator/state.ts'
import type { Turn } from '../../coordinator/turn.ts'
import { isAdaptive } from '../policy.ts'
import { drawChecker, pausedWorkers } from './check-draws.ts'
import { chunkNumericClass, fitsClassOf } from '../comparability.ts'
import { outOfCredit, wasHandedAround } from './credit.ts'
import { mayRun, participants } from '../../coordinator/scheduling/eligibility.ts'
import { independentAmong } from './hosts.ts'
import { leftOut } from './left-out.ts'
import { hostsAreMissing } from './missing-hosts.ts'
import { mayBegin } from './newcomers.ts'
import { isProven, isTrusted } from '../trust.ts'
import { CHUNK_TIMES, factsOf, hasRunsLeft, patienceFor, worksElsewhere } from './turn-facts.ts'

/**
 * Proven workers that take part: they check the others. Until half of the hosts are proven only trusted ones do: a
 * coalition with quick machines is proven first, and would check itself.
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

function trustedOf({ state, now }: Turn, job: Job, workers: readonly WorkerView[]): readonly WorkerView[] {
  return workers.filter(({ peer }) => isTrusted(state, peer, now, job.record.user))
}

/**
 * Those of `provenAwards` that the checks of a chunk are for. Where its results differ, only trusted ones: a coalition
 * may be most of the proven hosts, and would outvote the honest ones there and have them struck.
 */
export function provenCheckers(
  turn: Turn,
  job: Job,
  chunk: Chunk,
  proven: () => readonly WorkerView[]
): readonly WorkerView[] {
  const checkers = provenOfClass(turn, job, chunk, proven)
  return resultsDiffer(chunk) ? trustedOf(turn, job, checkers) : checkers
}

/** Who works elsewhere, or is of another numeric class, adds nothing to that half: the rest may be a coalition. */
function provenOfClass(turn: Turn, job: Job, chunk: Chunk, proven: () => readonly WorkerView[]): readonly WorkerView[] {
  const { state } = turn
  const { checkers } = factsOf(turn, job)
  const known = checkers.get(chunkNumericClass(chunk))
  if (known !== undefined) return known
  const fits = (worker: WorkerView): boolean => fitsClassOf(job, chunk, worker)
  // nor does one that is left out: each round asks it again, and liars can show their results just then
  const isThere = ({ peer }: WorkerView): boolean => takesPart(turn, job, peer) && !job.explanations.has(peer)
  const there = proven().filter(worker => fits(worker) && isThere(worker))
  // those that are left out, or pause, count among the hosts: a coalition may be half of the rest
  const all = [
    ...participants(state, job),
    ...outOfCredit(state, job),
    ...leftOut(state, job),
    ...pausedWorkers(state, job)
  ]
  const found = halfOrTrusted(turn, job, there, all.filter(fits))
  checkers.set(chunkNumericClass(chunk), found)
  return found
}

/** False while a stranger must not get a chunk that others have begun, see `fairDrawsOf` and missing-hosts.ts. */
export function mayCheck(turn: Turn, job: Job, chunk: Chunk, worker: WorkerView): boolean {
  const { state, now } = turn
  if (isTrusted(state, worker.peer, now, job.record.user)) return true
  if (hostsAreMissing(job) && openAttempts(chunk).length > 0) return false
  const isFair = !isAdaptive(job) || (hasRunsLeft(turn, job, worker) && factsOf(turn, job).isFairDraw(chunk))
  return isFair && (job.extraAwards.size === 0 || !factsOf(turn, job).isHandedAround(chunk))
}

/** True while a stranger must not check a chunk, however little it asks: see `affordsTooFew`. */
export function waitsForMoney(turn: Turn, job: Job, { peer }: WorkerView): boolean {
  if (!isAdaptive(job) || isTrusted(turn.state, peer, turn.now, job.record.user)) return false
  return (factsOf(turn, job).affordsTooFew ??= affordsTooFew(turn, job))
}

/**
 * True when this worker may run a chunk that another one runs or has run: lots decide among all that could. The first
 * one to be free would often be of the other's coalition, and keep itself free for that.
 * @param ofProven draws from the proven ones, and not from all that take part
 */
export function isTurnOf(
  turn: Turn,
  job: Job,
  chunk: Chunk,
  worker: WorkerView,
  proven: () => readonly WorkerView[],
  ofProven: boolean
): boolean {
  const isCheck = isAdaptive(job) && openAttempts(chunk).length > 0
  // a host with many cheap keys wins nearly every lease, and could hand a chunk from key to key until it fails
  if (!isCheck && (worker.network === undefined || !wasHandedAround(chunk))) return true
  if (isCheck && waitsForMoney(turn, job, worker)) return false
  const before = standingLot(turn, job, chunk)
  if (before?.ofProven === ofProven) return before.peer === worker.peer
  const candidates = ofProven ? provenCheckers(turn, job, chunk, proven) : participants(turn.state, job)
  const able = candidates.filter(
    candidate =>
      mayRun(job, chunk, candidate, turn.now) &&
      takesPart(turn, job, candidate.peer) &&
      mayBegin(turn, job, chunk, candidate, proven)
  )
  const drawn = drawChecker(turn, job, chunk, [...able, ...passedElsewhere(turn, job, candidates)], able)
  if (drawn === undefined) return true
  job.secondWorkers.set(chunk.index, { peer: drawn.peer, at: waitedFrom(turn, job, drawn), ofProven })
  return drawn.peer === worker.peer
}

/** The last lot for a chunk, while its worker is waited for. */
function standingLot(turn: Turn, job: Job, { index }: Chunk) {
  const lot = job.secondWorkers.get(index)
  const stands = lot !== undefined && turn.now - lot.at < patienceFor(turn, job) && takesPart(turn, job, lot.peer)
  return stands ? lot : undefined
}

/** The time of one that is asked for its bid begins with the end of the round, which any stranger can keep open. */
function waitedFrom({ now }: Turn, { awards, round }: Job, { peer }: WorkerView): number {
  return awards.has(peer) || round === undefined ? now : round.endsAt
}

/** True for a worker that has an award, or is asked for a new bid just now, and can have a chunk soon. */
function takesPart(turn: Turn, job: Job, peer: string): boolean {
  const { awards, round } = job
  if (!awards.has(peer) && round?.waiting.has(peer) !== true && round?.bids.has(peer) !== true) return false
  const worker = turn.state.workers.get(peer)
  if (worker !== undefined && !hasRunsLeft(turn, job, worker)) return false
  return worker === undefined || !factsOf(turn, job).areEnoughFree || !worksElsewhere(turn, job, worker)
}

/**
 * Those of these that work elsewhere, where that is most hosts. They stay in the lot, and cost a check when it falls on
 * them: else a coalition that keeps itself free would be nearly all that are drawn.
 */
function passedElsewhere(turn: Turn, job: Job, workers: readonly WorkerView[]): readonly WorkerView[] {
  const away = new Set(workers.filter(worker => worksElsewhere(turn, job, worker)))
  const free = workers.filter(worker => !away.has(worker))
  return 2 * independentAmong(free) < independentAmong(workers) ? [...away] : []
}

/** A chunk is kept for proven workers for so long at least. */
const FOR_PROVEN_MS = 10_000

/**
 * True for a chunk that another worker has, and that a proven worker can check. It is kept for them for a while only:
 * they may be few, and hold back what they have. Not where the lot can fall on none: the first to ask would have it.
 */
export function wantsProven(turn: Turn, job: Job, chunk: Chunk, proven: () => readonly WorkerView[]): boolean {
  const { state, now } = turn
  const open = openAttempts(chunk)
  if (open.length === 0) return false
  const since = Math.max(...open.map(({ leasedAt }) => leasedAt))
  const isKept = now - since < Math.max(FOR_PROVEN_MS, CHUNK_TIMES * job.durations.value)
  const lot = standingLot(turn, job, chunk)
  // each change would be a new lot: liars can wait for the end of that while, and have half of the hosts proven or not
  if (lot !== undefined) return lot.ofProven && (isKept || !isTrusted(state, lot.peer, now, job.record.user))
  const mayBeDrawn = (worker: WorkerView): boolean =>
    mayRun(job, chunk, worker, now) && takesPart(turn, job, worker.peer)
  return isKept && provenCheckers(turn, job, chunk, proven).some(mayBeDrawn)
}
