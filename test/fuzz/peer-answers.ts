import { RELAY_V2_HOP_CODEC, RELAY_V2_STOP_CODEC } from '@libp2p/circuit-relay-v2'
import type { Connection, Stream } from '@libp2p/interface'
import { multiaddr } from '@multiformats/multiaddr'
import type { Prng } from '../../src/cluster/chaos/prng.ts'
import { StreamReader } from '../../src/network/stream-io.ts'
import { deadline } from '../../src/util/deadline.ts'
import { mutateBytes } from './mutate.ts'
import { field, started, withLength } from './peer-port.ts'
import type { Target } from './run.ts'

const [DHT, IDENTIFY] = ['/nightshift/kad/1.0.0', '/ipfs/id/1.0.0']
const RESPONSE_TIMEOUT_MS = 500

/** A property of libp2p's DHT class that its type omits. */
interface DhtInternals {
  readonly network: { sendRequest: (...about: unknown[]) => AsyncIterable<{ readonly name: string }> }
}

/** Fuzzes relay, identify and DHT responses. The node must still answer another peer's ping afterwards. */
export async function peerResponses(): Promise<Target> {
  const [node, peer, other] = [await started(), await started(), await started()]
  const [address, own] = [multiaddr(peer.getMultiaddrs()[0]), multiaddr(node.getMultiaddrs()[0])]
  const circuit = `${String(address)}/p2p-circuit`
  const named = Buffer.concat([field(1, other.peerId.toMultihash().bytes), field(2, address.bytes)])
  const limit = Buffer.of(0x08, 60, 0x10, 100)
  const [STATUS, OK] = [Buffer.of(0x08, 2), Buffer.of(0x28, 100)]
  const reservation = Buffer.concat([
    STATUS,
    field(3, Buffer.of(0x08, 1), field(2, address.bytes)),
    field(4, limit),
    OK
  ])
  const key = field(1, Buffer.of(0x08, 1), field(2, peer.peerId.publicKey?.raw ?? new Uint8Array()))
  let answer: Uint8Array = new Uint8Array()
  const say = async (stream: Stream): Promise<void> => {
    stream.addEventListener('message', () => undefined)
    stream.send(answer)
    await stream.close()
  }
  for (const protocol of [RELAY_V2_HOP_CODEC, DHT, IDENTIFY]) await peer.handle(protocol, say, { force: true })
  const changed = (dice: Prng, message: Uint8Array): Uint8Array =>
    dice.chance(0.7) ? withLength(mutateBytes(dice, message)) : mutateBytes(dice, withLength(message))
  const asks: readonly ((dice: Prng, connection: Connection, signal: AbortSignal) => Promise<unknown>)[] = [
    async dice => {
      answer = changed(dice, reservation)
      await node.services.own.listen(circuit)
    },
    async (dice, _, signal) => {
      answer = changed(dice, reservation)
      await node.dial(multiaddr(`${circuit}/p2p/${other.peerId.toString()}`), { signal, force: true })
    },
    async (dice, _, signal) => {
      answer = withLength(reservation)
      await node.services.own.listen(circuit)
      const stream = await peer.dialProtocol(node.peerId, RELAY_V2_STOP_CODEC, { signal })
      const reader = new StreamReader(stream)
      stream.send(changed(dice, Buffer.concat([Buffer.of(0x08, 0), field(2, named), field(3, limit)])))
      await reader.readExactly(1, signal).finally(() => stream.abort(new Error('the next input follows')))
    },
    async (dice, connection, signal) => {
      answer = changed(dice, Buffer.concat([key, field(2, address.bytes), field(3, Buffer.from(DHT))]))
      await node.services.identify.identify(connection, { signal })
    },
    async (dice, _, signal) => {
      answer = changed(dice, Buffer.concat([Buffer.of(0x08, 3), field(8, named), field(9, named)]))
      const { network } = node.services.dht as unknown as DhtInternals
      for await (const { name } of network.sendRequest(peer.peerId, { type: 'GET_PROVIDERS' }, { signal }))
        if (name === 'QUERY_ERROR') throw new Error('it was refused')
    }
  ]
  const ask = async (dice: Prng): Promise<boolean> => {
    await dice.pick(asks)(dice, await node.dial(address), deadline(RESPONSE_TIMEOUT_MS))
    return true
  }
  return {
    name: 'answers of relays and the directory',
    every: 200,
    feed: async dice => {
      const isTaken = await ask(dice).catch(() => false)
      await node.services.relays.closeListeners()
      await other.services.ping.ping(own)
      return isTaken
    },
    close: async () => {
      for (const each of [peer, other, node]) await each.stop()
    }
  }
}
