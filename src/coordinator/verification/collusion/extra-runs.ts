import { attemptsIn, openAttempts } from '../../attempt.ts'
import { cannotAffordMajority, canAfford } from '../../billing/agreements.ts'
import { releaseUnused } from '../../billing/holds.ts'
import { type Chunk, chunksAt, type Job } from '../../job-state.ts'
import { obstacles } from '../../scheduling/placement.ts'
import type { WorkerView } from '../../state.ts'
import type { Turn } from '../../turn.ts'
import { chunkNumericClass } from '../comparability.ts'
import { canRunReference } from '../local-checks.ts'
import { isAdaptive } from '../policy.ts'
import { needsCreditForChecks, outOfCredit, presentWorkers } from './credit.ts'
import { attemptsWanted, awardedWorkers, mayRun } from '../../scheduling/eligibility.ts'
import { lease } from '../../scheduling/leases.ts'
import { drawByHost } from './hosts.ts'
import { hostsAreMissing } from './missing-hosts.ts'
import { mayCheck } from './verifiers.ts'
import { verifierTimeoutFor } from './turn-facts.ts'
import { startsNoRun } from '../../scheduling/work-left.ts'

// Unpaid workers can deadlock on each other's checks. So each offers one run beyond its credit limit. The coordinator
// spends these on one chunk at a time: any worker can be drawn for it, and its pay frees them for the next.

interface Waiting {
  readonly job: Job
  readonly chunk: Chunk
}

/**
 * Called on each tick. Leases a check that no worker can take within its credit.
 * @param jobs running or stalled jobs
 */
export function leaseExtraRun(turn: Turn, jobs: readonly Job[]): void {
  const waiting = jobs.filter(
    job => !hostsAreMissing(job) && !startsNoRun(job) && mayNeedExtraRuns(turn, job) && hasFunds(turn, job)
  )
  if (waiting.length === 0) return
  const moving = jobs.filter(job => job.record.state === 'RUNNING' || waiting.includes(job))
  const { job, chunk } = withExtraRuns(turn, moving) ?? oldestStuck(turn, waiting) ?? {}
  if (job === undefined || chunk === undefined || !isStuck(turn, job, chunk)) return
  const worker = drawn(turn, job, chunk)
  if (worker === undefined || obstacles(turn.state, job, worker, turn.now).length > 0) return
  const award = job.live.awards.get(worker.peer) ?? job.live.extraAwards.get(worker.peer)
  if (award === undefined || award.validUntil < turn.now || !canAfford(turn, job, award)) return
  job.live.extraAwards.delete(worker.peer)
  lease(turn, job, chunk, award, worker, { isExtra: true })
}

/** Can be true without extra-run offers: bidders are capped at typical credit once any worker awaits payment. */
function mayNeedExtraRuns({ state }: Turn, job: Job): boolean {
  return job.live.extraAwards.size > 0 || (needsCreditForChecks(state, job) && outOfCredit(state, job).length > 0)
}

function hasFunds(turn: Turn, job: Job): boolean {
  const awards = [...job.live.extraAwards.values(), ...job.live.awards.values()]
  const isEnough = (): boolean =>
    awards.some(award => canAfford(turn, job, award)) && !(isAdaptive(job) && cannotAffordMajority(turn, job))
  return isEnough() || (releaseUnused(turn, job) && isEnough())
}

/** The chunk currently using the extra runs. One with no eligible worker left must not block others. */
function withExtraRuns({ state }: Turn, jobs: readonly Job[]): Waiting | undefined {
  for (const job of jobs)
    for (const chunk of chunksAt(job, job.active)) {
      if (chunk.state !== 'ACTIVE' || !openAttempts(chunk).some(({ isExtra }) => isExtra)) continue
      if (
        attemptsWanted(chunk) === 0 ||
        presentWorkers(state, job).some(worker => mayRun(job, chunk, worker, Infinity))
      )
        return { job, chunk }
    }
  return undefined
}

function oldestStuck(turn: Turn, jobs: readonly Job[]): Waiting | undefined {
  for (const job of jobs) {
    const begun = chunksAt(job, job.needsAttempt).filter(chunk => attemptsIn(chunk, 'COMMITTED', 'REVEALED').length > 0)
    const chunk = begun.sort((a, b) => a.index - b.index).find(chunk => isStuck(turn, job, chunk))
    if (chunk !== undefined) return { job, chunk }
  }
  return undefined
}

/** True if the chunk needs a run and can get none, not even a reference run, until workers are paid. */
function isStuck(turn: Turn, job: Job, chunk: Chunk): boolean {
  if (attemptsWanted(chunk) === 0) return false
  if (isAdaptive(job) && canRunReference(turn.state, job, chunkNumericClass(chunk))) return false
  const mayTake = (worker: WorkerView): boolean => mayRun(job, chunk, worker, turn.now)
  const bidding = awardedWorkers(turn.state, job).filter(mayTake)
  if (bidding.length === 0) return outOfCredit(turn.state, job).some(mayTake)
  return !bidding.some(worker => mayCheck(turn, job, chunk, worker))
}

/** Draws among all hosts and waits for the winner, whose last extra run may be unpaid: a redraw favors attackers. */
function drawn(turn: Turn, job: Job, chunk: Chunk): WorkerView | undefined {
  const { state, now } = turn
  const able = presentWorkers(state, job).filter(worker => mayRun(job, chunk, worker, now))
  const before = job.live.drawnVerifiers.get(chunk.index)
  const waitedFor = able.find(({ peer }) => peer === before?.peer && now - before.at < verifierTimeoutFor(turn, job))
  if (waitedFor !== undefined) return waitedFor
  const worker = drawByHost(able, state.chance)
  if (worker !== undefined) job.live.drawnVerifiers.set(chunk.index, { peer: worker.peer, at: now, ofProven: false })
  return worker
}
