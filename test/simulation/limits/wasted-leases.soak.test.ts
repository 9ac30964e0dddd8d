import { describe, expect, it } from 'vitest'
import type { Attempt, Message, Offer } from '../../../src/protocol/control.ts'
import { SAMPLES } from '../../network/support/samples.ts'
import { simulatedJob } from '../jobs.ts'
import { SimulatedNetwork } from '../network.ts'

const ID = 'j-aaaaaaaaaaaaaaaa'
const HOST = 'one host'
const OFFER = {
  ...(SAMPLES.find(({ offer }) => offer !== undefined)?.offer as Offer),
  slotsTotal: 256,
  memoryMiB: 8192,
  validForMs: 600_000,
  freeFor: 0
}

/** Successive keys of `HOST` take all the leases they can and end them with the given messages. */
function wasteLeases(net: SimulatedNetwork, keys: number, ending: (leases: Attempt[]) => Message[]): number {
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

const ZEROS = new Uint8Array(32)
const invalidReveals = (leases: Attempt[]): Message[] =>
  leases.flatMap(attempt => [
    { commit: { attempt, commitment: ZEROS } },
    { reveal: { attempt, resultHash: ZEROS, nonce: ZEROS, exitCode: 0, files: [], attestation: new Uint8Array() } }
  ])

describe('wasted leases, which grow the journal permanently,', () => {
  it.each([
    ['declines', declined],
    ['loses', lost]
  ])('are rate limited for a host that %s them under new keys', (_, ending) => {
    const leases = wasteLeases(waitingJob(300), 20, ending)
    expect(leases).toBeGreaterThan(1000)
    expect(leases).toBeLessThan(4200)
  })

  it.each([
    ['another host', 'elsewhere'],
    ['the same host', HOST]
  ])('do not block an honest worker on %s', (_, network) => {
    const net = waitingJob(300)
    wasteLeases(net, 20, lost)
    net.addWorker('honest', { taskMs: 10, slots: 4, network })
    net.run(40_000)
    expect(net.coordinator.jobs.get(ID)?.record.state).toBe('COMPLETED')
  })
})

describe('new keys banned for invalid reveals', () => {
  it('do not grow the chunk record, which is rewritten on every change', () => {
    const net = waitingJob(3)
    expect(wasteLeases(net, 30, invalidReveals)).toBeGreaterThan(80)
    expect(net.coordinator.jobs.get(ID)?.chunks.map(({ attempts }) => attempts.length)).toEqual([8, 8, 8])
  })

  it('count towards the memory quota of their host', () => {
    const net = waitingJob(3)
    wasteLeases(net, 1, invalidReveals)
    net.quiet(500)
    expect(net.coordinator.wastedAttempts.get(`${HOST} job ${ID}`)).toBe(3)
  })
})

it('new keys that withhold files do not grow the chunk record', () => {
  const net = new SimulatedNetwork(1, { platforms: [], unchecked: true })
  net.submit(simulatedJob(ID, { replicas: 1 }), 1)
  for (let i = 0; i < 30; i++) {
    net.addWorker(`x${i}`, { taskMs: 1, withholds: true, network: HOST, diesAt: net.now + 3900 })
    net.quiet(4000)
  }
  const chunk = net.coordinator.jobs.get(ID)?.chunks[0]
  expect(chunk?.epoch).toBeGreaterThan(20)
  expect(chunk?.attempts.length).toBeLessThanOrEqual(12)
})
