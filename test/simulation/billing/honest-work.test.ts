import { describe, expect, it } from 'vitest'
import { escrowAccount } from '../../../src/ledger/accounts.ts'
import { attemptsIn } from '../../../src/coordinator/attempt.ts'
import type { Job } from '../../../src/coordinator/job-state.ts'
import { UNITS_PER_BYC } from '../../../src/model/bytechip.ts'
import { simulatedJob } from '../jobs.ts'
import { SimulatedNetwork } from '../network.ts'

const ID = 'j-aaaaaaaaaaaaaaaa'
/** The reference price of a slot, in units. */
const PER_MS = 1000n
/** As `map` submits its jobs. */
const LIKE_MAP = { replicas: 1, estimate: undefined, taskTimeout: 86_400 }

function volunteers(count: number, taskMs: number, slots: number): SimulatedNetwork {
  const network = new SimulatedNetwork(count + slots, { platforms: [] })
  for (let i = 0; i < count; i++) network.addWorker(`w${i}`, { taskMs, slots, network: `192.0.2.${i}` })
  network.quiet(1000)
  return network
}

function jobOf(network: SimulatedNetwork): Job {
  return network.coordinator.jobs.get(ID) as Job
}

function runningCount(network: SimulatedNetwork): number {
  return jobOf(network).chunks.flatMap(chunk => attemptsIn(chunk, 'LEASED', 'RUNNING')).length
}

function held(network: SimulatedNetwork): bigint {
  return network.coordinator.ledger.account(escrowAccount(ID)).debitsPending
}

describe('holds', () => {
  it.each([
    { hosts: 3, slots: 2, budget: 100n * UNITS_PER_BYC },
    { hosts: 3, slots: 2, budget: UNITS_PER_BYC / 10n },
    { hosts: 2, slots: 8, budget: UNITS_PER_BYC }
  ])('leave every slot usable: $hosts hosts with $slots, $budget units', ({ hosts, slots, budget }) => {
    const network = volunteers(hosts, 9000, slots)
    network.submit(simulatedJob(ID, LIKE_MAP, budget), 30)
    network.run(5000)
    expect(runningCount(network)).toBe(hosts * slots)
    network.run(600_000)
    expect(jobOf(network).record).toMatchObject({ state: 'COMPLETED', executions: 30, spent: 30n * 9000n * PER_MS })
  })

  it('grow with a run that is far longer than expected, which is paid in full', () => {
    const network = volunteers(1, 120_000, 1)
    network.submit(simulatedJob(ID, LIKE_MAP, 100n * UNITS_PER_BYC), 1)
    network.run(60_000)
    expect(held(network)).toBeGreaterThan(55_000n * PER_MS)
    expect(held(network)).toBeLessThanOrEqual(120_000n * PER_MS)
    network.run(600_000)
    expect(network.earned('w0')).toBe(120_000n * PER_MS)
  })

  it('recall the runs that the budget cannot pay, and pay the others in full', () => {
    const network = volunteers(3, 20_000, 2)
    const budget = 65_000n * PER_MS
    network.submit(simulatedJob(ID, LIKE_MAP, budget), 6)
    network.run(25_000)
    const { record } = jobOf(network)
    expect(record.verified).toBeGreaterThan(0)
    const earned = ['w0', 'w1', 'w2'].map(name => network.earned(name) + (network.coordinator.unpaid.get(name) ?? 0n))
    expect(earned.reduce((sum, units) => sum + units)).toBe(BigInt(record.verified) * 20_000n * PER_MS)
    network.run(100_000)
    expect(record).toMatchObject({ state: 'STALLED', reason: { code: 'BUDGET_EXHAUSTED' } })
    expect(record.executions).toBeLessThan(12)
  })
})

describe('a speculative copy', () => {
  it.each([40, 35, undefined])('is not made of a chunk of 40 s with the estimate %s', estimate => {
    const network = volunteers(2, 40_000, 1)
    network.submit(simulatedJob(ID, { replicas: 1, estimate, taskTimeout: 600 }), 1)
    network.run(600_000)
    expect(jobOf(network).record).toMatchObject({ state: 'COMPLETED', executions: 1 })
  })

  it('is made once the chunk is late, and stopped when the first result is in', () => {
    const network = volunteers(2, 40_000, 1)
    network.submit(simulatedJob(ID, { replicas: 1, estimate: 10, taskTimeout: 600 }), 1)
    network.run(14_000)
    expect(runningCount(network)).toBe(1)
    network.run(4000)
    expect(runningCount(network)).toBe(2)
    network.run(24_000)
    expect(jobOf(network).record.state).toBe('COMPLETED')
    expect(['w0', 'w1'].flatMap(name => [...network.worker(name).attempts.unfinished])).toEqual([])
  })
})
