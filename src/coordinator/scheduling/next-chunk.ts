import { STRANGER_SHARE } from '../../verification/worker-reputation.ts'
import { type Attempt, hostOf, openAttempts, resultsDiffer, revealedAttempts } from '../attempt.ts'
import { affordsTooFew, canAfford } from '../payment/agreements.ts'
import { type Chunk, chunksAt, type Job } from '../job-state.ts'
import type { WorkerView } from '../state.ts'
import type { Turn } from '../turn.ts'
import { drawChecker, pausedWorkers } from './check-draws.ts'
import { chunkNumericClass, comparesByClass, fitsClassOf, workerClass } from './comparability.ts'
import {
  fairDrawsOf,
  handedAroundOf,
  hostsThere,
  mayShowItsTime,
  mostUndecidedOf,
  needsCreditForChecks,
  outOfCredit,
  runsLeftOf,
  runsOnCredit,
  wasHandedAround,
  workersThere
} from './credit.ts'
import { decisiveClasses } from './decisive-classes.ts'
import { awardedWorkers, mayRun, participants } from './eligibility.ts'
import { leftOut, usualCheckMs } from './left-out.ts'
import { hasLeftTooMany } from './leftovers.ts'
import { hostsAreMissing } from './missing-hosts.ts'
import { COALITION, independentAmong, isAdaptive, isProven, isTrusted, passesFor } from './trust.ts'
import { isFreeWithin } from './work-left.ts'

/** Begun chunks looked at for one worker before it gets a fresh one. */
const LOOK_AHEAD = 128
/** When so many chunks wait for another worker, no fresh one is leased. */
const MAX_WAITING = 256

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

/** True when as many chunks are under way as the submitter wants at a time. */
export function isFull({ record, active }: Job): boolean {
  return active.size >= (record.spec.config.parallel ?? Infinity)
}

/**
 * The chunk that a worker gets next: one that others have begun, or else a fresh one.
 * @param proven see `provenAwards`
 * @param begins whether a chunk that this worker begins can be decided; it may always join one that others
 * began
 */
export function nextChunk(
  turn: Turn,
  job: Job,
  worker: WorkerView,
  proven: () => readonly WorkerView[],
  begins: boolean
): Chunk | undefined {
  if (!hasRunsLeft(turn, job, worker)) return undefined
  const isStranger = isNewcomer(turn, job, worker)
  const hasPlace = !isFull(job)
  let looked = 0
  for (const index of isStranger ? waitingForNewcomer(turn, job, worker, proven) : job.wanting) {
    const chunk = job.chunks[index]
    if (chunk === undefined) continue
    const isOpen = (begins || chunkNumericClass(chunk) !== undefined) && (hasPlace || job.active.has(index))
    if (isOpen && mayRun(job, chunk, worker, turn.now) && mayCheck(turn, job, chunk, worker)) {
      const byProven = wantsProven(turn, job, chunk, proven)
      if (!(isStranger && byProven) && isTurnOf(turn, job, chunk, worker, proven, byProven)) return chunk
    }
    if (++looked >= LOOK_AHEAD) break
  }
  if (!begins || !hasPlace || (isStranger && strangersHaveTheirShare(turn, job, proven()))) return undefined
  if (!hasFresh(turn, job, worker) || (isStranger && !mayBeginAnother(turn, job, worker))) return undefined
  return job.chunks[job.freshFrom++]
}

/** Waiting chunks within a newcomer's limits. The checks that let it begin more may be behind thousands of others. */
function* waitingForNewcomer(
  turn: Turn,
  job: Job,
  worker: WorkerView,
  proven: () => readonly WorkerView[]
): Generator<number> {
  let refused = 0
  for (const index of job.wanting) {
    if (mayBegin(turn, job, job.chunks[index] as Chunk, worker, proven)) yield index
    else if (++refused >= LOOK_AHEAD) break
  }
  if (refused < LOOK_AHEAD) return
  const waiting = (factsOf(turn, job).begunAndWaiting ??= [...job.active].filter(index => job.wanting.has(index)))
  for (const index of waiting) if (job.wanting.has(index) && !wouldBegin(job.chunks[index] as Chunk)) yield index
}

export function isNewcomer({ state, now }: Turn, job: Job, { peer }: WorkerView): boolean {
  return isAdaptive(job) && !isProven(state, job, peer, now)
}

/**
 * False for a chunk that a newcomer would begin beyond its limits. A key that is used once loses nothing when it is
 * caught, so each beginning is a free try to have a lie checked by accomplices. That goes for a chunk that was given
 * back too, and for a copy: the proven worker that has it can leave it to the newcomer.
 */
export function mayBegin(
  turn: Turn,
  job: Job,
  chunk: Chunk,
  worker: WorkerView,
  proven: () => readonly WorkerView[]
): boolean {
  if (!wouldBegin(chunk) || !isNewcomer(turn, job, worker)) return true
  if (!mayBeginAnother(turn, job, worker)) return false
  const couldTake = (other: WorkerView): boolean => {
    const award = job.awards.get(other.peer)
    return mayRun(job, chunk, other, Infinity) && (award === undefined || canAfford(turn, job, award))
  }
  return !strangersHaveTheirShare(turn, job, proven()) || !beginners(turn, job, proven()).some(couldTake)
}

