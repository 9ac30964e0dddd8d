import type { Attempt } from '../attempt.ts'
import type { Job } from '../job-state.ts'
import type { CoordinatorState } from '../state.ts'
import { MAX_UNITS } from '../../model/bytechip.ts'
import type { AttemptId } from '../../model/task.ts'
import { holdIdOf } from '../../ledger/accounts.ts'

/** How one worker's runs are billed in one job. */
export interface BillingPolicy {
  /** whether a lease reserves the job's funds, to be paid when its result is accepted */
  readonly usesEscrow: boolean
  /** how long the worker batches short results, milliseconds; it needs enough leases to stay busy meanwhile */
  readonly resultBatchMs: number
  /** records the policy on an attempt, see `billingOf` */
  readonly attemptFields: Pick<Attempt, 'own'>
  /** what a run at this price costs the submitter, units */
  cost(price: bigint): bigint
  /** the highest price the worker may ask, units */
  priceLimit(jobLimit: bigint): bigint
  holdId(attempt: AttemptId): string
}

const PAID: BillingPolicy = {
  usesEscrow: true,
  resultBatchMs: 0,
  attemptFields: {},
  cost: price => price,
  priceLimit: jobLimit => jobLimit,
  holdId: holdIdOf
}

/** Prices are recorded, but cost the submitter nothing. */
const FREE: BillingPolicy = {
  usesEscrow: false,
  resultBatchMs: 50,
  attemptFields: { own: true },
  cost: () => 0n,
  priceLimit: () => MAX_UNITS,
  holdId: () => ''
}

/** The owner's jobs are free on the owner's machines. Everything else is paid. */
export function billingPolicy(
  { ownMachines, config }: CoordinatorState,
  { record }: Job,
  worker: string
): BillingPolicy {
  return ownMachines.has(worker) && record.user === config.user ? FREE : PAID
}

/** True when some machine, connected or not, would run the job for free. */
export function hasFreeWorkers({ ownMachines, config }: CoordinatorState, { record }: Job): boolean {
  return ownMachines.size > 0 && record.user === config.user
}

/** The policy that a worker's attempt was leased under. */
export function billingOf({ own }: Attempt): BillingPolicy {
  return own === true ? FREE : PAID
}
