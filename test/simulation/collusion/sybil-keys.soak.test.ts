import { expect, it } from 'vitest'
import type { Chunk, Job } from '../../../src/coordinator/job-state.ts'
import { RUNNING_SHARE } from '../../../src/coordinator/verification/collusion/unproven-workers.ts'
import { keepRegressionSeed } from '../fresh-seeds.ts'
import { disconnectWorkers, proveAll, simulatedJob } from '../jobs.ts'
import { SimulatedNetwork } from '../network.ts'
import { attackUnprovenPool, throwawayKeys } from '../throwaway-keys.ts'
import { takeFreshChunk } from '../../../src/coordinator/job-counts.ts'

it('single-use keys stay within the unproven share, including speculative copies', () => {
  const { record, tries } = throwawayKeys({ seed: 1, chunkCount: 40, hosts: 10, keysOfHost: 16 })
  expect(record.state).toBe('COMPLETED')
  expect(tries).toBeLessThanOrEqual(RUNNING_SHARE * 40)
})

// Up to 1% of such forgeries may pass, so not every seed has none. These seeds fail without the extra checks.
it.each([2, 6])('single-use keys get no wrong result accepted while no host is proven (seed %i)', seed => {
  keepRegressionSeed()
  const { record, tries, wrong } = attackUnprovenPool({ seed, chunkCount: 40, hosts: 30, keysOfHost: 2 })
  expect(record.state).toBe('COMPLETED')
  expect(tries).toBeGreaterThan(0)
  expect(wrong).toBe(0)
})

it.each([
  { hosts: 10, runs: 4 },
  { hosts: 20, runs: 5 },
  { hosts: 40, runs: 6 }
])('the only chunk of a job runs $runs times among $hosts new hosts', ({ hosts, runs }) => {
  const net = new SimulatedNetwork(1, { unchecked: true, platforms: [] })
  const record = simulatedJob('j-aaaaaaaaaaaaaaaa', { replicas: undefined }, 900_000_000_000n)
  for (let i = 0; i < hosts; i++) net.addWorker(`w${i}`, { taskMs: 500, slots: 1, network: `w${i}` })
  net.quiet(300)
  net.submit(record, 1)
  net.run(600_000)
  expect(record).toMatchObject({ state: 'COMPLETED', executions: runs })
})

/** A proven worker takes 200 chunks and leaves. Four unproven and `provenCount` proven workers remain. */
function runWithReturnedChunks(provenCount: number) {
  const net = new SimulatedNetwork(1, { unchecked: true, platforms: [] })
  const record = simulatedJob('j-aaaaaaaaaaaaaaaa', { replicas: undefined }, 900_000_000_000n)
  net.addWorker('leaver', { taskMs: 50_000, slots: 200, network: 'leaver' })
  for (let i = 0; i < provenCount; i++) net.addWorker(`w${i}`, { taskMs: 500, slots: 1, network: `w${i}` })
  proveAll(net, record)
  for (let i = 0; i < 4; i++) net.addWorker(`new${i}`, { taskMs: 50, slots: 8, network: `new${i}` })
  net.quiet(300)
  net.submit(record, 200)
  net.quiet(100)
  disconnectWorkers(net, ['leaver'])
  net.run(600_000)
  return record
}

it('unproven workers start at most their share of returned chunks', () => {
  expect(runWithReturnedChunks(5).strangers).toBeLessThanOrEqual(RUNNING_SHARE * 200)
})

it('an unproven pool reaches checks queued behind chunks that it may not start yet', () => {
  expect(runWithReturnedChunks(0).state).toBe('COMPLETED')
})

it('a turn does not scan all pending chunks for each unproven worker at its limit', () => {
  const net = new SimulatedNetwork(1, { unchecked: true, platforms: [] })
  const record = simulatedJob('j-aaaaaaaaaaaaaaaa', { replicas: undefined }, 900_000_000_000n)
  for (let i = 0; i < 3; i++) net.addWorker(`w${i}`, { taskMs: 50_000, slots: 1, network: `w${i}` })
  proveAll(net, record)
  for (let i = 0; i < 16; i++) net.addWorker(`key${i}`, { taskMs: 50_000, slots: 1, network: 'one' })
  net.quiet(300)
  net.submit(record, 5000)
  net.quiet(100)
  const job = net.coordinator.jobs.get(record.id) as Job
  // As after a penalized worker returns them, or a retry.
  while (job.freshFrom < 5000) (job.needsAttempt as Set<number>).add(takeFreshChunk(job).index)
  let lookups = 0
  const count = (chunks: Chunk[], key: string | symbol): unknown => {
    lookups++
    return Reflect.get(chunks, key)
  }
  job.chunks = new Proxy(job.chunks, { get: count })
  net.onCoordinator({ kind: 'tick' })
  expect(lookups).toBeLessThan(4 * 5000)
})
