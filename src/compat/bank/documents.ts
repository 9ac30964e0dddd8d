// The signed documents that operators exchange as files. Anyone can verify them offline.
import { type Static, type TSchema, Type } from '@sinclair/typebox'
import { Value } from '@sinclair/typebox/value'
import { channelId } from '../../ledger/payment-receipt.ts'
import { NightshiftError } from '../../model/errors.ts'
import { closed, PeerId, Sha256 } from '../../model/files.ts'
import type { Signer } from '../../model/services.ts'
import { tryParseJson } from '../../util/json.ts'
import { hashOf, isSigned, sign, type Verifier } from './signatures.ts'

export const MAX_NETTED_CHANNELS = 32
/** An agreement must fit in a control frame beside a receipt. */
export const MAX_NETTING_CHARS = 48 * 1024

export const Signature = Type.String({ pattern: '^[0-9a-f]{128}$' })
const Units = Type.String({ pattern: '^(0|[1-9][0-9]{0,29})$' })
const Seq = Type.Integer({ minimum: 1, maximum: Number.MAX_SAFE_INTEGER })

/** A worker's irrevocable permission for one coordinator to net what others owe the worker. */
export const OwnershipSchema = Type.Object({ worker: PeerId, owner: PeerId, signature: Signature }, closed)
export type SignedOwnership = Static<typeof OwnershipSchema>

export function signOwnership(owner: string, signer: Signer): SignedOwnership {
  const fields = { worker: signer.self, owner }
  return { ...fields, signature: sign('belonging', JSON.stringify(fields), signer) }
}

export function isValidOwnership({ worker, owner, signature }: SignedOwnership, verifier: Verifier): boolean {
  return isSigned(worker, 'belonging', JSON.stringify({ worker, owner }), signature, verifier)
}

/** A bank's statement that it moved `amount` for a receipt, and `redeemed` in total for that channel. */
export const RedemptionSchema = Type.Object(
  {
    bank: PeerId,
    payer: PeerId,
    payee: PeerId,
    receipt: Sha256,
    seq: Seq,
    amount: Units,
    redeemed: Units,
    signature: Signature
  },
  closed
)
export type Redemption = Static<typeof RedemptionSchema>

const redemptionText = ({ bank, payer, payee, receipt, seq, amount, redeemed }: Omit<Redemption, 'signature'>) =>
  JSON.stringify({ bank, payer, payee, receipt, seq, amount, redeemed })

export function signRedemption(fields: Omit<Redemption, 'signature'>, signer: Signer): Redemption {
  return { ...fields, signature: sign('redemption', redemptionText(fields), signer) }
}

export function isValidRedemption(redemption: Redemption, verifier: Verifier): boolean {
  return isSigned(redemption.bank, 'redemption', redemptionText(redemption), redemption.signature, verifier)
}

/** The debt that an agreement cancels on one channel, in units. */
export interface NettedClaim {
  /** one of the two coordinators */
  readonly payer: string
  /** a worker of the other one */
  readonly payee: string
  readonly amount: bigint
  /** running total for this channel, including `amount` */
  readonly netted: bigint
  /** the payee's receipt, which covers `netted` */
  readonly receipt: { readonly seq: number; readonly hash: string; readonly cumulative: bigint }
}

/**
 * Two coordinators each cancel `amount` of what they owe the other's workers. Their agreements form a hash chain,
 * which includes the declined ones.
 */
export interface Netting {
  readonly proposer: string
  readonly accepter: string
  readonly seq: number
  readonly prevHash: string
  readonly amount: bigint
  readonly claims: readonly NettedClaim[]
}

const ClaimSchema = Type.Object({
  payer: PeerId,
  payee: PeerId,
  amount: Units,
  netted: Units,
  receipt: Type.Object({ seq: Seq, hash: Sha256, cumulative: Units })
})
const NettingSchema = Type.Object({
  proposer: PeerId,
  accepter: PeerId,
  seq: Seq,
  prevHash: Sha256,
  amount: Units,
  claims: Type.Array(ClaimSchema, { minItems: 2, maxItems: MAX_NETTED_CHANNELS })
})
const DocumentSchema = Type.Object(
  {
    body: Type.String(),
    signature: Signature,
    belongings: Type.Array(OwnershipSchema, { maxItems: MAX_NETTED_CHANNELS }),
    answer: Type.Optional(Type.Object({ accepted: Type.Boolean(), signature: Signature }, closed))
  },
  closed
)
export type NettingDocument = Static<typeof DocumentSchema>

export interface SignedNetting {
  readonly netting: Netting
  /** of what the proposer signed */
  readonly hash: string
  readonly document: NettingDocument
}

export function signNetting(netting: Netting, ownerships: readonly SignedOwnership[], signer: Signer): SignedNetting {
  const body = canonical(netting)
  return decodeNetting({ body, signature: sign('netting', body, signer), belongings: [...ownerships] })
}

