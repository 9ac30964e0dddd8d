import { describe, expect, it } from 'vitest'
import { findJob } from '../../../src/coordinator/jobs.ts'
import type { Manifest } from '../../../src/model/block.ts'
import type { JobSpec } from '../../../src/model/job.ts'
import { faultsOf } from '../../../src/verification/coordinator-reputation.ts'
import { recordOf } from '../../../src/worker/billing/accounts.ts'
import { keepRegressionSeed } from '../fresh-seeds.ts'
import { proveAll, simulatedJob, taskRef } from '../jobs.ts'
import { SimulatedNetwork, type SimulatedRun } from '../network.ts'
import { readReceipt, receiptOf } from '../receipt.ts'
import type { WorkerBehaviour } from '../simulated-worker.ts'
import type { Leftover } from '../warm-processes.ts'
import { isPaid } from '../../../src/coordinator/attempt.ts'
import { storedChunks } from '../lab/pool.ts'
import { runCell } from './cell.ts'

const ID = 'j-aaaaaaaaaaaaaaaa'
const HONEST = { taskMs: 300, slots: 1 }
const EVERY_RESULT = { confidence: undefined }
const NO_REFERENCE = ['host']

const LEFTOVERS: Readonly<Record<string, Leftover>> = {
  'a counter': ({ length }) => (length === 0 ? undefined : String(length)),
  'the previous chunk': earlier => earlier.at(-1)?.toString(),
  'the first chunk': earlier => earlier[0]?.toString(),
  // all warm runs agree
  'a flag': ({ length }) => (length === 0 ? undefined : 'set')
}

interface Scenario {
  readonly honest?: number
  readonly others?: Readonly<Record<string, WorkerBehaviour>>
  readonly config?: Partial<JobSpec['config']>
  readonly manifest?: Partial<Manifest>
  readonly platforms?: readonly string[]
  readonly trusted?: readonly string[]
  readonly areProven?: boolean
  readonly chunks?: number
  readonly leftover?: Leftover | undefined
  readonly erratic?: () => boolean
}

function run({ honest = 3, others = {}, config, manifest, areProven, chunks = 20, ...options }: Scenario, seed = 1) {
  const runs: SimulatedRun[] = []
  const net = new SimulatedNetwork(seed, { ...options, unchecked: chunks > 20, onRun: run => runs.push(run) })
  const names = Array.from({ length: honest }, (_, i) => `w${i}`)
  for (const name of names) net.addWorker(name, { ...HONEST, network: name })
  for (const [name, behaviour] of Object.entries(others)) net.addWorker(name, { ...behaviour, network: name })
  const app = { platform_config: { warm: true }, ...manifest }
  const submitted = simulatedJob(ID, { replicas: undefined, ...config }, 90_000_000_000n, app)
  if (areProven === true) proveAll(net, submitted)
  net.quiet(500)
  net.submit(submitted, chunks)
  net.run(3_600_000)
  const { record } = findJob(net.coordinator, ID)
  expect([record.state, net.wrong(ID)]).toEqual(['COMPLETED', []])
  expect(net.coordinator.incidents.filter(({ worker }) => names.includes(worker))).toEqual([])
  const coldRuns = runs.filter(({ worker, isWarm }) => names.includes(worker) && !isWarm)
  expect(unpaidResults(net, names)).toBe(0)
  return { net, record, names, coldRuns }
}

/** Results that were judged and set aside, less those that were paid afterwards. All runs cost the same. */
function unpaidResults(net: SimulatedNetwork, workers: readonly string[]): number {
  const attempts = storedChunks(net, ID)
    .flatMap(chunk => chunk.attempts)
    .filter(({ worker }) => workers.includes(worker))
  const paid = attempts.filter(isPaid)
  const judged = attempts.filter(
    attempt => attempt.result !== undefined && !('reason' in attempt && attempt.reason.code === 'SUPERSEDED')
  )
  const earned = workers.reduce((sum, name) => sum + net.earned(name), 0n)
  const paidLater = Number(earned - paid.reduce((sum, { price }) => sum + price, 0n)) / Number(paid[0]?.price ?? 1n)
  return judged.length - paid.length - Math.round(paidLater)
}

