import { beforeEach, describe, expect, it } from 'vitest'
import { holdIdOf } from '../../../src/ledger/accounts.ts'
import { issueReceipt, newPayerChannel, owe } from '../../../src/ledger/payment-channel.ts'
import { channelId, receiptToWire, signAck, signReceipt } from '../../../src/ledger/payment-receipt.ts'
import { recordOf } from '../../../src/worker/billing/accounts.ts'
import { UNITS_PER_BYC } from '../../../src/model/bytechip.ts'
import type { Message } from '../../../src/protocol/control.ts'
import { SHARED_ADDRESS } from '../../../src/protocol/transport.ts'
import { isFinished } from '../../../src/worker/attempts.ts'
import { KEEP_RESULT_MS } from '../../../src/worker/worker.ts'
import { namedSigner } from '../../support/signer.ts'
import { announceOf, Bench, JOB } from '../bench.ts'

const PAYER = namedSigner('c')
const HEAD = { seq: 1, hash: '0'.repeat(64) }

describe('worker credit', () => {
  let bench: Bench
  beforeEach(() => {
    bench = new Bench()
    bench.meet()
  })

  const tenth = UNITS_PER_BYC / 10n

  it('triggers a settlement request at half the limit and declines beyond it', () => {
    for (let chunk = 0; chunk < 5; chunk++) {
      expect(bench.lease(chunk, tenth)).toHaveProperty('leaseAck')
      bench.finish(chunk)
    }
    expect(bench.turn({ kind: 'tick' })).toContainEqual({ settleRequest: {} })
    expect(
      bench.turn({ kind: 'tick' }).filter(message => message.settleRequest !== undefined),
      'not every moment'
    ).toEqual([])
    // All but the first are queued, and their acks are piggybacked on the next message.
    for (let chunk = 5; chunk < 10; chunk++) expect(bench.lease(chunk, tenth)?.decline).toBeUndefined()
    expect([...bench.state.attempts.values()].filter(attempt => !isFinished(attempt))).toHaveLength(5)
    expect(bench.lease(10, tenth)?.decline?.reason).toMatchObject({
      code: 'CREDIT_LIMIT',
      text: expect.stringContaining(
        'finished and unpaid: 0.5 BYC, leased: 0.5 BYC; ' +
          "a chunk for 0.1 BYC more would be beyond this worker's limit of 1 BYC"
      ) as string
    })
  })

  it('causes a disconnect at 1.25 times the limit, and is restored by payment', () => {
    for (let chunk = 0; chunk < 10; chunk++) {
      bench.lease(chunk, tenth)
      bench.finish(chunk)
    }
    for (const attempt of bench.state.attempts.values())
      if (isFinished(attempt) && attempt.id.chunk < 3) attempt.state = 'REVEALED'
    for (let chunk = 0; chunk < 3; chunk++)
      bench.say({ recall: { attempt: { jobId: JOB, chunk, epoch: 1 }, reason: undefined } })
    expect(bench.account).toMatchObject({ lost: '0.3', limit: '0.7', exposure: '0.7' })
    for (const attempt of bench.state.attempts.values())
      if (isFinished(attempt) && attempt.id.chunk < 5) attempt.state = 'REVEALED'
    for (let chunk = 3; chunk < 5; chunk++)
      bench.say({ recall: { attempt: { jobId: JOB, chunk, epoch: 1 }, reason: undefined } })
    expect(bench.account).toMatchObject({ lost: '0.5', limit: '0.5', exposure: '0.5' })
    for (const attempt of bench.state.attempts.values())
      if (isFinished(attempt) && attempt.id.chunk === 5) attempt.state = 'REVEALED'
    bench.say({ recall: { attempt: { jobId: JOB, chunk: 5, epoch: 1 }, reason: undefined } })
    expect(bench.account).toMatchObject({ limit: '0.4', exposure: '0.4' })
    bench.state.records.set('c', {
      ...recordOf(bench.state, 'c'),
      unpaidLoss: recordOf(bench.state, 'c').unpaidLoss + tenth
    })
    const refusal = bench.turn({ kind: 'tick' }).find(message => message.refusal !== undefined)?.refusal
    expect(refusal?.reason).toMatchObject({
      code: 'CREDIT_LIMIT',
      text: '0.4 BYC are unpaid, the limit is 0.3 BYC: rejected for 10 min, or until it has paid'
    })
    bench.turn({ kind: 'tick' })
    expect(bench.disconnected).toEqual(['c'])
    expect(bench.meet().map(message => message.refusal?.reason?.code)).toEqual(['CREDIT_LIMIT'])
    expect(bench.lease(20, 1n)?.decline?.reason?.code).toBe('CREDIT_LIMIT')

    const holds = [6, 7, 8, 9].map(chunk => ({ holdId: holdIdOf({ jobId: JOB, chunk, epoch: 1 }), amount: tenth }))
    const { issued } = issueReceipt(owe(newPayerChannel('c', 'w'), holds), HEAD, PAYER)
    if (issued === undefined) throw new Error('no receipt was issued')
    expect(bench.say({ receipt: receiptToWire(issued) })[0]).toHaveProperty('receiptAck')
    expect(bench.turn({ kind: 'tick' })[0]).toHaveProperty('resume.receipt')
    expect(bench.meet(1, issued.hash).some(message => message.offer !== undefined)).toBe(true)
    expect(bench.account).toMatchObject({ receipted: '0.4', exposure: '0', admitted: true })
  })

  it('does not grow by receipts for work that was never done', () => {
    const made = issueReceipt(
      owe(newPayerChannel('c', 'w'), [{ holdId: 'a'.repeat(32), amount: 99n * UNITS_PER_BYC }]),
      HEAD,
      PAYER
    )
    if (made.issued === undefined) throw new Error('no receipt was issued')
    expect(bench.say({ receipt: receiptToWire(made.issued) })[0]).toHaveProperty('receiptAck')
    expect(bench.account).toMatchObject({ receipted: '99', limit: '1' })
  })

  it('shrinks when a receipt underpays a result that had no verdict', () => {
    bench.lease(0, UNITS_PER_BYC)
    bench.finish(0)
    const hold = { holdId: holdIdOf({ jobId: JOB, chunk: 0, epoch: 1 }), amount: tenth / 10n }
    const { issued } = issueReceipt(owe(newPayerChannel('c', 'w'), [hold]), HEAD, PAYER)
    if (issued === undefined) throw new Error('no receipt was issued')
    expect(bench.say({ receipt: receiptToWire(issued) })[0]).toHaveProperty('receiptAck')
    expect(bench.account).toMatchObject({ lost: '0.99', receipted: '0.01' })
  })

  describe('one extra run beyond the limit', () => {
    const extraPrice = (): bigint | undefined => bench.say({ announce: announceOf(JOB) }).at(-1)?.noBid?.extraPrice
    beforeEach(() => {
      bench.lease(0, UNITS_PER_BYC)
      bench.finish(0)
    })

    it('causes no disconnect, but a second is declined', () => {
      expect(extraPrice()).toBeDefined()
      expect(bench.lease(1, UNITS_PER_BYC)?.decline).toBeUndefined()
      bench.finish(1)
      expect(bench.turn({ kind: 'tick' }).filter(({ refusal }) => refusal !== undefined)).toEqual([])
      expect(bench.lease(2, UNITS_PER_BYC)?.decline).toBeDefined()
      expect(extraPrice()).toBeUndefined()
    })

    it('still counts once accepted for aggregate payment', () => {
      expect(extraPrice()).toBeDefined()
      bench.lease(1, UNITS_PER_BYC)
      bench.finish(1)
      const attempt = { jobId: JOB, chunk: 1, epoch: 1 }
      bench.say({ verdict: { attempt, accepted: true, amount: UNITS_PER_BYC, inSum: true } })
      expect(bench.lease(2, UNITS_PER_BYC)?.decline).toBeDefined()
    })
  })

  it('is not reset by a new key on the same host (Sybil attack)', () => {
    const met = (key: string, network: string): Message | undefined => {
      bench.peer = key
      bench.meet(0, '', network)
      return bench.sent.at(-1)
    }
    expect(met('c1', '8.8.8.8')).toHaveProperty('bid')
    bench.lease(0, UNITS_PER_BYC)
    bench.finish(0)
    for (const attempt of bench.state.attempts.values()) if (isFinished(attempt)) attempt.state = 'REVEALED'
    bench.say({ recall: { attempt: { jobId: JOB, chunk: 0, epoch: 1 }, reason: undefined } })
    bench.turn({ kind: 'peer-down', peer: 'c1' })
    expect(met('c2', '8.8.8.8')?.noBid?.reason?.code).toBe('CREDIT_LIMIT')
    expect(met('c3', '9.9.9.9')).toHaveProperty('bid')
    bench.now += 24 * 3600 * 1000
    expect(met('c4', '8.8.8.8')).toHaveProperty('bid')
  })

  it('is not reset by disconnecting while a task overruns its pay', () => {
    const met = (key: string): Message | undefined => {
      bench.peer = key
      bench.meet(0, '', '8.8.8.8')
      return bench.sent.at(-1)
    }
    met('c1')
    bench.lease(0, tenth)
    bench.turn({ kind: 'peer-down', peer: 'c1' })
    bench.finish(0, 3600_000)
    expect(met('c2')?.noBid?.reason?.code).toBe('CREDIT_LIMIT')
  })

  it('is not reset by new keys of a host that rejects revealed results', () => {
    for (let key = 0; key < 5; key++) {
      bench.peer = `c${key}`
      bench.meet(0, '', '8.8.8.8')
      expect(bench.sent.at(-1)).toHaveProperty(key < 2 ? 'bid' : 'noBid')
      bench.lease(0, 5n * tenth)
      bench.finish(0)
      bench.see(0)
      bench.say({ verdict: { attempt: { jobId: JOB, chunk: 0, epoch: 1 }, accepted: false, amount: 0n } })
      bench.turn({ kind: 'peer-down', peer: bench.peer })
    }
  })

  it('cannot be exhausted by one host that defers payment and rotates keys', () => {
    const met = (key: string, network: string): Message | undefined => {
      bench.peer = key
      bench.meet(0, '', network)
      return bench.sent.at(-1)
    }
    for (let key = 0; key < 20; key++) {
      met(`c${key}`, '8.8.8.8')
      bench.lease(0, UNITS_PER_BYC)
      bench.finish(0)
      const attempt = { jobId: JOB, chunk: 0, epoch: 1 }
      bench.say({ verdict: { attempt, accepted: true, amount: UNITS_PER_BYC, inSum: true } })
      bench.turn({ kind: 'peer-down', peer: bench.peer })
    }
    expect(met('other', '8.8.8.8')?.noBid?.reason?.code).toBe('CREDIT_LIMIT')
    expect(met('honest', '9.9.9.9')).toHaveProperty('bid')
    bench.now += KEEP_RESULT_MS
    expect(met('later', '8.8.8.8')).toHaveProperty('bid')
  })

  it('is capped across all new coordinators', () => {
    const declined: (string | undefined)[] = []
    for (let key = 0; key < 20; key++) {
      bench.peer = `c${key}`
      bench.meet()
      declined.push(bench.lease(0, UNITS_PER_BYC)?.decline?.reason?.code)
      bench.finish(0)
    }
    expect(declined.filter(code => code === undefined)).toHaveLength(8)
  })

  it('cannot be exhausted by a few hosts that never pay', () => {
    const owing = (peer: string, network: string): Message | undefined => {
      bench.peer = peer
      bench.meet(0, '', network)
      const answer = bench.sent.at(-1)
      bench.lease(0, UNITS_PER_BYC)
      bench.finish(0)
      return answer
    }
    for (let host = 0; host < 8; host++) owing(`c${host}`, `8.8.8.${host}`)
    expect(owing('honest', '9.9.9.9')).toHaveProperty('bid')
    expect(bench.lease(1, tenth)?.decline?.reason?.code).toBe('CREDIT_LIMIT')
  })

  it('treats keys behind one relay as a few hosts', () => {
    const answers: boolean[] = []
    for (let key = 0; key < 8; key++) {
      bench.peer = `c${key}`
      bench.meet(0, '', `${SHARED_ADDRESS}8.8.8.8`)
      answers.push(bench.sent.at(-1)?.bid !== undefined)
      bench.lease(0, UNITS_PER_BYC)
      bench.finish(0)
    }
    expect(answers).toEqual([true, true, true, true, false, false, false, false])
  })

  it('of the own coordinator is unaffected by untrusted ones', () => {
    bench.state = { ...bench.state, config: { ...bench.state.config, own: new Set(['own']) } }
    for (let host = 0; host < 8; host++) {
      bench.peer = `c${host}`
      bench.meet(0, '', `8.8.8.${host}`)
      bench.lease(0, UNITS_PER_BYC)
      bench.finish(0)
    }
    bench.peer = 'own'
    bench.meet()
    expect(bench.sent.at(-1)).toHaveProperty('bid')
  })

  it('recovers a day after a task overruns its pay', () => {
    const answer = (): Message | undefined => bench.say({ announce: announceOf(JOB) }).at(-1)
    for (const _ of ['once', 'and again']) {
      expect(answer()).toHaveProperty('bid')
      bench.lease(0, tenth)
      bench.finish(0, 24 * 3600_000)
      bench.say({ recall: { attempt: { jobId: JOB, chunk: 0, epoch: 1 }, reason: undefined } })
      bench.state.ended.delete(`c/${JOB}/0/1`)
      expect(answer()?.noBid?.reason?.code).toBe('CREDIT_LIMIT')
      bench.now += KEEP_RESULT_MS
    }
    // A small new loss does not revive forgiven ones.
    expect(answer()).toHaveProperty('bid')
    bench.lease(1, tenth)
    bench.finish(1)
    bench.see(1)
    bench.say({ recall: { attempt: { jobId: JOB, chunk: 1, epoch: 1 }, reason: undefined } })
    expect(bench.account).toMatchObject({ limit: '0.9' })
  })

  it("does not limit the own coordinator's long tasks", () => {
    bench.state = { ...bench.state, config: { ...bench.state.config, own: new Set(['c']) } }
    const hours = { mostMs: 10 * 3600_000 }
    bench.bid(10n * UNITS_PER_BYC, hours.mostMs)
    for (let chunk = 0; chunk < 12; chunk++) {
      expect(bench.lease(chunk, 10n * UNITS_PER_BYC, 1, hours)?.decline).toBeUndefined()
      if (chunk < 4) bench.finish(chunk, hours.mostMs)
    }
    bench.turn({ kind: 'tick' })
    expect(bench.disconnected).toEqual([])
  })

  it('of the own coordinator is unaffected by unpaid results', () => {
    bench.state = { ...bench.state, config: { ...bench.state.config, own: new Set(['c']) } }
    for (const chunk of [0, 1]) {
      bench.lease(chunk, UNITS_PER_BYC, 1, { showAtOnce: true })
      bench.finish(chunk)
      const attempt = { jobId: JOB, chunk, epoch: 1 }
      bench.say({ recall: { attempt, reason: { code: 'JOB_ENDED', text: '' } } })
    }
    expect(bench.say({ announce: announceOf(JOB) }).at(-1)).toHaveProperty('bid')
  })

  it('is consumed by results revoked after their reveal, despite earlier payments', () => {
    bench.lease(0, UNITS_PER_BYC)
    bench.finish(0)
    const first = { jobId: JOB, chunk: 0, epoch: 1 }
    bench.say({ verdict: { attempt: first, accepted: true, amount: UNITS_PER_BYC } })
    const holds = [{ holdId: holdIdOf(first), amount: UNITS_PER_BYC }]
    const { issued } = issueReceipt(owe(newPayerChannel('c', 'w'), holds), HEAD, PAYER)
    if (issued === undefined) throw new Error('no receipt was issued')
    bench.say({ receipt: receiptToWire(issued) })
    expect(bench.account).toMatchObject({ limit: '1.5', exposure: '0' })
    const declined: (string | undefined)[] = []
    for (let chunk = 1; chunk <= 6; chunk++) {
      declined.push(bench.lease(chunk, 5n * tenth)?.decline?.reason?.code)
      bench.finish(chunk)
      bench.see(chunk)
      const reason = { code: 'REVOKED', text: '' }
      bench.say({ verdict: { attempt: { jobId: JOB, chunk, epoch: 1 }, accepted: false, amount: 0n, reason } })
    }
    expect(declined).toEqual([undefined, undefined, undefined, 'CREDIT_LIMIT', 'CREDIT_LIMIT', 'CREDIT_LIMIT'])
  })

  it('writes off an unpaid result after a day', () => {
    bench.lease(0, tenth)
    bench.finish(0)
    bench.say({
      verdict: { attempt: { jobId: JOB, chunk: 0, epoch: 1 }, accepted: true, reason: undefined, amount: tenth }
    })
    for (let hour = 0; hour < 24; hour++) {
      bench.turn({ kind: 'tick' })
      expect(bench.account).toMatchObject({ exposure: '0.1', lost: '0' })
      bench.now += KEEP_RESULT_MS / 24
    }
    bench.turn({ kind: 'tick' })
    expect(bench.account).toMatchObject({ exposure: '0', lost: '0.1' })
  })

  it('writes nothing off for time that the worker was suspended', () => {
    const attempt = { jobId: JOB, chunk: 0, epoch: 1 }
    bench.lease(0, UNITS_PER_BYC)
    bench.finish(0)
    bench.say({ verdict: { attempt, accepted: true, amount: UNITS_PER_BYC } })
    bench.turn({ kind: 'tick' })
    bench.now += 3 * KEEP_RESULT_MS
    bench.turn({ kind: 'tick' })
    expect(bench.account).toMatchObject({ exposure: '1', lost: '0', reputation: { unpaid: 0 } })
  })
})

