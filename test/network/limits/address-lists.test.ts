import { publicKeyToProtobuf } from '@libp2p/crypto/keys'
import { RELAY_V2_HOP_CODEC, RELAY_V2_STOP_CODEC } from '@libp2p/circuit-relay-v2'
import { PeerRecord, RecordEnvelope } from '@libp2p/peer-record'
import { multiaddr, registry } from '@multiformats/multiaddr'
import { describe, expect, it, vi } from 'vitest'
import { framed, StreamReader } from '../../../src/network/stream-io.ts'
import { until } from '../support/nodes.ts'
import { type RawPeer, rawPeer } from '../support/raw-peer.ts'
import { behindRelay } from '../support/relayed.ts'
import { field } from '../support/wire.ts'

const bytesOf = (number: number, content: Uint8Array): Buffer => Buffer.concat(field(number, Buffer.from(content)))
/** A protocol that no other address in this test uses. */
const UDP = multiaddr('/udp/1')
const LISTED = Buffer.concat(Array.from({ length: 1000 }, () => bytesOf(2, UDP.bytes)))

/** Returns a getter for the number of UDP addresses parsed since this call. */
function countReads(): () => number {
  const reads = vi.spyOn(registry, 'getProtocol')
  return () => reads.mock.calls.filter(([code]) => code === UDP.getComponents()[0]?.code).length
}

async function longRecord({ node }: RawPeer): Promise<Buffer> {
  // libp2p internals that its types omit.
  const { privateKey } = (node as unknown as { components: { privateKey: never } }).components
  const record = new PeerRecord({ peerId: node.peerId, multiaddrs: Array.from({ length: 900 }, () => UDP) })
  return bytesOf(8, (await RecordEnvelope.seal(record, privateKey)).marshal())
}

// Parsing them takes 250 ms, and a host may open ten connections per second.
describe('oversized address lists are not parsed', () => {
  it.each(['listed', 'signed', 'observed'] as const)('as %s addresses in identify', async kind => {
    const [a, stranger] = [await rawPeer(), await rawPeer()]
    const said = {
      listed: LISTED,
      signed: await longRecord(stranger),
      observed: bytesOf(4, Buffer.alloc(1000 * UDP.bytes.length, UDP.bytes))
    }[kind]
    const key = bytesOf(1, publicKeyToProtobuf(stranger.node.peerId.publicKey!))
    const answer = framed(Buffer.concat([key, said]))
    await stranger.node.unhandle('/ipfs/id/1.0.0')
    await stranger.node.handle('/ipfs/id/1.0.0', async stream => {
      stream.send(answer)
      await stream.close()
    })
    let heard = 0
    a.node.addEventListener('peer:identify', () => heard++)
    const reads = countReads()
    await stranger.node.dial(a.node.getMultiaddrs())
    await until(() => heard === 1)
    expect(reads()).toBe(0)
  })

  it.each([
    ['a relay', RELAY_V2_HOP_CODEC, 1],
    ['a node by its relay', RELAY_V2_STOP_CODEC, 0]
  ])('in a CONNECT request to %s', async (_, protocol, connect) => {
    const { relay, far } = await behindRelay()
    const [connection] = (protocol === RELAY_V2_HOP_CODEC ? far : relay).node.getConnections()
    const stream = await connection!.newStream(protocol)
    const reader = new StreamReader(stream)
    const peer = Buffer.concat([bytesOf(1, relay.node.peerId.toMultihash().bytes), LISTED])
    const reads = countReads()
    stream.send(framed(Buffer.concat([Buffer.of(8, connect), bytesOf(2, peer)])))
    await reader.readMessage(100)
    expect(reads()).toBe(0)
  })
})
