import { expect, it } from 'vitest'
import { revealedAttempts } from '../../../src/coordinator/attempt.ts'
import type { Chunk, Job, JobRecord } from '../../../src/coordinator/job-state.ts'
import { Turn } from '../../../src/coordinator/turn.ts'
import { failExhaustedChunk } from '../../../src/coordinator/verification/pipeline/failures.ts'
import { keepRegressionSeed } from '../fresh-seeds.ts'
import { proveAll, simulatedJob } from '../jobs.ts'
import { SimulatedNetwork } from '../network.ts'

// Without reference runs, votes settle each dispute. The attempt's epoch determines whether a result is wrong, which
// stands in for the random draws.

const ID = 'j-aaaaaaaaaaaaaaaa'

function networkOf(hosts: number, isLie: (epoch: number) => boolean): SimulatedNetwork {
  const net = new SimulatedNetwork(1, { platforms: [], unchecked: true })
  const worker = { taskMs: 20, slots: 1, coalition: 'x' }
  for (let i = 0; i < hosts; i++)
    net.addWorker(`w${i}`, { ...worker, network: `w${i}`, lies: ({ epoch }) => isLie(epoch) })
  net.quiet(300)
  return net
}

function runJob(net: SimulatedNetwork, replicas?: number, chunks = 1): JobRecord {
  const record = simulatedJob(ID, { replicas, estimate: 1 }, 200_000_000_000n)
  net.submit(record, chunks)
  net.run(200_000)
  return record
}

it('a few lucky draws do not let colluders outvote an honest check', () => {
  const net = networkOf(20, epoch => [1, 2, 4, 5, 6].includes(epoch))
  expect(runJob(net)).toMatchObject({ state: 'COMPLETED', strikes: 5 })
  expect(net.wrong(ID)).toEqual([])
})

it('a colluding majority of the proven hosts does not win a dispute', () => {
  keepRegressionSeed()
  const net = new SimulatedNetwork(5, { platforms: [], unchecked: true })
  const add = (name: string, lies = false): void =>
    net.addWorker(name, { taskMs: 20, slots: 1, network: name, coalition: 'x', lies })
  for (let i = 0; i < 12; i++) add(`x${i}`, true)
  for (let i = 0; i < 8; i++) add(`p${i}`)
  proveAll(net)
  for (let i = 0; i < 20; i++) add(`w${i}`)
  net.quiet(300)
  expect(runJob(net)).toMatchObject({ state: 'COMPLETED', disputes: 1 })
  expect(net.coordinator.incidents.filter(({ worker }) => !worker.startsWith('x'))).toEqual([])
  expect(net.wrong(ID)).toEqual([])
})

it('a tie after 35 results does not fail a chunk', () => {
  const net = networkOf(70, epoch => epoch < 36 && epoch % 2 === 0)
  expect(runJob(net).state).toBe('COMPLETED')
  expect(net.wrong(ID)).toEqual([])
})

it('a chunk fails after 210 results if no side ever leads', () => {
  const net = new SimulatedNetwork(1, { platforms: [], unchecked: true })
  for (let i = 0; i < 260; i++)
    net.addWorker(`w${i}`, { taskMs: 20, slots: 1, network: `w${i}`, coalition: `x${i % 5}`, lies: i % 5 > 0 })
  net.quiet(300)
  expect(runJob(net)).toMatchObject({ state: 'FAILED', executions: 210, strikes: 0 })
})

it('a colluding majority of the affordable hosts does not win at 35 results', () => {
  const net = new SimulatedNetwork(1, { platforms: [], unchecked: true })
  const lies = ({ epoch }: { readonly epoch: number }): boolean => epoch === 1 || epoch > 15
  for (let i = 0; i < 70; i++) {
    const priceLevel = i < 35 ? 1000 : 90_000
    net.addWorker(`w${i}`, { taskMs: 20, slots: 1, network: `w${i}`, coalition: 'x', lies, priceLevel })
  }
  net.quiet(300)
  const record = simulatedJob(ID, { replicas: undefined, estimate: 1 }, 200_000_000_000n)
  net.submit(record, 1)
  net.run(200_000, () => ['STALLED', 'COMPLETED'].includes(record.state))
  expect(record).toMatchObject({ state: 'STALLED', executions: 35, strikes: 0 })
})

