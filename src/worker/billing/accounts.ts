import { type CoordinatorReputation, newCoordinatorReputation } from '../../verification/coordinator-reputation.ts'
import { coordinatorPolicy } from '../coordinator-policy.ts'
import { shareKey, type Weighted } from '../owner/weights.ts'
import type { Incarnation } from '../../ledger/incarnation.ts'
import { newPayeeChannel, type PayeeChannel } from '../../ledger/payment-channel.ts'
import type { EquivocationProof } from '../../ledger/payment-receipt.ts'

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
  /** only receipts are accepted until then; not persisted */
  readonly rejectedUntilMs: number
}

export interface StoredRecord {
  /** the last accepted incarnation */
  readonly agreedStart?: Incarnation
  /** units of revealed results that it recalled, or never decided or paid */
  readonly unpaidLoss: bigint
  /** time of the latest loss, milliseconds */
  readonly lostAt?: number
  /** members with the largest losses since the last loss-free day; units as strings */
  readonly lostBy?: readonly (readonly [member: string, units: string])[]
  /** units for accepted results that it bills in aggregate, until a receipt covers them */
  readonly owedInSum: bigint
  /** how it treated this worker */
  readonly reputation: CoordinatorReputation
  /** proof of conflicting receipts; bans the coordinator */
  readonly proof?: EquivocationProof
}

export function recordOf(state: WorkerAccounts, coordinator: string): CoordinatorRecord {
  return state.records.get(coordinator) ?? newRecord(coordinator, state.self)
}

/** Units a coordinator has paid, capped at the value of the work it accepted. */
export function paidBy(state: WorkerAccounts, coordinator: string): bigint {
  const { cumulative } = recordOf(state, coordinator).channel
  const { amount = 0n } = state.earnings.get(coordinator) ?? {}
  return cumulative < amount ? cumulative : amount
}

/** Who is charged for machine time: the coordinator, or its host if it is untrusted. */
export function chargedFor({ coordinators }: Pick<WorkerAccounts, 'coordinators'>, coordinator: string): string {
  return coordinators.get(coordinator)?.network ?? coordinator
}

/** The `shareKey` of a coordinator's next task. */
export function shareKeyFor(state: Weighted & Pick<WorkerAccounts, 'coordinators'>, coordinator: string): string {
  return shareKey(state, { coordinator, charged: chargedFor(state, coordinator) })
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

/** True until a coordinator has paid the base credit, and again after large losses. Never true for the owner's. */
export function isNew(state: WorkerAccounts, coordinator: string): boolean {
  const { unpaidLoss } = recordOf(state, coordinator)
  return (
    coordinatorPolicy(state, coordinator).limitsCredit &&
    paidBy(state, coordinator) - 2n * unpaidLoss < state.config.creditLimit
  )
}

/** Earnings from one coordinator, or on one day. */
export interface Earnings {
  /** price of the accepted results, units */
  readonly amount: bigint
  readonly accepted: number
  readonly rejected: number
  /** how long the tasks of the accepted ones took, milliseconds */
  readonly ranMs: number
}
