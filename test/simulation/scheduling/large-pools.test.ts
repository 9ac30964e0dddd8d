import { describe, expect, it, vi } from 'vitest'
import { hostOf, type RevealedAttempt } from '../../../src/coordinator/attempt.ts'
import { type Chunk, type Job, newChunk } from '../../../src/coordinator/job-state.ts'
import { loadCoordinator } from '../../../src/coordinator/restore.ts'
import { participants } from '../../../src/coordinator/scheduling/eligibility.ts'
import type { WorkerView } from '../../../src/coordinator/state.ts'
import { Turn } from '../../../src/coordinator/turn.ts'
import { countsOf } from '../../../src/util/counts.ts'
import { drawAmong } from '../../../src/coordinator/verification/collusion/verifiers.ts'
import { memoryStore } from '../../support/memory-store.ts'
import { checkBooks } from '../channels.ts'
import { simulatedJob } from '../jobs.ts'
import { addPool } from '../large-pool.ts'
import { SimulatedNetwork } from '../network.ts'
import { auditIndexes } from '../world/index-audit.ts'

const ID = 'j-aaaaaaaaaaaaaaaa'
const TASK_MS = 100

function start(workers: number, chunks: number, config = {}) {
  const net = new SimulatedNetwork(1, { unchecked: true })
  addPool(net, workers, 'own', TASK_MS)
  net.submit(simulatedJob(ID, { replicas: 1, ...config }), chunks)
  return { net, job: net.coordinator.jobs.get(ID) as Job }
}

describe('a large pool of own workers', () => {
  it('looks up no more workers per chunk when it grows', () => {
    const [few = 0, many] = [40, 200].map(workers => {
      const { net } = start(workers, 10 * workers)
      net.run(60_000, ({ record }) => record.verified >= workers)
      const lookups = vi.spyOn(net.coordinator.workers, 'get')
      net.run(60_000, ({ record }) => record.verified >= 3 * workers)
      return lookups.mock.calls.length / workers
    })
    expect(many).toBeLessThan(1.5 * few)
  })

  it.each([40, 5])('keeps %i slots busy between scans', parallel => {
    const { net, job } = start(40, 6 * parallel, { parallel })
    net.run(9 * TASK_MS, () => {
      auditIndexes(net.coordinator)
      return false
    })
    expect(job.record.state).toBe('COMPLETED')
  })

  it('stores and books the work of every worker', async () => {
    const { net, job } = start(40, 120)
    net.run(60_000, ({ record }) => record.verified >= 80)
    const store = memoryStore()
    await store.batch(net.written())
    const restored = (await loadCoordinator(store, net.coordinator, net.coordinator.config, net.now)).jobs.get(
      ID
    ) as Job
    const sums = [...Object.values(restored.record.ownUncounted), ...restored.ownOverflow.values()]
    expect([sums.length, sums.reduce((a, b) => a + b)]).toEqual([40, job.record.ownWork])
    net.run(60_000)
    checkBooks(net.coordinator, net.workers.values())
    expect([...net.workers.keys()].reduce((sum, peer) => sum + net.earned(peer), 0n)).toBe(job.record.ownWork)
    expect(net.written().filter(({ key }) => key.includes('own-work'))).toEqual([])
  })
})

describe('the draw of verifiers in a large pool', () => {
  const HOSTS = 40

  /** The first host has 21 keys. Returns the outcome of each draw for a chunk with one result. */
  function draws(count: number, isReady: (worker: WorkerView) => boolean, paused: readonly string[] = []) {
    const net = new SimulatedNetwork(1, { unchecked: true })
    for (let i = 0; i < 20; i++) net.addWorker(`sybil${i}`, { taskMs: TASK_MS, network: 'host0' })
    addPool(net, HOSTS, 'untrusted', TASK_MS)
    net.submit(simulatedJob(ID, { replicas: undefined, parallel: 0 }), 1)
    net.run(9000, ({ live }) => live.awards.size > 0)
    const job = net.coordinator.jobs.get(ID) as Job
    for (const peer of paused) {
      job.live.expiries.set(peer, { inARow: 3, lastAt: net.now, until: Infinity })
      job.live.awards.delete(peer)
    }
    const turn = new Turn(net.coordinator, net.now)
    const attempts = [{ worker: 'first', state: 'REVEALED', result: { value: '' } } as RevealedAttempt]
    return Array.from({ length: count }, () => {
      const chunk: Chunk = { ...newChunk(0, (job.chunks[0] as Chunk).input, 2), attempts }
      const winner = drawAmong(turn, job, chunk, participants(net.coordinator, job), isReady) as WorkerView
      return { host: hostOf(winner), first: net.coordinator.workers.get(chunk.drawn?.[0] ?? '')?.network ?? '' }
    })
  }

  function chiSquared(hosts: readonly string[], categories: number): number {
    const counts = [...countsOf(hosts).values()]
    expect(counts).toHaveLength(categories)
    const expected = hosts.length / categories
    return counts.reduce((sum, count) => sum + (count - expected) ** 2 / expected, 0)
  }

  // the limits are the 99.9th percentiles of the chi-squared distribution
  it.each([
    { ready: 40, limit: 72.1 },
    { ready: 2, limit: 10.8 }
  ])('is uniform among $ready ready hosts, however many keys each has', ({ ready, limit }) => {
    const hosts = draws(4000, worker => Number(hostOf(worker).slice('host'.length)) < ready).map(({ host }) => host)
    expect(chiSquared(hosts, ready)).toBeLessThan(limit)
  })

  it('draws paused hosts as often as others, and records them as skipped', () => {
    const outcomes = draws(2000, () => true, ['w1', 'w2', 'w3', 'w4'])
    const [firsts, winners] = [outcomes.map(({ first }) => first), outcomes.map(({ host }) => host)]
    expect(chiSquared(firsts, HOSTS)).toBeLessThan(72.1)
    expect(chiSquared(winners, HOSTS - 4)).toBeLessThan(66.6)
  })
})
