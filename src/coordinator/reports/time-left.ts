import { remainingRunMs } from '../../market/estimate.ts'
import { compareClaims, type Claim } from '../../market/job-queue.ts'
import { attemptsIn } from '../attempt.ts'
import type { ChunkCount } from '../io/partition.ts'
import { calibrationOf, estimateOf, p90Ms, paceOf, workMs } from '../scheduling/estimates.ts'
import { obstacles } from '../scheduling/placement.ts'
import { queuedJobClaims, machineMsLeft, measuredRuns, pendingChunks } from '../scheduling/work-left.ts'
import { chunksAt, type Job, takesChunks } from '../job-state.ts'
import type { CoordinatorState, WorkerView } from '../state.ts'
import { slotsOf } from '../workers.ts'
import { poolFact } from '../scheduling/pool-scans.ts'
import { downloadMsLeft } from '../../model/download.ts'
import { downloadsOf } from './downloads.ts'

/**
 * Milliseconds until a running job's last result, rounded up. Based on its run times, its eligible workers, their
 * downloads and the jobs ahead of it. Undefined until a run has been measured, and a download that it depends on.
 */
export function timeLeft(state: CoordinatorState, job: Job, now: number): number | undefined {
  const runMs = measuredRuns(job)?.mean
  if (job.record.state !== 'RUNNING' || runMs === undefined || takesChunks(job.record)) return undefined
  const waits = downloadWaits(state, job, now)
  const ms =
    pendingChunks(job) === 0
      ? Math.max(longestRunLeft(state, job, runMs, now), ...waits.map(({ ms: waitMs }) => waitMs + runMs))
      : timeToWorkOff(msBefore(state, job, now) + machineMsLeft(job), poolSpeed(state, job, now), waits) + runMs / 2
  return Number.isFinite(ms) ? roundedUp(ms) : undefined
}

/** A worker that adds its speed only when its download is done. */
interface DownloadWait {
  readonly ms: number
  readonly speed: number
}

/** Shortest first. */
function downloadWaits(state: CoordinatorState, job: Job, now: number): readonly DownloadWait[] {
  return [...Map.groupBy(downloadsOf(state, job, now), ({ worker }) => state.workers.get(worker))]
    .map(([worker, downloads]) => ({
      ms: Math.max(...downloads.map(downloadMsLeft)),
      speed: worker === undefined ? 0 : slotsOf(worker) / paceOf(state, job, worker)
    }))
    .sort((a, b) => a.ms - b.ms)
}

/** @param fullSpeed of all workers, including those that wait */
function timeToWorkOff(machineMs: number, fullSpeed: number, waits: readonly DownloadWait[]): number {
  let speed = fullSpeed - waits.reduce((sum, wait) => sum + wait.speed, 0)
  // what rounding leaves of a sum is no worker
  if (speed < 1e-6) speed = 0
  let [elapsedMs, leftMs] = [0, machineMs]
  for (const wait of waits) {
    if (wait.ms === Infinity || speed * (wait.ms - elapsedMs) >= leftMs) break
    leftMs -= speed * (wait.ms - elapsedMs)
    elapsedMs = wait.ms
    speed += wait.speed
  }
  return elapsedMs + leftMs / speed
}

/** Slots of the eligible workers, weighted by their pace. */
function poolSpeed(state: CoordinatorState, job: Job, now: number): number {
  return poolFact(state, job, poolSpeed, () =>
    eligibleWorkers(state, job, now).reduce((speed, worker) => speed + slotsOf(worker) / paceOf(state, job, worker), 0)
  )
}

export function eligibleWorkers(state: CoordinatorState, job: Job, now: number): readonly WorkerView[] {
  return poolFact(state, job, eligibleWorkers, () =>
    [...state.workers.values()].filter(
      worker => !job.live.explanations.has(worker.peer) && obstacles(state, job, worker, now).length === 0
    )
  )
}

/** A snapshot of the job queue, with the machine time ahead of each job. */
interface QueueSnapshot {
  readonly at: number
  readonly claims: readonly Claim[]
  readonly msBefore: ReadonlyMap<string, number>
}

const snapshots = new WeakMap<CoordinatorState, QueueSnapshot>()
/** Snapshots are cached: building one scans every job, and a listing may show a thousand. */
const SNAPSHOT_TTL_MS = 1000

