import { type Static, Type } from '@sinclair/typebox'
import { Value } from '@sinclair/typebox/value'
import { Buffer } from '#buffer'
import { sha256Hex } from '#crypto'
import { NightshiftError } from '../model/errors.ts'
import { closed, Count, PeerId, Sha256 } from '../model/files.ts'
import type { Signer } from '../model/services.ts'
import type { Incarnation as WireIncarnation, Receipt as WireReceipt } from '../protocol/control.ts'
import { format1PaymentText } from '../protocol/format-1-signatures.ts'
import { canonicalText, documentHash, isSignedBy, signDocument } from '../protocol/signed-document.ts'
import type { Incarnation } from './incarnation.ts'

/** Maximum holds per receipt. */
export const MAX_COVERS = 2048
const MAX_RECEIPT_CHARS = 96 * 1024
/**
 * Maximum keys, objects and arrays; a receipt has 13. Thousands would cost far more to parse than is accounted for.
 */
const MAX_JSON_TOKENS = 32
/** Matches arrays of anything but hold IDs. Numbers like 689e280 are ten times slower to parse. */
const NON_HOLD_ARRAY = /\[(?!(?:"[0-9a-f]{32}",?)*\])/
export const NO_RECEIPT_HASH = '0'.repeat(64)

const ReceiptSchema = Type.Object(
  {
    payer: PeerId,
    payee: PeerId,
    channel: Sha256,
    seq: Type.Integer({ minimum: 1, maximum: Number.MAX_SAFE_INTEGER }),
    cumulative: Type.String({ pattern: '^(0|[1-9][0-9]{0,29})$' }),
    prevHash: Sha256,
    covers: Type.Array(Type.String({ pattern: '^[0-9a-f]{32}$' }), { maxItems: MAX_COVERS }),
    ledger: Type.Object({ seq: Count, hash: Sha256 }, closed)
  },
  closed
)

/**
 * What a payer owes a payee in all. `cumulative` is in units and includes every
 * earlier receipt; `covers` are the holds that this one adds; `ledger` is the
 * head of the payer's journal once they were posted.
 */
export interface Receipt extends Readonly<Omit<Static<typeof ReceiptSchema>, 'cumulative' | 'covers'>> {
  readonly cumulative: bigint
  readonly covers: readonly string[]
}

export interface SignedReceipt {
  readonly receipt: Receipt
  /** its canonical text, which the payer signed */
  readonly body: string
  /** hex */
  readonly signature: string
  /** hex SHA-256 of what is signed */
  readonly hash: string
}

/** The one channel from a payer to a payee, hex. */
export function channelId(payer: string, payee: string): string {
  return sha256Hex(`nightshift/channel/1\0${payer}\0${payee}`)
}

export function signReceipt(receipt: Receipt, signer: Signer): SignedReceipt {
  const body = textOf(receipt)
  return { receipt, body, signature: signDocument('payment', body, signer), hash: documentHash('payment', body) }
}

/**
 * Reads a receipt and checks its form and its payer's signature.
 * @throws NS_E_RECEIPT saying what is wrong with it
 */
export function openReceipt(body: string, signature: string, signer: Pick<Signer, 'verify'>): SignedReceipt {
  const receipt = parseReceipt(body)
  if (!isSignedBy(receipt.payer, 'payment', body, signature, signer))
    throw invalid(`its signature is not one of ${receipt.payer}`)
  return { receipt, body, signature, hash: documentHash('payment', body) }
}

/**
 * Reads a stored receipt that its payee has verified, and that is not sent again. A start reads one for each key that
 * was ever paid, so verifying them would slow it year by year.
 */
export function readAcknowledgedReceipt(body: string, signature: string): SignedReceipt {
  const value = JSON.parse(body) as Static<typeof ReceiptSchema>
  const receipt = { ...value, cumulative: BigInt(value.cumulative) }
  return { receipt, body, signature, hash: documentHash('payment', body) }
}