describe('coordinator records', () => {
  it('are bounded for coordinators with no history', () => {
    const bench = new Bench()
    bench.meet()
    bench.lease(0, 1n)
    bench.finish(0)
    for (let key = 0; key < 1100; key++) bench.state.records.set(`c${key}`, recordOf(bench.state, `c${key}`))
    bench.peer = 'd'
    bench.meet()
    expect(bench.state.records.size).toBe(1002)
    expect([...bench.state.records.keys()]).toEqual(expect.arrayContaining(['c', 'c1099', 'd']))
  })

  it('are bounded for keys that only equivocate', () => {
    const bench = new Bench()
    const { receipt } = issueReceiptOf(1n)
    for (let key = 0; key < 40; key++) {
      const payer = namedSigner(`c${key}`)
      bench.peer = payer.self
      bench.turn({ kind: 'peer-up', peer: payer.self, role: 'coordinator' })
      for (const cumulative of [1n, 2n]) {
        const made = { ...receipt, payer: payer.self, channel: channelId(payer.self, 'w'), cumulative }
        bench.say({ receipt: receiptToWire(signReceipt(made, payer)) })
      }
      expect(recordOf(bench.state, payer.self).proof).toBeDefined()
      bench.turn({ kind: 'peer-down', peer: payer.self })
    }
    expect(bench.state.records.size).toBeLessThan(20)
  })
})

