import { RELAY_V2_HOP_CODEC } from '@libp2p/circuit-relay-v2'
import type { Stream } from '@libp2p/interface'
import { LIMITS } from '../../../src/model/limits.ts'
import { framed, StreamReader } from '../../../src/network/stream-io.ts'
import { type RawPeer, rawPeer } from './raw-peer.ts'

/** libp2p internals that its types omit. */
export interface Muxed extends Stream {
  readonly streamId: number
  recvWindowCapacity: number
  sendWindowUpdate: () => void
  readonly sendFrame: (header: { type: number; flag: number; streamID: number; length: number }) => void
}

export async function behindRelay(): Promise<{ relay: RawPeer; far: RawPeer; address: string }> {
  const [relay, far] = [await rawPeer({ serveRelay: true }), await rawPeer()]
  const circuit = `${String(relay.node.getMultiaddrs()[0])}/p2p-circuit`
  await far.node.services.own.listen(circuit)
  return { relay, far, address: `${circuit}/p2p/${far.peerId}` }
}

const STOP = '/libp2p/circuit/relay/0.2.0/stop'
/** The stop-protocol response that accepts a circuit. */
export const CIRCUIT_ACCEPTED = Buffer.of(4, 8, 1, 32, 100)

/** Opens a circuit to `far` and sends nothing on it. */
export async function circuit(
  near: RawPeer,
  relay: RawPeer,
  far: RawPeer
): Promise<{ stream: Stream; isOpen: boolean }> {
  const stream = await near.node.dialProtocol(relay.node.getMultiaddrs(), RELAY_V2_HOP_CODEC)
  const id = far.node.peerId.toMultihash().bytes
  const reader = new StreamReader(stream)
  stream.send(framed(Buffer.of(8, 1, 18, id.length + 2, 10, id.length, ...id)))
  // The status is the last byte of the response.
  return { stream, isOpen: (await reader.readMessage(100))?.at(-1) === 100 }
}

export async function handleCircuits({ node }: RawPeer, answer: (stream: Muxed) => void): Promise<void> {
  const handler = async (stream: Stream): Promise<void> => {
    await new StreamReader(stream).readMessage(1000)
    answer(stream as Muxed)
  }
  await node.handle(STOP, handler, { force: true, maxInboundStreams: LIMITS.relayConnectionsTo })
}
