import { describe, expect, it } from 'vitest'
import { channelId, MAX_COVERS, receiptToWire, signReceipt } from '../../../src/ledger/payment-receipt.ts'
import { recordOf } from '../../../src/worker/billing/accounts.ts'
import { UNITS_PER_BYC } from '../../../src/model/bytechip.ts'
import { namedSigner } from '../../support/signer.ts'
import { Bench, JOB } from '../bench.ts'

/** Connects a new untrusted key with `accepted` trivial tasks on record. Hundreds cost an attacker only a second. */
function meetAfterTasks(bench: Bench, peer: string, accepted: number, amount = 1n): void {
  bench.peer = peer
  bench.meet(0, '', '8.8.8.8')
  bench.state.earnings.set(peer, { amount, accepted, rejected: 0, ranMs: 3_600_000 })
}

/** Twenty Sybil keys each leave a receipt for `results` results that were never computed. */
function floodWithSybils(bench: Bench, results: number): void {
  for (let key = 0; key < 20; key++) {
    meetAfterTasks(bench, `stranger-${key}`, 0, 0n)
    pay(bench, results)
    leave(bench)
  }
}

/** Sends the current coordinator's next receipt, or with `isAgain` a conflicting one for the last sequence number. */
function pay(bench: Bench, holds: number, { isAgain = false, units = 1n } = {}): void {
  const payer = bench.peer
  const { seq, hash, cumulative } = recordOf(bench.state, payer).channel
  const receipt = {
    payer,
    payee: 'w',
    channel: channelId(payer, 'w'),
    seq: isAgain ? seq : seq + 1,
    cumulative: cumulative + units,
    prevHash: hash,
    covers: Array.from({ length: holds }, (_, i) => (seq * MAX_COVERS + i).toString(16).padStart(32, '0')),
    ledger: { seq: 1, hash }
  }
  bench.say({ receipt: receiptToWire(signReceipt(receipt, namedSigner(payer))) })
}

const leave = (bench: Bench) => bench.turn({ kind: 'peer-down', peer: bench.peer })
const storedReceipts = ({ stored }: Bench): number => [...stored.keys()].filter(key => key.startsWith('receipt')).length

describe('receipt retention', () => {
  it('keeps the last 16 per coordinator, fewer if they are large', () => {
    const bench = new Bench()
    meetAfterTasks(bench, 'c', 100_000)
    const kept = () => recordOf(bench.state, 'c').channel.kept.map(({ receipt }) => receipt.seq)
    for (let i = 0; i < 20; i++) pay(bench, 10)
    expect(kept()).toHaveLength(16)
    for (let i = 0; i < 3; i++) pay(bench, MAX_COVERS / 2)
    expect(kept()).toEqual([22, 23])
    pay(bench, MAX_COVERS)
    expect([kept(), storedReceipts(bench)]).toEqual([[24], 1])
  })

  it('evicts new coordinators with large receipts, but never paying ones', () => {
    const bench = new Bench()
    meetAfterTasks(bench, 'paid', MAX_COVERS, UNITS_PER_BYC)
    pay(bench, MAX_COVERS, { units: UNITS_PER_BYC })
    leave(bench)
    const keys = Array.from({ length: 70 }, (_, i) => `stranger-${i}`)
    for (const peer of keys) {
      meetAfterTasks(bench, peer, MAX_COVERS)
      leave(bench)
    }
    for (const peer of keys) {
      bench.peer = peer
      bench.turn({ kind: 'peer-up', peer, role: 'coordinator' })
      pay(bench, MAX_COVERS)
      leave(bench)
    }
    expect(storedReceipts(bench)).toBeLessThan(64)
    expect([...bench.state.records.keys()]).toEqual(expect.arrayContaining(['paid', 'stranger-69']))
  })

  it('bounds large equivocation proofs regardless of payments', () => {
    const bench = new Bench()
    for (let key = 0; key < 24; key++) {
      meetAfterTasks(bench, `stranger-${key}`, 100_000, UNITS_PER_BYC)
      const holds = key === 0 ? 10 : 200
      pay(bench, holds, { units: UNITS_PER_BYC })
      pay(bench, holds, { isAgain: true })
      leave(bench)
    }
    expect([...bench.state.records.values()].filter(({ proof }) => proof !== undefined).length).toBeLessThan(20)
    expect([...bench.stored.values()].filter(text => text.includes('"proof"')).length).toBeLessThan(20)
    expect(recordOf(bench.state, 'stranger-0').proof).toBeDefined()
  })

  it('stores a receipt without rewriting the equivocation proof', () => {
    const bench = new Bench()
    meetAfterTasks(bench, 'stranger', 0, 0n)
    pay(bench, MAX_COVERS)
    pay(bench, MAX_COVERS, { isAgain: true })
    expect(bench.stored.get('coordinator/stranger')).toContain('"proof"')
    bench.stored.clear()
    pay(bench, 1)
    expect([...bench.stored.keys()].map(key => key.split('/')[0])).toEqual(['receipt'])
  })

  it.each([
    ['covers nonexistent results', false],
    ['contradicts another', true]
  ])('keeps a debt through a Sybil flood after a receipt that %s', (_, isAgain) => {
    const bench = new Bench()
    const units = 500n * UNITS_PER_BYC
    meetAfterTasks(bench, 'debtor', 50, units)
    pay(bench, 50, { units })
    pay(bench, 200, { units: 0n, isAgain })
    leave(bench)
    floodWithSybils(bench, 200)
    expect(recordOf(bench.state, 'debtor').channel.cumulative).toBe(units)
    expect(bench.state.earnings.get('debtor')?.amount).toBe(units)
    expect([...bench.stored.keys()].some(key => key.startsWith('receipt/debtor/'))).toBe(true)
  })

  it('keeps a debt below 1 BYC through a flood of keys that paid nothing', () => {
    const bench = new Bench()
    const units = UNITS_PER_BYC - 1n
    meetAfterTasks(bench, 'debtor', 1, units)
    pay(bench, 3, { units })
    leave(bench)
    floodWithSybils(bench, 1)
    expect(recordOf(bench.state, 'debtor').channel.cumulative).toBe(units)
    expect(bench.state.records.has('stranger-0')).toBe(false)
  })

  it.each([
    [1000, 17],
    [3_600_000, 20]
  ])('pins fabricated receipts only after an hour of work: 20 keys pay 1 BYC for %i ms, %i stay', (ms, kept) => {
    const bench = new Bench()
    for (let key = 0; key < 20; key++) {
      bench.peer = `stranger-${key}`
      bench.meet(0, '', '8.8.8.8')
      bench.bid(UNITS_PER_BYC, ms)
      bench.lease(0, UNITS_PER_BYC, 1, { mostMs: ms })
      bench.finish(0, ms)
      const attempt = { jobId: JOB, chunk: 0, epoch: 1 }
      bench.say({ verdict: { attempt, accepted: true, amount: UNITS_PER_BYC, inSum: true } })
      pay(bench, 10, { units: UNITS_PER_BYC })
      leave(bench)
    }
    expect(storedReceipts(bench)).toBe(kept)
  })
})