function parseReceipt(body: string): Receipt {
  if (body.length > MAX_RECEIPT_CHARS)
    throw invalid(`it has ${body.length} characters, ${MAX_RECEIPT_CHARS} are allowed`)
  if (body.split(/[:[{]/, MAX_JSON_TOKENS + 1).length > MAX_JSON_TOKENS) throw invalid('it has too many parts')
  if (NON_HOLD_ARRAY.test(body)) throw invalid('it lists something else than holds')
  let value: unknown
  try {
    value = JSON.parse(body)
  } catch {
    throw invalid('it is not JSON')
  }
  if (!Value.Check(ReceiptSchema, value)) {
    const error = Value.Errors(ReceiptSchema, value).First()
    throw invalid(`${error?.path ?? ''} ${error?.message ?? 'is malformed'}`)
  }
  // fifty times faster than `uniqueItems`
  if (new Set(value.covers).size < value.covers.length) throw invalid('it covers a hold twice')
  const receipt: Receipt = { ...value, cumulative: BigInt(value.cumulative) }
  if (textOf(receipt) !== body && format1PaymentText(value) !== body) throw invalid('its text is not the canonical one')
  return receipt
}

function textOf(receipt: Receipt): string {
  return canonicalText({ ...receipt, cumulative: receipt.cumulative.toString() })
}

function invalid(why: string): NightshiftError {
  return new NightshiftError('NS_E_RECEIPT', `invalid receipt: ${why}`)
}

/** The payee's countersignature, in hex: it has this receipt on disk and agrees with it. */
export function signAck(hash: string, signer: Signer): string {
  return signDocument('payment-ack', hash, signer)
}

export function ackIsValid(payee: string, hash: string, signature: string, signer: Pick<Signer, 'verify'>): boolean {
  return isSignedBy(payee, 'payment-ack', hash, signature, signer)
}

/** Two receipts of one payer that cannot both be honest. Anyone can check them, without asking either peer. */
export interface EquivocationProof {
  readonly payer: string
  readonly first: { readonly body: string; readonly signature: string }
  readonly second: { readonly body: string; readonly signature: string }
}

/**
 * True when two receipts of one channel contradict each other: they have the same
 * number, or the later one does not continue the earlier one.
 */
export function contradict(a: SignedReceipt, b: SignedReceipt): boolean {
  // do not compare `channel`: the payer controls it
  if (a.receipt.payer !== b.receipt.payer || a.receipt.payee !== b.receipt.payee || a.hash === b.hash) return false
  if (a.receipt.seq === b.receipt.seq) return true
  const [earlier, later] = a.receipt.seq < b.receipt.seq ? [a, b] : [b, a]
  if (later.receipt.cumulative < earlier.receipt.cumulative) return true
  return later.receipt.seq === earlier.receipt.seq + 1 && later.receipt.prevHash !== earlier.hash
}

export function proofOf(first: SignedReceipt, second: SignedReceipt): EquivocationProof {
  const plain = ({ body, signature }: SignedReceipt) => ({ body, signature })
  return { payer: first.receipt.payer, first: plain(first), second: plain(second) }
}

/** @param countersignature hex; returns the payee's own signature to it */
export function receiptToWire(
  { body, signature }: Pick<SignedReceipt, 'body' | 'signature'>,
  countersignature = ''
): WireReceipt {
  return {
    body: new Uint8Array(Buffer.from(body, 'utf8')),
    signature: Uint8Array.fromHex(signature),
    countersignature: Uint8Array.fromHex(countersignature)
  }
}

/** @throws NS_E_RECEIPT for a receipt that is malformed or not signed by its payer */
export function receiptFromWire(wire: WireReceipt, signer: Pick<Signer, 'verify'>): SignedReceipt {
  return openReceipt(Buffer.from(wire.body).toString('utf8'), wire.signature.toHex(), signer)
}

export function incarnationToWire({ incarnation, bootId, signature }: Incarnation): WireIncarnation {
  return { incarnation, bootId: Uint8Array.fromHex(bootId), signature: Uint8Array.fromHex(signature) }
}

export function incarnationFromWire({ incarnation, bootId, signature }: WireIncarnation): Incarnation {
  return { incarnation, bootId: bootId.toHex(), signature: signature.toHex() }
}
