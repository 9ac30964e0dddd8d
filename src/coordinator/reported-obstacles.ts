import { mismatches } from '../market/pricing.ts'
import { OWNER_CODES, type Reason, type ReasonCode } from '../model/reasons.ts'
import type { Job } from './job-state.ts'
import { obstacles } from './scheduling/placement.ts'
import type { CoordinatorState, WorkerView } from './state.ts'

/** Obstacles that end without a change to the job or to the worker's setup. */
const TRANSIENT: readonly ReasonCode[] = [
  ...OWNER_CODES.filter(code => code !== 'OWNER_DENIES'),
  'BUSY',
  'CIRCUIT_OPEN',
  'CREDIT_LIMIT',
  'DRAINING',
  'FREE_TIME_TOO_SHORT',
  'LEASES_EXPIRED',
  'NO_ANSWER',
  'OFFER_EXPIRED'
]

const SMALLER_OFFER: readonly ReasonCode[] = ['CORES_TOO_FEW', 'MEMORY_TOO_SMALL', 'GPU_MISSING']

/** Mismatches that a transient obstacle can cause, because the worker offers less meanwhile. */
const SIDE_EFFECTS: Partial<Record<ReasonCode, readonly ReasonCode[]>> = {
  MACHINE_IN_USE: SMALLER_OFFER,
  OTHER_LOAD: SMALLER_OFFER,
  DISK_QUOTA: ['DISK_TOO_SMALL']
}

/**
 * A worker's obstacles as users see them, lasting ones first. The scheduler stops at the first that it finds, which
 * would have them wait for a busy worker that can never run the job.
 */
export function reportedObstacles(
  state: CoordinatorState,
  job: Job,
  worker: WorkerView,
  now: number
): readonly Reason[] {
  const found = obstacles(state, job, worker, now)
  const [first] = found
  if (first === undefined || worker.offer === undefined || !found.every(isTransient)) return found
  const hidden = mismatches(job.needs, worker.offer)
  const mayPass = ({ code }: Reason): boolean => SIDE_EFFECTS[first.code]?.includes(code) === true
  return [...hidden.filter(why => !mayPass(why)), ...found, ...hidden.filter(mayPass)]
}

/** A stable sort. */
export function persistentFirst(reasons: readonly Reason[]): readonly Reason[] {
  return [...reasons.filter(why => !isTransient(why)), ...reasons.filter(isTransient)]
}

export function isTransient({ code }: Reason): boolean {
  return TRANSIENT.includes(code)
}
