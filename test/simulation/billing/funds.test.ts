import { describe, expect, it } from 'vitest'
import { userFunds } from '../../../src/coordinator/billing/funds.ts'
import { available, userAccount } from '../../../src/ledger/accounts.ts'
import { formatByc, parseByc, UNITS_PER_BYC } from '../../../src/model/bytechip.ts'
import { simulatedJob } from '../jobs.ts'
import { SimulatedNetwork } from '../network.ts'

const ID = 'j-aaaaaaaaaaaaaaaa'
/** Opening balance of a simulated network, in units. */
const OPENING = 1_000_000_000_000n

function availableBalance(net: SimulatedNetwork): bigint {
  return available(net.coordinator.ledger.account(userAccount('local')))
}

/** Reduces the account balance to `left`. */
function spendAllBut(net: SimulatedNetwork, left: bigint): void {
  net.coordinator.ledger.apply({
    key: 'spent',
    at: net.now,
    incarnation: 1,
    transfers: [{ kind: 'direct', debit: userAccount('local'), credit: 'user:other', amount: OPENING - left, ref: {} }]
  })
}

const stateOf = (net: SimulatedNetwork, id = ID) => net.coordinator.jobs.get(id)?.record

describe('a user account', () => {
  it('is charged nothing for waiting jobs and the actual cost for running ones', () => {
    const net = new SimulatedNetwork(1)
    const ids = Array.from({ length: 10 }, (_, i) => `j-${String(i).repeat(16)}`)
    for (const id of ids) net.submit(simulatedJob(id, { replicas: 1 }, OPENING / 5n), 10)
    net.run(5000)
    expect(availableBalance(net)).toBe(OPENING)
    net.addWorker('w1', { taskMs: 100 })
    net.run(600_000)
    for (const id of ids) expect(stateOf(net, id)).toMatchObject({ state: 'COMPLETED' })
    expect(OPENING - availableBalance(net)).toBe(net.earned('w1'))
  })

  it('rejects submissions and stalls jobs when empty, until a top-up', () => {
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
    }).toThrow(/the account has only 0 BYC available; jobs have taken 0\.\d+ BYC/)
    net.onCoordinator({ kind: 'top-up', user: 'local', amount: OPENING })
    net.run(60_000)
    expect(stateOf(net)).toMatchObject({ state: 'COMPLETED', verified: 10 })
    net.submit(next, 1)
    net.run(60_000)
    expect(stateOf(net, 'j-bbbbbbbbbbbbbbbb')).toMatchObject({ state: 'COMPLETED' })
    expect(availableBalance(net)).toBe(OPENING + 250_000n - net.earned('w1'))
  })

  it('includes the earnings of a linked worker', () => {
    const net = new SimulatedNetwork(4)
    net.addWorker('w1', { taskMs: 100 })
    net.submit(simulatedJob(ID, { replicas: 1 }), 20)
    net.run(60_000)
    const earned = net.earned('w1')
    const hers = { ...simulatedJob('j-bbbbbbbbbbbbbbbb', { replicas: 1 }), user: 'ada' }
    expect(() => {
      net.submit(hers, 5)
    }).toThrow('the account is empty')
    net.onCoordinator({ kind: 'link-worker', worker: 'w1', user: 'ada' })
    expect(userFunds(net.coordinator, 'ada')).toBe(earned)
    net.submit(hers, 5)
    net.run(60_000)
    expect(stateOf(net, hers.id)).toMatchObject({ state: 'COMPLETED' })
    // The linked worker ran the job, so its pay returns to her.
    expect(userFunds(net.coordinator, 'ada')).toBe(earned)
    net.onCoordinator({ kind: 'link-worker', worker: 'w1' })
    expect(userFunds(net.coordinator, 'ada')).toBeLessThan(earned)
  })

  it('enforces the monthly limit across concurrent jobs', () => {
    const net = new SimulatedNetwork(5)
    net.addWorker('w1', { taskMs: 100 })
    const limit = 250_000n
    net.onCoordinator({ kind: 'limit-user', user: 'local', limit })
    const ids = [ID, 'j-bbbbbbbbbbbbbbbb']
    for (const id of ids) net.submit(simulatedJob(id, { replicas: 1 }), 10)
    net.run(20_000)
    expect(ids.map(id => stateOf(net, id)?.reason?.code)).toContain('MONTHLY_LIMIT')
    expect(OPENING - availableBalance(net)).toBeLessThanOrEqual(limit)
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

  it.each(['balance', 'monthly limit'])('accepts its printed %s as a budget, and no more', bound => {
    // 18 units are five steps of the ninth decimal, so these are all the ways to round
    for (let units = 5_757_000n; units < 5_757_018n; units++) {
      const net = new SimulatedNetwork(1)
      if (bound === 'balance') spendAllBut(net, units)
      else net.onCoordinator({ kind: 'limit-user', user: 'local', limit: units })
      const submit = (budget: string) => () =>
        net.submit(simulatedJob(ID, { replicas: 1, budget }, parseByc(budget)), 1)
      expect(submit(formatByc(units + 4n))).toThrow(expect.objectContaining({ code: 'NS_E_FUNDS' }))
      expect(submit(formatByc(units))).not.toThrow()
    }
  })

  it('deduplicates top-ups only by idempotency key', () => {
    const net = new SimulatedNetwork(6)
    const keyed = {
      kind: 'top-up',
      user: 'local',
      amount: 1n,
      key: String(net.coordinator.ledger.head.seq + 1)
    } as const
    net.onCoordinator(keyed)
    net.onCoordinator(keyed)
    expect(availableBalance(net)).toBe(OPENING + 1n)
    for (const amount of [10n, 100n]) net.onCoordinator({ kind: 'top-up', user: 'local', amount })
    expect(availableBalance(net)).toBe(OPENING + 111n)
  })

  it('rejects a zero top-up', () => {
    const net = new SimulatedNetwork(3)
    expect(() => {
      net.onCoordinator({ kind: 'top-up', user: 'local', amount: 0n })
    }).toThrow('must be positive')
    expect(formatByc(availableBalance(net))).toBe(formatByc(OPENING))
  })
})

describe('the budget', () => {
  it('cannot be tied up in holds by workers that stall their chunks', () => {
    const net = new SimulatedNetwork(1, { platforms: [] })
    for (let i = 0; i < 2; i++) net.addWorker(`sits${i}`, { taskMs: 80_000_000, slots: 4, priceLevel: 900 })
    for (let i = 0; i < 5; i++) net.addWorker(`w${i}`, { taskMs: 1000, slots: 1 })
    net.quiet(1000)
    net.submit(simulatedJob(ID, { replicas: 1, taskTimeout: 86_400, estimate: 1 }, 10n * UNITS_PER_BYC), 10)
    net.run(200_000)
    expect(stateOf(net)).toMatchObject({ state: 'COMPLETED', verified: 10 })
  })
})
