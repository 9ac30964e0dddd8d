import { askedPrice, priceCeiling } from '../billing/prices.ts'
import { priceTooHigh } from '../../market/auction.ts'
import { formatByc, parseByc } from '../../model/bytechip.ts'
import type { CheckingCost } from '../../model/coverage.ts'
import type { JobError } from '../../model/job.ts'
import { type Reason, reason } from '../../model/reasons.ts'
import { runsHere } from '../verification/local-checks.ts'
import { executionsOf, isAdaptive, mayCollude, samplesResults } from '../verification/policy.ts'
import { auditRate, BASE_CONFIDENCE, policyOf } from '../../verification/worker-reputation.ts'
import type { ChunkCount } from '../io/partition.ts'
import { reportedObstacles } from '../reported-obstacles.ts'
import {
  calibrationOf,
  MIN_DURATION_SAMPLES,
  estimateOf,
  p90Ms,
  paceOf,
  valuePerMs,
  workMs
} from '../scheduling/estimates.ts'
import { passesFor, reputationLevelOf } from '../verification/trust.ts'
import { costTerms } from '../scheduling/placement.ts'
import { learnFromEarlierJobs } from '../scheduling/work-left.ts'
import { whyStalled } from '../stalled.ts'
import { type Job, newChunk } from '../job-state.ts'
import type { CoordinatorState, WorkerView } from '../state.ts'
import { Turn } from '../turn.ts'
import { slotsOf } from '../workers.ts'
import { votersAmong } from '../verification/collusion/votes.ts'
import { toHundredths, scoreView, type ScoreView } from './explain.ts'
import { type PlacementFailure, explainPlacementFailure, unusedGpus } from './plan-obstacles.ts'
import { type PlannedTime, plannedTime } from './time-left.ts'
import type { ReuseView } from '../../model/reuse.ts'
import type { SharedAddress } from '../../model/shared-address.ts'
import { sharedAddressAmong } from './shared-addresses.ts'
import type { TabSupport } from '../../model/tab-support.ts'
import { tabSupportOf } from './tab-support.ts'
import { describeChecker } from '../../model/checker-config.ts'
import { withdrawable } from '../billing/funds.ts'

interface Band<T> {
  readonly low: T
  readonly typical: T
  readonly high: T
}

/** An eligible worker and its current score. */
interface PlannedWorker {
  readonly worker: string
  /** for one chunk, ByteChips */
  readonly price: string
  readonly slots: number
  /** slots not used by other leases */
  readonly free: number
  readonly expectedMs: number
  /** measured corrections: κ, and run time relative to other workers */
  readonly kappa: number
  readonly pace: number
  readonly executions: number
  /** expected cost of a chunk, ByteChips; the lowest is leased first */
  readonly score: ScoreView
}

/**
 * A job's estimated cost and duration, from live offers and reputations. Reserves nothing; actual bids may differ.
 * Amounts are decimal strings in ByteChips.
 */
export interface JobPlan {
  readonly placed: boolean
  readonly chunks: ChunkCount
  /** prices and times are for the other chunks */
  readonly reuse?: ReuseView
  /** why its remote input or its destination would fail the job at the start */
  readonly refusal?: JobError
  /** what else its destination holds */
  readonly warnings?: readonly string[]
  /** what is read from the bucket of its input; absent if there is none, or it cannot be listed */
  readonly egress?: {
    readonly isDirect: boolean
    readonly inputBytes: number
    readonly bytes: Band<number>
    /** why the job would be refused */
    readonly refusal?: JobError
  }
  /** chunk duration */
  readonly chunk: {
    readonly medianMs: number
    readonly p90Ms: number
    /** measured on earlier jobs of the app, or estimated by the submitter; 1 s is assumed if unknown */
    readonly source: 'measured' | 'estimated' | 'unknown'
    readonly earlierJobs: number
  }
  /** workers connected, and those that match */
  readonly workers: { readonly connected: number; readonly matching: number; readonly slots: number }
  readonly sharedAddress?: SharedAddress | undefined
  /** for a job that needs a GPU: why workers that have one would not run it */
  readonly unusedGpus?: readonly string[] | undefined
  readonly browserTabs: TabSupport
  /** runs per accepted chunk, including verification */
  readonly executions: Band<number>
  /** typical costs with every result checked and with sampling; absent where `--confidence` makes no difference */
  readonly checking?: readonly CheckingCost[] | undefined
  /** for an app with `checker_config`: what its checker does */
  readonly checker?: string | undefined
  readonly price: {
    readonly chunk: Band<string>
    readonly total: Band<string>
    readonly ceiling: string
    readonly budget: string
    readonly withinBudget: boolean
  }
  /** from partitioning to the last verified result; unset if the chunk duration is unknown */
  readonly eta?: PlannedTime
  /** set if the budget, the account or the monthly limit ends before the job, at the typical price */
  readonly fundsEnd?: { readonly funds: string; readonly afterChunks: number; readonly afterMs?: number | undefined }
  readonly matching: readonly PlannedWorker[]
  readonly refused: readonly { readonly worker: string; readonly reasons: readonly Reason[] }[]
  /** why it could not be placed */
  readonly missing?: PlacementFailure
}

