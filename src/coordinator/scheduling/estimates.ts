import {
  type Calibration,
  calibrationFor,
  type Estimate,
  estimate,
  urgency,
  withMeasurement
} from '../../market/estimate.ts'
import { chunkPrice } from '../../market/pricing.ts'
import { COALITION, independentAmong } from '../verification/collusion/hosts.ts'
import { plannedReplicas } from '../verification/policy.ts'
import { type Attempt, hostOf } from '../attempt.ts'
import type { Job } from '../job-state.ts'
import type { CoordinatorState, WorkerView } from '../state.ts'
import type { Turn } from '../turn.ts'
import { isOwnOrAllowlisted, reputationOf } from '../verification/trust.ts'
import { downloadBytes } from './task.ts'

/** Samples needed before measurements replace the submitter's estimate. */
export const MIN_DURATION_SAMPLES = 5
/** Chunk duration without an estimate or measurement. */
const DEFAULT_ESTIMATE_S = 1
/** Clamps the effect of advertised speeds, which are used only until there are measurements. */
const MAX_ADVERTISED_FACTOR = 4

/** Chunk duration: the measured median, or the submitter's estimate until there are enough samples. */
export function workMs(job: Job): number {
  return job.durations.count >= MIN_DURATION_SAMPLES ? Math.max(1, Math.ceil(job.durations.value)) : estimatedMs(job)
}

/** The submitter's estimate of the chunk duration. */
export function estimatedMs({ record }: Job): number {
  return Math.ceil((record.spec.config.estimate ?? DEFAULT_ESTIMATE_S) * 1000)
}

/** 90th percentile of the chunk duration. */
export function p90Ms(job: Job): number {
  return job.durations.count >= MIN_DURATION_SAMPLES ? Math.max(1, Math.ceil(job.durations.quantile(0.9))) : workMs(job)
}

/** A duration that few chunks exceed. Unlike `p90Ms`, it heeds the first measurements too. */
export function longRunMs(job: Job): number {
  return Math.max(p90Ms(job), Math.ceil(job.durations.value))
}

/**
 * The latest chunk duration of each of these workers' hosts, ascending. Departed hosts are ignored, or attackers could
 * gain a majority by changing address.
 */
export function hostDurations({ live: { hostMs } }: Job, workers: readonly WorkerView[]): readonly number[] {
  const hosts = new Set(workers.map(hostOf))
  return [...hosts].flatMap(host => hostMs.get(host) ?? []).sort((a, b) => a - b)
}

/** A typical chunk duration that colluders among these workers cannot lower. */
export function robustDurationMs(job: Job, workers: readonly WorkerView[]): number | undefined {
  const durations = hostDurations(job, workers)
  // the fastest may all collude; the next took at least as long as an honest host
  return durations[Math.floor(Math.max(durations.length / 2, COALITION * independentAmong(workers)))]
}

/** Per-turn cache: the value is needed for each worker, and computing it scans all workers. */
const lastVouched = new WeakMap<Job, { readonly at: number; readonly ms: number }>()

/**
 * The longest chunk duration backed by the submitter, an allowlisted worker, or more hosts than can collude. One
 * untrusted host never suffices.
 */
export function maxVouchedMs(state: CoordinatorState, job: Job, now: number): number {
  const last = lastVouched.get(job)
  if (last?.at === now) return last.ms
  const all = [...state.workers.values()]
  const allowlisted = all.filter(({ peer }) => isOwnOrAllowlisted(state, peer))
  const maxColluders = Math.max(1, Math.floor(COALITION * independentAmong(all)))
  const ms = Math.max(
    estimatedMs(job),
    ...hostDurations(job, allowlisted),
    hostDurations(job, all).at(-1 - maxColluders) ?? 0
  )
  lastVouched.set(job, { at: now, ms })
  return ms
}

export function calibrationOf(state: CoordinatorState, job: Job, worker: string): Calibration {
  return calibrationFor(state.reputations.get(worker)?.calibration, job.appClass)
}

/** Run time relative to other workers: measured, or else advertised. */
export function paceOf(state: CoordinatorState, job: Job, worker: WorkerView): number {
  const { samples, pace } = calibrationOf(state, job, worker.peer)
  if (samples > 0) return pace
  const own = worker.offer?.speed ?? 0
  if (own === 0) return 1
  const usual = (state.usualSpeed ??= usualSpeed(state))
  return Math.min(MAX_ADVERTISED_FACTOR, Math.max(1 / MAX_ADVERTISED_FACTOR, usual / own))
}

function usualSpeed(state: CoordinatorState): number {
  const known = [...state.workers.values()]
    .map(({ offer }) => offer?.speed ?? 0)
    .filter(speed => speed > 0)
    .sort((a, b) => a - b)
  return known[Math.floor(known.length / 2)] ?? 0
}

/**
 * Estimates the job's next chunk on a worker.
 * @param inputBytes size of that chunk, or of the first if it is not yet chosen
 */
export function estimateOf(state: CoordinatorState, job: Job, worker: WorkerView, inputBytes: number): Estimate {
  return estimate({
    inFlight: worker.inFlight.size,
    slots: worker.offer?.slotsTotal ?? 1,
    workMs: workMs(job) * paceOf(state, job, worker),
    inputBytes,
    imageBytes: bytesToFetch(job, worker),
    bandwidth: worker.offer?.bandwidth ?? 0,
    overheadMs: worker.overheadMs,
    kappa: calibrationOf(state, job, worker.peer).kappa
  })
}

/** Of the job's image and assets, as far as it is known that the worker lacks them. */
function bytesToFetch({ record: { spec }, appClass, live }: Job, worker: WorkerView): number {
  if (worker.warm.has(appClass)) return 0
  const { image, assets } = downloadBytes(spec)
  return live.assetHolders?.get(worker.peer) === appClass ? image : image + assets
}

/** V of the score: the value of a millisecond of waiting, units. It is the same for every bid of a job. */
export function valuePerMs(job: Job, slots: number, now: number): number {
  const work = workMs(job)
  const { jobTimeout } = job.record.spec.config
  const left = job.record.chunkCount - job.record.verified - job.record.failed
  const leftMs = jobTimeout > 0 ? job.record.startedAt + jobTimeout * 1000 - now : undefined
  return (
    (Number(chunkPrice(job.needs, work, 1000)) / work) *
    urgency((left * plannedReplicas(job) * work) / Math.max(1, slots), leftMs)
  )
}

/** Transfer time of the next chunk's input; 0 if the bandwidth is unknown. */
export function transferMs(job: Job, { offer }: WorkerView): number {
  const bandwidth = offer?.bandwidth ?? 0
  return bandwidth > 0 ? (nextInputBytes(job) / bandwidth) * 1000 : 0
}

export function nextInputBytes(job: Job): number {
  return job.chunks[Math.min(job.freshFrom, job.chunks.length - 1)]?.input.size ?? 0
}

/** Updates a worker's calibration from a finished lease. */
export function calibrate(turn: Turn, job: Job, attempt: Attempt, actualMs: number, ranMs: number): void {
  if (job.durations.count === 0) return
  const reputation = reputationOf(turn.state, attempt.worker)
  const measured = { estimatedMs: attempt.expectedMs ?? actualMs, actualMs, ranMs, medianMs: job.durations.value }
  turn.saveReputation({
    ...reputation,
    calibration: withMeasurement(reputation.calibration, job.appClass, measured, turn.now)
  })
  turn.state.workers.get(attempt.worker)?.warm.add(job.appClass)
}
