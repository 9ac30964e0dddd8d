import { askedPrice } from '../billing/prices.ts'
import { type BidOutcome, type ScoreTerms, total } from '../../market/auction.ts'
import { mismatches } from '../../market/pricing.ts'
import { formatByc } from '../../model/bytechip.ts'
import type { ChainLink } from '../../model/pipeline.ts'
import { type Reason, reason } from '../../model/reasons.ts'
import { jobEnded, type JobState } from '../../model/states.ts'
import { reasonFromWire } from '../../protocol/codec.ts'
import { roundResultOf } from '../scheduling/auction.ts'
import { comparesByClass, workerClass } from '../verification/comparability.ts'
import { reportedObstacles } from '../reported-obstacles.ts'
import { leasesLeft } from '../scheduling/capacity.ts'
import { calibrationOf, estimateOf, paceOf, valuePerMs, workMs } from '../scheduling/estimates.ts'
import { decisiveClasses } from '../verification/collusion/decisive-classes.ts'
import { costTerms } from '../scheduling/placement.ts'
import { whyStalled } from '../stalled.ts'
import type { Award } from '../awards.ts'
import type { Job } from '../job-state.ts'
import type { CoordinatorState, WorkerView } from '../state.ts'
import { Turn } from '../turn.ts'
import type { JobCosts } from './costs.ts'
import { decidesItsClass } from '../verification/policy.ts'
import type { JobDownload } from '../../model/download.ts'
import { viewDownloads } from './downloads.ts'

/** Terms of a chunk's expected cost, as decimal strings in ByteChips. */
export type ScoreView = { readonly total: string } & Readonly<Record<keyof ScoreTerms, string>>

export function scoreView(terms: ScoreTerms): ScoreView {
  const byc = (units: number): string => formatByc(BigInt(Math.round(units)))
  return {
    total: byc(total(terms)),
    price: byc(terms.price),
    time: byc(terms.time),
    failure: byc(terms.failure),
    executions: byc(terms.executions)
  }
}

/** An awarded worker and its ranking factors. Amounts are decimal strings in ByteChips. */
export interface AwardedView {
  readonly worker: string
  readonly price: string
  readonly slots: number
  /** its leases across all jobs, and its remaining capacity for this job */
  readonly leases: number
  readonly room: number
  /** expected time for one more chunk; κ and pace are measured */
  readonly expectedMs: number
  readonly kappa: number
  readonly pace: number
  /** expected cost of a chunk; the lowest of three sampled workers gets the next lease */
  readonly score: ScoreView
  /** outcome of its last bid */
  readonly outcome?: {
    readonly kind: string
    readonly term?: string
    readonly by?: string
    readonly perMille?: number
    readonly reason?: Reason
  }
}

export interface Explanation {
  readonly state: string
  readonly waiting?: Reason
  /** the job with its predecessors and successors, oldest first; absent if it has none */
  readonly chain?: readonly ChainLink[]
  /** the images and assets that workers are fetching */
  readonly downloads?: readonly JobDownload[]
  readonly awarded: readonly AwardedView[]
  /**
   * workers not running the job, with their price per chunk; one without reasons is eligible and will be asked soon
   */
  readonly refused: readonly { readonly worker: string; readonly price?: string; readonly reasons: readonly Reason[] }[]
  /** time spent in each state so far, milliseconds */
  readonly times: Readonly<Partial<Record<JobState, number>>>
  /** costs so far, read from the store */
  readonly costs?: JobCosts
}

/**
 * Explains a job: what it waits for, how its awarded workers rank, why the others are excluded, and its time per
 * state.
 */
export function explainJob(state: CoordinatorState, job: Job, now: number): Explanation {
  const turn = new Turn(state, now)
  const { record } = job
  const ended = jobEnded(record.state)
  const waiting = ended ? undefined : (record.reason ?? whyStalled(turn, job))
  const classes = decisiveClasses(turn, job)
  const canBegin = (worker: WorkerView): boolean =>
    classes.has(workerClass(job, worker)) || decidesItsClass(turn, job, worker.peer)
  const refused =
    ended || record.isWaiting === true
      ? unsuitedWorkers(state, job)
      : [...state.workers.values()]
          .filter(worker => !job.live.awards.has(worker.peer) || !canBegin(worker))
          .flatMap(worker => refusedView(state, job, worker, now))
  const refusedPeers = new Set(refused.map(({ worker }) => worker))
  return {
    state: record.state,
    ...(waiting === undefined ? {} : { waiting }),
    awarded: ended ? [] : awardedViews(turn, job).filter(({ worker }) => !refusedPeers.has(worker)),
    refused,
    ...viewDownloads(state, job, now),
    times: timesOf(job, now)
  }
}

