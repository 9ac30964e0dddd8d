interface EstimateInput {
  /** the worker's open leases */
  readonly inFlight: number
  /** the worker's concurrency */
  readonly slots: number
  /** the run alone, on this worker */
  readonly workMs: number
  readonly inputBytes: number
  /** to transfer; 0 without an image, or when the worker has it */
  readonly imageBytes: number
  /** bytes per second; 0 when unknown */
  readonly bandwidth: number
  /** measured messaging and transfer overhead per lease */
  readonly overheadMs: number
  readonly kappa: number
}

export interface Estimate {
  /** before κ; measurements are compared with it */
  readonly plainMs: number
  /** E of the score */
  readonly expectedMs: number
}

/** Assumed for images while a worker's bandwidth is unknown, bytes per second. */
const DEFAULT_BANDWIDTH = 10 * 1024 * 1024

/**
 * `E = κ · (queue + imageBytes/bandwidth + inputBytes/bandwidth + work)`. The measured overhead of a lease is a lower
 * bound for the transfer of its input.
 */
export function estimate({
  inFlight,
  slots,
  workMs,
  inputBytes,
  imageBytes,
  bandwidth,
  overheadMs,
  kappa
}: EstimateInput): Estimate {
  const queueMs = Math.floor(inFlight / Math.max(1, slots)) * workMs
  const imageMs = (imageBytes / (bandwidth > 0 ? bandwidth : DEFAULT_BANDWIDTH)) * 1000
  const inputMs = Math.max(overheadMs, bandwidth > 0 ? (inputBytes / bandwidth) * 1000 : 0)
  const plainMs = queueMs + imageMs + inputMs + workMs
  return { plainMs, expectedMs: kappa * plainMs }
}

/** Multiplier on the value of time: needed over remaining time, clamped between 1 (no deadline pressure) and 10. */
export function urgency(neededMs: number, leftMs: number | undefined): number {
  if (leftMs === undefined) return 1
  return leftMs <= 0 ? MAX_URGENCY : Math.min(MAX_URGENCY, Math.max(1, neededMs / leftMs))
}

const MAX_URGENCY = 10

/** How a worker's real times compare with their estimates. Part of its reputation. */
export interface Calibration {
  /** κ, actual over estimated time of a lease, smoothed; above 1 for a worker that is slower than it seems */
  readonly kappa: number
  /** time of a run over the median run of its job, smoothed: 10 for a machine ten times slower than its peers */
  readonly pace: number
  /** measurements so far, counted up to ten */
  readonly samples: number
  /** time of the last measurement */
  readonly at: number
}

/** Calibrations of one worker: for all its runs, and by class of app. */
export interface Calibrations {
  readonly all: Calibration
  readonly apps: Readonly<Record<string, Calibration>>
}

/** One finished lease. */
interface Measured {
  /** before κ */
  readonly estimatedMs: number
  /** from lease to commit, by the coordinator's clock */
  readonly actualMs: number
  /** self-reported run time, capped at `actualMs` */
  readonly ranMs: number
  /** median run of the job */
  readonly medianMs: number
}

export const KAPPA_RANGE = [0.5, 4] as const
export const PACE_RANGE = [0.02, 50] as const
/** Weight of the newest measurement. The first ten all have the same weight. */
const SMOOTHING = 0.1
/** Samples needed before an app class uses its own calibration. */
const MIN_SAMPLES = 3
/** Shorter times are clock noise. */
const MIN_MS = 1
const REMEMBERED_APPS = 32

const UNKNOWN: Calibration = { kappa: 1, pace: 1, samples: 0, at: 0 }

export function withMeasurement(
  known: Calibrations | undefined,
  appClass: string,
  measured: Measured,
  at: number
): Calibrations {
  const apps = { ...known?.apps, [appClass]: updated(known?.apps[appClass], measured, at) }
  const kept = Object.entries(apps)
    .sort(([, a], [, b]) => b.at - a.at)
    .slice(0, REMEMBERED_APPS)
  return { all: updated(known?.all, measured, at), apps: Object.fromEntries(kept) }
}

/**
 * The calibration for one class of app: its own once it has enough measurements, else that of all runs of the worker.
 * Without any, κ = pace = 1.
 */
export function calibrationFor(known: Calibrations | undefined, appClass: string): Calibration {
  const own = known?.apps[appClass]
  return own !== undefined && own.samples >= MIN_SAMPLES ? own : (known?.all ?? UNKNOWN)
}