/** Allowance for occasional wrong results, retries and speculative copies. */
const RERUN_FACTOR = 1.1
/** Results that a chunk may need when its workers are unproven. */
const MAX_UNPROVEN_RUNS = 4

/** @param job a scratch job that is not part of the state */
export function planOf(state: CoordinatorState, job: Job, chunks: ChunkCount, now: number): JobPlan {
  job.record.chunkCount = chunks.count
  job.record.startedAt = now
  const connected = [...state.workers.values()].filter(worker => worker.connected)
  // bids are based on the announced estimate, payment on the actual duration
  const ceiling = priceCeiling(job)
  const announced = connected.map(worker => askedPrice(state, job, worker))
  const source = learnDurations(state, job)
  // one representative chunk is enough to test placement
  job.chunks.push(newChunk(0, { sha256: '', size: chunks.inputBytes }, 1))
  const turn = new Turn(state, now)
  const evaluated = connected.map((worker, i) => {
    const asked = announced[i] as bigint
    return { worker, price: askedPrice(state, job, worker), why: obstaclesAt(state, job, worker, asked, ceiling, now) }
  })
  const matching = evaluated.filter(({ why }) => why.length === 0)
  const isLocal = runsHere(state, job)
  const waiting =
    whyStalled(turn, job) ??
    (matching.length === 0 && !isLocal ? reason('NO_MATCHING_WORKER', 'no connected worker matches') : undefined)
  const slots = matching.reduce((sum, { worker }) => sum + slotsOf(worker), 0)
  const value = valuePerMs(job, slots, now)
  const workers = matching
    .map(({ worker, price }) => planned(turn, job, worker, price, value))
    .sort((a, b) => Number(a.score.total) - Number(b.score.total) || (a.worker < b.worker ? -1 : 1))
  const able = matching.map(({ worker }) => worker)
  const executions =
    isLocal && able.length === 0 ? { low: 1, typical: 1, high: 1 } : executionBand(turn, job, able, chunks.count)
  const price = priceBand(job, matching, chunks.count, executions, ceiling, isLocal)
  const stated = job.record.spec.config.confidence
  const costWith = (confidence: number | undefined): CheckingCost => {
    const variant = withConfidence(job, confidence)
    const runs = executionBand(turn, variant, able, chunks.count)
    const { total } = priceBand(variant, matching, chunks.count, runs, ceiling, isLocal)
    return { confidence, isChosen: confidence === stated, executions: runs.typical, price: total.typical }
  }
  const hasChoice = isAdaptive(job) && able.some(({ peer }) => mayCollude(turn, job, peer))
  const hasTime = waiting === undefined && source !== 'unknown'
  const eta = hasTime ? plannedTime(state, job, able, chunks, executions, now) : undefined
  return {
    placed: waiting === undefined,
    chunks,
    chunk: { medianMs: workMs(job), p90Ms: p90Ms(job), source, earlierJobs: job.earlier?.jobs ?? 0 },
    workers: { connected: connected.length, matching: matching.length, slots },
    sharedAddress: sharedAddressAmong(able),
    unusedGpus: unusedGpus(job, evaluated),
    browserTabs: tabSupportOf(state, job, now),
    executions,
    checking: hasChoice ? [costWith(undefined), costWith(stated ?? BASE_CONFIDENCE)] : undefined,
    checker: describeChecker(job.record.spec.app.manifest),
    price,
    ...(eta && { eta }),
    ...fundsEnd(withdrawable(turn, job), parseByc(price.total.typical), chunks.count, eta),
    matching: workers,
    refused: evaluated
      .filter(({ why }) => why.length > 0)
      .map(({ worker, why }) => ({ worker: worker.peer, reasons: why })),
    ...(waiting === undefined ? {} : { missing: explainPlacementFailure(job, waiting, evaluated) })
  }
}

function withConfidence(job: Job, confidence: number | undefined): Job {
  const { spec } = job.record
  const record = { ...job.record, spec: { ...spec, config: { ...spec.config, confidence } } }
  return { ...job, record, policy: policyOf(confidence) }
}

function fundsEnd(funds: bigint, cost: bigint, chunks: number, eta?: PlannedTime): Pick<JobPlan, 'fundsEnd'> {
  if (cost <= funds) return {}
  const share = Number(funds) / Number(cost)
  const afterMs = eta && Math.round(eta.p50Ms * share)
  return { fundsEnd: { funds: formatByc(funds), afterChunks: Math.floor(chunks * share), afterMs } }
}

