import { describe, expect, it } from 'vitest'
import type { CoordinatorIo } from '../../../src/coordinator/io/coordinator-io.ts'
import { requireUnusedId } from '../../../src/coordinator/io/submit.ts'
import { JOBS } from '../../../src/coordinator/tables.ts'
import { checkBalances } from '../../../src/ledger/accounts.ts'
import { sourceOf } from '../../../src/ledger/stored-ledger.ts'
import { simulatedJob } from '../jobs.ts'
import { SimulatedNetwork } from '../network.ts'
import { noteFetched } from '../../../src/coordinator/removal.ts'

const ID = 'j-aaaaaaaaaaaaaaaa'
const DAY_MS = 86_400_000

describe('job removal', () => {
  it('requires an ended job and leaves the ledger unchanged', () => {
    const network = new SimulatedNetwork(51)
    network.submit(simulatedJob(ID, { replicas: 1 }), 3)
    expect(() => network.onCoordinator({ kind: 'remove', jobId: ID })).toThrow(/must end before removal/)
    network.addWorker('w1', { taskMs: 100 })
    network.run(60_000)
    const earned = network.earned('w1')
    network.onCoordinator({ kind: 'remove', jobId: ID })
    // a step may report late
    network.onCoordinator({ kind: 'assembled', jobId: ID, outputs: 0 })
    expect(network.coordinator.jobs.size).toBe(0)
    expect(network.written().some(({ key }) => key === JOBS.key(ID))).toBe(false)
    expect(network.earned('w1')).toBe(earned)
    const { ledger } = network.coordinator
    expect(() => checkBalances(ledger.accounts(), ledger.holds())).not.toThrow()
  })

  it('frees the chunks of a failed job that pending requests may still reference', () => {
    const network = new SimulatedNetwork(54)
    network.submit(simulatedJob(ID), 3)
    network.onCoordinator({ kind: 'step-failed', jobId: ID, error: { code: 'NS_E_DISK', message: 'full' } })
    const job = network.coordinator.jobs.get(ID)
    expect(job?.chunks).toHaveLength(3)
    network.onCoordinator({ kind: 'remove', jobId: ID })
    expect(job?.chunks).toEqual([])
  })

  it('does not free the ID, since workers would take new payments for duplicates', async () => {
    const network = new SimulatedNetwork(53)
    network.addWorker('w1', { taskMs: 100 })
    network.submit(simulatedJob(ID, { replicas: 1 }), 3)
    network.run(60_000)
    network.onCoordinator({ kind: 'remove', jobId: ID })
    const store = sourceOf(new Map(network.written().map(({ key, value }) => [key, value ?? ''])))
    const io = { store, flushed: async () => undefined } as unknown as CoordinatorIo
    await expect(requireUnusedId(io, ID)).rejects.toThrow(/cannot be used again/)
  })

  it('is automatic after the retention period, which starts when the output is fetched', () => {
    const network = new SimulatedNetwork(52, { keepJobsMs: 30 * DAY_MS })
    network.addWorker('w1', { taskMs: 100 })
    network.submit(simulatedJob(ID, { replicas: 1 }), 3)
    network.run(60_000)
    const endedAt = network.now
    Object.assign(network.coordinator.jobs.get(ID)?.record ?? {}, { outputs: 3 })
    const waitUntil = (at: number): boolean => {
      network.now = at
      network.onCoordinator({ kind: 'tick' })
      return network.coordinator.jobs.has(ID)
    }
    expect(waitUntil(endedAt + 30 * DAY_MS + 1)).toBe(true)
    network.onCoordinator({
      kind: 'receipt-made',
      jobId: ID,
      endedAt: network.coordinator.jobs.get(ID)?.record.endedAt ?? 0,
      receipt: { sha256: 'e'.repeat(64), size: 1 }
    })
    const fetchedAt = endedAt + 400 * DAY_MS
    expect(waitUntil(fetchedAt)).toBe(true)
    const { endedAt: ofRun = 0 } = network.coordinator.jobs.get(ID)?.record ?? {}
    network.onCoordinator({ kind: 'transaction', apply: turn => noteFetched(turn, ID, ofRun) })
    expect(waitUntil(fetchedAt + 29 * DAY_MS)).toBe(true)
    expect(waitUntil(fetchedAt + 30 * DAY_MS + 1)).toBe(false)
  })
})
