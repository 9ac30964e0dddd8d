// A bank is a coordinator whose ledger others trust: payers deposit there, and workers redeem their receipts.
import type { Turn } from '../../coordinator/turn.ts'
import { available, MINT, peerAccount, userAccount } from '../../ledger/accounts.ts'
import type { Transfer } from '../../ledger/journal-entry.ts'
import { channelId, type SignedReceipt } from '../../ledger/payment-receipt.ts'
import { formatByc } from '../../model/bytechip.ts'
import { NightshiftError } from '../../model/errors.ts'
import { reason } from '../../model/reasons.ts'
import { type Books, max, min, offsetsOf } from './books.ts'
import { claimOf, isValidRedemption, type Redemption, signRedemption } from './documents.ts'

export const bankAccount = (peer: string): string => `bank:${peer}`

/** Credits a node for what its owner paid the bank's operator by other means. */
export function deposit(turn: Turn, peer: string, amount: bigint): void {
  turn.book({
    key: `deposit:${peer}:${turn.state.ledger.head.seq}`,
    transfers: [{ kind: 'direct', debit: MINT, credit: bankAccount(peer), amount, ref: { note: 'deposit' } }]
  })
}

/**
 * Moves the unredeemed part of a receipt from its payer to its payee, as far as the payer's deposit goes.
 * @throws NS_E_RECEIPT when nothing is left of the receipt, NS_E_FUNDS when the deposit is empty
 */
export function redeem(turn: Turn, books: Books, { receipt, hash }: SignedReceipt): Redemption {
  const { self, signer, ledger } = turn.state
  const { payer, payee, seq, cumulative } = receipt
  // The payer can write anything into `receipt.channel`.
  const channel = channelId(payer, payee)
  const before = BigInt(books.redemptions.get(channel)?.redeemed ?? 0)
  const left = cumulative - before - (books.nettedElsewhere.get(channel) ?? 0n)
  if (left <= 0n)
    throw new NightshiftError('NS_E_RECEIPT', `nothing is left of receipt ${seq}: it was redeemed or netted`, {
      remedy: 'bring a later receipt'
    })
  const amount = min(left, available(ledger.account(bankAccount(payer))))
  if (amount <= 0n)
    throw new NightshiftError('NS_E_FUNDS', `${payer} has nothing at this bank, and owes ${formatByc(left)} BYC`, {
      remedy: 'ask the payer to deposit, then redeem again'
    })
  const redeemed = String(before + amount)
  const ref = { note: `receipt ${seq} ${hash}` }
  turn.book({
    key: `redeem:${channel}:${redeemed}`,
    transfers: [{ kind: 'direct', debit: bankAccount(payer), credit: bankAccount(payee), amount, ref }]
  })
  const redemption = signRedemption(
    { bank: self, payer, payee, receipt: hash, seq, amount: String(amount), redeemed },
    signer
  )
  books.redemptions.save(turn, channel, redemption)
  return redemption
}

/**
 * As the payer: reduces the debt to a worker by what a bank has moved. Idempotent.
 * @throws NS_E_RECEIPT when the redemption is not for a receipt of this coordinator
 */
export function recordRedemption(turn: Turn, books: Books, redemption: Redemption, signed: SignedReceipt): void {
  const { self, signer } = turn.state
  const { receipt, hash, body, signature } = signed
  const { bank, payee, seq } = redemption
  if (!isValidRedemption(redemption, signer))
    throw new NightshiftError('NS_E_RECEIPT', `the redemption is not signed by the bank ${bank}`)
  if (redemption.receipt !== hash || receipt.payer !== self || receipt.payee !== payee)
    throw new NightshiftError('NS_E_RECEIPT', 'the redemption is not for a receipt of this coordinator')
  const offsets = offsetsOf(books, payee)
  const redeemed = BigInt(redemption.redeemed)
  const added = redeemed - (offsets.redeemed.get(bank) ?? 0n)
  if (added > 0n) {
    const transfers = [refund(turn, payee, added, `receipt ${seq} redeemed at ${bank}`)]
    turn.book({ key: `redeemed:${bank}:${payee}:${redeemed}`, transfers })
    books.offsets.save(turn, payee, { ...offsets, redeemed: new Map(offsets.redeemed).set(bank, redeemed) })
  }
  const agreement = books.agreements.get(payee)
  const claim = claimOf(agreement, self, payee)
  if (agreement === undefined || claim === undefined || books.doubleUses.has(payee)) return
  const excess = redeemed + claim.netted - max(receipt.cumulative, claim.receipt.cumulative)
  if (excess <= 0n) return
  books.doubleUses.save(turn, payee, { redemption, receipt: { body, signature }, netting: agreement.document })
  reportDoubleUse(turn, payee, excess)
}

/** Returns to the owner what was paid to a worker here and then settled elsewhere. */
export function refund({ state }: Turn, worker: string, units: bigint, note: string): Transfer {
  const debit = peerAccount(worker)
  const amount = min(units, available(state.ledger.account(debit)))
  return { kind: 'direct', debit, credit: userAccount(state.config.user), amount, ref: { note } }
}

export function reportDoubleUse(turn: Turn, worker: string, excess: bigint): void {
  const text = `${formatByc(excess)} BYC of the debt to ${worker} were taken twice: netted, and redeemed at a bank`
  reportIncident(turn, worker, 'DOUBLE_USE', text)
}

export function reportIncident(turn: Turn, peer: string, code: 'DOUBLE_USE' | 'EQUIVOCATION', text: string): void {
  turn.saveIncident({ at: turn.now, worker: peer, jobId: 'receipts', chunk: 0, epoch: 0, reason: reason(code, text) })
  turn.warn(text, { peer, code })
}
