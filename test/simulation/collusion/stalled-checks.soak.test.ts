import { expect, it } from 'vitest'
import type { Bid, Message, Offer } from '../../../src/protocol/control.ts'
import { disconnectWorkers, proveAll, simulatedJob } from '../jobs.ts'
import { SimulatedNetwork } from '../network.ts'

const ID = 'j-aaaaaaaaaaaaaaaa'
const STALLING_WORKER = { taskMs: 1e9, slots: 1, network: 'stranger' }

function begin(net: SimulatedNetwork, honest: number): void {
  for (let i = 0; i < honest; i++) net.addWorker(`w${i}`, { taskMs: 1000, slots: 1, network: `host ${i}` })
  net.quiet(500)
  net.submit(simulatedJob(ID, { replicas: undefined }), 20)
}

it.each([1, 2])('keeping an auction round open does not stall a job with %i honest hosts', honest => {
  const net = new SimulatedNetwork(1, { unchecked: true })
  const onCoordinator = net.onCoordinator.bind(net)
  const offers = new Map<string, Offer>()
  const bids: (readonly [string, Bid])[] = []
  // Its keys alternate bids with zero validity, while offering no slots.
  const answer = ([peer, bid]: readonly [string, Bid]): void => {
    const offer = offers.get(peer) as Offer
    const said: Message[] = [{ offer: { ...offer, slotsTotal: 0 } }, { bid: { ...bid, validForMs: 0 } }, { offer }]
    for (const message of said) onCoordinator({ kind: 'message', peer, message })
  }
  net.onCoordinator = event => {
    if (event.kind === 'tick') bids.splice(0, 1).forEach(answer)
    if (event.kind !== 'message' || !event.peer.startsWith('key')) return onCoordinator(event)
    const { offer, bid, leaseAck } = event.message
    if (offer !== undefined) offers.set(event.peer, offer)
    if (bid !== undefined) bids.push([event.peer, bid])
    else if (leaseAck === undefined) onCoordinator(event)
    else onCoordinator({ ...event, message: { decline: { ...leaseAck, reason: { code: 'BUSY', text: '' } } } })
  }
  for (const key of ['key 0', 'key 1']) net.addWorker(key, STALLING_WORKER)
  begin(net, honest)
  net.run(600_000)
  expect(net.coordinator.jobs.get(ID)?.record.state).toBe('COMPLETED')
})

it('taking checks under successive keys does not stall a job', () => {
  const net = new SimulatedNetwork(1, { unchecked: true })
  net.addWorker('key 0', STALLING_WORKER)
  begin(net, 1)
  for (let key = 1; key <= 20; key++) {
    net.run(30_000)
    net.addWorker(`key ${key}`, STALLING_WORKER)
    net.run(100)
    disconnectWorkers(net, [`key ${key - 1}`])
  }
  expect(net.coordinator.jobs.get(ID)?.record.state).toBe('COMPLETED')
})

it('withholding files from the comparator under successive keys does not stall a job', () => {
  const net = new SimulatedNetwork(1, { unchecked: true })
  const slow = { ...STALLING_WORKER, slots: 12, cores: 12, taskMs: 5, lies: true, sendsMs: 1e9 }
  for (let key = 0; key < 8; key++) net.addWorker(`key ${key}`, slow)
  net.addWorker('honest', { taskMs: 1000, slots: 1, network: 'honest' })
  net.quiet(500)
  const record = simulatedJob(ID, { replicas: undefined }, undefined, { determinism: 'fuzzy', comparator: 'compare' })
  proveAll(net, record)
  net.submit(record, 12)
  net.run(1_800_000)
  expect(record.state).toBe('COMPLETED')
})
