import { expect, it } from 'vitest'
import { openAttempts } from '../../../src/coordinator/attempt.ts'
import type { CoordinatorEvent } from '../../../src/coordinator/events.ts'
import type { Chunk, Job } from '../../../src/coordinator/job-state.ts'
import { Turn } from '../../../src/coordinator/turn.ts'
import { strike } from '../../../src/coordinator/verification/pipeline/strikes.ts'
import { reason } from '../../../src/model/reasons.ts'
import { keepRegressionSeed } from '../fresh-seeds.ts'
import { declined } from '../accomplices.ts'
import { proveAll, simulatedJob } from '../jobs.ts'
import { SimulatedNetwork } from '../network.ts'

// A check counts only if the result was revealed before its verifier was known. Honest hosts join late here, which
// stands in for draws that select accomplices: after any other draw the attackers would not cheat.

const ID = 'j-aaaaaaaaaaaaaaaa'
const ATTACKER = { taskMs: 20, slots: 1, lies: true, coalition: 'x' }

function jobOfOneChunk(net: SimulatedNetwork): () => Chunk {
  net.submit(simulatedJob(ID, { replicas: undefined, estimate: 1, taskTimeout: 4 }, 200_000_000_000n), 1)
  return () => net.coordinator.jobs.get(ID)?.chunks[0] as Chunk
}

/**
 * Delays matching coordinator events.
 * @returns a function that delivers them
 */
function delayEvents(net: SimulatedNetwork, matches: (event: CoordinatorEvent) => boolean): () => void {
  const handle = net.onCoordinator.bind(net)
  let held: CoordinatorEvent[] | undefined = []
  net.onCoordinator = event => (held !== undefined && matches(event) ? void held.push(event) : handle(event))
  return () => {
    const events = held ?? []
    held = undefined
    for (const event of events) handle(event)
  }
}

/** The epoch of a commitment; 0 for other events. */
function epochOf(event: CoordinatorEvent): number {
  return (event.kind === 'message' ? event.message.commit?.attempt?.epoch : undefined) ?? 0
}

function ban(net: SimulatedNetwork, worker: string): void {
  const incident = { at: net.now, worker, jobId: ID, chunk: 1, epoch: 1, reason: reason('BAD_REVEAL', '') }
  for (let i = 0; i < 2; i++) strike(new Turn(net.coordinator, net.now), incident)
}

function addHonest(net: SimulatedNetwork): void {
  for (let i = 0; i < 14; i++) net.addWorker(`w${i}`, { taskMs: 1000, slots: 1, network: `w${i}` })
  proveAll(net)
  net.coordinator.reputations.delete('new')
  net.quiet(600)
}

it('a verifier drawn before the reveal does not count as a check', () => {
  const net = new SimulatedNetwork(1, { platforms: [], unchecked: true })
  for (const name of ['x0', 'x1']) net.addWorker(name, { ...ATTACKER, network: name, priceLevel: 3000 })
  proveAll(net)
  net.addWorker('new', { ...ATTACKER, network: 'new', priceLevel: 1 })
  net.quiet(300)
  const show = delayEvents(net, event => event.kind === 'message' && event.message.reveal !== undefined)
  const chunk = jobOfOneChunk(net)
  net.quiet(200)
  const [first, second] = openAttempts(chunk())
  expect(first?.worker).toBe('new')
  addHonest(net)
  const job = net.coordinator.jobs.get(ID) as Job
  const accomplice = second?.worker === 'x0' ? 'x1' : 'x0'
  // The accomplice is drawn while it has no free slot. The end of a round tells the attackers that the chunk is still
  // waiting.
  const award = Object.assign(job.live.awards.get(accomplice) ?? {}, { slots: 0 })
  job.live.drawnVerifiers.set(0, { peer: accomplice, at: net.now, ofProven: true })
  net.onCoordinator(declined('new', { jobId: ID, chunk: 0, epoch: 1 }))
  expect(openAttempts(chunk())).toHaveLength(1)
  show()
  award.slots = 1
  net.run(600_000)
  expect(chunk().state).toBe('DECIDED')
  expect(net.wrong(ID)).toEqual([])
})

it('verifiers of a discarded result do not count as checks of each other', () => {
  const net = new SimulatedNetwork(1, { platforms: [], unchecked: true })
  const attackers = ['x0', 'x1', 'x2', 'x3']
  // The first two reveal the correct result but withhold its files.
  const lies = ({ epoch }: { readonly epoch: number }): boolean => epoch > 2
  for (const name of attackers) net.addWorker(name, { ...ATTACKER, network: name, slots: 16, lies })
  proveAll(net)
  net.quiet(300)
  const confirm = delayEvents(net, event => epochOf(event) === 2)
  const lie = delayEvents(net, event => epochOf(event) > 2)
  const chunk = jobOfOneChunk(net)
  net.run(120_000, () => openAttempts(chunk()).length === attackers.length)
  expect(chunk().attempts.filter(({ isCheck }) => isCheck)).toHaveLength(3)
  addHonest(net)
  const gone = chunk().attempts.slice(0, 2)
  const workers = gone.flatMap(({ worker }) => net.workers.get(worker) ?? [])
  confirm()
  net.run(1000, () => chunk().state === 'VERIFIED')
  for (const worker of workers) worker.alive = false
  for (const { worker } of gone) net.onCoordinator({ kind: 'peer-down', peer: worker })
  const unavailableAt = gone.map(({ worker }) => worker)
  const { value = '' } = chunk()
  net.onCoordinator({ kind: 'results-stored', jobId: ID, chunk: 0, value, stored: false, unavailableAt })
  lie()
  net.run(600_000)
  expect(chunk().state).toBe('DECIDED')
  expect(net.wrong(ID)).toEqual([])
})

