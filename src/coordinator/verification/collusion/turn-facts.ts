import { type Attempt, hostOf, openAttempts } from '../../attempt.ts'
import { type Chunk, chunksAt, type Job } from '../../job-state.ts'
import type { WorkerView } from '../../state.ts'
import type { Turn } from '../../turn.ts'
import { isOnProbation } from '../policy.ts'
import {
  fairDrawsOf,
  handedAroundOf,
  presentHostCount,
  maxUndecidedOf,
  needsCreditForChecks,
  runsLeftOf,
  runsOnCredit,
  presentWorkers
} from './credit.ts'
import { awardedWorkers, participants } from '../../scheduling/eligibility.ts'
import { COALITION, independentAmong, type HostIndex } from './hosts.ts'
import { usualCheckMs } from './excluded-hosts.ts'
import { passesFor } from '../trust.ts'
import { isFreeWithin } from '../../scheduling/work-left.ts'
import { isLargePool, poolFact } from '../../scheduling/pool-scans.ts'

/** The workers among which verifiers are drawn. */
export interface DrawPool {
  readonly hosts: HostIndex
  readonly candidates: ReadonlySet<WorkerView>
  /** busy and paused workers that stay in the draw */
  readonly unavailable: ReadonlySet<WorkerView>
}

/** Values computed once per job and turn; in a large pool, cached as a `poolFact`. */
interface Facts {
  /** undecided chunks started by unproven workers, by host */
  readonly begun: Map<string, number>
  /** passes of unproven workers for this app class, by host */
  readonly passes: ReadonlyMap<string, number>
  /** see `maxUndecidedOf` */
  readonly maxUndecided: number
  /** see `runsLeftOf` */
  readonly runsLeft: Map<string, number> | undefined
  /** see `fairDrawsOf` */
  readonly isFairDraw: (chunk: Chunk) => boolean
  /** see `handedAroundOf` */
  readonly isHandedAround: (chunk: Chunk) => boolean
  /** see `verifierTimeoutFor` */
  readonly verifierWaitMs: number
  /** see `areEnoughFree` */
  readonly areEnoughFree: boolean
  /** see `provenOfClass`; by numeric class */
  readonly checkers: Map<string | undefined, readonly WorkerView[]>
  /** entries of `Job.drawnVerifiers` that were found to be pending */
  readonly pendingDraws: WeakSet<object>
  /** see `drawPoolOf`; by list of candidates */
  readonly drawPools: WeakMap<readonly WorkerView[], DrawPool>
  /** see `checksAwaitFunds`; unset until it is asked for */
  affordsTooFew?: { readonly turn: Turn; readonly value: boolean }
  /** see `isUnprovenShareUsed`; unset until it is asked for */
  isHalfProven?: boolean
  /** see `beginners`; unset until it is asked for */
  classes?: ReadonlySet<string>
  /** see `waitingForNewcomer`; unset until it is asked for */
  begunAndWaiting?: readonly number[]
}
const factsOfTurns = new WeakMap<Turn, Map<Job, Facts>>()

export function factsOf(turn: Turn, job: Job): Facts {
  if (isLargePool(turn.state)) return poolFact(turn.state, job, factsOf, () => newFacts(turn, job))
  const ofJobs = factsOfTurns.getOrInsertComputed(turn, () => new Map<Job, Facts>())
  return ofJobs.getOrInsertComputed(job, () => newFacts(turn, job))
}

function newFacts(turn: Turn, job: Job): Facts {
  const isFree = areEnoughFree(turn, job)
  const each = runsOnCredit(turn, job)
  const runsLeft = runsLeftOf(turn.state, job, each)
  return {
    begun: begunByHost(job),
    passes: passesByHost(turn, job),
    maxUndecided: maxUndecidedOf(turn, job, each),
    runsLeft,
    isFairDraw: fairDrawsOf(turn.state, job, runsLeft),
    isHandedAround: handedAroundOf(turn.state, job),
    verifierWaitMs: isFree ? computeVerifierTimeout(turn, job) : maxVerifierTimeout(job),
    areEnoughFree: isFree,
    checkers: new Map(),
    pendingDraws: new WeakSet(),
    drawPools: new WeakMap()
  }
}

