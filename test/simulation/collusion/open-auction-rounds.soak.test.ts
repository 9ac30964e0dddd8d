import { expect, it } from 'vitest'
import type { CoordinatorEvent } from '../../../src/coordinator/events.ts'
import { disconnectWorkers, proveAll, simulatedJob } from '../jobs.ts'
import { SimulatedNetwork } from '../network.ts'

const ID = 'j-aaaaaaaaaaaaaaaa'

it.each([undefined, 2])('an attacker is outvoted although its keys keep a round open (replicas %s)', replicas => {
  const net = new SimulatedNetwork(1, { platforms: [], unchecked: true })
  for (const name of ['x', 'late1', 'late2']) net.addWorker(name, { network: 'x', taskMs: 1, slots: 1, lies: true })
  for (const name of ['a', 'b', 'c']) net.addWorker(name, { network: name, taskMs: 1000, slots: 1 })
  // Connected, but never asked to bid.
  net.addWorker('unfit', { network: 'unfit', taskMs: 1000, slots: 1 })
  net.coordinator.dismissed.add('unfit')
  proveAll(net)
  // Two keys alternate: each is asked again as soon as the other ends a round.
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

it('three colluders of ten cannot verify each other when the rest disconnect during a round', () => {
  const net = new SimulatedNetwork(1, { platforms: [], unchecked: true })
  const honest = Array.from({ length: 7 }, (_, i) => `w${i}`)
  let isCut = false
  // Only chunks that no honest host has had and that are decided before the round ends.
  const lies = ({ chunk }: { chunk: number }): boolean => chunk >= 100 && chunk < 300
  const attacker = { taskMs: () => (isCut ? 1 : 150), slots: 8, lies, coalition: 'x' }
  for (const name of ['x0', 'x1', 'x2']) net.addWorker(name, { ...attacker, network: name })
  for (const name of honest) net.addWorker(name, { taskMs: 150, slots: 1, network: name })
  const hear = net.onCoordinator.bind(net)
  net.onCoordinator = event => {
    if (event.kind !== 'message' || event.peer !== 'mute' || event.message.bid === undefined) hear(event)
  }
  const record = simulatedJob(ID, { replicas: undefined, estimate: 1 }, 90_000_000_000n)
  net.quiet(500)
  net.submit(record, 1000)
  net.quiet(900)
  net.addWorker('mute', { network: 'x0', taskMs: 1, slots: 1 })
  net.quiet(60)
  isCut = true
  const bringBack = disconnectWorkers(net, honest)
  net.quiet(15_000)
  bringBack(honest)
  net.run(120_000)
  expect([record.state, net.wrong(ID).length]).toEqual(['COMPLETED', 0])
})

/** Ten unproven hosts. Once `haveBegun` is set, three instantly forge chunks that no honest host has had. */
function tenHosts() {
  const net = new SimulatedNetwork(1, { platforms: [], unchecked: true })
  const honest = Array.from({ length: 7 }, (_, i) => `w${i}`)
  const liars = { haveBegun: false }
  const lies = ({ chunk }: { chunk: number }): boolean => chunk >= 120
  const attacker = { taskMs: () => (liars.haveBegun ? 1 : 300), slots: 8, lies, coalition: 'x' }
  for (const name of ['x0', 'x1', 'x2']) net.addWorker(name, { ...attacker, network: name })
  for (const name of honest) net.addWorker(name, { taskMs: 300, slots: 1, network: name })
  const submit = (): void => {
    net.quiet(500)
    net.submit(simulatedJob(ID, { replicas: undefined, estimate: 1 }, 90_000_000_000n), 300)
  }
  return { net, honest, liars, submit }
}

it.each(['PRICE_TOO_HIGH', 'CREDIT_LIMIT', 'BUSY'])(
  'colluders cannot verify each other when the rest refuse a round with %s',
  code => {
    const { net, honest, liars, submit } = tenHosts()
    net.addWorker('mute', { network: 'x0', taskMs: 1, slots: 1 })
    const hear = net.onCoordinator.bind(net)
    net.onCoordinator = event => {
      if (event.kind !== 'message' || event.message.bid === undefined || event.peer.startsWith('x')) return hear(event)
      if (!honest.includes(event.peer)) return
      const { bid } = event.message
      if (bid.round === 1) return hear({ ...event, message: { bid: { ...bid, validForMs: 4000 } } })
      liars.haveBegun = true
      hear({ ...event, message: { noBid: { jobId: ID, round: bid.round, reason: { code, text: '' } } } })
    }
    submit()
    net.quiet(8000)
    expect([liars.haveBegun, net.wrong(ID).length]).toEqual([true, 0])
  }
)

it('colluders cannot verify each other between an outage and the next tick', () => {
  const { net, honest, liars, submit } = tenHosts()
  submit()
  net.quiet(3010)
  liars.haveBegun = true
  disconnectWorkers(net, honest)
  net.quiet(3000)
  expect(net.wrong(ID).length).toBe(0)
})