it('checks drawn for an unproven worker do not count for proven hosts once it is banned', () => {
  keepRegressionSeed()
  const net = new SimulatedNetwork(1, { platforms: [], unchecked: true })
  for (const name of ['x0', 'x1', 'x2'])
    net.addWorker(name, { ...ATTACKER, network: name, slots: 16, priceLevel: 3000 })
  proveAll(net)
  net.addWorker('new', { ...ATTACKER, network: 'new', priceLevel: 1 })
  net.quiet(300)
  delayEvents(net, event => event.kind === 'message' && event.message.reveal?.attempt?.epoch === 2)
  const confirm = delayEvents(net, event => epochOf(event) === 3)
  const confirmAgain = delayEvents(net, event => epochOf(event) === 4)
  const chunk = jobOfOneChunk(net)
  net.quiet(200)
  net.onCoordinator(declined(chunk().attempts[1]?.worker ?? '', { jobId: ID, chunk: 0, epoch: 2 }))
  net.run(120_000, () => chunk().epoch === 4)
  expect(chunk().attempts.filter(({ isCheck }) => isCheck)).toHaveLength(2)
  addHonest(net)
  confirm()
  net.quiet(50)
  ban(net, 'new')
  confirmAgain()
  net.run(600_000)
  expect(chunk().state).toBe('DECIDED')
  expect(net.wrong(ID)).toEqual([])
})

it('verifiers of one result do not count as checks of a later one', () => {
  const net = new SimulatedNetwork(1, { platforms: [], unchecked: true })
  const lies = ({ epoch }: { readonly epoch: number }): boolean => epoch > 1
  for (const name of ['x0', 'x1', 'x2']) net.addWorker(name, { ...ATTACKER, network: name, slots: 16, lies })
  proveAll(net)
  net.quiet(300)
  const lie = delayEvents(net, event => epochOf(event) > 1)
  const chunk = jobOfOneChunk(net)
  net.run(120_000, () => openAttempts(chunk()).length === 3)
  const [first, second] = chunk().attempts
  // Stands in for a speculative copy, which is not drawn at random.
  delete second?.isCheck
  addHonest(net)
  lie()
  net.run(1000, () => chunk().attempts.filter(({ state }) => state === 'REVEALED').length === 3)
  ban(net, first?.worker ?? '')
  net.run(600_000)
  expect(chunk().state).toBe('DECIDED')
  expect(net.wrong(ID)).toEqual([])
})

it('revoking wrong results keeps the checks of the correct one', () => {
  keepRegressionSeed()
  const net = new SimulatedNetwork(1, { platforms: [], unchecked: true })
  const lies = ({ epoch }: { readonly epoch: number }): boolean => epoch > 2 && epoch % 2 === 0
  for (let i = 0; i < 20; i++) net.addWorker(`w${i}`, { taskMs: 100, slots: 1, network: `w${i}`, lies })
  net.quiet(300)
  const handle = net.onCoordinator.bind(net)
  net.onCoordinator = event => {
    handle(event)
    if (event.kind === 'message' && lies(event.message.reveal?.attempt ?? { epoch: 0 })) ban(net, event.peer)
  }
  const chunk = jobOfOneChunk(net)
  net.run(600_000)
  expect(chunk().state).toBe('DECIDED')
  // Two initial runs, and three checks with one wrong result each.
  expect(chunk().epoch).toBeLessThanOrEqual(8)
})

it('keys that return the correct result and then get banned cannot fail its chunk', () => {
  const net = new SimulatedNetwork(1, { platforms: [], unchecked: true })
  for (let i = 0; i < 120; i++) net.addWorker(`w${i}`, { taskMs: 20, slots: 1, network: `w${i}` })
  net.quiet(300)
  const chunk = jobOfOneChunk(net)
  const handle = net.onCoordinator.bind(net)
  let agreed = 0
  net.onCoordinator = event => {
    handle(event)
    // Stop once the chunk reaches its run limit.
    if (chunk().state !== 'VERIFIED' || agreed >= 35) return
    agreed = openAttempts(chunk()).length
    ban(net, openAttempts(chunk()).at(-1)?.worker ?? '')
  }
  net.run(600_000)
  expect(chunk().state).toBe('DECIDED')
})
