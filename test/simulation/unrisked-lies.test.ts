import { expect, it } from 'vitest'
import { openAttempts } from '../../src/coordinator/attempt.ts'
import type { CoordinatorEvent } from '../../src/coordinator/events.ts'
import type { Chunk, Job } from '../../src/coordinator/job-state.ts'
import { declined } from './accomplices.ts'
import { proveAll, simulatedJob } from './jobs.ts'
import { SimulatedNetwork } from './network.ts'

// A check is worth something only where the liars have shown their lie before they know who is drawn. Here the honest
// hosts come late, which stands for the lots that fall on accomplices: after any other the liars would not lie.

const ID = 'j-aaaaaaaaaaaaaaaa'
const LIAR = { taskMs: 20, slots: 1, lies: true, coalition: 'x' }

function jobOfOneChunk(net: SimulatedNetwork): () => Chunk {
  net.submit(simulatedJob(ID, { replicas: undefined, estimate: 1, taskTimeout: 4 }, 200_000_000_000n), 1)
  return () => net.coordinator.jobs.get(ID)?.chunks[0] as Chunk
}

/** Keeps events from the coordinator. @returns what lets them through */
function holdBack(net: SimulatedNetwork, isMeant: (event: CoordinatorEvent) => boolean): () => void {
  const handle = net.onCoordinator.bind(net)
  let held: CoordinatorEvent[] | undefined = []
  net.onCoordinator = event => (held !== undefined && isMeant(event) ? void held.push(event) : handle(event))
  return () => {
    const events = held ?? []
    held = undefined
    for (const event of events) handle(event)
  }
}

function addHonest(net: SimulatedNetwork): void {
  for (let i = 0; i < 14; i++) net.addWorker(`w${i}`, { taskMs: 1000, slots: 1, network: `w${i}` })
  proveAll(net)
  net.quiet(600)
}

it('a lot that was drawn before a result was shown gives no check of it', () => {
  const net = new SimulatedNetwork(1, { platforms: [], unchecked: true })
  for (const name of ['x0', 'x1']) net.addWorker(name, { ...LIAR, network: name, priceLevel: 3000 })
  proveAll(net)
  net.addWorker('new', { ...LIAR, network: 'new', priceLevel: 1 })
  net.quiet(300)
  const show = holdBack(net, event => event.kind === 'message' && event.message.reveal !== undefined)
  const chunk = jobOfOneChunk(net)
  net.quiet(200)
  const [first, second] = openAttempts(chunk())
  expect(first?.worker).toBe('new')
  addHonest(net)
  const job = net.coordinator.jobs.get(ID) as Job
  const accomplice = second?.worker === 'x0' ? 'x1' : 'x0'
  // the lot falls on it while it has no room, and the end of a round tells the liars that the chunk still waits
  const award = Object.assign(job.awards.get(accomplice) ?? {}, { slots: 0 })
  job.secondWorkers.set(0, { peer: accomplice, at: net.now, ofProven: true })
  net.onCoordinator(declined('new', { jobId: ID, chunk: 0, epoch: 1 }))
  expect(openAttempts(chunk())).toHaveLength(1)
  show()
  award.slots = 1
  net.run(600_000)
  expect(chunk().state).toBe('DECIDED')
  expect(net.wrong(ID)).toEqual([])
})
