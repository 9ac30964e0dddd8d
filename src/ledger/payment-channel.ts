import { createSha256 } from '#crypto'
import { UNITS_PER_BYC } from '../model/bytechip.ts'
import { NightshiftError } from '../model/errors.ts'
import type { Signer } from '../model/services.ts'
import {
  ackIsValid,
  channelId,
  contradict,
  type EquivocationProof,
  MAX_COVERS,
  NO_RECEIPT_HASH,
  proofOf,
  type SignedReceipt,
  signReceipt
} from './payment-receipt.ts'

/** Window of unacknowledged receipts. */
export const MAX_UNACKED = 32

export interface PostedHold {
  readonly holdId: string
  readonly amount: bigint
}

interface Channel {
  readonly payer: string
  readonly payee: string
  /** of the last receipt */
  readonly seq: number
  readonly cumulative: bigint
  readonly hash: string
}

/**
 * The payer's side of a channel. `cumulative` is the sum of its receipts. Together
 * with `owed` it is everything that the ledger has posted to the payee.
 */
export interface PayerChannel extends Channel {
  /** the last receipt that the payee acknowledged, with its countersignature in hex */
  readonly acked?: { readonly receipt: SignedReceipt; readonly signature: string }
  /** oldest first; sent again after every reconnect */
  readonly unacked: readonly SignedReceipt[]
  /** posted, but not in a receipt yet */
  readonly owed: readonly PostedHold[]
}

export function newPayerChannel(payer: string, payee: string): PayerChannel {
  return { payer, payee, seq: 0, cumulative: 0n, hash: NO_RECEIPT_HASH, unacked: [], owed: [] }
}

export function owe(channel: PayerChannel, holds: readonly PostedHold[]): PayerChannel {
  return { ...channel, owed: [...channel.owed, ...holds] }
}

/** Placeholder for an amount whose holds were lost with the payer's ledger. */
export function carriedOver(payer: string, payee: string, seq: number, amount: bigint): PostedHold {
  const holdId = createSha256().update(`nightshift/carried/1\0${payer}\0${payee}\0${seq}`).digest('hex').slice(0, 32)
  return { holdId, amount }
}

/**
 * Issues the next receipt, for up to 2048 owed holds. None while nothing is owed or too many receipts wait for an
 * acknowledgement.
 */
export function issueReceipt(
  channel: PayerChannel,
  ledger: { readonly seq: number; readonly hash: string },
  signer: Signer
): { readonly channel: PayerChannel; readonly issued?: SignedReceipt } {
  if (channel.owed.length === 0 || channel.unacked.length >= MAX_UNACKED) return { channel }
  const covered = channel.owed.slice(0, MAX_COVERS)
  const cumulative = covered.reduce((sum, hold) => sum + hold.amount, channel.cumulative)
  const issued = signReceipt(
    {
      payer: channel.payer,
      payee: channel.payee,
      channel: channelId(channel.payer, channel.payee),
      seq: channel.seq + 1,
      cumulative,
      prevHash: channel.hash,
      covers: covered.map(hold => hold.holdId),
      ledger: { seq: ledger.seq, hash: ledger.hash }
    },
    signer
  )
  return {
    channel: {
      ...channel,
      seq: channel.seq + 1,
      cumulative,
      hash: issued.hash,
      unacked: [...channel.unacked, issued],
      owed: channel.owed.slice(MAX_COVERS)
    },
    issued
  }
}

/**
 * Applies the payee's countersignature. Acknowledgements are cumulative, so an older one is a no-op.
 * @throws NS_E_RECEIPT if it matches no receipt of this channel
 */
