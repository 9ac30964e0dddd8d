import { expect, it } from 'vitest'
import type { Job, JobRecord } from '../../../src/coordinator/job-state.ts'
import { jobEnded } from '../../../src/model/states.ts'
import { declined } from '../accomplices.ts'
import { disconnectWorkers, proveAll, simulatedJob } from '../jobs.ts'
import { SimulatedNetwork } from '../network.ts'
import type { WorkerBehaviour } from '../simulated-worker.ts'
import { takeFreshChunk } from '../../../src/coordinator/job-counts.ts'

const ID = 'j-aaaaaaaaaaaaaaaa'
const RARE = { slots: 8, network: 'x', numericClass: 'rare', priceLevel: 10 }

/** Three hosts of the usual numeric class, and one that is alone in its class until an attacker claims it. */
function pool(replicas: number | undefined) {
  const net = new SimulatedNetwork(1, { numericClass: 'usual', unchecked: true })
  for (const name of ['a', 'b', 'c', 'rare'])
    net.addWorker(name, { taskMs: 1000, slots: 1, network: name, numericClass: name === 'rare' ? name : 'usual' })
  const record = simulatedJob(ID, { replicas, estimate: 1, taskTimeout: 10 }, 50_000_000_000n, { determinism: 'class' })
  proveAll(net, record)
  return { net, record }
}

/** Runs a job while an attacker stalls its chunks and passes them from key to key. */
function runWithKeyRotation(net: SimulatedNetwork, record: JobRecord, chunkCount = 12, rotationMs = 40_000): void {
  net.addWorker('x0', { ...RARE, taskMs: 1e9 })
  net.quiet(500)
  net.submit(record, chunkCount)
  handOff(net, record, rotationMs, 330_000)
}

function handOff(net: SimulatedNetwork, record: JobRecord, rotationMs: number, maxMs: number, slots = 8): void {
  const { chunks } = net.coordinator.jobs.get(ID) as Job
  for (let key = 0; key * (rotationMs + 2000) < maxMs && record.state !== 'COMPLETED'; key++) {
    net.run(rotationMs)
    net.addWorker(`x${key + 1}`, { ...RARE, slots, taskMs: 1e9 })
    net.run(2000)
    for (const { index, attempts } of chunks)
      for (const { epoch } of attempts) net.onCoordinator(declined(`x${key}`, { jobId: ID, chunk: index, epoch }))
    disconnectWorkers(net, [`x${key}`])
  }
}

it.each([undefined, 2])('rotating a check among Sybil keys does not stall a job with replicas %s', replicas => {
  const { net, record } = pool(replicas)
  runWithKeyRotation(net, record)
  expect([record.state, net.wrong(ID).length]).toEqual(['COMPLETED', 0])
})

it.each([undefined, 2])('two hosts passing a chunk back and forth do not stall a job with replicas %s', replicas => {
  const net = new SimulatedNetwork(1, { numericClass: 'rare', unchecked: true })
  const config = { replicas, estimate: 10, taskTimeout: 20 }
  const record = simulatedJob(ID, config, 50_000_000_000n, { determinism: 'class' })
  for (const name of ['a', 'b', 'c', 'd', 'e'])
    net.addWorker(name, { taskMs: 10_000, slots: 1, network: name, numericClass: 'usual' })
  proveAll(net, record)
  const addKey = (key: number): void =>
    net.addWorker(`x${key}`, { ...RARE, slots: 1, network: `x${key % 2}`, taskMs: 1e9 })
  addKey(0)
  // Without replicas, a host starts a chunk only if it is alone in that class.
  if (replicas !== undefined) addKey(1)
  net.quiet(500)
  net.submit(record, 6)
  net.run(1000)
  if (replicas === undefined) addKey(1)
  const { chunks } = net.coordinator.jobs.get(ID) as Job
  for (let key = 0; key < 50 && record.state !== 'COMPLETED'; key++) {
    addKey(key + 2)
    net.run(8000)
    for (const { index, attempts } of chunks)
      for (const { epoch } of attempts) net.onCoordinator(declined(`x${key}`, { jobId: ID, chunk: index, epoch }))
    disconnectWorkers(net, [`x${key}`])
  }
  expect(record.state).toBe('COMPLETED')
})

it('a chunk leaves the class of a malicious worker even after many wasted leases', () => {
  const { net, record } = pool(2)
  net.addWorker('x', { ...RARE, taskMs: 5, lies: true })
  net.quiet(500)
  net.submit(record, 6)
  for (const chunk of (net.coordinator.jobs.get(ID) as Job).chunks) chunk.epoch = 60
  net.run(60_000)
  expect([record.state, net.wrong(ID).length]).toEqual(['COMPLETED', 0])
})

