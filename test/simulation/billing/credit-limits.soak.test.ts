import { describe, expect, it } from 'vitest'
import { openAttempts } from '../../../src/coordinator/attempt.ts'
import { UNITS_PER_BYC } from '../../../src/model/bytechip.ts'
import { appClass, newWorkerReputation } from '../../../src/verification/worker-reputation.ts'
import { keepRegressionSeed } from '../fresh-seeds.ts'
import { simulatedJob } from '../jobs.ts'
import { SimulatedNetwork } from '../network.ts'
import type { WorkerBehaviour } from '../simulated-worker.ts'

const ID = 'j-aaaaaaaaaaaaaaaa'
/** On four cores, one task uses over half the credit that a worker extends to a new coordinator. */
const HONEST = { taskMs: 600_000, slots: 1 }

function network(platforms: readonly string[]) {
  const net = new SimulatedNetwork(1, { platforms, unchecked: true })
  const needs = { device_requirements: { min_cpu: 4 } }
  const record = simulatedJob(ID, { replicas: undefined, taskTimeout: 1200 }, 200n * UNITS_PER_BYC, needs)
  const add = (name: string, passes: number, behaviour: WorkerBehaviour = HONEST): void => {
    const apps = { [appClass(record.spec.app)]: { passes, at: net.now } }
    net.coordinator.reputations.set(name, { ...newWorkerReputation(name), passes, apps })
    net.addWorker(name, { ...behaviour, network: name })
  }
  return { net, record, add }
}

describe('a job in which one chunk exhausts the credit of a worker', () => {
  it.each([
    ['unproven workers', 0, []],
    ['proven workers', 20, []],
    ['proven workers and the coordinator', 20, ['wasm']]
  ])('makes progress when verified by %s', (_, passes, platforms) => {
    const { net, record, add } = network(platforms)
    for (let i = 0; i < 5; i++) add(`w${i}`, passes)
    net.quiet(1000)
    net.submit(record, 20)
    net.run(6_000_000, () => record.verified >= 2)
    expect(record.verified).toBeGreaterThanOrEqual(2)
  })

  it('is not left to a coalition while all other hosts await payment', () => {
    keepRegressionSeed()
    const { net, record, add } = network([])
    for (let i = 0; i < 7; i++) {
      add(`w${i}`, 20, { taskMs: 20_000, slots: 1 })
      // Its credit limit is lower than the coordinator assumes.
      Object.assign(net.worker(`w${i}`).config, { creditLimit: UNITS_PER_BYC / 50n })
    }
    net.quiet(1000)
    net.submit(record, 40)
    net.run(200_000, ({ freshFrom }) => freshFrom >= 7)
    net.run(90_000)
    const isAlone = ({ chunk }: { readonly chunk: number }): boolean =>
      net.coordinator.jobs.get(ID)?.chunks[chunk]?.attempts.every(({ worker }) => worker.startsWith('x')) === true
    for (let i = 0; i < 3; i++) {
      add(`x${i}`, 20, { taskMs: 100, slots: 30, lies: isAlone, coalition: 'x' })
      Object.assign(net.worker(`x${i}`).config, { creditLimit: 1000n * UNITS_PER_BYC })
    }
    net.run(3_000_000)
    expect([record.state, net.wrong(ID)]).toEqual(['COMPLETED', []])
  })
})