const answerDomain = (accepted: boolean) => (accepted ? 'netting-accepted' : 'netting-declined')

export function signAnswer(signed: SignedNetting, accepted: boolean, signer: Signer): SignedNetting {
  const answer = { accepted, signature: sign(answerDomain(accepted), signed.hash, signer) }
  return { ...signed, document: { ...signed.document, answer } }
}

export const isAgreed = ({ document }: SignedNetting): boolean => document.answer?.accepted === true

export const counterparty = ({ netting }: SignedNetting, self: string): string =>
  netting.proposer === self ? netting.accepter : netting.proposer

export const claimOf = (signed: SignedNetting | undefined, payer: string, payee: string): NettedClaim | undefined =>
  signed?.netting.claims.find(claim => claim.payer === payer && claim.payee === payee)

export const encodeNetting = ({ document }: SignedNetting): string => JSON.stringify(document)

/**
 * Parses an untrusted document, and verifies its sums and all its signatures.
 * @throws NS_E_RECEIPT
 */
export function openNetting(text: string, verifier: Verifier): SignedNetting {
  if (text.length > MAX_NETTING_CHARS) throw invalid(`it is longer than ${MAX_NETTING_CHARS} characters`)
  const signed = decodeNetting(parse(DocumentSchema, text))
  const { body, signature, belongings, answer } = signed.document
  const { proposer, accepter, claims } = signed.netting
  if (!isSigned(proposer, 'netting', body, signature, verifier)) throw invalid(`it is not signed by ${proposer}`)
  if (
    answer !== undefined &&
    !isSigned(accepter, answerDomain(answer.accepted), signed.hash, answer.signature, verifier)
  )
    throw invalid(`its answer is not signed by ${accepter}`)
  for (const { payer, payee } of claims) {
    const owner = counterparty(signed, payer)
    const ownership = belongings.find(({ worker }) => worker === payee)
    if (ownership?.owner !== owner || !isValidOwnership(ownership, verifier))
      throw invalid(`${payee} has not signed that it belongs to ${owner}`)
  }
  return signed
}

/** Verifies no signature: for documents from this node's own database. */
export function decodeNetting(document: NettingDocument): SignedNetting {
  const value = parse(NettingSchema, document.body)
  const claims = value.claims.map(({ amount, netted, receipt, ...parties }) => ({
    ...parties,
    amount: BigInt(amount),
    netted: BigInt(netted),
    receipt: { ...receipt, cumulative: BigInt(receipt.cumulative) }
  }))
  const netting = { ...value, amount: BigInt(value.amount), claims }
  if (canonical(netting) !== document.body) throw invalid('its text is not canonical')
  checkSums(netting)
  return { netting, hash: hashOf('netting', document.body), document }
}

function checkSums({ proposer, accepter, amount, claims }: Netting): void {
  const sides = [proposer, accepter]
  if (proposer === accepter) throw invalid('a coordinator cannot net with itself')
  if (new Set(claims.map(({ payer, payee }) => channelId(payer, payee))).size !== claims.length)
    throw invalid('it names a channel twice')
  for (const claim of claims) {
    const debt = `the debt of ${claim.payer} to ${claim.payee}`
    if (!sides.includes(claim.payer) || sides.includes(claim.payee))
      throw invalid(`${debt} is not that of a party to a worker`)
    if (claim.amount === 0n) throw invalid(`it cancels nothing of ${debt}`)
    if (claim.amount > claim.netted || claim.netted > claim.receipt.cumulative)
      throw invalid(`it cancels more of ${debt} than its total or its receipt allows`)
  }
  for (const side of sides) {
    const sum = claims.reduce((total, claim) => total + (claim.payer === side ? claim.amount : 0n), 0n)
    if (sum !== amount) throw invalid(`it cancels ${sum} units for ${side} instead of ${amount}`)
  }
}

/** The order of the fields is part of the format. */
function canonical({ proposer, accepter, seq, prevHash, amount, claims }: Netting): string {
  return JSON.stringify({
    proposer,
    accepter,
    seq,
    prevHash,
    amount: String(amount),
    claims: claims.map(({ payer, payee, receipt, ...sums }) => ({
      payer,
      payee,
      amount: String(sums.amount),
      netted: String(sums.netted),
      receipt: { seq: receipt.seq, hash: receipt.hash, cumulative: String(receipt.cumulative) }
    }))
  })
}

function parse<T extends TSchema>(schema: T, text: string): Static<T> {
  const value = tryParseJson(text)
  if (value === undefined) throw invalid('it is not JSON')
  if (Value.Check(schema, value)) return value
  const error = Value.Errors(schema, value).First()
  throw invalid(`${error?.path ?? ''} ${error?.message ?? 'is malformed'}`)
}

const invalid = (why: string) => new NightshiftError('NS_E_RECEIPT', `invalid netting agreement: ${why}`)