/** False if the host has used its allowance of undecided runs; see `runsLeftOf`. */
export function hasRunsLeft(turn: Turn, job: Job, worker: WorkerView): boolean {
  return !needsCreditForChecks(turn.state, job) || (factsOf(turn, job).runsLeft?.get(hostOf(worker)) ?? 1) > 0
}

/** Counts a lease granted in this turn. */
export function countRun(turn: Turn, job: Job, worker: WorkerView): void {
  if (!needsCreditForChecks(turn.state, job)) return
  const left = (isLargePool(turn.state) ? factsOf(turn, job) : factsOfTurns.get(turn)?.get(job))?.runsLeft
  left?.set(hostOf(worker), (left.get(hostOf(worker)) ?? 1) - 1)
}

export function unprovenStarterOf(chunk: Chunk): Attempt | undefined {
  return openAttempts(chunk).find(({ ofNewcomer, isCheck }) => ofNewcomer === true && isCheck !== true)
}

function passesByHost(turn: Turn, job: Job): ReadonlyMap<string, number> {
  const hosts = new Map<string, number>()
  for (const worker of awardedWorkers(turn.state, job).filter(awarded => isOnProbation(turn, job, awarded)))
    hosts.set(hostOf(worker), (hosts.get(hostOf(worker)) ?? 0) + passesFor(turn.state, job, worker.peer, turn.now))
  return hosts
}

function begunByHost(job: Job): Map<string, number> {
  const hosts = new Map<string, number>()
  for (const chunk of chunksAt(job, job.active)) {
    const first = unprovenStarterOf(chunk)
    if (first === undefined) continue
    const host = hostOf(first)
    hosts.set(host, (hosts.get(host) ?? 0) + 1)
  }
  return hosts
}

/** A worker busy only with other jobs for longer than this is not awaited: they may take hours. */
const ELSEWHERE_MS = 10_000

export function worksElsewhere({ state, now }: Turn, { record }: Job, worker: WorkerView): boolean {
  return worker.inFlight.ofJob(record.id) === 0 && !isFreeWithin(state, worker, ELSEWHERE_MS, now)
}

/** False if so many hosts are busy that the idle ones might all collude. */
function areEnoughFree(turn: Turn, job: Job): boolean {
  const workers = participants(turn.state, job)
  const free = workers.filter(worker => !worksElsewhere(turn, job, worker))
  return independentAmong(free) > COALITION * presentHostCount(turn.state, job)
}

/** Chunk durations to wait for a drawn worker before redrawing. */
export const CHUNK_TIMES = 2
const MIN_WAIT_MS = 200
/** The wait until more hosts have timings than can collude, since forged results are instant. */
const UNKNOWN_MS = 3_600_000

/** How long a chunk waits for the worker that was drawn for it, milliseconds. */
export function verifierTimeoutFor(turn: Turn, job: Job): number {
  return factsOf(turn, job).verifierWaitMs
}

export function maxVerifierTimeout({ record }: Job): number {
  return Math.min(UNKNOWN_MS, record.spec.config.taskTimeout * 1000)
}

function computeVerifierTimeout({ state }: Turn, job: Job): number {
  const { needsAttempt } = job
  const all = presentWorkers(state, job)
  const hosts = Math.max(1, independentAmong(all))
  const usualMs = usualCheckMs(state, job, all)
  if (usualMs === undefined) return maxVerifierTimeout(job)
  // other chunks queue for the same worker
  return Math.max(MIN_WAIT_MS, CHUNK_TIMES * usualMs * (1 + needsAttempt.size / hosts))
}
