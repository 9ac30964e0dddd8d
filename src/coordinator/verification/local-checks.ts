import type { Job } from '../job-state.ts'
import type { CoordinatorState } from '../state.ts'
import { missingTools } from '../../model/machine-tools.ts'
import { pickGpus } from '../../model/gpu-selection.ts'
import type { GpuRequest } from '../../model/gpu.ts'
import { isLendable } from '../../model/machine.ts'
import { parseAttempt } from '../../model/task.ts'
import { coordinatorClass, isVerifiable, provedNondeterministic } from './comparability.ts'
import { fixedReplicas, hasSampledChecker } from './policy.ts'
import { allWorkersDiffer } from './restrictions.ts'
import { withCheckerRequirements } from '../../model/checker-config.ts'
import { gpuRequestOf } from '../../model/device-requirements.ts'
import { resultCheckerLimits } from '../../data/blocks/result-checker.ts'
import { appLimits } from '../scheduling/task.ts'

/** Concurrent result checks per user. */
const RESULT_CHECKS = 2
/** Users served concurrently: one user's run may take a day and must not block others. */
const MAX_CONCURRENT_USERS = 4

/** Reference runs of one user beyond the cores, so that long runs of some jobs cannot hold up the others. */
const SPARE_RUNS = 3

/** The most reference runs at once. */
export function maxReferenceRuns(cores: number): number {
  return cores + SPARE_RUNS + MAX_CONCURRENT_USERS - 1
}

/**
 * A user's first run always starts, and a job's first run if there is memory for it. Further runs need free cores, and
 * leave half of the memory to other jobs.
 */
export function mayRunReference(state: CoordinatorState, job: Job): boolean {
  const { cores = 1, memoryMiB = Infinity } = state.config
  const running = Array.from(state.referenceRuns, key => jobOf(state, key) ?? job)
  if (running.length >= maxReferenceRuns(cores)) return false
  if (!running.some(({ record }) => record.user === job.record.user)) return true
  // a run that waits for a GPU would only hold its place
  if (usesGpu(job) && running.some(usesGpu)) return false
  const all = [...running, job]
  const neededMiB = all.reduce((sum, { needs }) => sum + needs.minMemoryMiB, 0)
  if (!running.includes(job)) return running.length < cores + SPARE_RUNS && neededMiB <= memoryMiB
  return all.reduce((sum, { needs }) => sum + Math.max(1, needs.minCores), 0) <= cores && 2 * neededMiB <= memoryMiB
}

function usesGpu({ needs }: Job): boolean {
  return needs.gpus.length > 0 || needs.gpuCount > 0
}

export function mayCheckResult(state: CoordinatorState, job: Job): boolean {
  const isParallel = checksInParallel(job)
  // counted apart, or long sampled checks would starve the comparisons of other jobs
  const similar = [...state.resultChecks].filter(key => checksInParallel(jobOf(state, key) ?? job) === isParallel)
  if (!isParallel) return hasSlot(state, job, similar, RESULT_CHECKS)
  const { cores = 1, memoryMiB = Infinity } = state.config
  const { spec } = job.record
  const { manifest } = withCheckerRequirements(spec.app)
  const byCores = cores / Math.max(1, manifest.device_requirements.min_cpu ?? 1)
  const byMemory = memoryMiB / resultCheckerLimits(manifest, appLimits(spec)).memoryMiB
  return hasSlot(state, job, similar, Math.max(1, Math.floor(Math.min(byCores, byMemory))))
}

/** True if the job's checks bypass the queue in which a user's runs on the coordinator take turns. */
export function checksInParallel(job: Job): boolean {
  return hasSampledChecker(job) && checkerGpusOf(job) === 0
}

function jobOf({ jobs }: CoordinatorState, key: string): Job | undefined {
  return jobs.get(parseAttempt(key).jobId)
}

function hasSlot(state: CoordinatorState, { record }: Job, busy: Iterable<string>, limit: number): boolean {
  const users = Array.from(busy, key => jobOf(state, key)?.record.user)
  return users.length < limit * MAX_CONCURRENT_USERS && users.filter(user => user === record.user).length < limit
}

/**
 * True when this coordinator can run the job's app itself, and so decide any dispute.
 * @param numericClass of the results in doubt, when there are any
 */
export function canRunReference(state: CoordinatorState, job: Job, numericClass?: string): boolean {
  return (
    hasPlatform(state, job) &&
    hasGpus(state, job, job.needs.gpus.length > 0 ? job.needs.gpus : job.needs.gpuCount) &&
    job.live.isTooLargeHere !== true &&
    (numericClass === undefined || numericClass === coordinatorClass(state, job))
  )
}

/** True when this coordinator can run the app's own result checker, which may need less than the app. */
export function canRunChecker(state: CoordinatorState, job: Job): boolean {
  return hasPlatform(state, job) && hasGpus(state, job, checkerGpusOf(job))
}

function checkerGpusOf({ record }: Job): GpuRequest {
  const wanted = gpuRequestOf(withCheckerRequirements(record.spec.app).manifest) ?? 0
  return typeof wanted === 'number' || wanted.length > 0 ? wanted : 0
}

function hasPlatform(state: CoordinatorState, job: Job): boolean {
  return (
    state.config.platforms.includes(job.needs.platform) &&
    (job.needs.platform !== 'host' || hasTools(state, job)) &&
    (job.needs.platform !== 'docker' || hasContainers(state, job))
  )
}

/** Without the GPUs, every reference run would fail its chunk, so one wrong result would end the job. */
function hasGpus({ config: { gpus = [], containers } }: CoordinatorState, { needs }: Job, wanted: GpuRequest): boolean {
  if (wanted === 0) return true
  const obstacle = needs.platform === 'docker' ? containers?.gpus?.obstacle : undefined
  return obstacle === undefined && pickGpus(gpus.filter(isLendable), wanted) !== undefined
}

/** Like `hasGpus`, for network access and the app's container runtime. */
function hasContainers({ config: { containers } }: CoordinatorState, { needs: { network, runtime } }: Job): boolean {
  const hasRuntime = runtime === '' || containers?.runtimes.includes(runtime) === true
  return hasRuntime && (network === 'none' || containers?.egress === true)
}

/** Whether this machine has the programs that the job's app calls. */
function hasTools({ tools }: CoordinatorState, { needs }: Job): boolean {
  return tools !== undefined && missingTools(needs, tools, '') === undefined
}

/**
 * True if the coordinator runs the job's chunks, alongside any trusted workers, because untrusted ones may not see
 * them or cannot be verified.
 */
export function runsHere(state: CoordinatorState, job: Job): boolean {
  const {
    app,
    config: { trust }
  } = job.record.spec
  if (trust === 'local') return true
  if (isVerifiable(job)) return allWorkersDiffer(state, job) && canRunReference(state, job)
  if (!canRunReference(state, job)) return false
  // replicas would never agree, even on trusted workers
  if (provedNondeterministic(job) && (fixedReplicas(job) ?? 1) > 1) return true
  // host apps and private jobs have trusted workers to run them
  return app.manifest.platform !== 'host' && trust !== 'private'
}
