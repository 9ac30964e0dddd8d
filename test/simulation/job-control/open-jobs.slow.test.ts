import { describe, expect, it } from 'vitest'
import type { Job, JobRecord } from '../../../src/coordinator/job-state.ts'
import { FEED, type FeedEntry } from '../../../src/coordinator/tables.ts'
import { LIMITS } from '../../../src/model/limits.ts'
import { expectRateAtMost, HAS_FRESH_SEED } from '../fresh-seeds.ts'
import { inputsOf, proveAll, simulatedJob } from '../jobs.ts'
import { SimulatedNetwork } from '../network.ts'
import { readReceipt, receiptOf } from '../receipt.ts'
import type { WorkerBehaviour } from '../simulated-worker.ts'

const ID = 'j-aaaaaaaaaaaaaaaa'
const HOUR_MS = 3_600_000

function pool(seed: number, taskMs: number, last: Partial<WorkerBehaviour> = {}): SimulatedNetwork {
  const net = new SimulatedNetwork(seed, { unchecked: true, ...(taskMs > 60_000 && { longTaskMs: taskMs }) })
  for (const name of ['w1', 'w2', 'w3']) net.addWorker(name, { taskMs, slots: 1, isLender: true })
  net.addWorker('last', { taskMs, slots: 1, isLender: true, ...last })
  proveAll(net)
  net.onCoordinator({ kind: 'top-up', user: 'local', amount: 10n ** 14n })
  return net
}

function start(net: SimulatedNetwork, chunks: number, config: Partial<JobRecord['spec']['config']>): Job {
  net.submit(simulatedJob(ID, { replicas: undefined, taskTimeout: 86_400, ...config }, 10n ** 14n), chunks)
  return net.coordinator.jobs.get(ID) as Job
}

function add(net: SimulatedNetwork, count: number, mustCheck?: true): void {
  const first = net.coordinator.jobs.get(ID)?.record.chunkCount ?? 0
  const inputs = inputsOf(count, 100).map((input, i) => ({ ...input, key: `k${first + i}`, mustCheck }))
  net.onCoordinator({ kind: 'add', jobId: ID, inputs })
}

const feedOf = (net: SimulatedNetwork): readonly FeedEntry[] =>
  net
    .written()
    .filter(({ key }) => key.startsWith(FEED.key(ID)))
    .sort((a, b) => a.key.localeCompare(b.key))
    .map(({ value = '' }) => FEED.decode(value))

describe('an open job', () => {
  it.each([1000, 2 * HOUR_MS])('revokes and replaces the results of a forger, with tasks of %i ms', async taskMs => {
    const caught: SimulatedNetwork[] = []
    // the job checks a sample, which can miss all of some 15 forgeries
    expectRateAtMost(0.3, 20, seed => {
      const net = pool(seed, taskMs, { lies: ({ ran }) => ran >= 10 })
      const job = start(net, 0, { open: true, estimate: taskMs / 1000 })
      for (let round = 0; round < 10; round++) {
        add(net, 10)
        net.run(100 * taskMs, ({ record }) => record.verified === record.chunkCount)
      }
      expect(job.record.reason).toBeUndefined()
      expect(job.record).toMatchObject({ state: 'RUNNING', verified: 100 })
      net.onCoordinator({ kind: 'close', jobId: ID })
      net.run(100 * taskMs)
      expect(job.record.state).toBe('COMPLETED')
      if (seed === 1 && !HAS_FRESH_SEED) expect(job.record.strikes).toBeGreaterThan(0)
      if (job.record.strikes > 0) caught.push(net)
      return job.record.strikes === 0
    })
    for (const net of caught) {
      expect(net.wrong(ID)).toEqual([])
      const feed = feedOf(net)
      const revoked = feed.filter(({ kind }) => kind === 'revoked')
      expect(revoked.length).toBeGreaterThan(0)
      for (const { chunk, key, workers } of revoked) {
        expect([key, workers]).toEqual([`k${chunk}`, expect.arrayContaining(['last'])])
        expect(feed.findLast(entry => entry.chunk === chunk)?.kind).toBe('accepted')
      }
      expect(readReceipt(await receiptOf(net, ID)).statement.decided).toBe(100)
    }
  })

  it.each([undefined, 1])('checks each result that asks for it, with replicas %s', replicas => {
    const net = pool(2, 1000, { lies: ({ ran }) => ran >= 3 })
    const job = start(net, 0, { open: true, replicas })
    add(net, 40, true)
    net.run(600_000, ({ record }) => record.verified === 40)
    expect([job.record.verified, net.wrong(ID)]).toEqual([40, []])
    expect(feedOf(net).filter(({ kind, checked }) => kind === 'accepted' && checked !== true)).toEqual([])
  })

  it("checks a trusted worker's result if it asks for it, and otherwise seldom", () => {
    expectRateAtMost(0.25, 30, seed => {
      const net = new SimulatedNetwork(seed, { trusted: ['own'] })
      net.addWorker('own', { taskMs: 1000, slots: 1 })
      start(net, 0, { open: true })
      add(net, 1)
      add(net, 1, true)
      net.run(60_000, ({ record }) => record.verified === 2)
      const [unasked, ...asked] = feedOf(net).map(({ checked }) => checked)
      expect(asked).toEqual([true])
      if (seed === 6 && !HAS_FRESH_SEED) expect(unasked).toBeUndefined()
      return unasked === true
    })
  })

  it('refuses more chunks than it can hold, and numbers on once results are released', () => {
    const net = pool(3, 1000)
    net.quiet(1000)
    const job = start(net, 0, { open: true })
    job.record.chunkCount = LIMITS.chunksPerJob
    expect(() => add(net, 1)).toThrow(expect.objectContaining({ code: 'NS_E_TOO_LARGE' }))
    Object.assign(job.record.open ?? {}, { released: LIMITS.chunksPerJob })
    Object.assign(job, { freshFrom: LIMITS.chunksPerJob })
    add(net, 8)
    net.run(60_000, ({ record }) => record.verified === 8)
    expect(job.record.verified).toBe(8)
  })
})

describe('a job that finishes early', () => {
  it('does not stop at an answer that a proven worker has made up', () => {
    const net = pool(4, 1000, { shows: files => files.map(file => ({ ...file, path: 'answer.found' })) })
    const job = start(net, 40, { until: '*.found' })
    net.run(600_000)
    expect(job.record).toMatchObject({ state: 'COMPLETED', verified: 40 })
    expect([job.record.found, net.earned('last')]).toEqual([undefined, 0n])
  })

  it.each(['checks', 'runs'] as const)('pays every finished run of two hours, after %s', async after => {
    const net = pool(5, 2 * HOUR_MS)
    const job = start(net, 100, { estimate: 7200 })
    net.quiet(5 * HOUR_MS)
    net.onCoordinator({ kind: 'finish', jobId: ID, after })
    const begun = job.freshFrom
    net.run(48 * HOUR_MS)
    const { statement, chunks } = readReceipt(await receiptOf(net, ID))
    expect([statement.state, job.freshFrom]).toEqual(['COMPLETED', begun])
    expect(job.record.leftOut?.count).toBe(100 - statement.decided)
    expect(statement.decided === begun).toBe(after === 'runs')
    const paidRuns = chunks.flatMap(({ by }) => by.filter(({ paid }) => paid !== '0')).length
    expect(paidRuns).toBe([...net.ran.values()].reduce((sum, count) => sum + count))
  })
})
