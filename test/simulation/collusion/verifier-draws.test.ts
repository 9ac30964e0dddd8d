import { expect, it } from 'vitest'
import { fundsOf } from '../../../src/coordinator/billing/funds.ts'
import type { Job, JobRecord } from '../../../src/coordinator/job-state.ts'
import { Turn } from '../../../src/coordinator/turn.ts'
import { appClass, newWorkerReputation } from '../../../src/verification/worker-reputation.ts'
import { keepRegressionSeed } from '../fresh-seeds.ts'
import { proveAll, simulatedJob } from '../jobs.ts'
import { SimulatedNetwork } from '../network.ts'
import type { WorkerBehaviour } from '../simulated-worker.ts'

const ID = 'j-aaaaaaaaaaaaaaaa'
const TASK_MS = 100

/** Seven proven hosts, two of them colluding, and no reference runs. */
function pool(record: JobRecord, attacker: (net: SimulatedNetwork, job: () => Job) => Partial<WorkerBehaviour>) {
  const net = new SimulatedNetwork(1, { platforms: [], unchecked: true })
  const job = (): Job => net.coordinator.jobs.get(ID) as Job
  for (const name of ['x0', 'x1', 'w0', 'w1', 'w2', 'w3', 'w4']) {
    const apps = { [appClass(record.spec.app)]: { passes: 20, at: net.now } }
    net.coordinator.reputations.set(name, { ...newWorkerReputation(name), passes: 20, apps })
    const cheats = name.startsWith('x') ? { coalition: 'x', ...attacker(net, job) } : {}
    net.addWorker(name, { taskMs: TASK_MS, network: name, ...cheats })
  }
  net.quiet(100)
  return net
}

it('zero-price colluders cannot verify each other once the budget is exhausted', () => {
  const price = 1000n * BigInt(TASK_MS)
  const record = simulatedJob(ID, { replicas: undefined, taskTimeout: 1, estimate: TASK_MS / 1000 }, 4n * price)
  const net = pool(record, (net, job) => ({
    priceLevel: 0,
    lies: () => fundsOf(new Turn(net.coordinator, net.now), job()) < price
  }))
  net.submit(record, 20)
  net.run(15_000)
  expect([record.state, record.reason?.code, net.wrong(ID)]).toEqual(['STALLED', 'BUDGET_EXHAUSTED', []])
})

it('a drawn verifier keeps its check while its bid is pending', () => {
  keepRegressionSeed()
  const record = simulatedJob(ID, { replicas: undefined, estimate: TASK_MS / 1000 })
  const net = pool(record, () => ({ taskMs: 1, lies: true }))
  // An unresponsive coalition key keeps each round open until its deadline.
  const onWorker = net.onWorker.bind(net)
  net.onWorker = (peer, event) => {
    if (peer !== 'silent' || event.kind !== 'message' || event.message.announce === undefined) onWorker(peer, event)
  }
  net.addWorker('silent', { taskMs: 1, network: 'x0' })
  net.quiet(100)
  const config = Object.assign(record.spec.config, { parallel: 0 })
  net.submit(record, 8)
  net.run(9000, ({ live }) => live.awards.size > 0)
  // As after a minute of work: awards granted together expire together.
  const job = net.coordinator.jobs.get(ID) as Job
  for (const [peer, award] of job.live.awards) {
    job.live.hostMs.set(peer, 10)
    if (peer.startsWith('w')) job.live.awards.set(peer, { ...award, validUntil: 0 })
  }
  net.run(9000, ({ live }) => live.round !== undefined)
  config.parallel = 8
  net.quiet(100)
  const drawn = [...job.live.drawnVerifiers].filter(([, { peer }]) => peer.startsWith('w'))
  expect(drawn.length).toBeGreaterThan(0)
  net.quiet(1700)
  expect([...job.live.drawnVerifiers]).toEqual(drawn)
})

it('colluders cannot price honest workers out by inflating run times', () => {
  const record = simulatedJob(ID, { replicas: undefined, estimate: TASK_MS / 1000, maxPrice: 'named' })
  Object.assign(record, { maxPrice: 1500n * BigInt(TASK_MS) })
  const net = pool(record, () => ({ priceLevel: 300 }))
  // With many slots, they supplied most of the early duration samples.
  record.runMs.push(100, 100, 100, 160, 160, 160, 160)
  net.submit(record, 100)
  net.quiet(50)
  expect(net.coordinator.jobs.get(ID)?.live.awards.size).toBe(7)
})

it.each([
  [9, 1],
  [10, 2]
])('among %i unproven hosts, a result needs %i checks drawn after its reveal', (hosts, checks) => {
  const net = new SimulatedNetwork(1, { platforms: [] })
  const record = simulatedJob(ID, { replicas: undefined, estimate: TASK_MS / 1000 })
  // Enough passes to make three credible. Colluding keys earn as many, then leave after one wrong result.
  const apps = { [appClass(record.spec.app)]: { passes: 3, at: net.now } }
  for (let i = 0; i < hosts; i++) {
    net.coordinator.reputations.set(`w${i}`, { ...newWorkerReputation(`w${i}`), passes: 3, apps })
    net.addWorker(`w${i}`, { taskMs: TASK_MS, network: `w${i}` })
  }
  net.quiet(100)
  net.submit(record, 1)
  net.run(9000)
  expect([record.state, record.executions]).toEqual(['COMPLETED', 2 + checks])
})

it('reruns a chunk with many wrong results until they are outvoted', () => {
  const net = new SimulatedNetwork(1, { platforms: [], unchecked: true })
  const record = simulatedJob(ID, { replicas: undefined, estimate: TASK_MS / 1000 })
  for (let i = 0; i < 7; i++) net.addWorker(`x${i}`, { taskMs: TASK_MS, lies: true, network: `x${i}` })
  net.quiet(100)
  net.submit(record, 1)
  net.run(9000, () => record.executions === 7)
  for (let i = 0; i < 17; i++) net.addWorker(`w${i}`, { taskMs: TASK_MS, network: `w${i}` })
  net.run(60_000)
  expect([record.state, net.wrong(ID)]).toEqual(['COMPLETED', []])
  expect(record.executions).toBeGreaterThan(14)
})

it('three reported sandbox crashes do not fail a chunk that has a result', () => {
  const net = new SimulatedNetwork(1, { platforms: [], unchecked: true })
  const record = simulatedJob(ID, { replicas: undefined, estimate: TASK_MS / 1000 })
  for (let i = 0; i < 10; i++)
    net.addWorker(`w${i}`, { taskMs: TASK_MS, network: `w${i}`, breaks: ({ epoch }) => epoch >= 3 && epoch <= 5 })
  net.quiet(100)
  net.submit(record, 1)
  net.run(60_000)
  expect([record.state, record.executions]).toEqual(['COMPLETED', 7])
})

it('reports BUDGET_EXHAUSTED if the only affordable worker may start no more chunks', () => {
  const net = new SimulatedNetwork(1, { platforms: [], unchecked: true })
  for (const name of ['w0', 'w1', 'w2']) net.addWorker(name, { taskMs: 1000, slots: 1, network: name })
  proveAll(net)
  net.addWorker('cheap', { taskMs: 1000, slots: 1, network: 'cheap', priceLevel: 1 })
  net.quiet(100)
  const record = simulatedJob(ID, { replicas: undefined }, 30_000_000n)
  net.submit(record, 100)
  net.run(60_000, () => record.state === 'STALLED')
  expect([record.state, record.reason?.code]).toEqual(['STALLED', 'BUDGET_EXHAUSTED'])
})
