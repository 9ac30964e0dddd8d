import { attemptsIn, hostOf, resultsDiffer, revealedAttempts } from '../../coordinator/attempt.ts'
import { type Chunk, chunksAt, type Job } from '../../coordinator/job-state.ts'
import { type CoordinatorState, RETURN_MS, type WorkerView } from '../../coordinator/state.ts'
import type { Turn } from '../../coordinator/turn.ts'
import { heldBack, workersThere } from './credit.ts'
import { mayRun } from '../../coordinator/scheduling/eligibility.ts'
import { usualMsOf } from '../../coordinator/scheduling/estimates.ts'
import { COALITION, drawByHost } from './hosts.ts'
import { noteLeftOut } from './left-out.ts'
import { isNamed } from '../trust.ts'

// A liar that runs a coordinator can keep the other hosts busy, until the lot for a check falls on its accomplice. No
// job can wait for each host that is drawn. So a chunk remembers them, and each that was passed over costs a check.

/** Many honest jobs end with one late check, and two lots give liars less than half of the hosts being busy does. */
const FREE_PASSES = 1

/**
 * Draws a worker to run a chunk beside others. The lot falls on any host, and is drawn again until that one is ready.
 * @param all those that the lot is among, beside those that have to pause because their leases came to nothing
 * @param ready those of them that may have the chunk
 */
export function drawChecker(
  turn: Turn,
  job: Job,
  chunk: Chunk,
  all: readonly WorkerView[],
  ready: readonly WorkerView[]
): WorkerView | undefined {
  const { state } = turn
  if (ready.length === 0) return undefined
  if (revealedAttempts(chunk).length === 0) {
    delete chunk.drawn
    delete chunk.wasDrawnAmongFew
    return drawByHost(ready, state.chance)
  }
  noteLeftOut(state, job, chunk)
  const readyHosts = new Set(ready.map(hostOf))
  // in a dispute also those that work elsewhere or wait for their pay: liars may be most of the rest
  const isAmongAll = resultsDiffer(chunk) && ready.some(({ peer }) => !isNamed(state, peer))
  let others = [...(isAmongAll ? workersThere(state, job) : all), ...pausedWorkers(state, job)].filter(
    worker => !readyHosts.has(hostOf(worker)) && mayRun(job, chunk, worker, Infinity)
  )
  const lot = [...ready, ...others]
  // one key for each host that is still there: new keys cost nothing
  const drawn = new Map(workersOf(state, chunk.drawn).map(worker => [hostOf(worker), worker.peer]))
  for (;;) {
    const worker = drawByHost([...ready, ...others], state.chance) as WorkerView
    drawn.set(hostOf(worker), worker.peer)
    if (readyHosts.has(hostOf(worker))) {
      chunk.drawn = [...drawn.values()]
      const passed = passedOver(state, job, chunk, [hostOf(worker)])
      if (passed.length > 0 && passed.length > freePassesOf(turn, job, chunk, lot, ready)) chunk.wasDrawnAmongFew = true
      return worker
    }
    others = others.filter(other => hostOf(other) !== hostOf(worker))
  }
}

/** The wait for one that was drawn counts as so many chunk times at least: it may have ended early. */
const HELD_UP_TIMES = 2

/**
 * How many may be passed over at no cost: any number where half of the hosts can be had for a lot. Who delivers before
 * or after says nothing of that: a liar can keep the others busy just while the lots are drawn.
 */
