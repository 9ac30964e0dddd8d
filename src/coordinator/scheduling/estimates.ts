import {
  type Calibration,
  calibrationFor,
  type Estimate,
  estimate,
  urgency,
  withMeasurement
} from '../../market/estimate.ts'
import { chunkPrice } from '../../market/pricing.ts'
import { imageBytes } from '../../model/machine.ts'
import { COALITION, independentAmong } from '../../verification/collusion/hosts.ts'
import { plannedReplicas } from '../../verification/policy.ts'
import { type Attempt, hostOf } from '../attempt.ts'
import type { Job } from '../job-state.ts'
import type { CoordinatorState, WorkerView } from '../state.ts'
import type { Turn } from '../turn.ts'
import { isNamed, reputationOf } from '../../verification/trust.ts'

/** Measured durations are used from so many on; before, the submitter's estimate. */
export const ENOUGH_DURATIONS = 5
/** A chunk counts as this long until something is said or measured, seconds. */
const UNKNOWN_S = 1
/** Advertised speeds count up to this factor, either way: they only help until there are measurements. */
const MOST_ADVERTISED = 4

/** The time a chunk of this job takes, milliseconds: measured, or the submitter's estimate before there are figures. */
export function workMs(job: Job): number {
  return job.durations.count >= ENOUGH_DURATIONS ? Math.max(1, Math.ceil(job.durations.value)) : estimatedMs(job)
}

/** The time a chunk takes by the word of its submitter, milliseconds. */
export function estimatedMs({ record }: Job): number {
  return Math.ceil((record.spec.config.estimate ?? UNKNOWN_S) * 1000)
}

/** The time that nine of ten chunks of this job stay below, milliseconds. */
export function p90Ms(job: Job): number {
  return job.durations.count >= ENOUGH_DURATIONS ? Math.max(1, Math.ceil(job.durations.quantile(0.9))) : workMs(job)
}

/**
 * The last time of a chunk at the hosts of these workers, quickest first. Those that have left do not count: liars that
 * come back from other hosts would soon be most.
 */
export function timesShown({ hostMs }: Job, workers: readonly WorkerView[]): readonly number[] {
  const hosts = new Set(workers.map(hostOf))
  return [...hosts].flatMap(host => hostMs.get(host) ?? []).sort((a, b) => a - b)
}

/** How long a chunk takes, as far as that is not for a coalition among these workers to say. */
export function usualMsOf(job: Job, workers: readonly WorkerView[]): number | undefined {
  const shown = timesShown(job, workers)
  // the quickest may all be of a coalition; the next one took no less than an honest host
  return shown[Math.floor(Math.max(shown.length / 2, COALITION * independentAmong(workers)))]
}

/** A job asks about each worker in a turn, and an answer takes a look at all of them. */
const lastVouched = new WeakMap<Job, { readonly at: number; readonly ms: number }>()

/**
 * The longest time of a chunk that its submitter, a named worker, or more hosts than may cheat together vouch for,
 * milliseconds. One stranger never does.
 */
export function longestVouchedMs(state: CoordinatorState, job: Job, now: number): number {
  const last = lastVouched.get(job)
  if (last?.at === now) return last.ms
  const all = [...state.workers.values()]
  const named = all.filter(({ peer }) => isNamed(state, peer))
  const liars = Math.max(1, Math.floor(COALITION * independentAmong(all)))
  const ms = Math.max(estimatedMs(job), ...timesShown(job, named), timesShown(job, all).at(-1 - liars) ?? 0)
  lastVouched.set(job, { at: now, ms })
  return ms
}

export function calibrationOf(state: CoordinatorState, job: Job, worker: string): Calibration {
  return calibrationFor(state.reputations.get(worker)?.calibration, job.appClass)
}

/** The time this worker takes where others take 1: as measured, else as it advertises. */
export function paceOf(state: CoordinatorState, job: Job, worker: WorkerView): number {
  const { samples, pace } = calibrationOf(state, job, worker.peer)
  if (samples > 0) return pace
  const own = worker.offer?.speed ?? 0
  if (own === 0) return 1
  const usual = (state.usualSpeed ??= usualSpeed(state))
  return Math.min(MOST_ADVERTISED, Math.max(1 / MOST_ADVERTISED, usual / own))
}

function usualSpeed(state: CoordinatorState): number {
  const known = [...state.workers.values()]
    .map(({ offer }) => offer?.speed ?? 0)
    .filter(speed => speed > 0)
    .sort((a, b) => a - b)
  return known[Math.floor(known.length / 2)] ?? 0
}

/**
 * The time the next chunk of this job would take at a worker.
 * @param inputBytes of the chunk, or of the first one while it is not known which
 */
export function estimateOf(state: CoordinatorState, job: Job, worker: WorkerView, inputBytes: number): Estimate {
  const image = job.record.spec.images?.[job.record.spec.app.hash]
  return estimate({
    inFlight: worker.inFlight.size,
    slots: worker.offer?.slotsTotal ?? 1,
    workMs: workMs(job) * paceOf(state, job, worker),
    inputBytes,
    imageBytes: image === undefined || worker.warm.has(job.appClass) ? 0 : imageBytes(image),
    bandwidth: worker.offer?.bandwidth ?? 0,
    overheadMs: worker.overheadMs,
    kappa: calibrationOf(state, job, worker.peer).kappa
  })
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

/** Time that the input of the job's next chunk takes to get to a worker; 0 while its bandwidth is not known. */
export function transferMs(job: Job, { offer }: WorkerView): number {
  const bandwidth = offer?.bandwidth ?? 0
  return bandwidth > 0 ? (nextInputBytes(job) / bandwidth) * 1000 : 0
}

export function nextInputBytes(job: Job): number {
  return job.chunks[Math.min(job.freshFrom, job.chunks.length - 1)]?.input.size ?? 0
}

/** Compares the time of a finished lease with the estimate, and remembers it for the next ones. */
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
