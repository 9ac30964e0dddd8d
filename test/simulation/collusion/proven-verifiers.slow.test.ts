import { expect, it } from 'vitest'
import type { Chunk, Job } from '../../../src/coordinator/job-state.ts'
import { recordLeaseExpiry } from '../../../src/coordinator/scheduling/lease-backoff.ts'
import { provenAwards, provenVerifiers } from '../../../src/coordinator/verification/collusion/verifiers.ts'
import { maxVerifierTimeout, verifierTimeoutFor } from '../../../src/coordinator/verification/collusion/turn-facts.ts'
import { Turn } from '../../../src/coordinator/turn.ts'
import { appClass, newWorkerReputation } from '../../../src/verification/worker-reputation.ts'
import { simulatedJob } from '../jobs.ts'
import { SimulatedNetwork } from '../network.ts'
import type { WorkerBehaviour } from '../simulated-worker.ts'

const ID = 'j-aaaaaaaaaaaaaaaa'
const OTHER = 'j-bbbbbbbbbbbbbbbb'
const BUDGET = 400_000_000_000n
const CONFIG = { replicas: undefined, estimate: 30, taskTimeout: 60 }

/** Ten hosts, two of them fast colluders, and no reference runs. */
function pool(proven: readonly string[], trusted: readonly string[] = []): SimulatedNetwork {
  const net = new SimulatedNetwork(1, { platforms: [], unchecked: true, trusted })
  const apps = { [appClass(simulatedJob(ID).spec.app)]: { passes: 20, at: net.now } }
  for (const name of proven) net.coordinator.reputations.set(name, { ...newWorkerReputation(name), apps })
  for (let i = 0; i < 8; i++) net.addWorker(`w${i}`, { taskMs: 30_000, slots: 1, network: `w${i}` })
  for (const name of ['x0', 'x1'])
    net.addWorker(name, { taskMs: 20, slots: 4, network: name, lies: true, coalition: 'x' })
  return net
}

/** The workers that have an audit, or are drawn for one. */
function auditors({ chunks, live }: Job, among = chunks): readonly (string | undefined)[] {
  return among
    .filter(({ audit }) => audit !== undefined)
    .map(({ index, attempts }) => attempts[1]?.worker ?? live.drawnVerifiers.get(index)?.peer)
}

it('a few proven hosts do not audit each other while the trusted worker is busy', () => {
  const net = pool(['x0', 'x1'], ['own'])
  net.addWorker('own', { taskMs: 50_000, slots: 1 })
  net.quiet(300)
  net.submit(simulatedJob(OTHER, { ...CONFIG, trust: 'private' }, BUDGET), 1)
  net.quiet(300)
  net.submit(simulatedJob(ID, CONFIG, BUDGET), 150)
  net.quiet(2000)
  const all = auditors(net.coordinator.jobs.get(ID) as Job)
  expect(all.length).toBeGreaterThan(10)
  expect(all.filter(peer => peer?.startsWith('x')).length).toBeLessThan(all.length / 2)
})

it.each(['work on another job', 'are of another numeric class'])(
  'a few proven hosts do not audit each other when the other proven hosts %s',
  where => {
    const isByClass = where.includes('class')
    const net = new SimulatedNetwork(1, { platforms: [], unchecked: true })
    const record = simulatedJob(ID, CONFIG, BUDGET, isByClass ? { determinism: 'class' } : {})
    const apps = { [appClass(record.spec.app)]: { passes: 20, at: net.now } }
    const add = (name: string, how: Partial<WorkerBehaviour> = {}): void => {
      if (!name.startsWith('w')) net.coordinator.reputations.set(name, { ...newWorkerReputation(name), apps })
      net.addWorker(name, { taskMs: 50_000, slots: 1, network: name, numericClass: 'a', ...how })
    }
    // three hosts would be too few for a class of their own
    for (const name of ['p0', 'p1', 'p2', ...(isByClass ? ['p3'] : [])]) add(name, { numericClass: 'b' })
    net.quiet(300)
    if (!isByClass) net.submit(simulatedJob(OTHER, { ...CONFIG, replicas: 1 }, BUDGET), 3)
    net.quiet(300)
    for (let i = 0; i < 5; i++) add(`w${i}`)
    for (const name of ['x0', 'x1']) add(name, { taskMs: 20, slots: 4, lies: true, coalition: 'x' })
    net.quiet(300)
    net.submit(record, 150)
    net.quiet(2000)
    const all = auditors(net.coordinator.jobs.get(ID) as Job)
    expect(all.length).toBeGreaterThan(10)
    expect(all.filter(peer => peer?.startsWith('x')).length).toBeLessThan(all.length / 2)
  }
)

