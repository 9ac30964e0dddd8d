// Netting takes three steps: propose, answer, finish. Each is stored before its document leaves, and is idempotent.
import { channelOf, ledgerIsBehind } from '../../coordinator/billing/receipts.ts'
import type { Turn } from '../../coordinator/turn.ts'
import { peerAccount } from '../../ledger/accounts.ts'
import { channelId, type SignedReceipt } from '../../ledger/payment-receipt.ts'
import { formatByc } from '../../model/bytechip.ts'
import { NightshiftError } from '../../model/errors.ts'
import { type Books, type Chain, chainWith, max, min, offsetsOf, sum, totalOf } from './books.ts'
import {
  type NettedClaim,
  counterparty,
  encodeNetting,
  isAgreed,
  isValidOwnership,
  MAX_NETTED_CHANNELS,
  type SignedOwnership,
  signAnswer,
  type SignedNetting,
  signNetting
} from './documents.ts'
import { recordEquivocation } from './equivocation.ts'
import { refund, reportDoubleUse } from './redemption.ts'

/** A receipt of the other coordinator to one of this coordinator's workers. */
export interface Receivable {
  readonly receipt: SignedReceipt
  readonly ownership: SignedOwnership
}

/** A channel on which `left` units can still be netted. */
interface Debt extends Omit<NettedClaim, 'amount'> {
  readonly left: bigint
  readonly ownership: SignedOwnership
}

/**
 * Proposes to cancel as much as both sides owe, up to `limit`. While a proposal is unanswered, returns that one.
 * @throws NS_E_RECEIPT when nothing can be netted, NS_E_BEHIND when this ledger is out of date
 */
export function propose(
  turn: Turn,
  books: Books,
  peer: string,
  receivables: readonly Receivable[],
  limit?: bigint
): SignedNetting {
  const { self, signer } = turn.state
  const chain = chainWith(books, peer)
  if (chain.open !== undefined) return chain.open
  requireCurrentLedger(turn)
  requireHonest(books, peer)
  const sides = [debtsTo(turn, books, peer), receivables.map(one => debtOf(turn, chain, peer, one))].map(largest)
  const [owed = 0n, due = 0n] = sides.map(debts => sum(debts.map(({ left }) => left)))
  const amount = min(owed, due, limit ?? owed)
  if (amount <= 0n)
    throw refused(
      `there is nothing to net: this side owes ${formatByc(owed)} BYC and is owed ${formatByc(due)} BYC`,
      'start the workers of both sides with --owner, and name your own with --worker'
    )
  const claims = sides.flatMap(debts => spread(amount, debts))
  const netting = { proposer: self, accepter: peer, seq: chain.seq + 1, prevHash: chain.hash, amount, claims }
  const open = signNetting(
    netting,
    claims.map(({ ownership }) => ownership),
    signer
  )
  books.chains.save(turn, peer, { ...chain, open })
  return open
}

function debtsTo(turn: Turn, books: Books, owner: string): Debt[] {
  return [...books.ownerships.values()].flatMap(ownership => {
    const acked = channelOf(turn.state, ownership.worker).acked?.receipt
    if (ownership.owner !== owner || acked === undefined) return []
    const { payer, payee, seq, cumulative } = acked.receipt
    const { netted } = offsetsOf(books, payee)
    const left = cumulative - settled(turn, books, payee)
    return [{ payer, payee, receipt: { seq, hash: acked.hash, cumulative }, netted, left, ownership }]
  })
}

function debtOf({ state }: Turn, chain: Chain, peer: string, { receipt, ownership }: Receivable): Debt {
  const { payer, payee, seq, cumulative } = receipt.receipt
  if (payer !== peer) throw refused(`receipt ${seq} is from ${payer}, but the proposal is to ${peer}`)
  if (ownership.worker !== payee || ownership.owner !== state.self || !isValidOwnership(ownership, state.signer))
    throw refused(`${payee} has not signed that it belongs to this coordinator`, `start it with --owner ${state.self}`)
  const netted = chain.netted.get(channelId(payer, payee)) ?? 0n
  return {
    payer,
    payee,
    receipt: { seq, hash: receipt.hash, cumulative },
    netted,
    left: cumulative - netted,
    ownership
  }
}