function wouldBegin(chunk: Chunk): boolean {
  return revealedAttempts(chunk).length === 0 && newcomerOf(chunk) === undefined
}

function newcomerOf(chunk: Chunk): Attempt | undefined {
  return openAttempts(chunk).find(({ ofNewcomer, isCheck }) => ofNewcomer === true && isCheck !== true)
}

function hasFresh(turn: Turn, job: Job, worker: WorkerView): boolean {
  const { freshFrom, chunks, wanting, active } = job
  if (freshFrom >= chunks.length || wanting.size >= MAX_WAITING || hasLeftTooMany(turn.state, job, worker)) return false
  if (!needsCreditForChecks(turn.state, job)) return true
  const { mostUndecided, isFairDraw } = factsOf(turn, job)
  if (mostUndecided === Infinity) return true
  const hasPlace = active.size < mostUndecided || mayShowItsTime(turn, job, worker, active.size - mostUndecided)
  return hasPlace && isFairDraw(chunks[freshFrom] as Chunk)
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

/** False while a host has as many undecided runs as others give credit for, see `runsLeftOf`. */
function hasRunsLeft(turn: Turn, job: Job, worker: WorkerView): boolean {
  return !needsCreditForChecks(turn.state, job) || (factsOf(turn, job).runsLeft?.get(hostOf(worker)) ?? 1) > 0
}

/** How long a chunk waits for the worker that was drawn for it, milliseconds. */
export function patienceFor(turn: Turn, job: Job): number {
  return factsOf(turn, job).patienceMs
}

/** A worker gets a lease in this turn. */
export function countRun(turn: Turn, job: Job, worker: WorkerView): void {
  const left = factsOfTurns.get(turn)?.get(job)?.runsLeft
  left?.set(hostOf(worker), (left.get(hostOf(worker)) ?? 1) - 1)
}

/** True when there are chunks that no worker has begun, and one of these may begin one. */
export function canBeginFresh(turn: Turn, job: Job, workers: readonly WorkerView[]): boolean {
  if (isFull(job)) return false
  const isForStrangers = !strangersHaveTheirShare(turn, job, provenAwards(turn, job))
  const isAllowed = (worker: WorkerView): boolean =>
    !isNewcomer(turn, job, worker) || (isForStrangers && mayBeginAnother(turn, job, worker))
  return workers.some(worker => hasFresh(turn, job, worker) && isAllowed(worker) && hasRunsLeft(turn, job, worker))
}

/** What a turn finds out once of a job. */
interface Facts {
  /** undecided chunks that strangers of each host began */
  readonly begun: Map<string, number>
  /** verified results of the newcomers of each host for apps of this class */
  readonly passes: ReadonlyMap<string, number>
  /** see `mostUndecidedOf` */
  readonly mostUndecided: number
  /** see `runsLeftOf` */
  readonly runsLeft: Map<string, number> | undefined
  /** see `fairDrawsOf` */
  readonly isFairDraw: (chunk: Chunk) => boolean
  /** see `handedAroundOf` */
  readonly isHandedAround: (chunk: Chunk) => boolean
  /** see `patienceFor` */
  readonly patienceMs: number
  /** see `areEnoughFree` */
  readonly areEnoughFree: boolean
  /** see `provenOfClass`; by numeric class */
  readonly checkers: Map<string | undefined, readonly WorkerView[]>
  /** see `affordsTooFew`; unset until it is asked for */
  affordsTooFew?: boolean
  /** see `strangersHaveTheirShare`; unset until it is asked for */
  isHalfProven?: boolean
  /** see `beginners`; unset until it is asked for */
  classes?: ReadonlySet<string>
  /** see `waitingForNewcomer`; unset until it is asked for */
  begunAndWaiting?: readonly number[]
}
const factsOfTurns = new WeakMap<Turn, Map<Job, Facts>>()

function factsOf(turn: Turn, job: Job): Facts {
  const ofJobs = factsOfTurns.get(turn) ?? new Map<Job, Facts>()
  factsOfTurns.set(turn, ofJobs)
  const facts = ofJobs.get(job) ?? newFacts(turn, job)
  ofJobs.set(job, facts)
  return facts
}

function newFacts(turn: Turn, job: Job): Facts {
  const isFree = areEnoughFree(turn, job)
  const each = runsOnCredit(turn, job)
  const runsLeft = runsLeftOf(turn.state, job, each)
  return {
    begun: begunByHost(job),
    passes: passesByHost(turn, job),
    mostUndecided: mostUndecidedOf(turn, job, each),
    runsLeft,
    isFairDraw: fairDrawsOf(turn.state, job, runsLeft),
    isHandedAround: handedAroundOf(turn.state, job),
    patienceMs: isFree ? patienceOf(turn, job) : longestPatienceOf(job),
    areEnoughFree: isFree,
    checkers: new Map()
  }
}

/** Chunks that a host of newcomers may have begun and that are not decided, beside one for each verified result. */
const MOST_BEGUN = 3

/** Those that make their results up are always free, and would begin nearly all chunks. */
function mayBeginAnother(turn: Turn, job: Job, worker: WorkerView): boolean {
  const { begun, passes } = factsOf(turn, job)
  return (begun.get(hostOf(worker)) ?? 0) < MOST_BEGUN + (passes.get(hostOf(worker)) ?? 0)
}

/** A newcomer is about to get a lease of this chunk. */
export function countBegun(turn: Turn, job: Job, chunk: Chunk, worker: WorkerView): void {
  if (!wouldBegin(chunk)) return
  job.record.strangers++
  const { begun } = factsOf(turn, job)
  begun.set(hostOf(worker), (begun.get(hostOf(worker)) ?? 0) + 1)
}

function passesByHost(turn: Turn, job: Job): ReadonlyMap<string, number> {
  const hosts = new Map<string, number>()
  for (const worker of awardedWorkers(turn.state, job).filter(awarded => isNewcomer(turn, job, awarded)))
    hosts.set(hostOf(worker), (hosts.get(hostOf(worker)) ?? 0) + passesFor(turn.state, job, worker.peer, turn.now))
  return hosts
}

function begunByHost(job: Job): Map<string, number> {
  const hosts = new Map<string, number>()
  for (const chunk of chunksAt(job, job.active)) {
    const first = newcomerOf(chunk)
    if (first === undefined) continue
    const host = hostOf(first)
    hosts.set(host, (hosts.get(host) ?? 0) + 1)
  }
  return hosts
}

/**
 * True when this worker may run a chunk that another one runs or has run: lots decide among all that could. The first
 * one to be free would often be of the other's coalition, and keep itself free for that.
 * @param ofProven draws from the proven ones, and not from all that take part
 */
function isTurnOf(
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

/** A worker that runs chunks of other jobs alone, for longer than this, is not waited for: they may take hours. */
const ELSEWHERE_MS = 10_000

function worksElsewhere({ state, now }: Turn, { record }: Job, worker: WorkerView): boolean {
  return worker.inFlight.ofJob(record.id) === 0 && !isFreeWithin(state, worker, ELSEWHERE_MS, now)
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

/** False where so many hosts work elsewhere that the others may all be of a coalition, which keeps itself free. */
function areEnoughFree(turn: Turn, job: Job): boolean {
  const workers = participants(turn.state, job)
  const free = workers.filter(worker => !worksElsewhere(turn, job, worker))
  return independentAmong(free) > COALITION * hostsThere(turn.state, job)
}

/** The worker drawn has so many chunk times before another is drawn. */
const CHUNK_TIMES = 2
const LEAST_MS = 200
/** The same until more hosts have shown how long a chunk takes than may cheat together: lies are made at once. */
const UNKNOWN_MS = 3_600_000

export function longestPatienceOf({ record }: Job): number {
  return Math.min(UNKNOWN_MS, record.spec.config.taskTimeout * 1000)
}

function patienceOf({ state }: Turn, job: Job): number {
  const { wanting } = job
  const all = workersThere(state, job)
  const hosts = Math.max(1, independentAmong(all))
  const usualMs = usualCheckMs(state, job, all)
  if (usualMs === undefined) return longestPatienceOf(job)
  // others wait for the same worker
  return Math.max(LEAST_MS, CHUNK_TIMES * usualMs * (1 + wanting.size / hosts))
}

/** A chunk is kept for proven workers for so long at least. */
const FOR_PROVEN_MS = 10_000

/**
 * True for a chunk that another worker has, and that a proven worker can check. It is kept for them for a while only:
 * they may be few, and hold back what they have. Not where the lot can fall on none: the first to ask would have it.
 */
function wantsProven(turn: Turn, job: Job, chunk: Chunk, proven: () => readonly WorkerView[]): boolean {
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

/** True when half of the hosts are proven, and strangers had what is left for them. */
function strangersHaveTheirShare(turn: Turn, job: Job, proven: readonly WorkerView[]): boolean {
  return (
    job.record.strangers >= Math.max(1, STRANGER_SHARE * job.record.chunkCount) &&
    (factsOf(turn, job).isHalfProven ??=
      2 * independentAmong(beginners(turn, job, proven)) >=
      independentAmong(beginners(turn, job, awardedWorkers(turn.state, job))))
  )
}

/** Those whose numeric class may begin chunks. What is kept for the others would wait for good. */
function beginners(turn: Turn, job: Job, workers: readonly WorkerView[]): readonly WorkerView[] {
  if (!comparesByClass(job)) return workers
  const classes = (factsOf(turn, job).classes ??= decisiveClasses(turn, job))
  return workers.filter(worker => classes.has(workerClass(job, worker)))
}
