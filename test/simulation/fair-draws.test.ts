import { expect, it } from 'vitest'
import { fundsOf } from '../../src/billing/coordinator/funds.ts'
import type { Job, JobRecord } from '../../src/coordinator/job-state.ts'
import { Turn } from '../../src/coordinator/turn.ts'
import { appClass, newWorkerReputation } from '../../src/verification/rules/worker-reputation.ts'
import { proveAll, simulatedJob } from './jobs.ts'
import { SimulatedNetwork } from './network.ts'
import type { WorkerBehaviour } from './simulated-worker.ts'

const ID = 'j-aaaaaaaaaaaaaaaa'
const TASK_MS = 100

/** Seven proven hosts, of which two cheat together, and a coordinator that cannot run the app. */
function pool(record: JobRecord, liar: (net: SimulatedNetwork, job: () => Job) => Partial<WorkerBehaviour>) {
  const net = new SimulatedNetwork(1, { platforms: [], unchecked: true })
  const job = (): Job => net.coordinator.jobs.get(ID) as Job
  for (const name of ['x0', 'x1', 'w0', 'w1', 'w2', 'w3', 'w4']) {
    const apps = { [appClass(record.spec.app)]: { passes: 20, at: net.now } }
    net.coordinator.reputations.set(name, { ...newWorkerReputation(name), passes: 20, apps })
    const cheats = name.startsWith('x') ? { coalition: 'x', ...liar(net, job) } : {}
    net.addWorker(name, { taskMs: TASK_MS, network: name, ...cheats })
  }
  net.quiet(100)
  return net
}

it('those who ask nothing are not left to check each other when the money of a job is spent', () => {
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

it('a worker that was drawn for a check keeps it while its bid waits for the end of a round', () => {
  const record = simulatedJob(ID, { replicas: undefined, estimate: TASK_MS / 1000 })
  const net = pool(record, () => ({ taskMs: 1, lies: true }))
  // a key of the coalition that never answers keeps each round open to its end
  const onWorker = net.onWorker.bind(net)
  net.onWorker = (peer, event) => {
    if (peer !== 'silent' || event.kind !== 'message' || event.message.announce === undefined) onWorker(peer, event)
  }
  net.addWorker('silent', { taskMs: 1, network: 'x0' })
  net.quiet(100)
  const config = Object.assign(record.spec.config, { parallel: 0 })
  net.submit(record, 8)
  net.run(9000, ({ awards }) => awards.size > 0)
  // as after a minute of work: the awards of those that came together end together
  const job = net.coordinator.jobs.get(ID) as Job
  for (const [peer, award] of job.awards) {
    job.hostMs.set(peer, 10)
    if (peer.startsWith('w')) job.awards.set(peer, { ...award, validUntil: 0 })
  }
  net.run(9000, ({ round }) => round !== undefined)
  config.parallel = 8
  net.quiet(100)
  const drawn = [...job.secondWorkers].filter(([, { peer }]) => peer.startsWith('w'))
  expect(drawn.length).toBeGreaterThan(0)
  net.quiet(1700)
  expect([...job.secondWorkers]).toEqual(drawn)
})

it('those who sleep cannot make the others too dear for a job, and have it to themselves', () => {
  const record = simulatedJob(ID, { replicas: undefined, estimate: TASK_MS / 1000, maxPrice: 'named' })
  Object.assign(record, { maxPrice: 1500n * BigInt(TASK_MS) })
  const net = pool(record, () => ({ priceLevel: 300 }))
  // with many slots they have shown most of the first times
  record.runMs.push(100, 100, 100, 160, 160, 160, 160)
  net.submit(record, 100)
  net.quiet(50)
  expect(net.coordinator.jobs.get(ID)?.awards.size).toBe(7)
})

it.each([
  [9, 1],
  [10, 2]
])('among %i hosts that are not proven, a result needs %i checks drawn after it was shown', (hosts, checks) => {
  const net = new SimulatedNetwork(1, { platforms: [] })
  const record = simulatedJob(ID, { replicas: undefined, estimate: TASK_MS / 1000 })
  // enough to make three credible; keys that cheat together earn as many, and leave after their first lie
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

it('a chunk on which many have lied runs until they are outvoted', () => {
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

it('a chunk that has a result does not fail because three say that it ends their sandbox', () => {
  const net = new SimulatedNetwork(1, { platforms: [], unchecked: true })
  const record = simulatedJob(ID, { replicas: undefined, estimate: TASK_MS / 1000 })
  for (let i = 0; i < 10; i++)
    net.addWorker(`w${i}`, { taskMs: TASK_MS, network: `w${i}`, breaks: ({ epoch }) => epoch >= 3 && epoch <= 5 })
  net.quiet(100)
  net.submit(record, 1)
  net.run(60_000)
  expect([record.state, record.executions]).toEqual(['COMPLETED', 7])
})

it('a job says that money is missing when it lasts only for a stranger that may begin no more chunks', () => {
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
