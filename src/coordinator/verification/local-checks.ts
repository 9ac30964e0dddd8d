import type { Job } from '../job-state.ts'
import type { CoordinatorState } from '../state.ts'
import { missingTools } from '../../model/machine-tools.ts'
import { pickGpus } from '../../model/gpu-selection.ts'
import { isLendable } from '../../model/machine.ts'
import { parseAttempt } from '../../model/task.ts'
import { coordinatorClass, isVerifiable, provedNondeterministic } from './comparability.ts'
import { fixedReplicas } from './policy.ts'
import { allWorkersDiffer } from './restrictions.ts'

/** Concurrent reference runs and result checks per user. */
const [REFERENCE_RUNS, RESULT_CHECKS] = [1, 2]
/** Users served concurrently: one user's run may take a day and must not block others. */
const MAX_CONCURRENT_USERS = 4

/** Whether the coordinator may run one more chunk of this job now. */
export function mayRunReference(state: CoordinatorState, job: Job): boolean {
  return hasSlot(state, job, state.referenceRuns, REFERENCE_RUNS)
}

/** Whether one more result of this job may be checked now. */
export function mayCheckResult(state: CoordinatorState, job: Job): boolean {
  return hasSlot(state, job, state.resultChecks, RESULT_CHECKS)
}

function hasSlot({ jobs }: CoordinatorState, { record }: Job, busy: ReadonlySet<string>, limit: number): boolean {
  const isOwn = (key: string): boolean => jobs.get(parseAttempt(key).jobId)?.record.user === record.user
  return busy.size < limit * MAX_CONCURRENT_USERS && [...busy].filter(isOwn).length < limit
}

/**
 * True when this coordinator can run the job's app itself, and so decide any dispute.
 * @param numericClass of the results in doubt, when there are any
 */
export function canRunReference(state: CoordinatorState, job: Job, numericClass?: string): boolean {
  return (
    state.config.platforms.includes(job.needs.platform) &&
    (job.needs.platform !== 'host' || hasTools(state, job)) &&
    (job.needs.platform !== 'docker' || hasContainers(state, job)) &&
    hasGpus(state, job) &&
    job.live.isTooLargeHere !== true &&
    (numericClass === undefined || numericClass === coordinatorClass(state, job))
  )
}

/** Without the GPUs, every reference run would fail its chunk, so one wrong result would end the job. */
function hasGpus({ config: { gpus = [], containers } }: CoordinatorState, { needs }: Job): boolean {
  const wanted = needs.gpus.length > 0 ? needs.gpus : needs.gpuCount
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
