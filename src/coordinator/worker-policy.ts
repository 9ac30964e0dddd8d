import type { CoordinatorState } from './state.ts'

/** What a coordinator expects of one worker in every job. The counterpart of worker/coordinator-policy.ts. */
interface WorkerPolicy {
  /** it caps what this coordinator may owe it */
  readonly limitsCredit: boolean
  /** the share of its offered disk that this coordinator may fill */
  readonly diskShare: number
  readonly runsHostApps: boolean
  /** declining a lease delays its next one */
  readonly backsOffOnDecline: boolean
}

const OWN: WorkerPolicy = { limitsCredit: false, diskShare: 1, runsHostApps: true, backsOffOnDecline: false }
const THIRD_PARTY: WorkerPolicy = { limitsCredit: true, diskShare: 0.5, runsHostApps: false, backsOffOnDecline: true }

export function workerPolicy({ ownMachines }: CoordinatorState, worker: string): WorkerPolicy {
  return ownMachines.has(worker) ? OWN : THIRD_PARTY
}
