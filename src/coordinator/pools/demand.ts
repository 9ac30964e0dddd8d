import type { Scaling, WorkerSize } from '../../model/pool.ts'
import { announcedGpus, gpuCountOf } from '../../model/gpu.ts'
import type { ReasonCode } from '../../model/reasons.ts'
import { runsHere } from '../verification/local-checks.ts'
import { isTransient, reportedObstacles } from '../reported-obstacles.ts'
import { whyClosed } from '../scheduling/filters.ts'
import { isJobPaused, pendingChunks } from '../scheduling/work-left.ts'
import type { CoordinatorState } from '../state.ts'

/** What one job, of either kind, could use more workers for. */
export interface JobDemand {
  readonly jobId: string
  readonly isOwners: boolean
  /** tasks that would start now if there were more slots */
  readonly waiting: number
  /** what one task occupies */
  readonly task: Required<WorkerSize>
  /** the smallest worker that can run a task */
  readonly minimum: WorkerSize
  /** whether this worker can run the job; undefined while that is unknown */
  readonly fits: (peer: string) => boolean | undefined
  /** workers that the job leaves out, even if they fitted at first */
  readonly dropped?: readonly string[]
}

export interface GroupWorker {
  readonly peer: string
  readonly isBusy: boolean
}

/** What a job without workers can expect from the pools. */
export interface PoolOutlook {
  readonly canHelp: boolean
  readonly text: string
}

/** Obstacles that only a worker's response to an announcement reveals. */
const LASTING_REFUSALS: readonly ReasonCode[] = ['PROGRAM_MISSING', 'IMAGE_REFUSED', 'OWNER_DENIES']
const RESOURCES = ['cores', 'memoryMiB', 'gpus'] as const

export function chunkDemands(state: CoordinatorState, now: number): JobDemand[] {
  if (whyClosed(state) !== undefined) return []
  return [...state.unfinishedJobs].flatMap(job => {
    const { record, needs } = job
    if ((record.state !== 'RUNNING' && record.state !== 'STALLED') || runsHere(state, job)) return []
    if (isJobPaused(job)) return []
    const allowed = Math.max(job.needsAttempt.size, (record.spec.config.parallel ?? Infinity) - job.active.size)
    const gpus = gpuCountOf(announcedGpus(needs))
    const task = { cores: Math.max(1, needs.minCores), memoryMiB: needs.minMemoryMiB, gpus }
    const fits = (peer: string): boolean | undefined => {
      const worker = state.workers.get(peer)
      if (worker === undefined || state.dismissed.has(peer)) return undefined
      if (job.live.awards.has(peer)) return true
      const hasDeclined = job.live.explanations.get(peer)?.some(({ code }) => LASTING_REFUSALS.includes(code)) === true
      return hasDeclined || !reportedObstacles(state, job, worker, now).every(isTransient) ? false : undefined
    }
    const waiting = Math.min(pendingChunks(job), allowed)
    return { jobId: record.id, isOwners: record.user === state.config.user, waiting, task, minimum: task, fits }
  })
}

export function tasksPerWorker(task: Required<WorkerSize>, size: WorkerSize): number {
  const known = { ...size, cores: size.cores ?? 1 }
  const fitting = RESOURCES.map(name => (task[name] > 0 ? (known[name] ?? Infinity) / task[name] : Infinity))
  return Math.max(1, Math.floor(Math.min(...fitting)))
}

/** Computes how many workers a group of similar ones should have. */
export class DemandEstimator {
  /** By job, the workers that can run it. A rejection outlasts the worker, or each exit would start another. */
  readonly #accepted = new Map<string, Set<string>>()

  canRun({ jobId, minimum }: JobDemand, size: WorkerSize): boolean {
    const offered = { ...size, cores: Math.max(1, size.cores ?? Infinity) }
    const accepted = this.#accepted.get(jobId)
    if (accepted !== undefined) return accepted.size > 0
    return RESOURCES.every(name => (minimum[name] ?? 0) <= (offered[name] ?? Infinity))
  }

  estimate(jobs: readonly JobDemand[], workers: readonly GroupWorker[], size: WorkerSize): Scaling {
    const open = new Set(jobs.map(({ jobId }) => jobId))
    for (const id of this.#accepted.keys()) if (!open.has(id)) this.#accepted.delete(id)
    for (const { jobId, fits, dropped = [] } of jobs) {
      const accepted = this.#accepted.get(jobId) ?? new Set<string>()
      for (const { peer } of workers) {
        const canRun = accepted.has(peer) || fits(peer)
        if (canRun === undefined) continue
        if (canRun) accepted.add(peer)
        this.#accepted.set(jobId, accepted)
      }
      for (const peer of dropped) accepted.delete(peer)
    }
    const runnable = jobs.filter(job => this.canRun(job, size))
    const more = runnable.reduce((sum, { waiting, task }) => sum + waiting / tasksPerWorker(task, size), 0)
    const workersBusy = workers.filter(({ isBusy }) => isBusy).length
    return {
      // fround: a rounding error in the sum must not add a worker
      workersWanted: workersBusy + Math.ceil(Math.fround(more)),
      workersBusy,
      workersConnected: workers.length,
      tasksWaiting: runnable.reduce((sum, { waiting }) => sum + waiting, 0)
    }
  }
}