function freePassesOf(
  { state, now }: Turn,
  job: Job,
  chunk: Chunk,
  lot: readonly WorkerView[],
  ready: readonly WorkerView[]
): number {
  const late = attemptsIn(chunk, 'LEASED', 'RUNNING').filter(({ isCheck }) => isCheck === true)
  const voters = revealedAttempts(chunk)
  const there = workersThere(state, job)
  // a lot can leave out half of the hosts, as they work elsewhere or wait for their pay, and liars be most of the rest
  const able = there.filter(worker => mayRun(job, chunk, worker, Infinity))
  const hosts = new Set([...voters, ...able, ...lot, ...late].map(hostOf)).size
  const shareOf = (workers: readonly WorkerView[]): number => new Set([...voters, ...workers].map(hostOf)).size / hosts
  const delivering = (since: number): readonly WorkerView[] =>
    lot.filter(worker => (job.deliveredAt.get(hostOf(worker)) ?? -Infinity) > since)
  if (late.length > 0) {
    // runs that were under way at its lease end in the first two thirds of the wait, also at hosts that are busy next
    const since = Math.max(...late.map(({ leasedAt }) => now - (now - leasedAt) / 3))
    return shareOf(delivering(since)) < 0.5 ? FREE_PASSES : Infinity
  }
  const drawnAt = job.secondWorkers.get(chunk.index)?.at
  if (drawnAt === undefined) return shareOf(ready) < 0.5 ? FREE_PASSES : Infinity
  const since = Math.min(drawnAt, now - HELD_UP_TIMES * (usualMsOf(job, there) ?? 0))
  const delivered = delivering(since)
  if (shareOf([...delivered, ...notHeldUp(job, ready, since)]) < 0.5) return 0
  // busy hosts may look idle, so more have to deliver than may cheat together
  return shareOf(delivered) <= COALITION ? FREE_PASSES : Infinity
}

/** Those that have no run of another job, and none of this one from before that time. */
function notHeldUp(job: Job, workers: readonly WorkerView[], since: number): readonly WorkerView[] {
  const runs = chunksAt(job, job.active).flatMap(chunk => attemptsIn(chunk, 'LEASED', 'RUNNING'))
  const heldUp = new Set(runs.filter(({ leasedAt }) => leasedAt <= since).map(hostOf))
  return workers.filter(
    worker => !heldUp.has(hostOf(worker)) && worker.inFlight.size === worker.inFlight.ofJob(job.record.id)
  )
}

/**
 * Workers that have no result for a chunk, although they were drawn before one of these hosts, and could give one.
 * @param checkers hosts whose checks agree
 */
export function passedOver(
  state: CoordinatorState,
  job: Job,
  chunk: Chunk,
  checkers: readonly string[]
): readonly WorkerView[] {
  const drawn = workersOf(state, chunk.drawn)
  const hosts = drawn.map(hostOf)
  // one that has left has lost its place
  const last = Math.max(0, ...checkers.map(host => (hosts.includes(host) ? hosts.indexOf(host) : hosts.length)))
  const voters = new Set(revealedAttempts(chunk).map(hostOf))
  const unpaid = new Set(resultsDiffer(chunk) ? heldBack(state, job) : [])
  const couldAnswer = (worker: WorkerView): boolean => mayDeliver(job, worker) || unpaid.has(worker)
  return drawn.slice(0, last).filter(worker => !voters.has(hostOf(worker)) && couldAnswer(worker))
}

export function thereOrPaused(state: CoordinatorState, job: Job): readonly WorkerView[] {
  return [...workersThere(state, job), ...pausedWorkers(state, job)]
}

/** Workers that have lost their award with their leases, and will bid again. */
export function pausedWorkers(state: CoordinatorState, job: Job): readonly WorkerView[] {
  return workersOf(state, job.expiries.keys()).filter(worker => !job.awards.has(worker.peer) && mayDeliver(job, worker))
}

/** False for one that has left, or will get no lease: it does not bid, asks too much, or is taken back soon. */
function mayDeliver(job: Job, { peer, offer, inFlight }: WorkerView): boolean {
  if (offer === undefined || offer.suspended !== undefined) return false
  const whyNot = job.explanations.get(peer) ?? []
  // a line that was too full for its heartbeats is so for its next bid too
  const mayReturn = job.askedAt < (job.expiries.get(peer)?.until ?? -Infinity) + RETURN_MS
  const pauses = whyNot.every(({ code }) => code === 'LEASES_EXPIRED' || (code === 'NO_ANSWER' && mayReturn))
  return inFlight.ofJob(job.record.id) > 0 || pauses
}

function workersOf({ workers }: CoordinatorState, peers: Iterable<string> = []): readonly WorkerView[] {
  return [...peers].flatMap(peer => workers.get(peer) ?? [])
}
