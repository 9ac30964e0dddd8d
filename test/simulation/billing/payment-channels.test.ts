import { describe, expect, it } from 'vitest'
import { channelOf, postedTo } from '../../../src/coordinator/billing/receipts.ts'
import { adoptReceipts } from '../../../src/coordinator/billing/takeover.ts'
import { recordOf } from '../../../src/worker/billing/accounts.ts'
import { Turn } from '../../../src/coordinator/turn.ts'
import { proofOf } from '../../../src/ledger/payment-receipt.ts'
import { UNITS_PER_BYC } from '../../../src/model/bytechip.ts'
import { Tally } from '../../../src/worker/billing/tally.ts'
import { simulatedJob } from '../jobs.ts'
import { SimulatedNetwork } from '../network.ts'

const JOB = 'j-aaaaaaaaaaaaaaaa'

function network(seed: number, workers = 3): SimulatedNetwork {
  const net = new SimulatedNetwork(seed)
  for (let i = 1; i <= workers; i++) net.addWorker(`w${i}`, { taskMs: 100 * i })
  return net
}

describe('payment receipts', () => {
  it.each([1, 2, 3])('pay every worker what was posted to it, and leave nothing owed (seed %i)', seed => {
    const net = network(seed)
    net.submit(simulatedJob(JOB), 30)
    net.run(600_000)
    net.quiet(5000)
    expect(net.coordinator.jobs.get(JOB)?.record.state).toBe('COMPLETED')
    for (const [name, { state }] of net.workers) {
      const channel = channelOf(net.coordinator, name)
      expect(net.earned(name), name).toBeGreaterThan(0n)
      expect(channel).toMatchObject({
        owed: [],
        unacked: [],
        cumulative: net.earned(name),
        acked: { receipt: { hash: recordOf(state, 'coordinator').channel.hash } }
      })
      expect(recordOf(state, 'coordinator').channel.cumulative).toBe(postedTo(net.coordinator, name))
      expect(state.earnings.get('coordinator')?.amount).toBe(net.earned(name))
      expect(new Tally(state).outstanding('coordinator')).toMatchObject({ exposure: 0n, unpaid: 0, promised: 0n })
      expect(state.attempts.size).toBe(0)
    }
  })

  it('are resent byte for byte if undelivered', () => {
    const net = network(4)
    net.submit(simulatedJob(JOB), 20)
    net.withholdReceipts = true
    net.run(600_000)
    const sent = channelOf(net.coordinator, 'w1')
    expect(sent.unacked.length).toBeGreaterThan(0)
    const bodies = sent.unacked.map(receipt => receipt.body)
    net.withholdReceipts = false
    net.reconnect('w1')
    net.quiet(1000)
    const kept = recordOf(net.worker('w1'), 'coordinator').channel.kept.map(receipt => receipt.body)
    expect(kept).toEqual(expect.arrayContaining(bodies.slice(-kept.length)))
    expect(channelOf(net.coordinator, 'w1').unacked).toEqual([])
  })
})

describe('a coordinator that does not pay', () => {
  it('is asked to settle, loses its workers at the credit limit and regains them after paying', () => {
    const net = new SimulatedNetwork(5)
    for (const name of ['w1', 'w2']) net.addWorker(name, { taskMs: 50_000, priceLevel: 4000 })
    net.withholdReceipts = true
    net.submit(simulatedJob(JOB, { estimate: 50 }, 200n * UNITS_PER_BYC), 22)
    net.run(1_150_000)
    for (const name of ['w1', 'w2']) {
      const { exposure } = new Tally(net.worker(name)).outstanding('coordinator')
      expect(exposure).toBeGreaterThan(UNITS_PER_BYC / 2n)
      expect(exposure).toBeLessThanOrEqual(UNITS_PER_BYC)
      expect(net.coordinator.workers.get(name)?.settleAsked).toBe(true)
    }
    const job = net.coordinator.jobs.get(JOB)
    expect([...(job?.live.explanations.values() ?? [])].flat().map(why => why.code)).toContain('CREDIT_LIMIT')
    expect(job?.record.decided).toBeLessThan(22)
    net.withholdReceipts = false
    for (const name of ['w1', 'w2']) net.reconnect(name)
    net.run(600_000)
    expect(job?.record.state).toBe('COMPLETED')
  })
})