/** What a worker has netted, redeemed, or spent here through "wallet link". */
function settled({ state }: Turn, books: Books, worker: string): bigint {
  return max(totalOf(offsetsOf(books, worker)), state.ledger.account(peerAccount(worker)).debitsPosted)
}

/** Each side gets half of the claims in an agreement. */
function largest(debts: readonly Debt[]): Debt[] {
  return debts
    .filter(({ left }) => left > 0n)
    .sort((a, b) => Number(b.left - a.left))
    .slice(0, MAX_NETTED_CHANNELS / 2)
}

function spread(total: bigint, debts: readonly Debt[]): (Debt & NettedClaim)[] {
  let remaining = total
  return debts.flatMap(debt => {
    const amount = min(debt.left, remaining)
    remaining -= amount
    return amount === 0n ? [] : [{ ...debt, amount, netted: debt.netted + amount }]
  })
}

/**
 * Accepts and books a proposal, or declines it. If both sides proposed the same number, the lower peer id wins.
 * @returns undefined when the proposal proves that its proposer equivocated
 * @throws NS_E_RECEIPT, NS_E_BEHIND
 */
export function answer(turn: Turn, books: Books, signed: SignedNetting, accepted: boolean): SignedNetting | undefined {
  const { self, signer } = turn.state
  const { proposer, accepter, seq, prevHash, claims } = signed.netting
  if (accepter !== self) throw refused(`the proposal is to ${accepter}`)
  const chain = chainWith(books, proposer)
  if (chain.last?.hash === signed.hash) {
    if (isAgreed(chain.last) === accepted) return chain.last
    throw refused(`number ${seq} was ${accepted ? 'declined' : 'accepted'} before`)
  }
  if (recordEquivocation(turn, books, signed)) return undefined
  if (seq !== chain.seq + 1 || prevHash !== chain.hash)
    throw refused(`number ${seq} does not continue agreement ${chain.seq}, the last one here`)
  if (chain.open !== undefined && self < proposer)
    throw refused(`both sides proposed number ${seq}`, `have the proposal of ${self} answered: it goes first`)
  requireCurrentLedger(turn)
  requireHonest(books, proposer)
  if (accepted) for (const claim of claims) checkClaim(turn, books, chain, claim)
  const answered = signAnswer(signed, accepted, signer)
  apply(turn, books, answered)
  return answered
}

/** Only debts that have a receipt and are not settled yet can be netted. */
function checkClaim(
  turn: Turn,
  books: Books,
  chain: Chain,
  { payer, payee, receipt, amount, netted }: NettedClaim
): void {
  const isOurs = payer === turn.state.self
  const before = isOurs ? offsetsOf(books, payee).netted : (chain.netted.get(channelId(payer, payee)) ?? 0n)
  if (isOurs ? netted !== before + amount : netted < before + amount)
    throw refused(`its total for ${payee} does not follow from the ${formatByc(before)} BYC netted so far`)
  if (!isOurs) return
  const { seq, cumulative, hash } = channelOf(turn.state, payee)
  if (receipt.seq > seq || receipt.cumulative > cumulative || (receipt.seq === seq && receipt.hash !== hash))
    throw refused(`this coordinator has not issued its receipt ${receipt.seq} to ${payee}`)
  const left = max(0n, receipt.cumulative - settled(turn, books, payee))
  if (amount > left)
    throw refused(`only ${formatByc(left)} BYC are left of the debt to ${payee}`, 'decline it, and propose from here')
}

/**
 * Books an answered proposal. A third party, as a bank, deducts it from the receipts that it redeems later.
 * @returns undefined when the answer proves that the other side equivocated
 * @throws NS_E_RECEIPT, NS_E_BEHIND
 */