it('expensive proven hosts do not count towards the proven half while rebidding', () => {
  const expensive = ['p0', 'p1', 'p2', 'p3', 'p4', 'p5']
  const net = pool(['x0', 'x1', ...expensive])
  for (const name of expensive) net.addWorker(name, { taskMs: 30_000, slots: 1, network: name, priceLevel: 90_000 })
  net.quiet(300)
  net.submit(simulatedJob(ID, CONFIG, BUDGET), 150)
  net.quiet(2000)
  const job = net.coordinator.jobs.get(ID) as Job
  net.run(60_000, ({ live }) => expensive.every(name => live.round?.waiting.has(name) === true))
  const turn = new Turn(net.coordinator, net.now)
  expect(provenAwards(turn, job)).toHaveLength(8)
  expect(provenVerifiers(turn, job, job.chunks[0] as Chunk, () => provenAwards(turn, job))).toEqual([])
})

/** The audits assigned to honest hosts, before and after an event. */
function honestAuditors(proven: readonly string[], happens: (net: SimulatedNetwork) => void) {
  const net = pool(['x0', 'x1', ...proven])
  net.quiet(300)
  net.submit(simulatedJob(ID, CONFIG, BUDGET), 150)
  net.quiet(2000)
  const job = net.coordinator.jobs.get(ID) as Job
  const chunks = job.chunks.filter(chunk => auditors(job, [chunk])[0]?.startsWith('w'))
  const honest = () => auditors(job, chunks)
  const before = honest()
  expect(before.length).toBeGreaterThan(10)
  happens(net)
  return { before, after: honest() }
}

it('toggling whether half of the hosts are proven causes no redraw', () => {
  const { before, after } = honestAuditors(['w0', 'w1', 'w2'], net => {
    net.onCoordinator({ kind: 'message', peer: 'x1', message: { drain: {} } })
    net.quiet(300)
  })
  expect(after).toEqual(before)
})

it('expiry of the reservation for proven verifiers causes no redraw', () => {
  const { before, after } = honestAuditors(['w0', 'w1', 'w2', 'w3', 'w4', 'w5', 'w6', 'w7'], net => net.quiet(12_000))
  expect(after).toEqual(before)
})

it.each(['are too dear', 'have to pause'])('a few proven hosts do not count as half when the others %s', why => {
  const away = ['w0', 'w1', 'w2', 'w3', 'w4', 'w5']
  const net = pool(['x0', 'x1'])
  if (why === 'are too dear')
    for (const name of away) net.addWorker(name, { taskMs: 30_000, slots: 1, network: name, priceLevel: 90_000 })
  net.quiet(300)
  net.submit(simulatedJob(ID, CONFIG, BUDGET), 150)
  net.quiet(200)
  const job = net.coordinator.jobs.get(ID) as Job
  if (why === 'have to pause')
    for (let i = 0; i < 3; i++)
      for (const name of away) recordLeaseExpiry(new Turn(net.coordinator, net.now + i), job, name)
  const turn = new Turn(net.coordinator, net.now)
  expect(job.live.awards.size).toBe(4)
  expect(provenVerifiers(turn, job, job.chunks[0] as Chunk, () => provenAwards(turn, job))).toEqual([])
})

it('fast attackers cannot shorten the verifier timeout when many hosts are excluded', () => {
  const net = pool(['x0', 'x1'])
  for (const name of ['w0', 'w1', 'w2', 'w3', 'w4'])
    net.addWorker(name, { taskMs: 30_000, slots: 1, network: name, priceLevel: 90_000 })
  net.quiet(300)
  net.submit(simulatedJob(ID, CONFIG, BUDGET), 150)
  net.quiet(2000)
  const job = net.coordinator.jobs.get(ID) as Job
  expect(verifierTimeoutFor(new Turn(net.coordinator, net.now), job)).toBe(maxVerifierTimeout(job))
})
