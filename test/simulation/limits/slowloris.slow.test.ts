import { describe, expect, it } from 'vitest'
import { revealedAttempts } from '../../../src/coordinator/attempt.ts'
import type { JobRecord } from '../../../src/coordinator/job-state.ts'
import { appClass, newWorkerReputation } from '../../../src/verification/worker-reputation.ts'
import { simulatedJob } from '../jobs.ts'
import { SimulatedNetwork } from '../network.ts'

const [ID, OTHER] = ['j-aaaaaaaaaaaaaaaa', 'j-bbbbbbbbbbbbbbbb']
const BUDGET = 90_000_000_000n
const MINUTE_MS = 60_000
/** The transfer time allowed for the largest files that a worker can declare. */
const DAY_MS = 24 * 60 * MINUTE_MS
const CHECKED = { determinism: 'self-checked', checker: 'check.wasm' } as const
const COMPARED = { determinism: 'fuzzy', comparator: 'like.wasm' } as const

const jobOf = (manifest = {}, id = ID): JobRecord =>
  simulatedJob(id, { replicas: undefined, taskTimeout: 5 }, BUDGET, manifest)

function prove(net: SimulatedNetwork, record: JobRecord, name: string): void {
  const apps = { [appClass(record.spec.app)]: { passes: 100, at: net.now } }
  net.coordinator.reputations.set(name, { ...newWorkerReputation(name), passes: 100, apps })
}

describe('a slowloris worker that declares large files', () => {
  it.each([
    ['of a batch', {}],
    ['for a checker', CHECKED],
    ['for a comparator', COMPARED]
  ])('cannot stall a job with results %s', (_, manifest) => {
    const net = new SimulatedNetwork(1, { unchecked: true })
    const record = jobOf(manifest)
    prove(net, record, 'drips')
    net.addWorker('drips', { taskMs: 100, slots: 4, sendsMs: DAY_MS })
    for (let i = 0; i < 4; i++) net.addWorker(`w${i}`, { taskMs: 1000, slots: 1 })
    net.quiet(500)
    net.submit(record, 12)
    net.run(12 * MINUTE_MS)
    expect(record.state).toBe('COMPLETED')
  })

  it.each([
    ['a trusted one, for a comparator', { app: COMPARED, trusted: ['w1'], chunks: 1, taskMs: 4500 }],
    ['an untrusted one, for a comparator', { app: COMPARED, trusted: [], chunks: 1, taskMs: 4500 }],
    ['a trusted one, as a copy', { app: {}, trusted: ['w1'], chunks: 2, taskMs: 2000 }],
    ['an untrusted one, as a copy', { app: {}, trusted: [], chunks: 2, taskMs: 2000 }]
  ])('cannot stall a job if the other worker also ran the chunk: %s', (_, { app, trusted, chunks, taskMs }) => {
    const net = new SimulatedNetwork(1, { unchecked: true, trusted })
    const record = simulatedJob(ID, { replicas: app === COMPARED ? undefined : 1, taskTimeout: 5 }, BUDGET, app)
    // it is done just before the other
    net.addWorker('drips', { taskMs: 4500, slots: 1, sendsMs: DAY_MS, bits: app === COMPARED ? 'x' : undefined })
    net.quiet(500)
    net.submit(record, chunks)
    net.quiet(200)
    net.addWorker('w1', { taskMs, slots: 1 })
    net.run(20 * MINUTE_MS)
    expect(record.state).toBe('COMPLETED')
  })

  it('cannot stall a job by aborting an earlier fetch while other sources are tried', () => {
    const net = new SimulatedNetwork(1, { platforms: [], unchecked: true })
    const record = jobOf()
    for (let i = 0; i < 7; i++) net.addWorker(`w${i}`, { taskMs: 100, sendsMs: 5000 })
    net.quiet(500)
    net.submit(record, 1)
    net.run(MINUTE_MS, ({ chunks }) => chunks[0]?.state === 'VERIFIED')
    const [first] = net.coordinator.jobs.get(ID)?.chunks.flatMap(chunk => revealedAttempts(chunk)) ?? []
    const about = { jobId: ID, chunk: 0, value: first?.result.value ?? '' }
    net.onCoordinator({ kind: 'results-stored', ...about, stored: false, unavailableAt: [first?.worker ?? ''] })
    net.run(MINUTE_MS)
    expect(record.state).toBe('COMPLETED')
  })

  it('cannot gain time by passing the chunk to a sibling key', () => {
    const states = [1, 2, 3, 4, 5].map(seed => {
      const net = new SimulatedNetwork(seed, { unchecked: true })
      const record = jobOf(CHECKED)
      for (let i = 0; i < 12; i++)
        net.addWorker(`drips${i}`, { taskMs: 100, priceLevel: 1, sendsMs: DAY_MS, network: 'one' })
      for (let i = 0; i < 4; i++) net.addWorker(`w${i}`, { taskMs: 1000, network: `host${i}` })
      net.quiet(500)
      net.submit(record, 1)
      net.run(1.5 * MINUTE_MS)
      return record.state
    })
    expect(states.filter(state => state === 'COMPLETED').length).toBeGreaterThanOrEqual(3)
  })

  it('gets few concurrent fetches, however many keys it has', () => {
    const net = new SimulatedNetwork(1, { unchecked: true })
    for (let i = 0; i < 12; i++) net.addWorker(`drips${i}`, { taskMs: 100, sendsMs: DAY_MS, network: 'one' })
    net.quiet(500)
    net.submit(jobOf(CHECKED), 40)
    net.run(30_000)
    const { jobs, awaitedFiles } = net.coordinator
    const results = jobs.get(ID)?.chunks.flatMap(chunk => revealedAttempts(chunk)) ?? []
    expect(results.length).toBeGreaterThan(4)
    expect(results.filter(({ result }) => awaitedFiles.get(result)?.state === 'asked')).toHaveLength(4)
  })

  it('does not block the result checks of other jobs', () => {
    const net = new SimulatedNetwork(1, { unchecked: true })
    net.addWorker('drips', { taskMs: 100, slots: 4, sendsMs: DAY_MS })
    net.submit(jobOf(CHECKED), 4)
    net.run(5000)
    net.onCoordinator({ kind: 'dismiss', peer: 'drips', isDismissed: true })
    net.addWorker('w1', { taskMs: 100 })
    const other = jobOf(CHECKED, OTHER)
    net.submit(other, 4)
    net.run(30_000)
    expect(other.state).toBe('COMPLETED')
  })
})