it('unproven workers exceed their share if no proven worker is in an eligible class', () => {
  const net = new SimulatedNetwork(1, { numericClass: 'usual', unchecked: true })
  const record = simulatedJob(ID, { replicas: undefined, estimate: 1 }, 50_000_000_000n, { determinism: 'class' })
  for (const name of ['x', 'y', 'z']) net.addWorker(name, { taskMs: 1000, network: name, numericClass: name })
  proveAll(net, record)
  for (const name of ['a', 'b', 'c']) net.addWorker(name, { taskMs: 1000, network: name, numericClass: 'usual' })
  net.quiet(500)
  net.submit(record, 10)
  net.run(60_000)
  expect(record.state).toBe('COMPLETED')
})

/** Two proven hosts of the usual class, an unproven one of another, and a proven attacker claiming the latter. */
function runWithUnprovenHost(
  attacker: Partial<WorkerBehaviour>,
  options: ConstructorParameters<typeof SimulatedNetwork>[1],
  avoided: readonly string[] = []
) {
  const net = new SimulatedNetwork(1, { ...options, unchecked: true })
  const record = simulatedJob(ID, { replicas: undefined, estimate: 1 }, 50_000_000_000n, { determinism: 'class' })
  for (const name of ['a', 'b']) net.addWorker(name, { taskMs: 1000, slots: 1, network: name, numericClass: 'usual' })
  for (const name of ['x0', 'x1']) net.addWorker(name, { ...RARE, taskMs: 5, ...attacker })
  proveAll(net, record)
  net.addWorker('rare', { taskMs: 1000, slots: 1, network: 'rare', numericClass: 'rare' })
  net.quiet(500)
  net.submit(record, 10)
  const job = net.coordinator.jobs.get(ID) as Job
  for (const numericClass of avoided) job.live.avoidedClasses.add(numericClass)
  job.avoidance.since = net.now
  net.run(avoided.length > 0 ? 400_000 : 100_000)
  return [record.state, net.wrong(ID).length]
}

it('a proven attacker cannot outvote the only other host of its class if another class can decide', () => {
  expect(runWithUnprovenHost({ lies: true }, { numericClass: 'usual' })).toEqual(['COMPLETED', 0])
})

it('a proven attacker cannot win by getting the deciding class avoided', () => {
  expect(runWithUnprovenHost({ lies: true }, { numericClass: 'usual' }, ['usual'])).toEqual(['COMPLETED', 0])
})

it('Sybil keys cannot fail a chunk in the class of a coordinator that cannot run the app', () => {
  expect(runWithUnprovenHost({ failsWith: 'app' }, { numericClass: 'rare', platforms: [] })).toEqual(['COMPLETED', 0])
})

it('two of eight hosts cannot fail a chunk by claiming a class with no other host left', () => {
  const net = new SimulatedNetwork(1, { numericClass: 'usual', unchecked: true })
  const record = simulatedJob(ID, { replicas: undefined, estimate: 1 }, 50_000_000_000n, { determinism: 'class' })
  for (const name of ['a', 'b', 'c', 'd', 'r', 's'])
    net.addWorker(name, { taskMs: 1000, slots: 1, network: name, numericClass: name >= 'r' ? 'rare' : 'usual' })
  net.addWorker('x', { ...RARE, taskMs: 50, failsWith: 'app' })
  net.addWorker('y', { ...RARE, network: 'y', taskMs: 3000, failsWith: 'app' })
  net.quiet(500)
  net.submit(record, 6)
  net.run(300_000)
  expect(record.state).toBe('COMPLETED')
})

it('Sybil keys cannot fail a chunk by repeatedly letting its last check expire', () => {
  const net = new SimulatedNetwork(1, { numericClass: 'usual', unchecked: true })
  const config = { replicas: undefined, estimate: 1, taskTimeout: 600 }
  const record = simulatedJob(ID, config, 50_000_000_000n, { determinism: 'class' })
  for (const name of ['a', 'b', 'c', 'd', 'r', 's', 't'])
    net.addWorker(name, { taskMs: 1000, slots: 1, network: name, numericClass: name >= 'r' ? 'rare' : 'usual' })
  const addKey = (key: number): void => net.addWorker(`x${key}`, { ...RARE, taskMs: 1e9, isSilent: () => true })
  addKey(0)
  net.quiet(500)
  net.submit(record, 4)
  for (let key = 0; key < 120 && !jobEnded(record.state); key++) {
    net.run(9000)
    addKey(key + 1)
    net.run(1250)
    disconnectWorkers(net, [`x${key}`])
  }
  expect(record.state).toBe('COMPLETED')
})

