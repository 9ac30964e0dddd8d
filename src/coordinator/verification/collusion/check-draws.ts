import { attemptsIn, hostOf, resultsDiffer, revealedAttempts } from '../../attempt.ts'
import { type Chunk, chunksAt, type Job } from '../../job-state.ts'
import { type CoordinatorState, RECONNECT_GRACE_MS, type WorkerView } from '../../state.ts'
import type { Turn } from '../../turn.ts'
import { workersAwaitingPay, presentWorkers } from './credit.ts'
import { mayRun } from '../../scheduling/eligibility.ts'
import { robustDurationMs } from '../../scheduling/estimates.ts'
import { COALITION, drawByHost } from './hosts.ts'
import { recordExcludedShare } from './excluded-hosts.ts'
import { isOwnOrAllowlisted } from '../trust.ts'

// An attacker with its own coordinator can keep honest hosts busy until the draw selects an accomplice. A job cannot
// wait for every drawn host, so chunks record them, and each skipped host cancels one check.

/** Honest jobs often have one late check, and a second draw helps attackers less than half the hosts being busy. */
const FREE_SKIPS = 1

/**
 * Draws a verifier among all hosts, redrawing until a ready one is selected.
 * @param all candidates; workers in lease backoff are added
 * @param ready candidates that can take the chunk now
 * @param first the outcome of the first draw, if the caller has sampled it
 */
export function drawVerifier(
  turn: Turn,
  job: Job,
  chunk: Chunk,
  all: readonly WorkerView[],
  ready: readonly WorkerView[],
  first?: WorkerView
): WorkerView | undefined {
  const { state } = turn
  if (ready.length === 0) return undefined
  if (revealedAttempts(chunk).length === 0) {
    forgetDraws(chunk)
    return drawByHost(ready, state.chance)
  }
  recordExcludedShare(state, job, chunk)
  const readyHosts = new Set(ready.map(hostOf))
  // disputes include busy and unpaid hosts: a coalition may be most of the rest
  const isAmongAll = resultsDiffer(chunk) && ready.some(({ peer }) => !isOwnOrAllowlisted(state, peer))
  let others = [...(isAmongAll ? presentWorkers(state, job) : all), ...pausedWorkers(state, job)].filter(
    worker => !readyHosts.has(hostOf(worker)) && mayRun(job, chunk, worker, Infinity)
  )
  const candidates = [...ready, ...others]
  for (let next = first; ; next = undefined) {
    const worker = (next ?? drawByHost([...ready, ...others], state.chance)) as WorkerView
    recordDraw(state, chunk, worker)
    if (readyHosts.has(hostOf(worker))) {
      const skipped = skippedWorkers(state, job, chunk, [hostOf(worker)])
      if (skipped.length > 0 && skipped.length > freeSkipsOf(turn, job, chunk, candidates, ready))
        chunk.wasDrawnAmongFew = true
      return worker
    }
    others = others.filter(other => hostOf(other) !== hostOf(worker))
  }
}

/** Records the draw of a ready worker. Returns false if hosts were skipped, which `drawVerifier` must then weigh. */
export function acceptDraw(state: CoordinatorState, job: Job, chunk: Chunk, worker: WorkerView): boolean {
  if (revealedAttempts(chunk).length === 0) {
    forgetDraws(chunk)
    return true
  }
  recordExcludedShare(state, job, chunk)
  recordDraw(state, chunk, worker)
  return skippedWorkers(state, job, chunk, [hostOf(worker)]).length === 0
}

/** Keeps one key per remaining host, since keys are free. */
function recordDraw(state: CoordinatorState, chunk: Chunk, latest: WorkerView): void {
  const workers = [...workersOf(state, chunk.drawn), latest]
  chunk.drawn = [...new Map(workers.map(worker => [hostOf(worker), worker.peer])).values()]
}

export function forgetDraws(chunk: Chunk): void {
  delete chunk.drawn
  delete chunk.wasDrawnAmongFew
}

/** Minimum look-back in chunk durations, as the wait for a drawn host may have ended early. */
const MIN_LOOKBACK_CHUNKS = 2

/**
 * Number of hosts that may be skipped at no cost; unlimited if half the hosts are available. Measured at draw time,
 * because an attacker can keep hosts busy just then.
 */
