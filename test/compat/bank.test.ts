import * as fc from 'fast-check'
import { beforeEach, describe, expect, it } from 'vitest'
import { offsetsOf } from '../../src/compat/bank/books.ts'
import {
  type NettedClaim,
  encodeNetting,
  type Netting,
  signAnswer,
  type SignedNetting,
  signNetting
} from '../../src/compat/bank/documents.ts'
import { deposit, recordRedemption, redeem } from '../../src/compat/bank/redemption.ts'
import { checkBalances } from '../../src/ledger/accounts.ts'
import { signReceipt } from '../../src/ledger/payment-receipt.ts'
import { formatByc } from '../../src/model/bytechip.ts'
import { assertCovered } from '../support/properties.ts'
import { namedSigner } from '../support/signer.ts'
import { type Coordinator, Operators } from './operators.ts'

const REFUSED = { code: 'NS_E_RECEIPT' }

let world: Operators
let A: Coordinator, B: Coordinator, bank: Coordinator
async function open(): Promise<void> {
  world = await Operators.open()
  ;({ A, B, bank } = world)
}
beforeEach(open)

const debts = () => [A.balance('peer:b1'), B.balance('peer:a1')]
const net = async (limit?: bigint) => await A.finish(await B.answer(await A.propose(limit)))
const fund = async (units: bigint) => await bank.transact(turn => deposit(turn, 'A', units))
const redeemB1 = async () => await bank.transact(redeem, world.b1.receipt!)
const altered = ({ netting, document }: SignedNetting, change: Partial<Netting>, claim: Partial<NettedClaim> = {}) =>
  signNetting(
    { ...netting, claims: netting.claims.map(one => ({ ...one, ...claim })), ...change },
    document.belongings,
    namedSigner('A')
  )

describe('a bank', () => {
  it('redeems each unit once, as far as the deposit goes', async () => {
    await expect(redeemB1()).rejects.toMatchObject({ code: 'NS_E_FUNDS' })
    await fund(10n)
    expect(await redeemB1()).toMatchObject({ amount: '10', redeemed: '10' })
    await fund(100n)
    await world.restart()
    expect(await redeemB1()).toMatchObject({ amount: '60', redeemed: '70' })
    await expect(redeemB1()).rejects.toMatchObject(REFUSED)
    const relabelled = signReceipt({ ...world.b1.receipt!.receipt, channel: 'f'.repeat(64) }, namedSigner('A'))
    await expect(bank.transact(redeem, relabelled)).rejects.toMatchObject(REFUSED)
    expect([bank.balance('bank:A'), bank.balance('bank:b1')]).toEqual([40n, 70n])
  })

  it('deducts an agreement that it was shown', async () => {
    await bank.finish(await net())
    await world.restart()
    await fund(100n)
    expect(await redeemB1()).toMatchObject({ amount: '20' })
  })

  it('leaves the payer a proof when it redeems what was netted', async () => {
    await net()
    await fund(100n)
    await A.transact(recordRedemption, await redeemB1(), world.b1.receipt!)
    await world.restart()
    expect(A.state.incidents).toMatchObject([{ worker: 'b1', reason: { code: 'DOUBLE_USE' } }])
    expect(A.bank.report().doubleUses).toMatchObject([{ redemption: { redeemed: '70' } }])
    expect(A.bank.report().workers[0]).toMatchObject({ open: formatByc(-50n) })
  })

  it('lowers what can be netted, by a genuine statement only', async () => {
    await fund(45n)
    const redemption = await redeemB1()
    const record = async (change = {}) =>
      await A.transact(recordRedemption, { ...redemption, ...change }, world.b1.receipt!)
    await expect(record({ redeemed: '70' })).rejects.toMatchObject(REFUSED)
    await record()
    await record()
    await expect(A.answer(await B.propose())).rejects.toMatchObject(REFUSED)
    expect((await A.propose()).netting.amount).toBe(25n)
  })
})