export function finishNetting(turn: Turn, books: Books, signed: SignedNetting): SignedNetting | undefined {
  const { self } = turn.state
  const { proposer, accepter, seq } = signed.netting
  if (signed.document.answer === undefined)
    throw refused('it has no answer yet', 'the other side answers it with "nightshift wallet net accept"')
  if (self !== proposer && self !== accepter) {
    if (!isAgreed(signed)) throw refused('it is between other coordinators, and was declined')
    recordAsBank(turn, books, signed)
    return signed
  }
  if (recordEquivocation(turn, books, signed)) return undefined
  const chain = chainWith(books, counterparty(signed, self))
  if (signed.hash === chain.hash) return signed
  if (seq <= chain.seq) throw refused(`it has number ${seq}, and agreement ${chain.seq} is here already`)
  if (chain.open !== undefined && chain.open.hash !== signed.hash && chain.open.netting.seq >= seq)
    throw refused(`this identity signed two agreements numbered ${seq}: a copy of its data directory was in use`)
  requireCurrentLedger(turn)
  apply(turn, books, signed)
  return signed
}

/** Books a document that both sides signed, and advances their chain to it. */
export function apply(turn: Turn, books: Books, signed: SignedNetting): void {
  if (isAgreed(signed)) book(turn, books, signed)
  const { seq, claims } = signed.netting
  const peer = counterparty(signed, turn.state.self)
  const chain = chainWith(books, peer)
  const netted = new Map(chain.netted)
  for (const claim of isAgreed(signed) ? claims : []) {
    const channel = channelId(claim.payer, claim.payee)
    netted.set(channel, max(claim.netted, netted.get(channel) ?? 0n))
  }
  books.chains.save(
    turn,
    peer,
    seq > chain.seq ? { seq, hash: signed.hash, last: signed, netted } : { ...chain, netted }
  )
}

function book(turn: Turn, books: Books, signed: SignedNetting): void {
  const { state } = turn
  const note = `netting ${signed.netting.seq} with ${counterparty(signed, state.self)} ${signed.hash}`
  for (const { payer, payee, netted } of signed.netting.claims) {
    const before = offsetsOf(books, payee)
    const { cumulative } = channelOf(state, payee)
    // After a lost disk a receipt may be missing: that claim is booked when its worker shows the agreement.
    if (payer !== state.self || netted <= before.netted || netted > cumulative) continue
    turn.book({ key: `net:${signed.hash}:${payee}`, transfers: [refund(turn, payee, netted - before.netted, note)] })
    const offsets = { ...before, netted }
    books.offsets.save(turn, payee, offsets)
    books.agreements.save(turn, payee, signed)
    if (totalOf(offsets) > cumulative) reportDoubleUse(turn, payee, totalOf(offsets) - cumulative)
    turn.send(payee, { netting: { document: encodeNetting(signed) } })
  }
  recordAsBank(turn, books, signed)
}

function recordAsBank(turn: Turn, { nettedElsewhere }: Books, { netting }: SignedNetting): void {
  for (const { payer, payee, netted } of netting.claims) {
    const channel = channelId(payer, payee)
    if (netted > (nettedElsewhere.get(channel) ?? 0n)) nettedElsewhere.save(turn, channel, netted)
  }
}

function requireHonest(books: Books, peer: string): void {
  if (books.equivocations.has(peer)) throw equivocated(peer)
}

export const equivocated = (peer: string): NightshiftError =>
  refused(`${peer} has signed contradicting documents`, '"nightshift wallet peers --output json" has the proof')

function requireCurrentLedger({ state }: Turn): void {
  if (ledgerIsBehind(state))
    throw new NightshiftError('NS_E_BEHIND', 'nothing was netted: workers hold receipts that this ledger lacks')
}

const refused = (why: string, remedy?: string) =>
  new NightshiftError('NS_E_RECEIPT', `nothing was netted: ${why}`, { remedy })