function updated(
  before: Calibration = UNKNOWN,
  { estimatedMs, actualMs, ranMs, medianMs }: Measured,
  at: number
): Calibration {
  const weight = Math.max(SMOOTHING, 1 / (before.samples + 1))
  const ratio = Math.max(MIN_MS, actualMs) / Math.max(MIN_MS, estimatedMs)
  return {
    kappa: clamp(before.kappa + weight * (clamp(ratio, KAPPA_RANGE) - before.kappa), KAPPA_RANGE),
    pace: smoothedPace(before.pace, { ranMs, medianMs }, weight),
    samples: Math.min(before.samples + 1, 1 / SMOOTHING),
    at
  }
}

/** Updates a pace with one more run. */
export function smoothedPace(
  before: number,
  { ranMs, medianMs }: Pick<Measured, 'ranMs' | 'medianMs'>,
  weight = SMOOTHING
): number {
  const pace = Math.max(MIN_MS, ranMs) / Math.max(MIN_MS, medianMs)
  return clamp(before + weight * (clamp(pace, PACE_RANGE) - before), PACE_RANGE)
}

function clamp(value: number, [lower, upper]: readonly [number, number]): number {
  return Math.min(upper, Math.max(lower, value))
}

/**
 * Expected remaining milliseconds of a run. One far beyond the usual duration is assumed to take about as long again.
 */
export function remainingRunMs(tookMs: number, usualMs: number): number {
  return tookMs <= usualMs ? usualMs - tookMs : Math.max(0, tookMs - 2 * usualMs)
}

/** Maximum work queued at a worker, besides the running chunks. */
const QUEUE_AHEAD_MS = 100
const MAX_DEPTH = 64

interface PrefetchInput {
  /** from sending a lease to the start of its chunk, and from its end to the commit */
  readonly roundTripMs: number
  /** median run */
  readonly chunkMs: number
  readonly chunksLeft: number
  readonly workers: number
}

/**
 * Leases per slot that keep a worker busy: one running, plus enough for 1.5 round trips. Capped at 4, or 100 ms of
 * short chunks. Shrinks near the end of a job to prevent hoarding, except for leases that only cover a round trip and
 * would start no sooner elsewhere.
 */
export function prefetchDepth(input: PrefetchInput): number {
  const chunkMs = Math.max(0.05, input.chunkMs)
  const cover = 1 + Math.ceil((1.5 * input.roundTripMs) / chunkMs)
  const upper = Math.max(4, Math.min(MAX_DEPTH, Math.floor(QUEUE_AHEAD_MS / chunkMs)))
  const each = input.chunksLeft / Math.max(1, input.workers)
  const inTransit = 1 + Math.round(input.roundTripMs / chunkMs)
  const share = Math.max(Math.floor(each / 2), Math.min(inTransit, Math.floor(each)))
  return Math.max(1, Math.min(cover, upper, share))
}

/** One lease, by the coordinator's clock. */
interface LeaseTimes {
  readonly leasedAt: number
  /** when the slot became free before this run; 0 for its first run */
  readonly slotFreeAt: number
  readonly committedAt: number
  /** self-reported by the worker */
  readonly ranMs: number
}

/** Longest plausible round trip. */
const MAX_ROUND_TRIP_MS = 1000
/** A gap above this fraction of the run means that the slot was idle. Allows for clock error. */
const IDLE_SHARE = 0.1
/** Weight of a sample from an idle slot. */
const IDLE_WEIGHT = 0.3
/** Decay of the estimate for each lease that was queued. */
const QUEUED_DECAY = 0.02

/**
 * Updates the estimated lease round trip, including overhead on both sides. Only an idle slot gives a sample, since
 * its lease starts on arrival. After a queued lease, the estimate decays slowly until a slot is idle again.
 * @param before the current estimate; 0 if none
 */
export function updateRoundTrip(before: number, { leasedAt, slotFreeAt, committedAt, ranMs }: LeaseTimes): number {
  const beyond = Math.min(MAX_ROUND_TRIP_MS, Math.max(0, committedAt - leasedAt - ranMs))
  const idle = committedAt - slotFreeAt - ranMs
  const wasIdle = slotFreeAt <= leasedAt || idle > IDLE_SHARE * ranMs
  if (wasIdle) return before === 0 ? beyond : before + IDLE_WEIGHT * (beyond - before)
  return Math.min(beyond, before * (1 - QUEUED_DECAY))
}
