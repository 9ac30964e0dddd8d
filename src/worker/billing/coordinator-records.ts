import { withBigints } from '../../kernel/collection.ts'
import { stored } from '../../kernel/stored.ts'
import { BASE_CREDIT, coversOf } from '../../ledger/payment-channel.ts'
import { openReceipt } from '../../ledger/payment-receipt.ts'
import type { Signer, Store } from '../../model/services.ts'
import type { Work } from '../../verification/commitment.ts'
import type { WorkerState, WorkerTurn } from '../state.ts'
import { type CoordinatorRecord, type Earnings, newRecord, paidBy, recordOf, type StoredRecord } from './accounts.ts'

const RECORDS = stored('coordinator').collection<StoredRecord>(withBigints('unpaidLoss', 'owedInSum'))
/** by coordinator */
export const EARNINGS = stored('earnings').collection<Earnings>(withBigints('amount'))
/** the latest receipts, by coordinator and number */
const RECEIPTS = stored('receipt').collection<{
  readonly body: string
  readonly signature: string
  readonly countersignature?: never
}>()
/** the results that each of these receipts pays for, by the same keys */
export const PAID_WORK = stored('paid-work').collection<readonly PaidWork[]>()

export type PaidWork = Work & {
  readonly jobId: string
  readonly chunk: number
  readonly epoch: number
  readonly resultHash: string
  readonly price: string
}

const HOUR_MS = 3_600_000

/**
 * Hours of work paid for, at 1 BYC each. Capped by run time: a coordinator mints its own funds, and can pay 1 BYC in
 * seconds for tasks that claim all cores.
 */
function hoursPaidBy(state: WorkerState, coordinator: string): number {
  const ranMs = state.earnings.get(coordinator)?.ranMs ?? 0
  return Math.min(Number(paidBy(state, coordinator)) / Number(BASE_CREDIT), ranMs / HOUR_MS)
}

/** True once a coordinator has paid for an hour of work. Such keys are necessarily few, whatever the credit limit. */
export function hasPaid(state: WorkerState, coordinator: string): boolean {
  return hoursPaidBy(state, coordinator) >= 1
}

/** Changes the record of a coordinator. New receipts are stored, and those that the channel dropped are deleted. */
export function saveRecord(turn: WorkerTurn, coordinator: string, change: Partial<CoordinatorRecord>): void {
  const before = recordOf(turn.state, coordinator)
  const after = { ...before, ...change }
  turn.state.records.set(coordinator, after)
  const { channel, rejectedUntilMs: _, ...fields } = after
  // skip the write for a mere receipt: peers can flood those, and a stored proof can be hundreds of times larger
  if (Object.keys(change).join() !== 'channel') turn.write(RECORDS.put(coordinator, fields))
  for (const dropped of before.channel.kept) {
    if (channel.kept.includes(dropped)) continue
    turn.write(...forgetReceipt(coordinator, dropped.receipt.seq))
  }
  for (const added of channel.kept) {
    if (before.channel.kept.includes(added)) continue
    const { body, signature, receipt } = added
    turn.write(RECEIPTS.put([coordinator, receipt.seq], { body, signature }))
  }
}

/** Maximum remembered coordinators with receipts for unknown work. */
const MAX_UNEXPLAINED = 16
/** Characters of an equivocation proof that count as one result. */
const PROOF_CHARS = 128
/** Maximum proof size, in results: proofs are rewritten with every change of the record. */
const MAX_PROOF_WEIGHT = 32

/**
 * Evicts excess offline coordinators whose receipts cover more results than they accepted. Either this worker lost its
 * data, or the receipts are fabricated to exhaust memory. A pending result is no exemption: it may have taken a
 * millisecond.
 */
export function evictUnexplained(turn: WorkerTurn): void {
  evictCoordinators(turn, MAX_UNEXPLAINED, (peer, { channel, proof }) => {
    const inProof =
      proof === undefined ? 0 : Math.floor((proof.first.body.length + proof.second.body.length) / PROOF_CHARS)
    // a verdict may have been lost
    const explained = 2 * (turn.state.earnings.get(peer)?.accepted ?? 0)
    const isFabricated = !hasPaid(turn.state, peer) && coversOf(channel.kept) + inProof > explained
    return Number(inProof > MAX_PROOF_WEIGHT || isFabricated)
  })
}

/**
 * Evicts offline coordinators beyond a capacity: lowest pay per slot first, then oldest. One that has paid for an hour
 * loses only its proof; otherwise it could flush the evidence of its debt with Sybil keys.
 * @param max total slots
 * @param placesOf slots a record occupies; 0 exempts it
 */
export function evictCoordinators(
  turn: WorkerTurn,
  max: number,
  placesOf: (peer: string, record: CoordinatorRecord) => number
): void {
  const { records, coordinators } = turn.state
  const offline = [...records].flatMap(([peer, record]) => {
    const places = coordinators.has(peer) ? 0 : placesOf(peer, record)
    return places === 0 ? [] : { peer, record, places, paid: hoursPaidBy(turn.state, peer) / places }
  })
  let taken = 0
  for (const { peer, record, places } of offline.reverse().sort((a, b) => b.paid - a.paid)) {
    taken += places
    if (taken <= max) continue
    if (hasPaid(turn.state, peer)) {
      saveRecord(turn, peer, { proof: undefined })
      continue
    }
    records.delete(peer)
    turn.state.earnings.delete(peer)
    turn.write(RECORDS.delete(peer), EARNINGS.delete(peer))
    for (const { receipt } of record.channel.kept) turn.write(...forgetReceipt(peer, receipt.seq))
  }
}

function forgetReceipt(coordinator: string, seq: number) {
  const key = [coordinator, seq]
  return [RECEIPTS.delete(key), PAID_WORK.delete(key)]
}

/** Reads all records back. Throws NS_E_RECEIPT for a damaged receipt. */
export async function loadRecords(
  self: string,
  signer: Pick<Signer, 'verify'>,
  store: Pick<Store, 'range'>
): Promise<Map<string, CoordinatorRecord>> {
  const records = new Map<string, CoordinatorRecord>()
  for await (const [coordinator, fields] of RECORDS.entries(store))
    records.set(coordinator, { ...newRecord(coordinator, self), ...fields })
  for await (const { body, signature } of RECEIPTS.values(store)) {
    const signed = openReceipt(body, signature, signer)
    const { payer, seq, cumulative } = signed.receipt
    const record = records.get(payer) ?? newRecord(payer, self)
    const channel = { ...record.channel, seq, cumulative, hash: signed.hash, kept: [...record.channel.kept, signed] }
    records.set(payer, { ...record, channel })
  }
  return records
}