describe('honest workers on slow connections', () => {
  it('are awaited if no other worker is idle', () => {
    const net = new SimulatedNetwork(1, { unchecked: true })
    const record = jobOf(CHECKED)
    net.addWorker('w1', { taskMs: 100, sendsMs: 3 * MINUTE_MS })
    net.submit(record, 1)
    net.run(4 * MINUTE_MS)
    expect(record).toMatchObject({ state: 'COMPLETED', executions: 1 })
  })

  it('are not abandoned for each other if both ran the chunk', () => {
    const net = new SimulatedNetwork(1, { unchecked: true })
    const record = jobOf(COMPARED)
    for (let i = 0; i < 2; i++) net.addWorker(`w${i}`, { taskMs: 100, sendsMs: 2 * MINUTE_MS, bits: `${i}` })
    net.quiet(500)
    net.submit(record, 1)
    net.run(3 * MINUTE_MS)
    expect(record).toMatchObject({ state: 'COMPLETED' })
  })

  it('lose nothing while the disk of the coordinator is full', () => {
    const net = new SimulatedNetwork(1, { unchecked: true })
    const record = jobOf(CHECKED)
    for (let i = 0; i < 2; i++) net.addWorker(`w${i}`, { taskMs: 100, sendsMs: 2.5 * MINUTE_MS })
    net.submit(record, 1)
    net.run(5000)
    for (const isFull of [true, false]) {
      net.onCoordinator({ kind: 'disk', isFull })
      net.run(2 * MINUTE_MS)
    }
    expect(record).toMatchObject({ state: 'COMPLETED', executions: 1 })
  })

  it('get a longer timeout after one of them times out', () => {
    const net = new SimulatedNetwork(1, { unchecked: true })
    const record = jobOf(CHECKED)
    for (let i = 0; i < 3; i++) net.addWorker(`w${i}`, { taskMs: 100, sendsMs: 3 * MINUTE_MS })
    net.submit(record, 1)
    net.run(5 * MINUTE_MS)
    expect(record).toMatchObject({ state: 'COMPLETED', executions: 2, strikes: 0 })
  })

  it('are not abandoned for a worker that is excluded from the chunk', () => {
    const net = new SimulatedNetwork(1, { platforms: [], unchecked: true })
    const record = simulatedJob(ID, { replicas: 1, taskTimeout: 1 }, BUDGET)
    for (let i = 0; i < 2; i++) net.addWorker(`w${i}`, { taskMs: 100, sendsMs: 5 * MINUTE_MS, network: 'one' })
    net.submit(record, 1)
    for (let i = 0; i < 40 && record.state !== 'COMPLETED'; i++) net.run(MINUTE_MS)
    expect(record.state).toBe('COMPLETED')
  })
})
