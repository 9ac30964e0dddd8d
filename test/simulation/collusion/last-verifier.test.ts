import { expect, it } from 'vitest'
import type { Chunk, Job } from '../../../src/coordinator/job-state.ts'
import type { Message } from '../../../src/protocol/control.ts'
import { declined } from '../accomplices.ts'
import { disconnectWorkers, proveAll, simulatedJob } from '../jobs.ts'
import { SimulatedNetwork } from '../network.ts'

const HONEST = ['a', 'b', 'c', 'd']

/** Adds a key that takes no lease but keeps a round open at every tick by responding and reconnecting. */
function addRoundStaller(net: SimulatedNetwork, peer: string, network: string): void {
  const handle = net.onCoordinator.bind(net)
  const say = (message: Message): void => handle({ kind: 'message', peer, message })
  let [offer, bid, ticks]: [Message, Message['bid'], number] = [{}, undefined, 0]
  net.onCoordinator = event => {
    const message = event.kind === 'message' && event.peer === peer ? event.message : {}
    if (message.offer !== undefined) offer = message
    if (message.bid === undefined) handle(event)
    else bid = message.bid
    if (event.kind !== 'tick' || ++ticks % 4 !== 0 || bid === undefined) return
    say({ noBid: { jobId: bid.jobId, round: bid.round, reason: { code: 'BUSY', text: '' } } })
    handle({ kind: 'peer-down', peer })
    handle({ kind: 'peer-up', peer, role: 'worker', network })
    say(offer)
  }
  net.addWorker(peer, { taskMs: 5, network })
}

it.each(['runs copies', 'is too dear', 'has left'])(
  'does not wait for a check by the last remaining host when another %s',
  how => {
    const net = new SimulatedNetwork(1, { unchecked: true, platforms: [] })
    for (const name of HONEST) net.addWorker(name, { taskMs: 1000, slots: 2, network: name })
    if (how !== 'runs copies')
      net.addWorker('e', { taskMs: 1000, network: 'e', priceLevel: how === 'has left' ? 1000 : 9000 })
    proveAll(net)
    net.addWorker('x', { taskMs: 5, slots: 8, network: 'x', priceLevel: 10, hides: true })
    net.quiet(300)
    const record = simulatedJob('j-aaaaaaaaaaaaaaaa', { replicas: undefined, estimate: 1 })
    net.submit(record, 10)
    net.quiet(100)
    if (how === 'has left') disconnectWorkers(net, ['e'])
    const { chunks } = net.coordinator.jobs.get(record.id) as Job
    const isAtAll = ({ attempts }: Chunk): boolean =>
      ['x', ...HONEST].every(name => attempts.some(({ worker }) => worker === name))
    net.run(50_000, () => chunks.some(isAtAll))
    expect(record.state).toBe('RUNNING')

    addRoundStaller(net, 'x1', 'x')
    net.quiet(300)
    // It declines its chunk and leaves.
    net.onCoordinator(declined('x', { jobId: record.id, chunk: chunks.findIndex(isAtAll), epoch: 1 }))
    disconnectWorkers(net, ['x'])
    net.run(60_000)
    expect(record.state).toBe('COMPLETED')
  }
)