export function acknowledge(
  channel: PayerChannel,
  ack: { readonly seq: number; readonly hash: string; readonly signature: string },
  signer: Pick<Signer, 'verify'>
): PayerChannel {
  if (ack.seq <= (channel.acked?.receipt.receipt.seq ?? 0)) return channel
  const receipt = channel.unacked.find(candidate => candidate.receipt.seq === ack.seq)
  if (receipt === undefined) throw wrong(`receipt ${ack.seq} was never issued, the last one is ${channel.seq}`)
  if (receipt.hash !== ack.hash)
    throw wrong(`receipt ${ack.seq} has the hash ${receipt.hash.slice(0, 12)}, it names ${ack.hash.slice(0, 12)}`)
  if (!ackIsValid(channel.payee, ack.hash, ack.signature, signer)) throw wrong(`it is not signed by ${channel.payee}`)
  return {
    ...channel,
    acked: { receipt, signature: ack.signature },
    unacked: channel.unacked.filter(candidate => candidate.receipt.seq > ack.seq)
  }
}

function wrong(why: string): NightshiftError {
  return new NightshiftError('NS_E_RECEIPT', `an acknowledgement does not fit: ${why}`)
}

/** Recent receipts that a payee keeps to prove equivocation. */
const KEPT_RECEIPTS = 16

/** The payee's side of a channel. The highest receipt says how much it is owed in all. */
export interface PayeeChannel extends Channel {
  /** oldest first */
  readonly kept: readonly SignedReceipt[]
}

type ReceiptRefusal = 'NOT_OURS' | 'OLD' | 'GAP' | 'UNDERPAID' | 'WRONG_SUM'

export type ReceiptOutcome =
  /** must be stored and synced before the payee acknowledges it */
  | { readonly kind: 'accepted'; readonly channel: PayeeChannel; readonly amount: bigint }
  /** the payee has it already, and acknowledges it again */
  | { readonly kind: 'repeated' }
  | { readonly kind: 'equivocation'; readonly proof: EquivocationProof }
  | { readonly kind: 'refused'; readonly code: ReceiptRefusal; readonly text: string }

export function newPayeeChannel(payer: string, payee: string): PayeeChannel {
  return { payer, payee, seq: 0, cumulative: 0n, hash: NO_RECEIPT_HASH, kept: [] }
}

export function highest(channel: PayeeChannel): SignedReceipt | undefined {
  return channel.kept.at(-1)
}

/**
 * Applies a receipt whose signature was verified. `priceOf` returns an unpaid hold's agreed price, or undefined if
 * unknown (one side lost data). Unknown holds may raise the total, never lower it. A payer restored from backup may
 * cover a hold twice.
 */
export function takeReceipt(
  channel: PayeeChannel,
  signed: SignedReceipt,
  priceOf: (holdId: string) => bigint | undefined
): ReceiptOutcome {
  const { receipt } = signed
  if (receipt.payer !== channel.payer || receipt.payee !== channel.payee)
    return refused('NOT_OURS', `it is from ${receipt.payer} to ${receipt.payee}`)
  if (channel.kept.some(({ hash }) => hash === signed.hash)) return { kind: 'repeated' }
  const other = channel.kept.find(kept => contradict(kept, signed))
  if (other !== undefined) return { kind: 'equivocation', proof: proofOf(other, signed) }
  if (receipt.seq <= channel.seq) return refused('OLD', `it has number ${receipt.seq}, receipt ${channel.seq} is here`)
  if (receipt.seq > channel.seq + 1)
    return refused('GAP', `it has number ${receipt.seq}, receipt ${channel.seq + 1} comes next`)
  if (receipt.prevHash !== channel.hash) return refused('GAP', `it does not continue receipt ${channel.seq}`)
  const prices = receipt.covers.map(priceOf)
  const known = prices.reduce<bigint>((sum, price) => sum + (price ?? 0n), 0n)
  const amount = receipt.cumulative - channel.cumulative
  if (amount < known)
    return refused('UNDERPAID', `it adds ${amount} units, the holds it covers were agreed at ${known}`)
  if (amount > known && !prices.includes(undefined))
    return refused('WRONG_SUM', `it adds ${amount} units, the holds it covers were agreed at ${known}`)
  return { kind: 'accepted', amount, channel: advanced(channel, signed) }
}