describe('workers that all await payment', () => {
  /** Seven honest hosts, and jobs whose chunks each cost 30% of the default credit. */
  function runWithCreditLimit(creditLimit: bigint, attackers: number, ids: readonly string[]) {
    const net = new SimulatedNetwork(1, { platforms: [], unchecked: true })
    const add = (name: string, behaviour: WorkerBehaviour, creditLimit: bigint): void => {
      net.addWorker(name, { ...behaviour, cores: 432, network: name })
      Object.assign(net.worker(name).config, { creditLimit })
    }
    for (let i = 0; i < attackers; i++)
      add(`x${i}`, { taskMs: 100, slots: 4, lies: true, coalition: 'x' }, 1000n * UNITS_PER_BYC)
    for (let i = 0; i < 7; i++) add(`w${i}`, { taskMs: 10_000, slots: 1 }, creditLimit)
    net.quiet(1000)
    const config = { replicas: undefined, taskTimeout: 30, estimate: 10 }
    const needs = { device_requirements: { min_cpu: 108 } }
    const records = ids.map(id => simulatedJob(id, config, 100n * UNITS_PER_BYC, needs))
    for (const record of records) net.submit(record, 12)
    net.run(1_500_000)
    return records.map(({ id, state }) => [state, net.wrong(id)])
  }

  it('decide the chunks that a coalition disputes', () => {
    expect(runWithCreditLimit(UNITS_PER_BYC, 3, [ID])).toEqual([['COMPLETED', []]])
  })

  it('finish two jobs with a credit limit below one chunk', () => {
    const done = ['COMPLETED', []]
    expect(runWithCreditLimit(UNITS_PER_BYC / 50n, 0, [ID, 'j-bbbbbbbbbbbbbbbb'])).toEqual([done, done])
  })

  it('finish jobs whose chunks a coalition repeatedly takes and declines', () => {
    const net = new SimulatedNetwork(1, { platforms: [], unchecked: true })
    for (let i = 0; i < 7; i++) net.addWorker(`w${i}`, { taskMs: 10_000, slots: 1, cores: 400, network: `w${i}` })
    net.quiet(1000)
    const config = { replicas: undefined, taskTimeout: 30, estimate: 10 }
    const needs = { device_requirements: { min_cpu: 400 } }
    const ids = ['a', 'b', 'c', 'd'].map(letter => `j-${letter.repeat(16)}`)
    const records = ids.map(id => simulatedJob(id, config, 50n * UNITS_PER_BYC, needs))
    for (const record of records) net.submit(record, 2)
    const attackers = ['x0', 'x1', 'x2']
    for (const name of attackers) {
      net.addWorker(name, { taskMs: 1e9, slots: 4, cores: 400, network: name })
      Object.assign(net.worker(name).config, { creditLimit: 1000n * UNITS_PER_BYC })
    }
    const reason = { code: 'BUSY', text: '' }
    for (let step = 0; step < 400 && records.some(({ endedAt }) => endedAt === undefined); step++) {
      net.run(2500)
      for (const peer of attackers)
        for (const { id: attempt, leasedAtMs } of net.worker(peer).attempts.values())
          if (net.now - leasedAtMs >= 40_000)
            net.onCoordinator({ kind: 'message', peer, message: { decline: { attempt, reason } } })
    }
    expect(records.map(({ state }) => state)).toEqual(ids.map(() => 'COMPLETED'))
  })
})

it('draws workers with high credit limits as verifiers although an attacker claims to await payment', () => {
  const net = new SimulatedNetwork(2, { platforms: [], unchecked: true })
  const config = { replicas: undefined, taskTimeout: 100, estimate: 10 }
  const record = simulatedJob(ID, config, 900n * UNITS_PER_BYC, { device_requirements: { min_cpu: 400 } })
  const isLiar = (name: string): boolean => name.startsWith('x')
  const holders = (chunk: number): string[] =>
    openAttempts(net.coordinator.jobs.get(ID)?.chunks[chunk] ?? { attempts: [] }).map(({ worker }) => worker)
  // One colluder starts chunks and the others stay idle to verify them.
  const onWorker = net.onWorker.bind(net)
  net.onWorker = (peer, event) => {
    const attempt = event.kind === 'message' && isLiar(peer) ? event.message.lease?.attempt : undefined
    if (attempt === undefined || holders(attempt.chunk)[0] === 'x0') return onWorker(peer, event)
    net.onCoordinator({ kind: 'message', peer, message: { decline: { attempt, reason: { code: 'BUSY', text: '' } } } })
  }
  const add = (name: string, behaviour: WorkerBehaviour, credit: bigint): void => {
    const apps = { [appClass(record.spec.app)]: { passes: 20, at: net.now } }
    net.coordinator.reputations.set(name, { ...newWorkerReputation(name), passes: 20, apps })
    net.addWorker(name, { cores: 400, slots: 1, network: name, ...behaviour })
    Object.assign(net.worker(name).config, { creditLimit: credit * UNITS_PER_BYC })
  }
  const lies = ({ chunk }: { readonly chunk: number }): boolean => holders(chunk).every(isLiar)
  for (let i = 0; i < 3; i++) add(`x${i}`, { taskMs: i === 0 ? 70_000 : 100, lies, coalition: 'x' }, 1000n)
  add('waiting', { taskMs: 1, network: 'x0' }, 0n)
  for (let i = 0; i < 7; i++) add(`w${i}`, { taskMs: 10_000 }, 10n)
  net.onCoordinator({ kind: 'top-up', user: 'local', amount: 10_000n * UNITS_PER_BYC })
  net.quiet(1000)
  net.submit(record, 12)
  net.run(600_000)
  expect([record.state, net.wrong(ID)]).toEqual(['COMPLETED', []])
})
