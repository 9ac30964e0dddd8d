import { describe, expect, it } from 'vitest'
import { channelOf, saveChannel } from '../../../src/coordinator/billing/receipts.ts'
import { Turn } from '../../../src/coordinator/turn.ts'
import { MINT, peerAccount } from '../../../src/ledger/accounts.ts'
import { BASE_CREDIT, owe } from '../../../src/ledger/payment-channel.ts'
import { LIMITS } from '../../../src/model/limits.ts'
import { simulatedJob } from '../jobs.ts'
import { SimulatedNetwork } from '../network.ts'

const ID = 'j-aaaaaaaaaaaaaaaa'
const HOST = 'one host'
const DAY_MS = 24 * 3600_000

/** Keys of `HOST` are paid for 1,000 results each and leave without acknowledging a receipt. */
function leaveReceipts(net: SimulatedNetwork, thousands: number): void {
  const holds = Array.from({ length: 1000 }, (_, i) => ({ holdId: String(i), amount: 0n }))
  for (let key = 0; key < thousands; key++) {
    const peer = `x${key}`
    net.onCoordinator({ kind: 'peer-up', peer, role: 'worker', network: HOST })
    saveChannel(new Turn(net.coordinator, net.now), owe(channelOf(net.coordinator, peer), holds))
    net.onCoordinator({ kind: 'peer-down', peer })
  }
}

function runJob(net: SimulatedNetwork, network: string): string | undefined {
  net.addWorker('w', { taskMs: 10, network })
  net.submit(simulatedJob(ID, { replicas: 1 }), 5)
  net.run(2000)
  return net.coordinator.jobs.get(ID)?.record.state
}

describe('per-host quota for unacknowledged receipts', () => {
  it('stops leases to a host that exceeds it', () => {
    const net = new SimulatedNetwork(1, { unchecked: true })
    leaveReceipts(net, 400)
    runJob(net, HOST)
    expect(net.coordinator.jobs.get(ID)?.record.executions).toBe(0)
    expect(net.coordinator.jobs.get(ID)?.live.explanations.get('w')?.[0]?.text).toContain('receipts')
  })

  it.each([
    ['another host', 'elsewhere', 0n, 0],
    ['a worker there that has earned much', HOST, BASE_CREDIT, 0],
    ['the same host some days later', HOST, 0n, 2 * DAY_MS]
  ])('does not block %s', (_, network, earned, laterMs) => {
    const net = new SimulatedNetwork(1, { unchecked: true })
    leaveReceipts(net, 400)
    const transfer = { kind: 'direct', debit: MINT, credit: peerAccount('w'), amount: earned, ref: {} } as const
    new Turn(net.coordinator, net.now).book({ key: 'earned', transfers: [transfer] })
    net.now += laterMs
    expect(runJob(net, network)).toBe('COMPLETED')
  })

  it('counts payments made after a worker left and is freed on acknowledgement', () => {
    const net = new SimulatedNetwork(1)
    const msUntilRefilled = (): number => {
      const bucket = net.coordinator.receiptMemory.of(HOST, net.now)
      const waitMs = bucket.take(LIMITS.receiptByteRate.burst, net.now)
      bucket.take(-LIMITS.receiptByteRate.burst, net.now)
      return waitMs
    }
    net.addWorker('w', { taskMs: 100, slots: 1, network: HOST, asksForPay: true })
    net.withholdReceipts = true
    net.submit(simulatedJob(ID, { replicas: 1 }), 100)
    net.run(60_000, job => job.record.decided >= 10 && job.unpaid.size > 0)
    const whileHere = msUntilRefilled()
    net.coordinator.workers.delete('w')
    net.onCoordinator({ kind: 'abort', jobId: ID })
    expect(msUntilRefilled()).toBeGreaterThan(whileHere)
    net.withholdReceipts = false
    net.reconnect('w')
    net.quiet(1000)
    expect(msUntilRefilled()).toBeLessThan(whileHere / 4)
  })
})
