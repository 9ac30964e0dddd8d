import { mkdtemp, rm } from 'node:fs/promises'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import * as fc from 'fast-check'
import { describe, expect, it } from 'vitest'
import { SETTLE_AFTER_MS } from '../../../src/coordinator/billing/settlement.ts'
import { recordOf } from '../../../src/worker/billing/accounts.ts'
import { loadCoordinator } from '../../../src/coordinator/restore.ts'
import type { Job } from '../../../src/coordinator/job-state.ts'
import { UNITS_PER_BYC } from '../../../src/model/bytechip.ts'
import { openPlainStore } from '../../support/plain-store.ts'
import { simulatedJob } from '../jobs.ts'
import { SimulatedNetwork } from '../network.ts'
import { FULL } from '../../support/full.ts'

const ID = 'j-aaaaaaaaaaaaaaaa'
const HOUR = 3_600_000

function job(network: SimulatedNetwork): Job {
  const found = network.coordinator.jobs.get(ID)
  if (found === undefined) throw new Error('the job is gone')
  return found
}

describe('payment', () => {
  it('accrues on verification and settles with the last chunk', () => {
    const network = new SimulatedNetwork(1)
    for (const name of ['w1', 'w2']) network.addWorker(name, { taskMs: 1000 })
    network.submit(simulatedJob(ID), 10)
    network.run(5000)
    const { record, owed } = job(network)
    expect(record.verified).toBeGreaterThan(0)
    expect(record).toMatchObject({ decided: 0, spent: 0n })
    expect(owed).toBeGreaterThan(0n)
    expect(network.earned('w1')).toBe(0n)
    network.run(HOUR)
    expect(job(network).record).toMatchObject({ state: 'COMPLETED', decided: 10, verified: 10 })
    expect(network.earned('w1') + network.earned('w2')).toBe(job(network).record.spent)
    expect(job(network).owed).toBe(0n)
    expect(network.coordinator.unpaid.size).toBe(0)
  })

  it('settles after 15 minutes in a longer job', () => {
    const network = new SimulatedNetwork(2)
    network.addWorker('w1', { taskMs: 50_000 })
    network.submit(simulatedJob(ID, { replicas: 1 }, 900_000_000_000n), 100)
    network.run(SETTLE_AFTER_MS)
    expect(job(network).record.verified).toBeGreaterThan(2)
    expect(network.earned('w1')).toBe(0n)
    network.run(120_000)
    expect(job(network).record.state).toBe('RUNNING')
    expect(network.earned('w1')).toBeGreaterThan(0n)
    expect(job(network).record.decided).toBeLessThan(job(network).record.verified)
  })

  it('settles once a worker is owed half its credit limit', () => {
    const network = new SimulatedNetwork(3)
    network.addWorker('w1', { taskMs: 50_000, priceLevel: 4000 })
    network.submit(simulatedJob(ID, { replicas: 1, estimate: 50 }, 900_000_000_000n), 20)
    network.run(500_000)
    expect(job(network).record.state).toBe('RUNNING')
    expect(network.earned('w1')).toBeGreaterThan(0n)
  })

  it('covers only the verified results of an aborted job', () => {
    const network = new SimulatedNetwork(4)
    for (const name of ['w1', 'w2']) network.addWorker(name, { taskMs: 1000 })
    network.submit(simulatedJob(ID), 10)
    network.run(5500)
    const { owed } = job(network)
    expect(owed).toBeGreaterThan(0n)
    network.onCoordinator({ kind: 'abort', jobId: ID })
    expect(network.earned('w1') + network.earned('w2')).toBe(owed)
    expect([...network.coordinator.ledger.holds()]).toEqual([])
    expect(network.escrow(ID)).toBe(0n)
  })

  it.each([0.001, 1, 60])('follows the measured duration, not the estimate of %d s', estimate => {
    const network = new SimulatedNetwork(6)
    for (const name of ['w1', 'w2']) network.addWorker(name, { taskMs: 341_000 })
    network.submit(simulatedJob(ID, { replicas: 1, taskTimeout: 900, estimate }, UNITS_PER_BYC), 3)
    network.run(HOUR)
    expect(job(network).record.state).toBe('COMPLETED')
    // three runs on one core with one GiB; one BYC pays for an hour of that
    const due = (UNITS_PER_BYC * 3n * 341n) / 3600n
    const off = Number(network.earned('w1') + network.earned('w2') - due) / Number(due)
    expect(Math.abs(off)).toBeLessThan(0.001)
  })

  it('caps claimed durations by lease time and by the durations of other workers', () => {
    const network = new SimulatedNetwork(7)
    network.addWorker('honest', { taskMs: 1000 })
    network.addWorker('greedy', { taskMs: 1000, claimsMs: 50_000 })
    network.addWorker('idler', { taskMs: 20_000 })
    network.submit(simulatedJob(ID, { replicas: 3 }), 4)
    network.run(HOUR)
    expect(job(network).record.state).toBe('COMPLETED')
    const honest = Number(network.earned('honest'))
    expect(Number(network.earned('greedy')) / honest).toBeLessThanOrEqual(4)
    expect(Number(network.earned('idler')) / honest).toBeLessThanOrEqual(4.1)
  })

  it('is not reduced by another worker claiming zero duration', () => {
    const network = new SimulatedNetwork(9)
    network.addWorker('honest', { taskMs: 10_000 })
    network.addWorker('spoiler', { taskMs: 10_000, claimsMs: 0 })
    network.submit(simulatedJob(ID, { replicas: 2 }), 1)
    network.run(HOUR)
    expect(network.earned('honest')).toBe(UNITS_PER_BYC / 360n)
  })

  it('is not driven to zero by three fast hosts of ten', () => {
    const network = new SimulatedNetwork(1, { unchecked: true })
    const honest = Array.from({ length: 7 }, (_, i) => `w${i}`)
    for (const name of honest) network.addWorker(name, { taskMs: 900 })
    for (let i = 0; i < 3; i++) network.addWorker(`x${i}`, { taskMs: 50, claimsMs: 0 })
    network.quiet(1000)
    network.submit(simulatedJob(ID, { replicas: 2 }), 8)
    network.run(HOUR)
    expect(honest.some(name => network.earned(name) > 0n)).toBe(true)
    expect(honest.filter(name => recordOf(network.worker(name), 'coordinator').unpaidLoss > 0n)).toEqual([])
  })

  it('is not inflated by a worker idling on unreplicated chunks', () => {
    const network = new SimulatedNetwork(8)
    for (let i = 0; i < 5; i++) network.addWorker(`w${i}`, { taskMs: 500 })
    network.addWorker('sleeper', { taskMs: 50_000, slots: 100 })
    const app = { determinism: 'self-checked', checker: 'app.wasm' } as const
    network.submit(simulatedJob(ID, { replicas: undefined }, 90_000_000_000n, app), 600)
    network.run(HOUR)
    expect(job(network).record.state).toBe('COMPLETED')
    const paidFor = (name: string): number => Number(network.earned(name)) / (network.ran.get(name) ?? 0)
    expect(paidFor('sleeper') / paidFor('w0')).toBeLessThan(5)
  })

  it.each([
    ['under many keys', 8, 3_000_000],
    ['and reveals fast results before its files arrive', 1, 10]
  ])('is not inflated by a host that idles on unreplicated chunks %s', (_, keys, laterMs) => {
    const network = new SimulatedNetwork(8, { unchecked: true })
    for (let i = 0; i < 3; i++) network.addWorker(`w${i}`, { taskMs: 1000, slots: 1, network: `host ${i}` })
    const sleepers = Array.from({ length: keys }, (_, i) => `x${i}`)
    let sleeps = 16
    const taskMs = (): number => (sleeps-- > 0 ? 50_000 : laterMs)
    for (const name of sleepers)
      network.addWorker(name, { taskMs, claimsMs: 50_000, slots: 16 / keys, sendsMs: 5000, network: 'one host' })
    network.quiet(1000)
    const app = { determinism: 'self-checked', checker: 'app.wasm' } as const
    network.submit(simulatedJob(ID, { replicas: undefined, estimate: 1 }, 90_000_000_000n, app), 200)
    network.run(HOUR)
    expect(job(network).record.state).toBe('COMPLETED')
    const paidSeconds = sleepers.reduce((sum, name) => sum + Number(network.earned(name)), 0) / 1e6
    expect(paidSeconds).toBeLessThan((16 * 50) / 4)
  })

  it('is not inflated by an idling host that dominates the duration samples', () => {
    const network = new SimulatedNetwork(8, { unchecked: true })
    for (let i = 0; i < 3; i++) network.addWorker(`w${i}`, { taskMs: 1000, slots: 1, network: `host ${i}` })
    network.addWorker('sleeper', { taskMs: 20_000, slots: 100, cores: 100, network: 'one host' })
    network.quiet(1000)
    const app = { determinism: 'self-checked', checker: 'app.wasm' } as const
    network.submit(simulatedJob(ID, { replicas: undefined, estimate: 1 }, 90_000_000_000n, app), 100)
    network.run(HOUR)
    expect(job(network).record.state).toBe('COMPLETED')
    expect(network.ran.get('sleeper')).toBeGreaterThan(80)
    expect(Number(network.earned('sleeper')) / 1e6).toBeLessThan(100 * 7)
  })

  it('never exceeds the budget or the per-chunk price limit', async () => {
    await fc.assert(
      fc.property(
        fc.integer({ min: 1, max: 1_000_000 }),
        fc.bigInt({ min: 1n, max: 5_000_000n }),
        fc.integer({ min: 1, max: 3 }),
        (seed, budget, replicas) => {
          const network = new SimulatedNetwork(seed)
          for (const name of ['w1', 'w2', 'w3']) network.addWorker(name, { taskMs: 100 })
          network.addWorker('liar', { taskMs: 50, lies: true })
          network.submit(simulatedJob(ID, { replicas }, budget), 10)
          network.run(30_000)
          const { record } = job(network)
          expect(record.spent).toBeLessThanOrEqual(budget)
          for (const hold of network.coordinator.ledger.holds())
            expect(hold.amount).toBeLessThanOrEqual(record.maxPrice)
          for (const chunk of job(network).chunks) {
            for (const attempt of chunk.attempts) expect(attempt.price).toBeLessThanOrEqual(record.maxPrice)
          }
          if (record.state !== 'COMPLETED') network.onCoordinator({ kind: 'abort', jobId: ID })
          expect(network.escrow(ID)).toBe(0n)
        }
      ),
      { numRuns: FULL ? 40 : 8 }
    )
  })

  it('remains owed after a restart', async () => {
    const dir = await mkdtemp(join(tmpdir(), 'nightshift-test-'))
    const network = new SimulatedNetwork(5)
    for (const name of ['w1', 'w2']) network.addWorker(name, { taskMs: 1000 })
    network.submit(simulatedJob(ID), 10)
    network.run(5000)
    const { owed, unpaid } = job(network)
    const store = await openPlainStore(join(dir, 'state'))
    try {
      await store.batch(network.written())
      const again = await loadCoordinator(
        store,
        { signer: network.coordinator.signer, bootId: network.coordinator.bootId },
        network.coordinator.config,
        network.now
      )
      const reloaded = again.jobs.get(ID)
      expect(reloaded?.owed).toBe(owed)
      expect(reloaded?.unpaid).toEqual(unpaid)
      expect(again.unpaid).toEqual(network.coordinator.unpaid)
    } finally {
      await store.close()
      await rm(dir, { recursive: true, force: true })
    }
  })
})
