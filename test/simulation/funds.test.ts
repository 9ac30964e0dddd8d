import { describe, expect, it } from 'vitest'
import { purseOf } from '../../src/billing/coordinator/funds.ts'
import { available, userAccount } from '../../src/billing/ledger/accounts.ts'
import { formatByc, UNITS_PER_BYC } from '../../src/model/bytechip.ts'
import { simulatedJob } from './jobs.ts'
import { SimulatedNetwork } from './network.ts'
import { FULL } from '../support/full.ts'

const ID = 'j-aaaaaaaaaaaaaaaa'
/** what a simulated network starts with, units */
const OPENING = 1_000_000_000_000n

function purse(net: SimulatedNetwork): bigint {
  return available(net.coordinator.ledger.account(userAccount('local')))
}

/** Leaves only this much in the purse. */
function spendAllBut(net: SimulatedNetwork, left: bigint): void {
  net.coordinator.ledger.apply({
    key: 'spent',
    at: net.now,
    incarnation: 1,
    transfers: [{ kind: 'direct', debit: userAccount('local'), credit: 'user:other', amount: OPENING - left, ref: {} }]
  })
}

const stateOf = (net: SimulatedNetwork, id = ID) => net.coordinator.jobs.get(id)?.record

describe('the purse', () => {
  it('is not touched by jobs that wait, and by one that runs for about what it costs', () => {
    const net = new SimulatedNetwork(1)
    const ids = Array.from({ length: 10 }, (_, i) => `j-${String(i).repeat(16)}`)
    for (const id of ids) net.submit(simulatedJob(id, { replicas: 1 }, OPENING / 5n), 10)
    net.run(5000)
    expect(purse(net)).toBe(OPENING)
    net.addWorker('w1', { taskMs: 100 })
    net.run(600_000)
    for (const id of ids) expect(stateOf(net, id)).toMatchObject({ state: 'COMPLETED' })
    expect(OPENING - purse(net)).toBe(net.earned('w1'))
  })

  it.runIf(FULL)(
    'lasts for all checks of a job when it lasts for its work, however long its tasks might have run',
    () => {
      const net = new SimulatedNetwork(1)
      for (let i = 0; i < 4; i++) net.addWorker(`w${i}`, { taskMs: 100 })
      // a hundredth of it is enough; what ten minutes of each task would cost is not there
      net.submit(simulatedJob(ID, { replicas: undefined, taskTimeout: 600 }, 12_000_000_000n), 400)
      net.run(120_000)
      expect(stateOf(net)).toMatchObject({ state: 'COMPLETED', verified: 400 })
      expect(stateOf(net)?.spent).toBeLessThan(120_000_000n)
    }
  )

  it('is called empty when it is, at the submission and by a job that runs, which goes on after a top-up', () => {
    const net = new SimulatedNetwork(2)
    net.addWorker('w1', { taskMs: 100 })
    spendAllBut(net, 250_000n)
    net.submit(simulatedJob(ID, { replicas: 1 }), 10)
    net.run(20_000)
    expect(stateOf(net)).toMatchObject({ state: 'STALLED', verified: 2, reason: { code: 'PURSE_EMPTY' } })
    expect(stateOf(net)?.reason?.text).toContain('nightshift wallet topup')
    const next = simulatedJob('j-bbbbbbbbbbbbbbbb', { replicas: 1 })
    expect(() => {
      net.submit(next, 1)
    }).toThrow(/the purse is empty: it has 0 BYC; jobs have taken 0\.\d+ BYC/)
    net.onCoordinator({ kind: 'top-up', user: 'local', amount: OPENING })
    net.run(60_000)
    expect(stateOf(net)).toMatchObject({ state: 'COMPLETED', verified: 10 })
    net.submit(next, 1)
    net.run(60_000)
    expect(stateOf(net, 'j-bbbbbbbbbbbbbbbb')).toMatchObject({ state: 'COMPLETED' })
    expect(purse(net)).toBe(OPENING + 250_000n - net.earned('w1'))
  })

  it('has what a worker earned here, where the operator lets its owner spend it', () => {
    const net = new SimulatedNetwork(4)
    net.addWorker('w1', { taskMs: 100 })
    net.submit(simulatedJob(ID, { replicas: 1 }), 20)
    net.run(60_000)
    const earned = net.earned('w1')
    const hers = { ...simulatedJob('j-bbbbbbbbbbbbbbbb', { replicas: 1 }), user: 'ada' }
    expect(() => {
      net.submit(hers, 5)
    }).toThrow('the purse is empty')
    net.onCoordinator({ kind: 'link-worker', worker: 'w1', user: 'ada' })
    expect(purseOf(net.coordinator, 'ada')).toBe(earned)
    net.submit(hers, 5)
    net.run(60_000)
    expect(stateOf(net, hers.id)).toMatchObject({ state: 'COMPLETED' })
    // the same worker ran it: what it was paid is hers again
    expect(purseOf(net.coordinator, 'ada')).toBe(earned)
    net.onCoordinator({ kind: 'link-worker', worker: 'w1' })
    expect(purseOf(net.coordinator, 'ada')).toBeLessThan(earned)
  })

  it('gives a user no more a month than their limit, however many jobs run at once', () => {
    const net = new SimulatedNetwork(5)
    net.addWorker('w1', { taskMs: 100 })
    const limit = 250_000n
    net.onCoordinator({ kind: 'limit-user', user: 'local', limit })
    const ids = [ID, 'j-bbbbbbbbbbbbbbbb']
    for (const id of ids) net.submit(simulatedJob(id, { replicas: 1 }), 10)
    net.run(20_000)
    expect(ids.map(id => stateOf(net, id)?.reason?.code)).toContain('MONTHLY_LIMIT')
    expect(OPENING - purse(net)).toBeLessThanOrEqual(limit)
    const next = simulatedJob('j-cccccccccccccccc', { replicas: 1 })
    expect(() => {
      net.submit(next, 1)
    }).toThrow(/the jobs of local may cost 0\.\d+ BYC a month, and have taken 0\.\d+ BYC/)
    net.onCoordinator({ kind: 'limit-user', user: 'local' })
    net.run(60_000)
    for (const id of ids) expect(stateOf(net, id)).toMatchObject({ state: 'COMPLETED' })
    const months = Object.values(net.coordinator.spending.get('local')?.months ?? {})
    expect(months).toEqual([net.earned('w1')])
  })

  it('takes a top-up with the same key once, and each without a key', () => {
    const net = new SimulatedNetwork(6)
    const keyed = {
      kind: 'top-up',
      user: 'local',
      amount: 1n,
      key: String(net.coordinator.ledger.head.seq + 1)
    } as const
    net.onCoordinator(keyed)
    net.onCoordinator(keyed)
    expect(purse(net)).toBe(OPENING + 1n)
    for (const amount of [10n, 100n]) net.onCoordinator({ kind: 'top-up', user: 'local', amount })
    expect(purse(net)).toBe(OPENING + 111n)
  })

  it('takes no money that is none', () => {
    const net = new SimulatedNetwork(3)
    expect(() => {
      net.onCoordinator({ kind: 'top-up', user: 'local', amount: 0n })
    }).toThrow('only more than nothing can be added')
    expect(formatByc(purse(net))).toBe(formatByc(OPENING))
  })
})

describe('the budget', () => {
  it('is not all held by strangers who sit on their chunks', () => {
    const net = new SimulatedNetwork(1, { platforms: [] })
    for (let i = 0; i < 2; i++) net.addWorker(`sits${i}`, { taskMs: 80_000_000, slots: 4, priceLevel: 900 })
    for (let i = 0; i < 5; i++) net.addWorker(`w${i}`, { taskMs: 1000, slots: 1 })
    net.quiet(1000)
    net.submit(simulatedJob(ID, { replicas: 1, taskTimeout: 86_400, estimate: 1 }, 10n * UNITS_PER_BYC), 10)
    net.run(200_000)
    expect(stateOf(net)).toMatchObject({ state: 'COMPLETED', verified: 10 })
  })
})
