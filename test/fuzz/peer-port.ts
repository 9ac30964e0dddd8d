import { once } from 'node:events'
import { connect } from 'node:net'
import { generateKeyPair } from '@libp2p/crypto/keys'
import type { Connection, MessageStream } from '@libp2p/interface'
import { peerIdFromPrivateKey } from '@libp2p/peer-id'
import { type Multiaddr, multiaddr } from '@multiformats/multiaddr'
import type { Prng } from '../../src/cluster/chaos/prng.ts'
import { endpointOf } from '../../src/network/addresses.ts'
import { APP_SECRETS } from '../../src/network/app-secrets.ts'
import { DialPolicy } from '../../src/network/limits/dial-policy.ts'
import { AdmissionTickets } from '../../src/network/libp2p/admission-tickets.ts'
import { JOIN_PROTOCOL, serveJoins } from '../../src/network/join-protocol.ts'
import { createNode, type NetworkNode } from '../../src/network/libp2p/node.ts'
import { SIGNED_READS, SIGNED_TRANSFERS } from '../../src/network/signed-transfers.ts'
import { PeerFault } from '../../src/network/peer-faults.ts'
import { parseMessage } from '../../src/network/json-request.ts'
import { framed, StreamReader } from '../../src/network/stream-io.ts'
import { Traffic } from '../../src/network/libp2p/traffic.ts'
import { deadline } from '../../src/util/deadline.ts'
import { createLogger } from '../../src/util/logger.ts'
import { mutateBytes, mutateText } from './mutate.ts'
import type { Target } from './run.ts'
import { accepts } from './verdicts.ts'

const JOIN = { endsAt: 1, name: 'laptop', proof: 'p'.repeat(43) }

export function joinsAndSecrets(): Target {
  const GRANT = { url: 'https://example.org/key', headers: { 'if-match': 'a' }, isOwners: false }
  const samples = [
    [JOIN_PROTOCOL.request, JOIN],
    [JOIN_PROTOCOL.response, { name: 'desk', proof: JOIN.proof }],
    [JOIN_PROTOCOL.response, { proof: JOIN.proof, refusal: 'it has ended', remedy: 'ask for another' }],
    [APP_SECRETS.request, { jobId: 'j-aaaaaaaaaaaaaaaa' }],
    [APP_SECRETS.response, { variables: { TOKEN: 'secret' } }],
    [APP_SECRETS.response, { refusal: 'no lease' }],
    [SIGNED_READS.response, { grant: GRANT }],
    [SIGNED_TRANSFERS.request, { grant: GRANT, sha256: 'ab'.repeat(32), size: 1, timeoutMs: 1 }]
  ] as const
  return {
    name: 'joins and secrets',
    every: 1,
    feed: dice => {
      const [schema, sample] = dice.pick(samples)
      return accepts(() => parseMessage(mutateText(dice, sample), schema), PeerFault)
    }
  }
}

export async function tickets(): Promise<Target> {
  const [own, other] = [await generateKeyPair('Ed25519'), await generateKeyPair('Ed25519')]
  const right = Buffer.from(new AdmissionTickets(other).make(peerIdFromPrivateKey(own).toString(), 1) ?? [])
  return {
    name: 'tickets',
    every: 10,
    feed: dice => {
      const ticket = dice.chance(0.1) ? right : Buffer.from(mutateBytes(dice, right))
      const isTaken = new AdmissionTickets(own, () => true).take(ticket)
      if (isTaken !== ticket.equals(right)) throw new Error(`a ticket was ${isTaken ? 'taken' : 'refused'} wrongly`)
      return isTaken
    }
  }
}

export const withLength = (...parts: Uint8Array[]): Uint8Array => framed(Buffer.concat(parts)).subarray()
export const field = (id: number, ...parts: Uint8Array[]): Uint8Array =>
  Buffer.concat([Buffer.of((id << 3) | 2), withLength(...parts)])
const opening = (protocol: string): Uint8Array =>
  Buffer.concat(['/multistream/1.0.0', protocol].map(line => withLength(Buffer.from(`${line}\n`))))