function freeSkipsOf(
  { state, now }: Turn,
  job: Job,
  chunk: Chunk,
  candidates: readonly WorkerView[],
  ready: readonly WorkerView[]
): number {
  const late = attemptsIn(chunk, 'LEASED', 'RUNNING').filter(({ isCheck }) => isCheck === true)
  const voters = revealedAttempts(chunk)
  const present = presentWorkers(state, job)
  // count busy and unpaid hosts too: the draw may omit half the hosts, leaving mostly the coalition
  const able = present.filter(worker => mayRun(job, chunk, worker, Infinity))
  const hosts = new Set([...voters, ...able, ...candidates, ...late].map(hostOf)).size
  const shareOf = (workers: readonly WorkerView[]): number => new Set([...voters, ...workers].map(hostOf)).size / hosts
  const delivering = (since: number): readonly WorkerView[] =>
    candidates.filter(worker => (job.live.deliveredAt.get(hostOf(worker)) ?? -Infinity) > since)
  if (late.length > 0) {
    // ignore the first two thirds of the wait: earlier runs finish then, even on hosts that become busy
    const since = Math.max(...late.map(({ leasedAt }) => now - (now - leasedAt) / 3))
    return shareOf(delivering(since)) < 0.5 ? FREE_SKIPS : Infinity
  }
  const drawnAt = job.live.drawnVerifiers.get(chunk.index)?.at
  if (drawnAt === undefined) return shareOf(ready) < 0.5 ? FREE_SKIPS : Infinity
  const since = Math.min(drawnAt, now - MIN_LOOKBACK_CHUNKS * (robustDurationMs(job, present) ?? 0))
  const delivered = delivering(since)
  if (shareOf([...delivered, ...notHeldUp(job, ready, since)]) < 0.5) return 0
  // busy hosts may look idle, so more must deliver than can collude
  return shareOf(delivered) <= COALITION ? FREE_SKIPS : Infinity
}

/** Workers with no run of another job, and none of this job leased by `since`. */
function notHeldUp(job: Job, workers: readonly WorkerView[], since: number): readonly WorkerView[] {
  const runs = chunksAt(job, job.active).flatMap(chunk => attemptsIn(chunk, 'LEASED', 'RUNNING'))
  const heldUp = new Set(runs.filter(({ leasedAt }) => leasedAt <= since).map(hostOf))
  return workers.filter(
    worker => !heldUp.has(hostOf(worker)) && worker.inFlight.size === worker.inFlight.ofJob(job.record.id)
  )
}

/**
 * Workers drawn before one of `checkers` that could deliver a result but have not.
 * @param checkers hosts whose checks agree
 */
export function skippedWorkers(
  state: CoordinatorState,
  job: Job,
  chunk: Chunk,
  checkers: readonly string[]
): readonly WorkerView[] {
  const drawn = workersOf(state, chunk.drawn)
  const hosts = drawn.map(hostOf)
  // a departed verifier counts as drawn last
  const last = Math.max(0, ...checkers.map(host => (hosts.includes(host) ? hosts.indexOf(host) : hosts.length)))
  const voters = new Set(revealedAttempts(chunk).map(hostOf))
  const unpaid = new Set(resultsDiffer(chunk) ? workersAwaitingPay(state, job) : [])
  const couldRespond = (worker: WorkerView): boolean => mayDeliver(job, worker) || unpaid.has(worker)
  return drawn.slice(0, last).filter(worker => !voters.has(hostOf(worker)) && couldRespond(worker))
}

export function presentOrPaused(state: CoordinatorState, job: Job): readonly WorkerView[] {
  return [...presentWorkers(state, job), ...pausedWorkers(state, job)]
}

/** Workers in lease backoff: they lost their award and will bid again. */
export function pausedWorkers(state: CoordinatorState, job: Job): readonly WorkerView[] {
  return workersOf(state, job.live.expiries.keys()).filter(
    worker => !job.live.awards.has(worker.peer) && mayDeliver(job, worker)
  )
}

/** False if the worker left or will get no lease: it does not bid, is too expensive, or is about to be reclaimed. */
function mayDeliver(job: Job, { peer, offer, inFlight }: WorkerView): boolean {
  if (offer === undefined || offer.suspended !== undefined) return false
  const whyNot = job.live.explanations.get(peer) ?? []
  // a link too congested for heartbeats also delays the next bid
  const mayReturn = job.askedAt < (job.live.expiries.get(peer)?.until ?? -Infinity) + RECONNECT_GRACE_MS
  const pauses = whyNot.every(({ code }) => code === 'LEASES_EXPIRED' || (code === 'NO_ANSWER' && mayReturn))
  return inFlight.ofJob(job.record.id) > 0 || pauses
}

function workersOf({ workers }: CoordinatorState, peers: Iterable<string> = []): readonly WorkerView[] {
  return [...peers].flatMap(peer => workers.get(peer) ?? [])
}
