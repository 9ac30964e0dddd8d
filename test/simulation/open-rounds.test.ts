import { expect, it } from 'vitest'
import type { CoordinatorEvent } from '../../src/coordinator/events.ts'
import { proveAll, simulatedJob } from './jobs.ts'
import { SimulatedNetwork } from './network.ts'

const ID = 'j-aaaaaaaaaaaaaaaa'

it.each([undefined, 2])('a liar is outvoted although its keys keep a round open (replicas %s)', replicas => {
  const net = new SimulatedNetwork(1, { platforms: [], unchecked: true })
  for (const name of ['x', 'late1', 'late2']) net.addWorker(name, { network: 'x', taskMs: 1, slots: 1, lies: true })
  for (const name of ['a', 'b', 'c']) net.addWorker(name, { network: name, taskMs: 1000, slots: 1 })
  proveAll(net)
  // two keys answer in turns, and each is asked again as soon as the other has ended a round
  const hear = net.onCoordinator.bind(net)
  const bids: CoordinatorEvent[] = []
  net.onCoordinator = event => {
    if (event.kind === 'tick') for (const bid of bids.splice(0, 1)) hear(bid)
    if (event.kind !== 'message' || event.message.bid === undefined || !event.peer.startsWith('late'))
      return hear(event)
    bids.push({ ...event, message: { bid: { ...event.message.bid, validForMs: 0 } } })
  }
  const record = simulatedJob(ID, { replicas, estimate: 1 }, 90_000_000_000n)
  net.quiet(500)
  net.submit(record, 8)
  net.run(90_000)
  expect([record.state, net.wrong(ID)]).toEqual(['COMPLETED', []])
})