/** Valid opening messages, by protocol. */
function firstMessages(peer: NetworkNode): readonly (readonly [string, Uint8Array])[] {
  const address = multiaddr('/ip4/127.0.0.1/tcp/1').bytes
  const self = Buffer.concat([field(1, peer.peerId.toMultihash().bytes), field(2, address)])
  const ofType = (type: number, ...fields: Uint8Array[]): Uint8Array =>
    Buffer.concat([Buffer.of(0x08, type), ...fields])
  const key = field(2, peer.peerId.toMultihash().bytes)
  return [
    ...[0, 1, 2, 3, 4, 5].map(type => ['/nightshift/kad/1.0.0', ofType(type, key, field(9, self))] as const),
    ...[0, 1].map(type => ['/libp2p/circuit/relay/0.2.0/hop', ofType(type, field(2, self))] as const),
    ['/ipfs/id/push/1.0.0', Buffer.concat([field(2, address), field(3, Buffer.from('/a')), field(4, address)])],
    ['/ipfs/ping/1.0.0', Buffer.alloc(31)],
    [JOIN_PROTOCOL.name, Buffer.from(JSON.stringify(JOIN))]
  ]
}

export async function started(): Promise<NetworkNode> {
  const node = await createNode({
    privateKey: await generateKeyPair('Ed25519'),
    listen: ['/ip4/127.0.0.1/tcp/0'],
    announce: [],
    profile: 'local',
    bans: { isBanned: () => false },
    traffic: new Traffic(),
    // A mutated address could point at any host.
    policy: Object.assign(new DialPolicy(true), { mayDial: (to: Multiaddr) => endpointOf(to)?.ip === '127.0.0.1' }),
    dht: true,
    serveRelay: true
  })
  await node.start()
  return node
}

/** A yamux data frame that opens and closes a stream. */
function wholeStream(id: number, content: Uint8Array): Uint8Array {
  const [SYN, FIN] = [1, 4]
  const head = Buffer.alloc(12)
  head.writeUInt16BE(SYN | FIN, 2)
  head.writeUInt32BE(id, 4)
  head.writeUInt32BE(content.length, 8)
  return Buffer.concat([head, content])
}

/**
 * Fuzzes the transport layers of a running node: handshake, multiplexer frames, length prefixes and libp2p protocols.
 * An input counts as accepted if it gets a response. The node must still answer another peer's ping afterwards.
 */
export async function peerPort(): Promise<Target> {
  const [node, peer, other] = [await started(), await started(), await started()]
  await node.services.dht?.setMode('server')
  const joins = { name: 'desk', secretFor: () => new Uint8Array(32), accept: () => Promise.resolve() }
  await serveJoins(node, () => joins, createLogger('silent'))
  const address = multiaddr(node.getMultiaddrs()[0])
  const samples = firstMessages(peer)
  const send = async (dice: Prng): Promise<boolean> => {
    if (dice.chance(0.1)) {
      const socket = connect(endpointOf(address)?.port ?? 0, '127.0.0.1').resume()
      socket.end(mutateBytes(dice, Buffer.concat([opening('/noise'), Buffer.of(0, 32), Buffer.alloc(32, 9)])))
      await once(socket, 'close')
      return false
    }
    const [protocol, message] = dice.pick(samples)
    const connection = (await peer.dial(address)) as Connection & { muxer: { maConn: MessageStream } }
    if (dice.chance(0.2)) {
      const frame = wholeStream(1_000_001, Buffer.concat([opening(protocol), withLength(message)]))
      connection.muxer.maConn.send(mutateBytes(dice, frame))
      // The node may be waiting for the rest of a frame.
      await connection.close()
      return false
    }
    const stream = await connection.newStream(protocol)
    try {
      const answer = new StreamReader(stream)
      stream.send(dice.chance(0.7) ? withLength(mutateBytes(dice, message)) : mutateBytes(dice, withLength(message)))
      await stream.close()
      return (await answer.readSome(1, deadline(1000))) !== undefined
    } finally {
      stream.abort(new Error('the next input follows'))
    }
  }
  return {
    name: 'bytes to the port for peers',
    every: 200,
    feed: async dice => {
      const isAnswered = await send(dice).catch(() => false)
      await other.services.ping.ping(address)
      return isAnswered
    },
    close: async () => {
      for (const each of [peer, other, node]) await each.stop()
    }
  }
}