it('a tied audit lets no other wrong result of its batch pass', () => {
  const { net, record } = pool(undefined)
  net.addWorker('x', { ...RARE, taskMs: 5, lies: ({ ran }) => ran % 2 === 0 })
  proveAll(net, record)
  net.quiet(500)
  net.submit(record, 26)
  net.run(600_000)
  expect([record.state, net.wrong(ID).length]).toEqual(['COMPLETED', 0])
})

it('audits in an avoided class are not cancelled, which would leave them to accomplices', () => {
  const { net, record } = pool(undefined)
  net.addWorker('x', { ...RARE, taskMs: 1500, lies: true })
  proveAll(net, record)
  net.quiet(500)
  net.submit(record, 8)
  net.run(1000)
  const job = net.coordinator.jobs.get(ID) as Job
  job.live.avoidedClasses.add('rare')
  job.avoidance.since = net.now
  net.run(100_000)
  expect([record.state, net.coordinator.reputations.get('x')?.apps]).toEqual(['COMPLETED', {}])
})

it('an avoided class gets a chunk that excludes all other workers', () => {
  const { net, record } = pool(2)
  net.addWorker('second', { taskMs: 1000, network: 'second', numericClass: 'rare' })
  net.quiet(500)
  net.submit(record, 1)
  const job = net.coordinator.jobs.get(ID) as Job
  job.live.avoidedClasses.add('rare')
  job.avoidance.since = net.now
  ;(job.needsAttempt as Set<number>).add(takeFreshChunk(job).index)
  for (const chunk of job.chunks) chunk.excluded = ['a', 'b', 'c']
  net.run(20_000)
  expect(record.state).toBe('COMPLETED')
})

it('getting an honest class avoided does not trap the job in the class of the attacker', () => {
  const net = new SimulatedNetwork(1, { numericClass: 'other', unchecked: true })
  const record = simulatedJob(ID, { estimate: 1, taskTimeout: 10 }, 50_000_000_000n, { determinism: 'class' })
  for (const [place, numericClass] of ['usual', 'usual', 'rare', 'c', 'd', 'e'].entries())
    net.addWorker(`w${place}`, { taskMs: 5000, slots: 1, network: `w${place}`, numericClass })
  net.addWorker('holder', { ...RARE, slots: 1, numericClass: 'usual', taskMs: 60_000, losesReveals: Infinity })
  net.quiet(500)
  net.submit(record, 40)
  net.run(135_000)
  net.addWorker('x0', { ...RARE, slots: 1, taskMs: 1e9 })
  handOff(net, record, 20_000, 600_000, 1)
  expect(record.state).toBe('COMPLETED')
})

it('the coordinator runs a check stalled in its class if no other class can decide', () => {
  const net = new SimulatedNetwork(1, { numericClass: 'rare', unchecked: true })
  const config = { replicas: undefined, estimate: 1, taskTimeout: 10 }
  const record = simulatedJob(ID, config, 50_000_000_000n, { determinism: 'class' })
  for (const name of ['a', 'b', 'c', 'rare']) net.addWorker(name, { taskMs: 1000, network: name, numericClass: name })
  proveAll(net, record)
  runWithKeyRotation(net, record, 2, 500)
  expect(record.state).toBe('COMPLETED')
})

it('overlapping speculative checks cannot trap a chunk in a class whose honest hosts have all voted', () => {
  const net = new SimulatedNetwork(15, { numericClass: 'a', unchecked: true, trusted: ['w9'] })
  const config = { replicas: undefined, estimate: 1, taskTimeout: 20 }
  const record = simulatedJob(ID, config, 50_000_000_000n, { determinism: 'class' })
  for (const [place, numericClass] of [...'aaaaabbccd'].entries())
    net.addWorker(`w${place}`, { taskMs: 7000, slots: 1, network: `w${place}`, numericClass })
  const hiders = [500, 500, 25_000].map(taskMs => ({ taskMs, hides: true }))
  const addKeys = (key: number): void => {
    for (const [host, ways] of [{ taskMs: 500, withholds: true }, ...hiders].entries())
      net.addWorker(`x${host}-${key}`, { ...RARE, slots: 1, network: `x${host}`, numericClass: 'b', ...ways })
  }
  addKeys(0)
  proveAll(net, record)
  net.quiet(500)
  net.submit(record, 10)
  for (let key = 1; key < 16 && !jobEnded(record.state); key++) {
    net.run(28_000)
    addKeys(key)
    net.run(2000)
  }
  expect(record.state).toBe('COMPLETED')
})