describe.each(Object.entries(LEFTOVERS))('an app whose results depend on %s', (_, leftover) => {
  it.each<[string, Scenario]>([
    ['new volunteers', { config: EVERY_RESULT }],
    ['one volunteer, whose history the coordinator shares', { honest: 1, config: EVERY_RESULT }],
    ['proven volunteers', { honest: 6, areProven: true, config: EVERY_RESULT }],
    ['sampled volunteers', { honest: 6, areProven: true, chunks: 120 }],
    ['two replicas', { honest: 2, config: { replicas: 2 } }],
    ['a trusted worker', { honest: 1, trusted: ['w0'] }],
    ['a comparator', { manifest: { determinism: 'fuzzy', comparator: 'like.wasm' } }]
  ])('gives the cold results, and wrongs nobody: %s', async (_, scenario) => {
    const { net, record, names } = run({ ...scenario, leftover })
    expect(record).toMatchObject({ leftoverState: { isProved: true }, strikes: 0 })
    expect(record.nondeterministic).toBeUndefined()
    for (const state of names.map(name => net.worker(name))) {
      const { unpaidLoss, reputation } = recordOf(state, 'coordinator')
      expect([state.earnings.get('coordinator')?.rejected, unpaidLoss]).toEqual([0, 0n])
      expect(faultsOf(reputation)).toBeLessThan(1)
    }
    readReceipt(await receiptOf(net, ID))
  })

  it.each<[string, Scenario]>([
    ['two new volunteers', { honest: 2, config: { replicas: 2 } }],
    ['four new volunteers', { honest: 4, config: EVERY_RESULT }],
    ['ten new volunteers', { honest: 10, config: EVERY_RESULT }],
    ['ten sampled volunteers', { honest: 10, areProven: true, chunks: 120 }]
  ])('gives the cold results where the coordinator cannot run it: %s', (_, scenario) => {
    const { record } = run({ ...scenario, leftover, platforms: NO_REFERENCE })
    expect(record).toMatchObject({ leftoverState: {}, strikes: 0 })
  })
})

// With these seeds, most hosts' warm results are paid before the job goes cold.
it.each([3, 4])('takes revoked results for proof of state, and pays all claims: seed %i', seed => {
  keepRegressionSeed()
  const pool = { honest: 10, areProven: true, chunks: 120, platforms: NO_REFERENCE }
  expect(run({ ...pool, leftover: LEFTOVERS['a flag'] }, seed).record.leftoverState).toMatchObject({ isProved: true })
})

it.each([3, 4])('does not take the results of a replaced app for proof of state: seed %i', seed => {
  keepRegressionSeed()
  const net = new SimulatedNetwork(seed, { platforms: NO_REFERENCE, leftover: LEFTOVERS['a flag'], unchecked: true })
  for (let i = 0; i < 10; i++) net.addWorker(`w${i}`, { ...HONEST, network: `w${i}` })
  const submitted = simulatedJob(ID, { replicas: undefined }, 90_000_000_000n, { platform_config: { warm: true } })
  proveAll(net, submitted)
  net.quiet(500)
  net.submit(submitted, 120)
  net.run(3_600_000, ({ record }) => record.leftoverState !== undefined)
  const { record } = findJob(net.coordinator, ID)
  const app = { ...record.spec.app, hash: 'c'.repeat(64) }
  const task = taskRef({ ...record, spec: { ...record.spec, app } }, 120)
  net.onCoordinator({ kind: 'update', jobId: ID, update: { settings: {} }, replacement: { app, params: {}, task } })
  net.run(3_600_000)
  expect(record).toMatchObject({ state: 'COMPLETED', strikes: 0, leftoverState: { isProved: false } })
})

describe('state that shows only after more chunks than are replayed', () => {
  const leftover: Leftover = ({ length }) => (length > 40 ? 'full' : undefined)

  it.each<[string, Scenario]>([
    ['two volunteers', { honest: 2, chunks: 150 }],
    ['one volunteer, shortly before the end', { honest: 1, chunks: 60 }],
    ['ten volunteers, shortly before the end', { honest: 10, chunks: 240 }],
    ['volunteers whose app the coordinator cannot run', { honest: 6, chunks: 160, platforms: NO_REFERENCE }],
    ['the coordinator alone', { honest: 0, chunks: 60, config: { trust: 'local' } }]
  ])('is found, and wrongs nobody: %s', (_, scenario) => {
    const { record } = run({ areProven: true, config: EVERY_RESULT, leftover, ...scenario })
    expect(record).toMatchObject({ leftoverState: {}, strikes: 0 })
  })
})

describe('a trusted worker whose app the coordinator cannot run', () => {
  const TRUSTED = { honest: 2, trusted: ['w0', 'w1'], platforms: NO_REFERENCE }

  it.each(Object.entries(LEFTOVERS))('finds that results depend on %s', (_, leftover) => {
    expect(run({ ...TRUSTED, leftover }).record.leftoverState).toMatchObject({ isProved: true })
  })

  it('stays warm, but for a first and a last check, if the app keeps no state', () => {
    const { record, coldRuns } = run(TRUSTED)
    expect([record.leftoverState, coldRuns.length]).toEqual([undefined, 2])
  })

  it('stays warm if the app is not deterministic', () => {
    const net = new SimulatedNetwork(1, { trusted: ['w'], platforms: NO_REFERENCE, erratic: () => true })
    net.addWorker('w', HONEST)
    net.submit(simulatedJob(ID, { replicas: undefined }, undefined, { platform_config: { warm: true } }), 20)
    net.run(600_000)
    const { state, leftoverState, strikes } = findJob(net.coordinator, ID).record
    expect([state, leftoverState, strikes]).toEqual(['COMPLETED', undefined, 0])
  })
})

it('runs chunks that are too long to be replayed cold, except on trusted workers', () => {
  const config = { estimate: 600, replicas: 1 }
  expect(run({ honest: 1, config, chunks: 3 }).coldRuns).toHaveLength(3)
  expect(run({ honest: 1, config, chunks: 3, trusted: ['w0'] }).coldRuns).toEqual([])
})

