import { randomBytes } from 'node:crypto'
import { RELAY_V2_STOP_CODEC } from '@libp2p/circuit-relay-v2'
import type { Stream } from '@libp2p/interface'
import { multiaddr } from '@multiformats/multiaddr'
import { describe, expect, it } from 'vitest'
import { LIMITS } from '../../../src/model/limits.ts'
import { encodeHeader, newTicket } from '../../../src/network/circuits/resume-header.ts'
import { RESUME_PROTOCOL } from '../../../src/network/circuits/resumption.ts'
import { markRelayCircuit } from '../../../src/network/libp2p/negotiation-limits.ts'
import { StreamReader } from '../../../src/network/stream-io.ts'
import { startNode, type TestNode, until } from '../support/nodes.ts'
import { type RawPeer, rawPeer } from '../support/raw-peer.ts'
import { behindRelay, circuit } from '../support/relayed.ts'

const MIB = 1024 * 1024

function circuitsAt({ node }: RawPeer): Stream[] {
  const streams = node.getConnections().flatMap(connection => connection.streams)
  return streams.filter(({ protocol, status }) => protocol === RELAY_V2_STOP_CODEC && status === 'open')
}

async function relayedPair(): Promise<{ relay: RawPeer; coordinator: TestNode; worker: TestNode }> {
  const relay = await rawPeer({ serveRelay: true })
  const relays = relay.node.getMultiaddrs().map(String)
  const coordinator = await startNode({ role: 'coordinator', listen: [], relays })
  await until(() => coordinator.transport.addresses().length > 0)
  const worker = await startNode({ listen: [], peers: coordinator.transport.addresses() })
  await until(() => worker.ups.length === 1 && coordinator.ups.length === 1)
  return { relay, coordinator, worker }
}

async function transfer(from: TestNode, to: TestNode, bytes: number): Promise<void> {
  const ref = await from.blobs.put(randomBytes(bytes))
  // The store checks the hash.
  await to.transport.fetch(from.transport.self, ref, to.blobs, new AbortController().signal)
  expect(await to.blobs.size(ref.sha256)).toBe(bytes)
}

describe('a relayed connection', () => {
  it("carries more than the relay's limit, in both directions at once", async () => {
    const { coordinator, worker } = await relayedPair()
    const bytes = LIMITS.relayConnectionBytes / 2 + 8 * MIB
    await Promise.all([transfer(coordinator, worker, bytes), transfer(worker, coordinator, bytes)])
    expect([...worker.downs, ...coordinator.downs]).toEqual([])
  })

  it('survives repeated cuts in the middle of transfers', async () => {
    const { relay, coordinator, worker } = await relayedPair()
    await transfer(coordinator, worker, MIB)
    for (let round = 1; round <= 4; round++) {
      const start = worker.transport.traffic()
      const transfers = Promise.all([transfer(coordinator, worker, 6 * MIB), transfer(worker, coordinator, 6 * MIB)])
      await until(() => worker.transport.traffic() > start + round * MIB)
      expect(circuitsAt(relay)).not.toEqual([])
      for (const stream of circuitsAt(relay)) stream.abort(new Error('cut'))
      await transfers
    }
    await transfer(worker, coordinator, MIB)
    expect([...worker.downs, ...coordinator.downs]).toEqual([])
  })

  it('ends on both sides when the relay is gone', async () => {
    const { relay, coordinator, worker } = await relayedPair()
    await transfer(coordinator, worker, MIB)
    await relay.node.stop()
    await until(() => worker.downs.length === 1 && coordinator.downs.length === 1)
  })

  it('ends with its circuit if the peer takes no ticket', async () => {
    const { relay, far, address } = await behindRelay()
    await far.node.unhandle(RESUME_PROTOCOL)
    const near = await rawPeer()
    const connection = await near.node.dial(multiaddr(address))
    await near.node.services.ping.ping(far.node.peerId)
    for (const stream of circuitsAt(relay)) stream.abort(new Error('cut'))
    await until(() => connection.status !== 'open')
  })

  it('is resumed only with its key, and only once with each header', async () => {
    const { relay, far, address } = await behindRelay()
    const near = await rawPeer()
    // This test offers the ticket itself.
    near.node.services.relays.resumption.offer = () => undefined
    const connection = await near.node.dial(multiaddr(address))
    const ticket = newTicket()
    const offer = await connection.newStream(RESUME_PROTOCOL, { runOnLimitedConnection: true })
    const confirmation = new StreamReader(offer).readExactly(1)
    offer.send(ticket)
    await confirmation
    const isAnswered = async (header: Buffer): Promise<boolean> => {
      const { stream } = await circuit(near, relay, far)
      markRelayCircuit(stream)
      const answer = new StreamReader(stream).readSome(1).catch(() => undefined)
      stream.send(header)
      return (await answer) !== undefined
    }
    const { received } = (connection as unknown as { maConn: { received: number } }).maConn
    const wrongKey = Buffer.concat([ticket.subarray(0, 16), randomBytes(32)])
    expect(await isAnswered(encodeHeader(wrongKey, { sequence: 1, received }))).toBe(false)
    expect(await isAnswered(encodeHeader(ticket, { sequence: 1, received }))).toBe(true)
    expect(await isAnswered(encodeHeader(ticket, { sequence: 1, received }))).toBe(false)
  })
})
