import { describe, expect, it } from 'vitest'
import type { Attempt, Message, Offer } from '../../src/protocol/control.ts'
import { SAMPLES } from '../network/support/samples.ts'
import { simulatedJob } from './jobs.ts'
import { SimulatedNetwork } from './network.ts'

const ID = 'j-aaaaaaaaaaaaaaaa'
const HOST = 'one host'
const OFFER = {
  ...(SAMPLES.find(({ offer }) => offer !== undefined)?.offer as Offer),
  slotsTotal: 256,
  memoryMiB: 8192,
  validForMs: 600_000,
  freeFor: 0
}

/** Has one key after the other come from `HOST`, take all it can, and end that with these messages. */
function takeInVain(net: SimulatedNetwork, keys: number, ending: (leases: Attempt[]) => Message[]): number {
  const onWorker = net.onWorker.bind(net)
  const say = (peer: string, message: Message): void => net.onCoordinator({ kind: 'message', peer, message })
  const leases: Attempt[] = []
  net.onWorker = (name, event) => {
    if (!name.startsWith('x') || event.kind !== 'message') return onWorker(name, event)
    const { announce, lease } = event.message
    if (lease?.attempt !== undefined) leases.push(lease.attempt)
    if (announce !== undefined)
      say(name, { bid: { jobId: ID, round: announce.round, price: 1n, slots: 256, validForMs: 60_000 } })
  }
  for (let i = 0; i < keys; i++) {
    const [peer, before] = [`x${i}`, leases.length]
    net.onCoordinator({ kind: 'peer-up', peer, role: 'worker', network: HOST })
    say(peer, { offer: OFFER })
    net.quiet(1000)
    say(peer, { drain: {} })
    for (const message of ending(leases.slice(before))) say(peer, message)
    net.onCoordinator({ kind: 'peer-down', peer })
  }
  return leases.length
}

function waitingJob(chunks: number): SimulatedNetwork {
  const net = new SimulatedNetwork(1, { unchecked: true })
  net.submit(simulatedJob(ID, { replicas: 1 }, 10n ** 11n), chunks)
  return net
}

const lost = (): Message[] => [{ resume: { live: [] } }]
const declined = (leases: Attempt[]): Message[] =>
  leases.map(attempt => ({ decline: { attempt, reason: { code: 'NO', text: '' } } }))

describe('leases that come to nothing, and stay in the journal for good,', () => {
  it.each([
    ['declines', declined],
    ['loses', lost]
  ])('get rare for a host that %s them under new keys', (_, ending) => {
    const leases = takeInVain(waitingJob(300), 20, ending)
    expect(leases).toBeGreaterThan(1000)
    expect(leases).toBeLessThan(4200)
  })

  it.each([
    ['another host', 'elsewhere'],
    ['the same host', HOST]
  ])('leave the job to a worker of %s', (_, network) => {
    const net = waitingJob(300)
    takeInVain(net, 20, lost)
    net.addWorker('honest', { taskMs: 10, slots: 4, network })
    net.run(40_000)
    expect(net.coordinator.jobs.get(ID)?.record.state).toBe('COMPLETED')
  })
})