function cachedQueue(state: CoordinatorState, now: number): QueueSnapshot {
  const known = snapshots.get(state)
  if (known !== undefined && Math.abs(now - known.at) < SNAPSHOT_TTL_MS) return known
  const claims = queuedJobClaims(state, now)
  const msBefore = new Map<string, number>()
  let ms = 0
  for (const claim of claims) {
    msBefore.set(claim.jobId, ms)
    ms += timeOf(state, [claim])
  }
  const snapshot = { at: now, claims, msBefore }
  snapshots.set(state, snapshot)
  return snapshot
}

function msBefore(state: CoordinatorState, { record }: Job, now: number): number {
  const known = cachedQueue(state, now).msBefore.get(record.id)
  if (known !== undefined) return known
  // the job was queued after the snapshot
  snapshots.delete(state)
  return cachedQueue(state, now).msBefore.get(record.id) ?? 0
}

function longestRunLeft(state: CoordinatorState, job: Job, runMs: number, now: number): number {
  return poolFact(state, job, longestRunLeft, () => {
    const running = chunksAt(job, job.active).flatMap(chunk => attemptsIn(chunk, 'LEASED', 'RUNNING'))
    return running.reduce((max, { leasedAt }) => Math.max(max, remainingRunMs(now - leasedAt, runMs)), 0)
  })
}

/** Remaining machine time of these jobs, excluding stalled ones. */
function timeOf(state: CoordinatorState, claims: readonly Claim[]): number {
  const running = claims.filter(({ jobId }) => state.jobs.get(jobId)?.record.state === 'RUNNING')
  return running.reduce((sum, { leftMs }) => sum + leftMs, 0)
}

/** Rounding granularity by magnitude, in seconds, to avoid false precision. */
const STEPS: readonly (readonly [from: number, step: number])[] = [
  [14_400, 3600],
  [3600, 900],
  [600, 300],
  [60, 60],
  [0, 10]
]

function roundedUp(ms: number): number {
  const seconds = Math.max(1, ms / 1000)
  const [, step] = STEPS.find(([from]) => seconds > from) ?? [0, 10]
  return Math.ceil(seconds / step) * step * 1000
}

export interface PlannedTime {
  readonly p50Ms: number
  readonly p90Ms: number
}

/**
 * Sums the jobs ahead, the job's own runs across all workers, and its last chunk. The p90 uses the p90 chunk duration
 * and the high run count.
 * @param executions runs per chunk
 */
export function plannedTime(
  state: CoordinatorState,
  job: Job,
  workers: readonly WorkerView[],
  { count, inputBytes }: ChunkCount,
  executions: { readonly typical: number; readonly high: number },
  now: number
): PlannedTime {
  // without workers, the coordinator runs chunks sequentially
  if (workers.length === 0) return { p50Ms: count * workMs(job), p90Ms: count * p90Ms(job) }
  const speed = workers.reduce((sum, worker) => {
    const { kappa } = calibrationOf(state, job, worker.peer)
    return sum + slotsOf(worker) / Math.max(1, kappa * paceOf(state, job, worker))
  }, 0)
  const { id, user, spec } = job.record
  const leftMs = count * executions.typical * workMs(job)
  const before = cachedQueue(state, now).claims.filter(claim => {
    // ignores other users' recent usage and compares only current demand
    const own = {
      ...claim,
      jobId: id,
      leftMs,
      priority: user === claim.user ? (spec.config.priority ?? 0) : claim.priority
    }
    return compareClaims(claim, own) < 0
  })
  const slots = workers.reduce((sum, worker) => sum + slotsOf(worker), 0)
  const firsts = workers.map(worker => estimateOf(state, job, worker, inputBytes).expectedMs).sort((a, b) => a - b)
  const last = (share: number): number => firsts[Math.min(firsts.length - 1, Math.floor(firsts.length * share))] ?? 0
  const own = (runs: number): number => Math.max(0, count * runs - slots) * workMs(job)
  const longer = p90Ms(job) / workMs(job)
  const p50Ms = Math.ceil((timeOf(state, before) + own(executions.typical)) / speed + last(0.5))
  const worst = (timeOf(state, before) + own(executions.high) * longer) / speed + last(0.9) * longer
  return { p50Ms, p90Ms: Math.max(p50Ms, Math.ceil(worst)) }
}