/** Seeds the job's durations from earlier jobs of its app. */
function learnDurations(state: CoordinatorState, job: Job): JobPlan['chunk']['source'] {
  learnFromEarlierJobs(state, job)
  const known = job.earlier?.durations.values() ?? []
  if (known.length === 0) return job.record.spec.config.estimate === undefined ? 'unknown' : 'estimated'
  for (let i = 0; i < Math.max(MIN_DURATION_SAMPLES, known.length); i++) job.durations.add(known[i % known.length] ?? 0)
  return 'measured'
}

function obstaclesAt(
  state: CoordinatorState,
  job: Job,
  worker: WorkerView,
  price: bigint,
  ceiling: bigint,
  now: number
): readonly Reason[] {
  const why = reportedObstacles(state, job, worker, now)
  if (why.length > 0 || price <= ceiling) return why
  return [priceTooHigh(price, ceiling)]
}

function planned(turn: Turn, job: Job, worker: WorkerView, price: bigint, value: number): PlannedWorker {
  const { state, now } = turn
  return {
    worker: worker.peer,
    price: formatByc(price),
    slots: slotsOf(worker),
    free: Math.max(0, slotsOf(worker) - worker.inFlight.size),
    expectedMs: Math.round(estimateOf(state, job, worker, job.chunks[0]?.input.size ?? 0).expectedMs),
    kappa: toHundredths(calibrationOf(state, job, worker.peer).kappa),
    pace: toHundredths(paceOf(state, job, worker)),
    executions: toHundredths(executionsOf(state, job, worker.peer, now)),
    score: scoreView(costTerms(turn, job, worker, { worker: worker.peer, price }, value))
  }
}

/**
 * Mean runs per accepted chunk. An unproven worker's chunks are replicated, and each replica earns its worker a pass.
 * The rest run twice, or are audited at the rate of a newly proven worker.
 */
function executionBand(turn: Turn, job: Job, workers: readonly WorkerView[], count: number): Band<number> {
  const { state, now } = turn
  if (workers.length === 0) return { low: 0, typical: 0, high: 0 }
  const slots = workers.reduce((sum, worker) => sum + slotsOf(worker), 0)
  const { establishedAfter } = job.policy
  const voters = votersAmong(turn.state, job, workers, turn.now)
  const shares = workers.map(worker => {
    const share = slotsOf(worker) / slots
    const current = executionsOf(state, job, worker.peer, now)
    if (!isAdaptive(job) || reputationLevelOf(state, job, worker.peer, now) === 'trusted')
      return { share, runs: current }
    const workerChunks = Math.max(1, count * share)
    const probation = Math.min(
      workerChunks,
      Math.max(0, establishedAfter - passesFor(state, job, worker.peer, now)) / voters
    )
    const proven = samplesResults(job) ? 1 + auditRate(establishedAfter, job.policy) : 2
    return { share, runs: (probation * voters + (workerChunks - probation) * proven) / workerChunks }
  })
  const expected = shares.reduce((sum, { share, runs }) => sum + share * runs, 0)
  const unproven =
    isAdaptive(job) && workers.some(({ peer }) => reputationLevelOf(state, job, peer, now) === 'probation')
  const low = Math.min(expected, ...shares.map(({ runs }) => runs))
  return {
    low: toHundredths(low),
    typical: toHundredths(expected),
    high: toHundredths(Math.max(expected * RERUN_FACTOR, unproven && count <= establishedAfter ? MAX_UNPROVEN_RUNS : 0))
  }
}

function priceBand(
  job: Job,
  asked: readonly { readonly price: bigint }[],
  count: number,
  executions: Band<number>,
  ceiling: bigint,
  free: boolean
): JobPlan['price'] {
  const prices = asked.map(({ price }) => price).sort((a, b) => (a < b ? -1 : a > b ? 1 : 0))
  const one = free
    ? { low: 0n, typical: 0n, high: 0n }
    : { low: prices[0] ?? 0n, typical: prices[Math.floor((prices.length - 1) / 2)] ?? 0n, high: prices.at(-1) ?? 0n }
  const all = (price: bigint, runs: number): bigint => (price * BigInt(Math.ceil(count * runs * 1000))) / 1000n
  const totals = {
    low: all(one.low, executions.low),
    typical: all(one.typical, executions.typical),
    high: all(one.high, executions.high)
  }
  const text = (band: Band<bigint>): Band<string> => ({
    low: formatByc(band.low),
    typical: formatByc(band.typical),
    high: formatByc(band.high)
  })
  return {
    chunk: text(one),
    total: text(totals),
    ceiling: formatByc(ceiling),
    budget: formatByc(job.record.budget),
    withinBudget: totals.typical <= job.record.budget
  }
}