describe('a worker that lost its records', () => {
  it('recovers from a receipt it countersigned, and acknowledges it again', () => {
    const bench = new Bench()
    const receipt = signReceipt({ ...issueReceiptOf(7n).receipt, seq: 5 }, PAYER)
    const countersignature = signAck(receipt.hash, namedSigner('w'))
    bench.turn({ kind: 'peer-up', peer: 'c', role: 'coordinator' })
    const later = signReceipt(
      { ...receipt.receipt, seq: 6, prevHash: receipt.hash, cumulative: 9n, covers: ['c'.repeat(32)] },
      PAYER
    )
    expect(bench.say({ receipt: receiptToWire(later) }), 'a gap is not taken').toEqual([])
    expect(
      bench.say({ receipt: receiptToWire(receipt, signAck(receipt.hash, PAYER)) }),
      "nor the payer's own word"
    ).toEqual([])
    expect(bench.say({ receipt: receiptToWire(receipt, countersignature) })[0]).toMatchObject({
      receiptAck: { seq: 5 }
    })
    expect(bench.say({ receipt: receiptToWire(later) })[0]).toMatchObject({ receiptAck: { seq: 6 } })
    expect(recordOf(bench.state, 'c').channel.cumulative).toBe(9n)
  })
})

function issueReceiptOf(amount: bigint) {
  const { issued } = issueReceipt(owe(newPayerChannel('c', 'w'), [{ holdId: 'a'.repeat(32), amount }]), HEAD, PAYER)
  if (issued === undefined) throw new Error('no receipt was issued')
  return issued
}
