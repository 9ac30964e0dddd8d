import { peerAccount } from '../../ledger/accounts.ts'
import {
  acknowledge,
  carriedOver,
  issueReceipt,
  newPayerChannel,
  owe,
  type PayerChannel
} from '../../ledger/payment-channel.ts'
import {
  openReceipt,
  readAcknowledgedReceipt,
  receiptToWire,
  type SignedReceipt
} from '../../ledger/payment-receipt.ts'
import { NightshiftError } from '../../model/errors.ts'
import type { Store } from '../../model/services.ts'
import type { ReceiptAck } from '../../protocol/control.ts'
import type { CoordinatorState, WorkerView } from '../state.ts'
import { ACKED_RECEIPTS, CHANNELS, type StoredReceipt, UNACKED_RECEIPTS, UNKNOWN_RECEIPTS } from '../tables.ts'
import type { Turn } from '../turn.ts'
import { chargeChannelQuota } from './channel-quota.ts'

const RESEND_INTERVAL_MS = 10_000

export function channelOf(state: CoordinatorState, worker: string): PayerChannel {
  return state.channels.get(worker) ?? newPayerChannel(state.self, worker)
}

/** True if a worker holds a receipt that the ledger lacks. Leases and receipts stop until this is resolved. */
export function ledgerIsBehind(state: CoordinatorState): boolean {
  return state.ahead.size > 0
}

/** Issues receipts to workers that were paid or sent an acknowledgement this turn, in the batch that posts the pay. */
export function issueReceipts(turn: Turn): void {
  const { state } = turn
  for (const [worker, holds] of turn.posted) saveChannel(turn, owe(channelOf(state, worker), holds))
  turn.posted.clear()
  if (ledgerIsBehind(state)) return
  for (const worker of turn.receiptsDue) issueAll(turn, worker)
  turn.receiptsDue.clear()
}

function issueAll(turn: Turn, worker: string): void {
  for (;;) {
    const { channel, issued } = issueReceipt(channelOf(turn.state, worker), turn.state.ledger.head, turn.state.signer)
    if (issued === undefined) return
    saveChannel(turn, channel)
    turn.write(UNACKED_RECEIPTS.put([worker, issued.receipt.seq], toStored(issued)))
    // Before its handshake, a worker may hold a newer receipt than a restored ledger knows. Conflicting receipts would
    // make it ban this coordinator.
    if (turn.state.workers.get(worker)?.handshakeAt === undefined) continue
    turn.send(worker, { receipt: receiptToWire(issued) })
    noteSent(turn, worker)
  }
}

/** Handles a receipt acknowledgement. An invalid one is logged and ignored. */
export function onReceiptAck(turn: Turn, worker: string, wire: ReceiptAck): void {
  const before = channelOf(turn.state, worker)
  const ack = { seq: wire.seq, hash: wire.hash.toHex(), signature: wire.signature.toHex() }
  try {
    const channel = acknowledge(before, ack, turn.state.signer)
    if (channel === before || channel.acked === undefined) return
    for (const receipt of before.unacked)
      if (receipt.receipt.seq <= ack.seq) turn.write(UNACKED_RECEIPTS.delete([worker, receipt.receipt.seq]))
    turn.write(ACKED_RECEIPTS.put(worker, { ...toStored(channel.acked.receipt), countersignature: ack.signature }))
    saveChannel(turn, channel)
    turn.receiptsDue.add(worker)
  } catch (error) {
    if (!(error instanceof NightshiftError)) throw error
    turn.warn(error.message, { worker })
  }
}

/**
 * Resends unacknowledged receipts byte for byte. A worker that lost its data first gets the last one it countersigned.
 * @param has highest sequence number the worker reports
 */
export function resendReceipts(turn: Turn, worker: string, has: number): void {
  const { acked, unacked } = channelOf(turn.state, worker)
  if (acked !== undefined && has < acked.receipt.receipt.seq)
    turn.send(worker, { receipt: receiptToWire(acked.receipt, acked.signature) })
  for (const receipt of unacked) turn.send(worker, { receipt: receiptToWire(receipt) })
  noteSent(turn, worker)
}

export function resendOverdueReceipts(turn: Turn, worker: WorkerView): void {
  // they could conflict with the lost ledger's receipts, and the worker would ban this coordinator
  if (turn.state.ahead.has(worker.peer)) return
  const { unacked, acked } = channelOf(turn.state, worker.peer)
  if (unacked.length > 0 && turn.now - (worker.receiptsSentAt ?? 0) >= RESEND_INTERVAL_MS)
    resendReceipts(turn, worker.peer, acked?.receipt.receipt.seq ?? 0)
}

