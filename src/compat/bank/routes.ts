import { Type } from '@sinclair/typebox'
import type { Routes } from '../../api/routes/common-schemas.ts'
import { openReceipt } from '../../ledger/payment-receipt.ts'
import { formatByc, parseByc } from '../../model/bytechip.ts'
import { NightshiftError } from '../../model/errors.ts'
import { closed, PeerId } from '../../model/files.ts'
import { verifySignature } from '../../protocol/signing.ts'
import type { Service } from '../../service/service.ts'
import { Bank } from './coordinator.ts'
import {
  counterparty,
  MAX_NETTED_CHANNELS,
  MAX_NETTING_CHARS,
  openNetting,
  OwnershipSchema,
  RedemptionSchema,
  Signature,
  type SignedNetting
} from './documents.ts'
import { answer, equivocated, finishNetting, propose } from './netting.ts'
import { bankAccount, deposit, recordRedemption, redeem } from './redemption.ts'
import { requirePeerId } from './signatures.ts'

const VERIFIER = { verify: verifySignature }

const Amount = Type.String({ maxLength: 32 })
const Receipt = Type.Object({ body: Type.String(), signature: Signature }, closed)
const Document = Type.String({ maxLength: MAX_NETTING_CHARS })
const Deposit = Type.Object({ peer: PeerId, amount: Amount }, closed)
const Redeemed = Type.Object({ redemption: RedemptionSchema, receipt: Receipt }, closed)
const Claims = Type.Array(Type.Object({ receipt: Receipt, belonging: OwnershipSchema }, closed), {
  maxItems: 4 * MAX_NETTED_CHANNELS
})
const Proposal = Type.Object({ peer: PeerId, claims: Claims, amount: Type.Optional(Amount) }, closed)
const Answer = Type.Object({ document: Document, accepted: Type.Boolean() }, closed)
const Finish = Type.Object({ document: Document }, closed)

export function bankRoutes(server: Routes, { coordinator }: Service): void {
  const { ledger } = coordinator
  const bank = (): Bank => {
    if (ledger.extension instanceof Bank) return ledger.extension
    throw new NightshiftError('NS_E_CONFIG', 'this coordinator was started without the bank')
  }

  server.get('/wallet/peers', async () => bank().report())
  server.post('/wallet/deposit', { schema: { body: Deposit } }, async ({ body: { peer, amount } }) => {
    requirePeerId(peer)
    await ledger.transact(turn => deposit(turn, peer, parseByc(amount)))
    return { peer, balance: ledger.account(bankAccount(peer)).balance }
  })
  server.post('/wallet/redeem', { schema: { body: Receipt } }, async ({ body }) => {
    const receipt = verified(body)
    return await ledger.transact(turn => redeem(turn, bank().books, receipt))
  })
  server.post('/wallet/redeemed', { schema: { body: Redeemed } }, async ({ body: { redemption, receipt } }) => {
    await ledger.transact(turn => recordRedemption(turn, bank().books, redemption, verified(receipt)))
    const { workers } = bank().report()
    return workers.find(({ worker }) => worker === redemption.payee)
  })
  server.post('/wallet/net/propose', { schema: { body: Proposal } }, async ({ body: { peer, claims, amount } }) => {
    requirePeerId(peer)
    if (peer === coordinator.status().peerId)
      throw new NightshiftError('NS_E_USAGE', 'a coordinator cannot net with itself')
    const receivables = claims.map(({ receipt, belonging }) => ({ receipt: verified(receipt), ownership: belonging }))
    const limit = amount === undefined ? undefined : parseByc(amount)
    return viewStep(await ledger.transact(turn => propose(turn, bank().books, peer, receivables, limit)))
  })

  const step = async (text: string, decide: typeof finishNetting): Promise<NettingStep> => {
    const signed = openNetting(text, VERIFIER)
    const result = await ledger.transact(turn => decide(turn, bank().books, signed))
    // Thrown only now that the proof is on disk.
    if (result === undefined) throw equivocated(counterparty(signed, coordinator.status().peerId))
    return viewStep(result)
  }
  server.post(
    '/wallet/net/answer',
    { schema: { body: Answer } },
    async ({ body }) => await step(body.document, (...args) => answer(...args, body.accepted))
  )
  server.post(
    '/wallet/net/finish',
    { schema: { body: Finish } },
    async ({ body }) => await step(body.document, finishNetting)
  )
}

const verified = ({ body, signature }: { body: string; signature: string }) => openReceipt(body, signature, VERIFIER)

export type NettingStep = ReturnType<typeof viewStep>

function viewStep({ document, netting }: SignedNetting) {
  const { seq, proposer, accepter } = netting
  const claims = netting.claims.map(({ payer, payee, amount, netted }) => ({
    payer,
    payee,
    amount: formatByc(amount),
    netted: formatByc(netted)
  }))
  return { document, seq, amount: formatByc(netting.amount), proposer, accepter, claims }
}