/**
 * Restores the channel of a payee that lost its data, from a receipt with its own
 * countersignature. Undefined when the countersignature is not its own.
 */
export function restoreFromAck(
  channel: PayeeChannel,
  signed: SignedReceipt,
  ackSignature: string,
  signer: Pick<Signer, 'verify'>
): PayeeChannel | undefined {
  const { receipt } = signed
  if (
    receipt.payer !== channel.payer ||
    receipt.payee !== channel.payee ||
    receipt.seq <= channel.seq ||
    receipt.cumulative < channel.cumulative
  )
    return undefined
  if (
    channel.kept.some(kept => contradict(kept, signed)) ||
    !ackIsValid(channel.payee, signed.hash, ackSignature, signer)
  )
    return undefined
  return advanced(channel, signed)
}

/** Number of holds covered. An empty receipt counts as one, since it uses memory too. */
export function coversOf(receipts: readonly SignedReceipt[]): number {
  return receipts.reduce((sum, { receipt }) => sum + Math.max(1, receipt.covers.length), 0)
}

function advanced(channel: PayeeChannel, signed: SignedReceipt): PayeeChannel {
  const { seq, cumulative } = signed.receipt
  const kept = [...channel.kept, signed].slice(-KEPT_RECEIPTS)
  // sixteen full receipts take megabytes, multiplied by Sybil keys
  while (coversOf(kept) > MAX_COVERS) kept.shift()
  return { ...channel, seq, cumulative, hash: signed.hash, kept }
}

function refused(code: ReceiptRefusal, text: string): ReceiptOutcome {
  return { kind: 'refused', code, text }
}

/**
 * Credit for a new coordinator: one core-hour. Enough to keep a small machine busy between payments, and little to
 * lose.
 */
export const BASE_CREDIT = UNITS_PER_BYC

/**
 * Credit for a lab that the machine's owner has chosen: a day of each slot. A newcomer's result waits for several more
 * runs, and with tasks of an hour the base credit would keep the machine idle meanwhile.
 */
export function lenderCredit(slots: number): bigint {
  return 24n * BigInt(slots) * BASE_CREDIT
}

/** Caps the limit at this multiple of the base, so that an exit scam does not pay. */
const MAX_CREDIT_MULTIPLE = 50n

/**
 * The limit grows by half of what was paid. A defaulting coordinator has thus paid at least twice its losses plus debt
 * above the base (at least once with members, see `creditFor`).
 * @param lost units of results revealed and then recalled without a verdict; deducted so that recalls cannot evade
 * payment
 */
export function creditLimit(base: bigint, settled: bigint, lost: bigint): bigint {
  const limit = base + settled / 2n - lost
  const max = base * MAX_CREDIT_MULTIPLE
  if (limit <= 0n) return 0n
  return limit < max ? limit : max
}

/** From half of the limit on, the worker asks for payment. */
export function asksToSettle(exposure: bigint, limit: bigint): boolean {
  return exposure > 0n && exposure * 2n >= limit
}

/**
 * True if another chunk would exceed the limit. Prices are indivisible, so with nothing outstanding one chunk is
 * allowed at any price, unless losses exhausted the limit.
 */
export function exceedsCredit(outstanding: bigint, price: bigint, limit: bigint): boolean {
  if (limit === 0n) return true
  return outstanding > 0n && outstanding + price > limit
}

/** The worker disconnects at 125 % of the limit, but never over a single chunk. */
export function mustDisconnect(exposure: bigint, unpaid: number, limit: bigint): boolean {
  return unpaid > 1 && exposure * 4n >= limit * 5n
}

/** How long a worker rejects a coordinator that it disconnected for its debts. It still takes its receipts. */
export const REFUSE_MS = 600_000
