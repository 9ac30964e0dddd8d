import {
  type CoordinatorReputation,
  newCoordinatorReputation
} from '../../verification/rules/coordinator-reputation.ts'
import { coordinatorPolicy } from '../../worker/coordinator-policy.ts'
import type { Incarnation } from '../ledger/incarnation.ts'
import { newPayeeChannel, type PayeeChannel } from '../ledger/payment-channel.ts'
import type { EquivocationProof } from '../ledger/payment-receipt.ts'

/** The part of a worker's state that its accounts with coordinators are read from. */
export interface WorkerAccounts {
  readonly self: string
  readonly config: { readonly own?: ReadonlySet<string>; readonly creditLimit: bigint }
  readonly coordinators: ReadonlyMap<string, { readonly network?: string }>
  readonly records: ReadonlyMap<string, CoordinatorRecord>
  readonly earnings: ReadonlyMap<string, Earnings>
}

/** What a worker remembers of a coordinator, connected or not. */
export interface CoordinatorRecord extends StoredRecord {
  readonly channel: PayeeChannel
  /** the worker takes only receipts from it until then; not kept over a restart */
  readonly rejectedUntilMs: number
}

export interface StoredRecord {
  /** the start of the coordinator that this worker last agreed with */
  readonly agreedStart?: Incarnation
  /** price of results that it saw and then recalled, or never decided or paid, units */
  readonly unpaidLoss: bigint
  /** when the last of that came about, milliseconds */
  readonly lostAt?: number
  /** the members in whose jobs most of that was lost since the last day without a loss; units as text */
  readonly lostBy?: readonly (readonly [member: string, units: string])[]
  /** for accepted results that it counts in sums, until a receipt has them; units */
  readonly owedInSum: bigint
  /** how it treated this worker */
  readonly reputation: CoordinatorReputation
  /** it signed receipts that contradict each other: the worker does nothing more for it */
  readonly proof?: EquivocationProof
}

export function recordOf(state: WorkerAccounts, coordinator: string): CoordinatorRecord {
  return state.records.get(coordinator) ?? newRecord(coordinator, state.self)
}

/** What the receipts of a coordinator are for, as far as it has accepted work for that, units. */
export function paidBy(state: WorkerAccounts, coordinator: string): bigint {
  const { cumulative } = recordOf(state, coordinator).channel
  const { amount = 0n } = state.earnings.get(coordinator) ?? {}
  return cumulative < amount ? cumulative : amount
}

/** Whom machine time is charged to: a coordinator, or for strangers the host that they are on. */
export function chargedFor({ coordinators }: Pick<WorkerAccounts, 'coordinators'>, coordinator: string): string {
  return coordinators.get(coordinator)?.network ?? coordinator
}

export function newRecord(coordinator: string, self: string): CoordinatorRecord {
  return {
    channel: newPayeeChannel(coordinator, self),
    unpaidLoss: 0n,
    owedInSum: 0n,
    reputation: newCoordinatorReputation(),
    rejectedUntilMs: 0
  }
}

/**
 * True until a coordinator has paid its first credit back, and again once it had too much for nothing. Those of this
 * machine's owner never are.
 */
export function isNew(state: WorkerAccounts, coordinator: string): boolean {
  const { unpaidLoss } = recordOf(state, coordinator)
  return (
    coordinatorPolicy(state, coordinator).limitsCredit &&
    paidBy(state, coordinator) - 2n * unpaidLoss < state.config.creditLimit
  )
}

/** What came of the work for one coordinator, or of one day. */
export interface Earnings {
  /** price of the accepted results, units */
  readonly amount: bigint
  readonly accepted: number
  readonly rejected: number
  /** how long the tasks of the accepted ones took, milliseconds */
  readonly ranMs: number
}