// With this seed, a coalition makes the job go cold while honest results wait.
it('does not take rounding in withdrawn results for proof of state', () => {
  keepRegressionSeed()
  const pool = { attack: 'blames state', share: 0.3, workers: 10, chunksEach: 20, proven: false } as const
  const outcome = runCell({ ...pool, isShort: true, isNoisy: true, checksAll: true, isWarm: true }, 24)
  expect(outcome).toMatchObject({ state: 'COMPLETED', wrong: 0, honestBanned: 0 })
})

// With this seed, a volunteer's cold result follows the coordinator's warm one.
it("does not take rounding in the coordinator's withdrawn result for proof of state", () => {
  keepRegressionSeed()
  const pool = { attack: 'blames state', share: 0.3, workers: 10, chunksEach: 2, proven: false } as const
  const job = { isShort: true, isNoisy: true, checksAll: false, isWarm: true, longTaskMs: 60_000 }
  expect(runCell({ ...pool, ...job }, 20)).toMatchObject({ state: 'COMPLETED', honestBanned: 0 })
})

it('does not take a non-deterministic app for one with state', () => {
  const net = new SimulatedNetwork(1, { trusted: ['w'], erratic: () => true })
  net.addWorker('w', HONEST)
  net.submit(simulatedJob(ID, { replicas: undefined }, undefined, { platform_config: { warm: true } }), 20)
  net.run(600_000)
  const { state, nondeterministic, leftoverState } = findJob(net.coordinator, ID).record
  expect([state, nondeterministic !== undefined, leftoverState]).toEqual(['COMPLETED', true, undefined])
})

describe('a forger beside an app without state', () => {
  const FORGER = { taskMs: 100, slots: 1, lies: true }

  it('is struck once its history has been replayed, and the others stay warm', () => {
    const forger = { ...FORGER, lies: ({ ran }: { ran: number }) => ran > 3 }
    const { record, coldRuns } = run({ others: { forger }, config: EVERY_RESULT, chunks: 40 })
    expect(record.strikes).toBeGreaterThan(0)
    expect([record.leftoverState, coldRuns]).toEqual([undefined, []])
  })

  it.each([
    ['with', ['wasm']],
    ['without', NO_REFERENCE]
  ])('gains no pay and no cold job by blaming state, %s reference runs', (_, platforms) => {
    const forger = { ...FORGER, blamesState: true }
    const { net, record } = run({ honest: 7, others: { forger }, config: EVERY_RESULT, platforms, chunks: 100 })
    expect([record.leftoverState, net.earned('forger')]).toEqual([undefined, 0n])
  })

  it('is paid for at most one blamed result in four right ones', () => {
    const forger = { ...FORGER, blamesState: true, lies: ({ ran }: { ran: number }) => ran > 40 }
    const { net, record } = run({ honest: 7, others: { forger }, config: EVERY_RESULT, chunks: 300 })
    const backPay = record.backPay ?? 0n
    expect(backPay).toBeGreaterThan(0n)
    expect(Number(backPay) / Number(net.earned('forger') - backPay)).toBeLessThan(0.4)
  })

  it('can blame state only until it is first caught', () => {
    const forger = { ...FORGER, blamesState: true, lies: ({ ran }: { ran: number }) => ran > 10 }
    const { record } = run({ honest: 7, others: { forger }, config: EVERY_RESULT, chunks: 100 })
    expect([record.leftoverState, record.strikes > 0]).toEqual([undefined, true])
  })
})

describe('a set-up', () => {
  const LOADER = { ...HONEST, setupMs: 20_000 }
  const earnings = (others: Readonly<Record<string, WorkerBehaviour>>): Readonly<Record<string, number>> => {
    const { net } = run({ honest: 0, others, config: { replicas: 1 }, chunks: 300 })
    const paidMs = (name: string): number => {
      const { amount = 0n } = net.worker(name).earnings.get('coordinator') ?? {}
      expect(amount).toBe(net.earned(name))
      return Number(amount) / Number(findJob(net.coordinator, ID).record.spent)
    }
    return Object.fromEntries(Object.keys(others).map(name => [name, paidMs(name)]))
  }

  it('is paid in full, although it takes far longer than a chunk', () => {
    const spent = (behaviour: WorkerBehaviour): number =>
      Number(
        run({ honest: 0, others: { a: behaviour, b: behaviour }, config: { replicas: 1 }, chunks: 100 }).record.spent
      )
    expect(spent(LOADER) / spent(HONEST)).toBeCloseTo((100 * 300 + 2 * 20_000) / (100 * 300), 1)
  })

  it('is not paid again and again', () => {
    const greedy = { ...LOADER, taskMs: 20_300, setupMs: 0, claimsSetupMs: 20_000 }
    const { a = 0, greedy: share = 1 } = earnings({ a: LOADER, b: LOADER, greedy })
    expect(share).toBeLessThan(1.5 * a)
  })
})