/** Adds sixteen hosts to fourteen unavailable ones. Nine cheat, with only one honest host drawn between them. */
function expectColludersToLose(net: SimulatedNetwork): void {
  const lies = ({ epoch }: { readonly epoch: number }): boolean => epoch !== 3 && epoch <= 10
  for (let i = 0; i < 16; i++) net.addWorker(`x${i}`, { taskMs: 20, slots: 1, network: `x${i}`, coalition: 'x', lies })
  net.quiet(300)
  expect(runJob(net)).toMatchObject({ state: 'COMPLETED', strikes: 9 })
  expect(net.wrong(ID)).toEqual([])
}

it('a colluding majority of the idle hosts does not win a dispute', () => {
  const net = new SimulatedNetwork(1, { platforms: [], unchecked: true })
  const taskMs = (jobId: string): number => (jobId === ID ? 20 : 20_000)
  for (let i = 0; i < 14; i++) net.addWorker(`w${i}`, { taskMs, slots: 1, network: `w${i}` })
  net.quiet(300)
  net.submit(simulatedJob('j-bbbbbbbbbbbbbbbb', { replicas: 1, estimate: 20 }, 200_000_000_000n), 14)
  net.quiet(300)
  expectColludersToLose(net)
})

it('colluders with 90 percent of the idle hosts do not win at 35 results', () => {
  const net = new SimulatedNetwork(1, { platforms: [], unchecked: true })
  const add = (name: string, taskMs: number, lies = false): void =>
    net.addWorker(name, { taskMs, slots: 1, network: name, coalition: 'x', lies })
  for (let i = 0; i < 82; i++) add(`busy${i}`, 40_000)
  net.quiet(300)
  net.submit(simulatedJob('j-bbbbbbbbbbbbbbbb', { replicas: 1, estimate: 40 }, 900_000_000_000n), 82)
  net.quiet(300)
  for (let i = 0; i < 38; i++) add(`free${i}`, 20, i < 35)
  net.quiet(300)
  const record = simulatedJob(ID, { replicas: undefined, estimate: 1 }, 200_000_000_000n)
  net.submit(record, 1)
  // long enough for every idle host, and before any busy one is free
  net.quiet(10_000)
  expect(record.executions).toBeGreaterThanOrEqual(35)
  expect(record).toMatchObject({ verified: 0, strikes: 0 })
})

it('a colluding majority of the hosts not awaiting payment does not win a dispute', () => {
  const net = networkOf(14, () => false)
  // they count as waiting for ten seconds after their last undecided run
  for (const worker of net.coordinator.workers.values()) worker.undecidedAt = net.now
  const [paidAt, handle] = [net.now + 10_000, net.onCoordinator.bind(net)]
  net.onCoordinator = event => {
    if (event.kind !== 'message' || event.message.bid === undefined) return handle(event)
    const noBid = { ...event.message.bid, reason: { code: 'CREDIT_LIMIT', text: '' } }
    handle(event.peer.startsWith('w') && net.now < paidAt ? { ...event, message: { noBid } } : event)
  }
  expectColludersToLose(net)
})

it('an expired lease does not fail a dispute with many results', () => {
  const net = networkOf(20, epoch => epoch === 1)
  net.submit(simulatedJob(ID, { replicas: undefined, estimate: 1 }, 200_000_000_000n), 1)
  net.run(10_000, ({ record }) => record.disputes > 0)
  const job = net.coordinator.jobs.get(ID) as Job
  const [disputed] = job.chunks as [Chunk]
  // as among hundreds of hosts
  const chunk = { ...disputed, attempts: Array.from({ length: 60 }, () => revealedAttempts(disputed)).flat() }
  failExhaustedChunk(new Turn(net.coordinator, net.now), job, chunk, 'LEASE_EXPIRED')
  expect(chunk.state).toBe('ACTIVE')
})

const OUTVOTING = (epoch: number): boolean => epoch !== 2

it('an honest worker outvoted under fixed replicas gets no strike', () => {
  expect(runJob(networkOf(20, OUTVOTING), 2)).toMatchObject({ state: 'COMPLETED', disputes: 1, strikes: 0 })
})

it('an outvoted worker gets no strike while few hosts are back from an outage', () => {
  const net = networkOf(6, OUTVOTING)
  net.coordinator.responsiveSince = net.now
  expect(runJob(net, 2)).toMatchObject({ state: 'COMPLETED', disputes: 1, strikes: 0 })
})

it('backs off a host that is repeatedly outvoted under fixed replicas', () => {
  keepRegressionSeed()
  const net = networkOf(15, () => false)
  net.addWorker('x', { taskMs: 20, slots: 1, network: 'x', lies: true, priceLevel: 1 })
  net.quiet(300)
  const record = runJob(net, 2, 300)
  expect(record.state).toBe('COMPLETED')
  expect(record.disputes).toBeLessThan(15)
})