describe('a coordinator with a stale ledger', () => {
  it('learns that it is behind and leases nothing until the operator adopts the receipts', () => {
    const before = network(6)
    before.submit(simulatedJob(JOB), 20)
    before.run(600_000)
    before.quiet(5000)
    const truth = new Map(
      [...before.workers].map(([name, { state }]) => [name, recordOf(state, 'coordinator').channel])
    )

    const after = new SimulatedNetwork(7, { incarnation: 1 })
    for (const [name, { state }] of before.workers) after.takeWorker(name, state, { taskMs: 100 })
    after.submit(simulatedJob('j-bbbbbbbbbbbbbbbb'), 5)
    after.run(10_000)
    const job = after.coordinator.jobs.get('j-bbbbbbbbbbbbbbbb')
    expect(after.coordinator.ahead.size).toBe(3)
    expect(job?.record.executions).toBe(0)
    expect(job?.record).toMatchObject({ state: 'STALLED', reason: { code: 'COORDINATOR_BEHIND' } })
    for (const name of truth.keys()) expect(channelOf(after.coordinator, name).seq).toBe(0)

    after.onCoordinator({ kind: 'adopt-receipts' })
    expect(() => {
      adoptReceipts(new Turn(after.coordinator, after.now))
    }).toThrow('nothing to adopt')
    for (const [name, channel] of truth) expect(after.earned(name)).toBe(channel.cumulative)
    after.run(600_000)
    after.quiet(5000)
    expect(job?.record.state).toBe('COMPLETED')
    for (const [name, channel] of truth)
      expect(channelOf(after.coordinator, name).seq).toBeGreaterThanOrEqual(channel.seq)
  })

  it('is refused if it reuses an incarnation with another boot ID', () => {
    const before = network(8)
    before.quiet(1000)
    const after = new SimulatedNetwork(9, { incarnation: 1 })
    for (const [name, { state }] of before.workers) after.takeWorker(name, state, { taskMs: 100 })
    after.quiet(1000)
    expect([...after.coordinator.workers.values()].map(worker => worker.rejection?.code)).toEqual([
      'TWO_COORDINATORS',
      'TWO_COORDINATORS',
      'TWO_COORDINATORS'
    ])
    expect(after.superseded).toEqual([])
  })

  it('stops if its incarnation is older and is accepted if it is newer', () => {
    const before = new SimulatedNetwork(10, { incarnation: 5 })
    before.addWorker('w1', { taskMs: 100 })
    before.quiet(1000)
    const older = new SimulatedNetwork(11, { incarnation: 4 })
    older.takeWorker('w1', before.worker('w1'), { taskMs: 100 })
    older.quiet(1000)
    expect(older.superseded).toContain(5)
    expect(older.coordinator.workers.get('w1')?.rejection?.code).toBe('STALE_INCARNATION')
    const later = new SimulatedNetwork(12, { incarnation: 6 })
    later.takeWorker('w1', before.worker('w1'), { taskMs: 100 })
    later.quiet(1000)
    expect(later.superseded).toEqual([])
    expect(later.coordinator.workers.get('w1')?.offer).toBeDefined()
  })
})

describe('a coordinator that signs two receipts with one sequence number', () => {
  it('is refused permanently, and the equivocation proof is kept', () => {
    const net = network(13)
    net.submit(simulatedJob(JOB), 10)
    net.run(600_000)
    net.quiet(5000)
    const fork = network(14)
    fork.submit(simulatedJob('j-cccccccccccccccc'), 10)
    fork.run(600_000)
    fork.quiet(5000)
    const [ours, theirs] = [
      recordOf(net.worker('w1'), 'coordinator').channel.kept[0],
      recordOf(fork.worker('w1'), 'coordinator').channel.kept[0]
    ]
    if (ours === undefined || theirs === undefined) throw new Error('no receipt was kept')
    net.deliver('w1', {
      receipt: {
        body: new Uint8Array(Buffer.from(theirs.body)),
        signature: new Uint8Array(Buffer.from(theirs.signature, 'hex')),
        countersignature: new Uint8Array()
      }
    })
    net.quiet(1000)
    expect(recordOf(net.worker('w1'), 'coordinator').proof).toEqual(proofOf(ours, theirs))
    expect(net.coordinator.workers.get('w1')?.rejection?.code).toBe('EQUIVOCATION')
  })
})
