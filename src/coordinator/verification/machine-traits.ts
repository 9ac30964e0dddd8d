import { architectureOf } from '../../model/machine.ts'
import type { Attempt } from '../attempt.ts'
import type { Job } from '../job-state.ts'
import type { CoordinatorState, WorkerView } from '../state.ts'
import { isVerifiable, machineClassOf } from './comparability.ts'
import { fixedReplicas } from './policy.ts'
import { determinismOf } from '../../model/job-comparison.ts'

/**
 * The number of CPUs that a container sees on every machine, if its results are compared. Programs such as x264 choose
 * their threads by that number, and their output depends on it.
 */
export function pinnedCpus({ config }: CoordinatorState, job: Job): number | undefined {
  const { trust } = job.record.spec.config
  const isOpenToOthers = config.ownOnly !== true && (trust === 'open' || trust === 'verified')
  const isCompared = isVerifiable(job) && (fixedReplicas(job) ?? (isOpenToOthers ? 2 : 1)) > 1
  return job.needs.platform === 'docker' && isCompared ? Math.max(1, Math.ceil(job.needs.minCores)) : undefined
}

/**
 * What an attempt records of its machine, to explain a differing result later.
 * @param worker undefined for a reference run
 */
export function machineTraits(
  state: CoordinatorState,
  job: Job,
  worker?: WorkerView
): Pick<Attempt, 'machineClass' | 'isUnpinned'> {
  const isContainer = job.needs.platform === 'docker'
  const { numericClass, containers } = state.config
  const machine = worker === undefined ? { numericClass, pinsCpus: containers?.pinsCpus } : worker.offer
  if (!isContainer && determinismOf(job.record.spec) !== 'class')
    // WebAssembly computes the same everywhere, except for the sign and payload of a NaN
    return job.needs.platform === 'host' ? {} : { machineClass: architectureOf(machine?.numericClass ?? '') }
  const isUnpinned = isContainer && (machine?.pinsCpus !== true || pinnedCpus(state, job) === undefined)
  return { machineClass: machineClassOf(job, machine?.numericClass), ...(isUnpinned ? { isUnpinned } : {}) }
}