/** A finished or waiting job has no reasons, so these are the workers whose offers do not meet its requirements. */
function unsuitedWorkers({ workers }: CoordinatorState, job: Job): Explanation['refused'] {
  return [...workers.values()].flatMap(({ peer, offer }) => {
    // A paused worker offers nothing for the moment.
    const reasons = offer === undefined || offer.slotsTotal === 0 ? [] : mismatches(job.needs, offer)
    return reasons.length === 0 ? [] : [{ worker: peer, reasons }]
  })
}

function refusedView(state: CoordinatorState, job: Job, worker: WorkerView, now: number): Explanation['refused'] {
  const { peer, offer } = worker
  const hasAward = job.live.awards.has(peer)
  const why = hasAward ? numericClassObstacles(job, worker) : reportedObstacles(state, job, worker, now)
  const reasons = hasAward || why.length > 0 ? why : (job.live.explanations.get(peer) ?? [])
  if (hasAward && reasons.length === 0) return []
  const price = offer === undefined ? undefined : formatByc(askedPrice(state, job, worker))
  return [{ worker: peer, ...(price === undefined ? {} : { price }), reasons }]
}

function awardedViews(turn: Turn, job: Job): readonly AwardedView[] {
  const value = valuePerMs(job, job.live.awards.slots, turn.now)
  return [...job.live.awards.values()].flatMap(award => {
    const worker = turn.state.workers.get(award.worker)
    return worker === undefined ? [] : [awardedView(turn, job, award, worker, value)]
  })
}

function awardedView(turn: Turn, job: Job, award: Award, worker: WorkerView, value: number): AwardedView {
  const outcome = job.live.outcomes.get(award.worker)
  const expectedMs =
    job.chunks.length === 0
      ? workMs(job)
      : estimateOf(turn.state, job, worker, job.chunks[0]?.input.size ?? 0).expectedMs
  return {
    worker: award.worker,
    price: formatByc(award.price),
    slots: award.slots,
    leases: worker.inFlight.size,
    room: Math.max(0, leasesLeft(turn, job, award, worker)),
    expectedMs: Math.round(expectedMs),
    kappa: toHundredths(calibrationOf(turn.state, job, award.worker).kappa),
    pace: toHundredths(paceOf(turn.state, job, worker)),
    score: scoreView(costTerms(turn, job, worker, award, value)),
    ...(outcome === undefined ? {} : { outcome: outcomeView(job, outcome) })
  }
}

function outcomeView(job: Job, outcome: BidOutcome): NonNullable<AwardedView['outcome']> {
  const { outcome: kind, term, byUnits, byPerMille, reason: why } = roundResultOf(job, outcome)
  return {
    kind,
    ...(term === '' ? {} : { term, by: formatByc(byUnits), perMille: byPerMille }),
    ...(why === undefined ? {} : { reason: reasonFromWire(why) })
  }
}

function timesOf({ record }: Job, now: number): Explanation['times'] {
  const { times, stateSince, state } = record
  return jobEnded(state) ? times : { ...times, [state]: (times[state] ?? 0) + Math.max(0, now - stateSince) }
}

export function toHundredths(value: number): number {
  return Math.round(value * 100) / 100
}

/** Why an awarded worker starts no chunk: no other node in its numeric class could verify its results. */
function numericClassObstacles(job: Job, worker: WorkerView): readonly Reason[] {
  if (job.live.avoidedClasses.has(workerClass(job, worker)))
    return [reason('NUMERIC_CLASS_DIFFERS', 'its numeric class has left a chunk of this job undecided')]
  if (!comparesByClass(job)) return []
  const few = `too few other workers share its numeric class "${workerClass(job, worker)}"`
  return [reason('NUMERIC_CLASS_DIFFERS', `${few}, so its results cannot be verified independently`)]
}