describe('netting', () => {
  it('cancels the same amount on both sides, and tells the workers', async () => {
    const proposal = await A.propose()
    expect(debts()).toEqual([70n, 50n])
    const agreement = await B.answer(proposal)
    expect(await B.answer(proposal)).toEqual(agreement)
    await A.finish(await A.finish(agreement))
    expect([...debts(), A.balance('user:local'), B.balance('user:local')]).toEqual([20n, 0n, 50n, 50n])
    await world.deliver()
    await world.b1.start()
    expect(world.b1.netted).toBe(formatByc(50n))
  })

  it('goes on with the next number after a declined proposal', async () => {
    const proposal = await A.propose()
    await A.finish(await B.answer(proposal, false))
    await expect(B.answer(proposal)).rejects.toMatchObject(REFUSED)
    expect(debts()).toEqual([70n, 50n])
    expect((await net()).netting).toMatchObject({ seq: 2, prevHash: proposal.hash, amount: 50n })
  })

  it('lets the lower peer id go first when both have proposed', async () => {
    const [ours, theirs] = [await A.propose(10n), await B.propose(20n)]
    await expect(A.answer(theirs)).rejects.toMatchObject(REFUSED)
    await A.finish(await B.answer(ours))
    await expect(A.answer(theirs)).rejects.toMatchObject(REFUSED)
    expect(debts()).toEqual([60n, 40n])
  })

  it.each<[string, Partial<Netting>, Partial<NettedClaim>]>([
    ['more than the receipt', { amount: 71n }, { amount: 71n, netted: 71n }],
    ['an invented receipt', {}, { receipt: { seq: 1, hash: 'f'.repeat(64), cumulative: 90n } }],
    ['a wrong total', { amount: 20n }, { amount: 20n }],
    ['a wrong sum', { amount: 49n }, {}],
    ['a worker without its consent', {}, { payee: 'a2' }],
    ['a gap in the chain', { seq: 3 }, {}]
  ])('rejects %s', async (_, change, claim) => {
    await expect(async () => await B.answer(altered(await A.propose(), change, claim))).rejects.toMatchObject(REFUSED)
    expect(debts()).toEqual([70n, 50n])
  })

  it('keeps the proof of two proposals, or two answers, with one number', async () => {
    const agreement = await net(10n)
    expect(await B.answer(altered(agreement, { amount: 5n }, { amount: 5n, netted: 5n }))).toBeUndefined()
    expect(await A.finish(signAnswer(agreement, false, namedSigner('B')))).toBeUndefined()
    await world.restart()
    expect([A, B].flatMap(side => side.bank.report().accused)).toMatchObject([{ payer: 'B' }, { payer: 'A' }])
    await expect(A.propose()).rejects.toMatchObject(REFUSED)
    expect(debts()).toEqual([60n, 40n])
  })

  it('comes back from the workers after a lost disk', async () => {
    const { hash } = await net()
    await world.deliver()
    await A.start({ diskLost: true })
    await world.restart()
    await expect(A.propose()).rejects.toMatchObject({ code: 'NS_E_BEHIND' })
    await A.handle({ kind: 'adopt-receipts' })
    expect([...debts(), A.bank.books.chains.get('B')?.hash]).toEqual([20n, 0n, hash])
  })

  it('counts for a worker only with both signatures', async () => {
    for (const document of [encodeNetting(await A.propose()), 'nonsense'])
      await world.b1.handle({ kind: 'message', peer: 'A', message: { netting: { document } } })
    expect(world.b1.netted).toBe('0')
  })

  it('conserves every unit whatever is repeated, reordered, declined or restarted', async () => {
    const verb = fc.constantFrom('pay', 'propose', 'net', 'accept', 'decline', 'finish', 'restart')
    const steps = fc.array(fc.tuple(verb, fc.nat(3), fc.bigInt(1n, 60n)), { minLength: 25, maxLength: 40 })
    let netted = 0n
    const property = fc.property(steps, async script => {
      await open()
      const seen = [await A.propose(5n)]
      for (const [step, n, units] of script) {
        const worker = world.workers[n]!
        const [self, other] = [world[worker.payer], worker.payer === 'A' ? B : A]
        const document = seen.at(-1 - (n % 2)) ?? seen[0]!
        try {
          if (step === 'pay') await self.pay(worker.name, units)
          else if (step === 'restart') await world.restart()
          else if (step === 'propose') seen.push(await self.propose(units))
          else if (step === 'net') seen.push(await self.finish(await other.answer(await self.propose(units))))
          else if (step === 'finish') await self.finish(document)
          else seen.push(await self.answer(document, step === 'accept'))
        } catch (error) {
          expect(error).toMatchObject(REFUSED)
        }
      }
      const answered = seen.filter(({ document }) => document.answer).sort((a, b) => b.netting.seq - a.netting.seq)
      for (const last of answered.slice(0, 1)) await A.finish(await B.finish(last))
      await world.restart()
      for (const worker of world.workers) {
        const payer = world[worker.payer]
        checkBalances(payer.state.ledger.accounts(), payer.state.ledger.holds())
        expect(payer.state.incidents).toEqual([])
        const offsets = offsetsOf(payer.bank.books, worker.name)
        expect(worker.netted).toBe(formatByc(offsets.netted))
        expect(offsets.netted + payer.balance(`peer:${worker.name}`)).toBe(worker.receipt?.receipt.cumulative ?? 0n)
      }
      expect(A.balance('user:local')).toBe(B.balance('user:local'))
      netted += A.balance('user:local')
    })
    await assertCovered(property, { numRuns: 12, endOnFailure: true }, () => netted > 200n)
  })
})
