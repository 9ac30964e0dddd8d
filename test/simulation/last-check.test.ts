import { expect, it } from 'vitest'
import type { Chunk, Job } from '../../src/coordinator/job-state.ts'
import type { Message } from '../../src/protocol/control.ts'
import { declined } from './accomplices.ts'
import { cut, proveAll, simulatedJob } from './jobs.ts'
import { SimulatedNetwork } from './network.ts'

const HONEST = ['a', 'b', 'c', 'd']
const GHOSTS = ['x1', 'x2']

/** Two keys of one host that keep a round open in turns, and never have a lease. */
function addGhosts(net: SimulatedNetwork, network: string): void {
  const [offers, bids] = [new Map<string, Message>(), new Map<string, Message>()]
  const handle = net.onCoordinator.bind(net)
  const say = (peer: string, message: Message = {}): void => handle({ kind: 'message', peer, message })
  net.onCoordinator = event => {
    const ofGhost = event.kind === 'message' && GHOSTS.includes(event.peer)
    if (ofGhost && event.message.offer !== undefined) offers.set(event.peer, event.message)
    if (ofGhost && event.message.bid !== undefined) bids.set(event.peer, event.message)
    else handle(event)
    if (event.kind !== 'tick') return
    for (const ghost of GHOSTS) say(ghost, bids.has(ghost) ? { drain: {} } : offers.get(ghost))
    for (const [ghost, bid] of bids) say(ghost, bid)
    bids.clear()
  }
  for (const ghost of GHOSTS) net.addWorker(ghost, { taskMs: 5, network })
}

it('a job does not wait for a check by the only host that is left, when all others have run copies', () => {
  const net = new SimulatedNetwork(1, { unchecked: true, platforms: [] })
  for (const name of HONEST) net.addWorker(name, { taskMs: 1000, slots: 2, network: name })
  proveAll(net)
  net.addWorker('x', { taskMs: 5, slots: 8, network: 'x', priceLevel: 10, hides: true })
  net.quiet(300)
  const record = simulatedJob('j-aaaaaaaaaaaaaaaa', { replicas: undefined, estimate: 1 })
  net.submit(record, 10)
  const { chunks } = net.coordinator.jobs.get(record.id) as Job
  const isAtAll = ({ attempts }: Chunk): boolean => attempts.length > HONEST.length
  net.run(50_000, () => chunks.some(isAtAll))
  expect(record.state).toBe('RUNNING')

  addGhosts(net, 'x')
  net.quiet(300)
  // it gives its chunk back, and leaves
  net.onCoordinator(declined('x', { jobId: record.id, chunk: chunks.findIndex(isAtAll), epoch: 1 }))
  cut(net, ['x'])
  net.run(60_000)
  expect(record.state).toBe('COMPLETED')
})