function noteSent(turn: Turn, peer: string): void {
  const worker = turn.state.workers.get(peer)
  if (worker !== undefined) worker.receiptsSentAt = turn.now
}

export function saveChannel(turn: Turn, channel: PayerChannel): void {
  chargeChannelQuota(turn, channel)
  turn.state.channels.set(channel.payee, channel)
  turn.receiptsDue.add(channel.payee)
  const { seq, cumulative, hash, owed } = channel
  turn.write(
    CHANNELS.put(channel.payee, {
      seq,
      cumulative,
      hash,
      owed: owed.map(({ holdId, amount }) => [holdId, amount.toString()])
    })
  )
}

/** Resets the channel to this receipt, discarding conflicting ones. */
export function resetChannel(turn: Turn, worker: string, adopted: SignedReceipt, owed: PayerChannel['owed']): void {
  const before = channelOf(turn.state, worker)
  for (const receipt of before.unacked) turn.write(UNACKED_RECEIPTS.delete([worker, receipt.receipt.seq]))
  turn.write(ACKED_RECEIPTS.delete(worker))
  // the receipt and `owed` already include this turn's postings
  turn.posted.delete(worker)
  const { seq, cumulative } = adopted.receipt
  saveChannel(turn, { ...newPayerChannel(turn.state.self, worker), seq, cumulative, hash: adopted.hash, owed })
}

function toStored({ body, signature }: SignedReceipt): StoredReceipt {
  return { body, signature }
}

/**
 * Loads all channels. Posted amounts that no receipt covers become owed.
 * @throws NS_E_DATA_CORRUPT if the channels contradict the ledger
 */
export async function loadChannels(store: Store, state: CoordinatorState): Promise<void> {
  const unacked = new Map<string, SignedReceipt[]>()
  for await (const stored of UNACKED_RECEIPTS.values(store)) {
    const receipt = openReceipt(stored.body, stored.signature, state.signer)
    const { payee } = receipt.receipt
    unacked.set(payee, [...(unacked.get(payee) ?? []), receipt])
  }
  const acked = new Map<string, PayerChannel['acked']>()
  for await (const [worker, { body, signature, countersignature = '' }] of ACKED_RECEIPTS.entries(store))
    acked.set(worker, { receipt: readAcknowledgedReceipt(body, signature), signature: countersignature })
  for await (const [worker, { seq, cumulative, hash, owed }] of CHANNELS.entries(store)) {
    const last = acked.get(worker)
    state.channels.set(worker, {
      payer: state.self,
      payee: worker,
      seq,
      cumulative,
      hash,
      ...(last === undefined ? {} : { acked: last }),
      unacked: unacked.get(worker) ?? [],
      owed: owed.map(([holdId, amount]) => ({ holdId, amount: BigInt(amount) }))
    })
  }
  for await (const [worker, stored] of UNKNOWN_RECEIPTS.entries(store))
    state.ahead.set(worker, openReceipt(stored.body, stored.signature, state.signer))
  const paid = [...state.ledger.accounts()]
    .filter(({ id }) => id.startsWith(PEER))
    .map(({ id }) => id.slice(PEER.length))
  for (const worker of new Set([...paid, ...state.channels.keys()])) carryOver(state, worker)
}

const PEER = peerAccount('')

function carryOver(state: CoordinatorState, worker: string): void {
  const channel = channelOf(state, worker)
  const missing = postedTo(state, worker) - promised(channel)
  if (missing < 0n) {
    throw new NightshiftError(
      'NS_E_DATA_CORRUPT',
      `the receipts to ${worker} are for ${promised(channel)} units, ` +
        `the ledger has ${postedTo(state, worker)} posted to it`,
      { remedy: 'see "nightshift ledger verify", then "nightshift ledger repair"' }
    )
  }
  if (missing > 0n) state.channels.set(worker, owe(channel, [carriedOver(state.self, worker, channel.seq, missing)]))
}

/** Total units ever paid to a worker. */
export function postedTo(state: CoordinatorState, worker: string): bigint {
  return state.ledger.account(peerAccount(worker)).creditsPosted
}

/** Total units in a channel's issued and pending receipts. */
export function promised(channel: PayerChannel): bigint {
  return channel.owed.reduce((sum, hold) => sum + hold.amount, channel.cumulative)
}
