import {
  NotFoundError,
  type Peer,
  type PeerId,
  type PeerInfo,
  type Stream,
  type StreamHandler
} from '@libp2p/interface'
import { type KadDHT, kadDHT, type KadDHTComponents, removePrivateAddressesMapper } from '@libp2p/kad-dht'
import type { Datastore, Pair, Query } from 'interface-datastore'
import { LIMITS } from '../../model/limits.ts'
import { DHT_PROTOCOL, isListed } from './identify.ts'
import { hostAt, HostRates } from '../limits/host-rates.ts'
import { isOfKey } from './library-bounds.ts'
import { PeerFault } from '../peer-faults.ts'
import { BoundedDatastore } from './peer-records.ts'

const KEPT_RECORDS = 4096

/**
 * The part of this node in the DHT of the Nightshift network, which is not the public one of libp2p. The node is a
 * client until it is known that others can dial it.
 */
export function directoryService(local: boolean): (components: KadDHTComponents) => KadDHT {
  const create = kadDHT({
    protocol: DHT_PROTOCOL,
    clientMode: true,
    kBucketSize: 8,
    alpha: 3,
    // each is dialled, at an address that a stranger gave
    routingTableUpdateMaxQueueSize: 128,
    peerInfoMapper: peer => withShortAddresses(local ? peer : removePrivateAddressesMapper(peer))
  })
  const datastore = new BoundedDatastore(KEPT_RECORDS)
  // libp2p looks up its components by name, and they cannot be copied
  return components =>
    withBounds(
      create(
        new Proxy(components, {
          get: (all, name) => (name === 'datastore' ? datastore : (Reflect.get(all, name) as unknown))
        })
      ),
      components,
      local
    )
}

/** Longest question to this node, and longest answer to one of its own, bytes. An answer may name many peers. */
const QUESTION_BYTES = 32 * 1024
const ANSWER_BYTES = 256 * 1024
/** peers of each kind in an answer: each is stored, and may be dialled */
const ANSWERED = { closer: 64, providers: 64 } as const
/** Of an answer. libp2p asks of each address whether it can be dialled, which takes seconds for thousands. */
const FOLLOWED = { peers: 16, addresses: 8, ofProvider: 32 } as const
/**
 * Peers in the answers of one host; the rest is left out. Each takes milliseconds to store and to dial, and a stranger
 * can have a worker search every second. An honest answer has 41 at most.
 */
const NAMED = LIMITS.dhtPeerRate
/** So many bytes count as one more: all addresses are read, also those left out. Far over the rate, none are. */
const LONG_ANSWER = { bytes: 4096, overMs: 1000 } as const
/** Honest ones are hashes. */
const KEY_BYTES = 64
/** peers in one answer that can do something */
const MOST_PROVIDERS = 32
/** Questions of the nodes of one host. A node that starts asks a few dozen, and then one now and then. */
const QUESTIONS = LIMITS.dhtQueryRate
/**
 * An answer counts as one more question for each of these times: strangers can have thousands of addresses in it. There
 * is a limit, as the machine may be busy.
 */
const SLOW_ANSWER = { ms: 10, most: 20 } as const

interface Question {
  readonly type?: string
  readonly key?: Uint8Array
  readonly record?: Uint8Array
  readonly providers?: readonly unknown[]
}
interface Named {
  readonly multiaddrs: readonly unknown[]
}

interface Answered {
  readonly closer: readonly Named[]
  readonly providers: readonly Named[]
}

type Answer = (peer: PeerId, question: Question) => Promise<unknown>

/** libp2p's class has these properties, its type does not. */
interface Internals {
  readonly rpc: { onIncomingStream: StreamHandler; handleMessage: Answer }
  readonly network: {
    _writeReadMessage: (stream: Stream, question: unknown, options: object) => Promise<Answered>
    readonly safeDispatchEvent: (name: 'peer', event: { readonly detail: PeerInfo }) => boolean
  }
  readonly peerRouting: { getClosestPeersOffline: (...about: unknown[]) => Promise<PeerInfo[]> }
  readonly providers: {
    readonly datastore: Datastore
    loadProviders: (...about: unknown[]) => Promise<unknown>
    getProviders: (...about: unknown[]) => Promise<PeerId[]>
  }
}

/**
 * Bounds what a stranger can ask and answer. The library alone would read hundreds of thousands of addresses at once,
 * or answer thousands of questions, and nothing else runs meanwhile.
 */
function withBounds(dht: KadDHT, { peerStore, connectionManager }: KadDHTComponents, local: boolean): KadDHT {
  const [questions, named] = [new HostRates(QUESTIONS, { local }), new HostRates(NAMED, { local })]
  const { rpc, network, peerRouting, providers } = dht as KadDHT & Internals
  const serve = rpc.onIncomingStream
  rpc.onIncomingStream = async (stream, connection) => {
    const now = performance.now()
    const rate = questions.of(hostAt(connection.remoteAddr), now)
    if (!rate.tryTake(now)) return stream.abort(new Error('the peers of one host ask the DHT too often'))
    endAfter(stream, QUESTION_BYTES)
    let isAsked = false
    const handleMessage: Answer = async (peer, question) => {
      if (isAsked) throw new PeerFault('MISBEHAVED', 'the peer asks the DHT more than one question on a stream')
      if ((question.key?.length ?? 0) > KEY_BYTES)
        throw new PeerFault('FRAME_TOO_LARGE', `a key for the DHT is over the limit of ${KEY_BYTES} bytes`)
      if ((question.providers?.length ?? 0) > 1)
        throw new PeerFault('MISBEHAVED', 'the peer says more than once that it can do something')
      // libp2p answers a question about one with the private addresses of peers
      if (question.type === 'GET_VALUE' || question.record !== undefined)
        throw new PeerFault('MISBEHAVED', 'this DHT keeps no values')
      isAsked = true
      const start = performance.now()
      try {
        return await rpc.handleMessage(peer, question)
      } finally {
        const end = performance.now()
        rate.take(Math.min(SLOW_ANSWER.most, Math.floor((end - start) / SLOW_ANSWER.ms)), end)
      }
    }
    await serve.call(Object.create(rpc, { handleMessage: { value: handleMessage } }), stream, connection)
  }
  const ask = network._writeReadMessage
  network._writeReadMessage = async (stream, question, options) => {
    endAfter(stream, ANSWER_BYTES)
    const connection = connectionManager.getConnections().find(({ streams }) => streams.includes(stream))
    if (connection === undefined) throw new Error('the peer is gone')
    const rate = named.of(hostAt(connection.remoteAddr), performance.now())
    stream.addEventListener('message', event => {
      if (rate.take(event.data.byteLength / LONG_ANSWER.bytes, performance.now()) < LONG_ANSWER.overMs) return
      event.stopImmediatePropagation()
      stream.abort(new Error('the peers of one host answer too much in the DHT'))
    })
    let [taken, isCut] = [0, false]
    // each peer of an answer is told in this way, before anything else is done with it: first the closer ones
    const tell: typeof network.safeDispatchEvent = (name, { detail }) => {
      if (!isOfKey(detail.id)) throw new PeerFault('MESSAGE_INVALID', 'an answer of the DHT names no real peer')
      isCut ||= !rate.tryTake(performance.now())
      if (isCut) return false
      taken++
      return network.safeDispatchEvent(name, { detail: withFirst(detail, FOLLOWED.addresses) })
    }
    const asker: unknown = Object.create(network, { safeDispatchEvent: { value: tell } })
    const answer = await ask.call(asker, stream, question, { ...options, limits: ANSWERED })
    const closer = answer.closer.slice(0, taken)
    return {
      ...answer,
      closer: closer.slice(0, FOLLOWED.peers).map(peer => withFirst(peer, FOLLOWED.addresses)),
      providers: answer.providers.slice(0, taken - closer.length).map(peer => withFirst(peer, FOLLOWED.ofProvider))
    }
  }
  // libp2p would search for each peer that a stranger makes up, and so ask that stranger for more of them without end
  const findPeer = dht.findPeer.bind(dht)
  dht.findPeer = (peer, options) => findPeer(peer, { ...options, useNetwork: false })
  // libp2p would tell where any peer is that this node knows, also one that does not want to be found
  const get = async (id: PeerId): Promise<Peer & PeerInfo> => {
    const peer = await peerStore.get(id)
    if (!isListed(peer)) throw new NotFoundError()
    return { ...peer, multiaddrs: peer.addresses.map(({ multiaddr }) => multiaddr) }
  }
  const ofListed: unknown = Object.create(peerRouting, { components: { value: { peerStore: { get, getInfo: get } } } })
  peerRouting.getClosestPeersOffline = peerRouting.getClosestPeersOffline.bind(ofListed)
  const { datastore } = providers
  // libp2p would read all of them, which takes a tenth of a second when strangers have filled the records
  const query = async function* (about: Query): AsyncGenerator<Pair> {
    const all: Pair[] = []
    for await (const record of datastore.query(about)) all.push(record)
    for (let i = 0; i < MOST_PROVIDERS && all.length > 0; i++)
      // the latest are the likeliest to be there, but a host with many keys could always be those: so half are drawn
      yield* all.splice(i % 2 === 0 ? -1 : Math.floor(Math.random() * all.length), 1)
  }
  providers.loadProviders = providers.loadProviders.bind(Object.create(providers, { datastore: { value: { query } } }))
  const list = providers.getProviders.bind(providers)
  providers.getProviders = async (...about) => {
    const known: PeerId[] = []
    // one whose addresses are forgotten would spoil the whole answer
    for (const peer of await list(...about)) if (await peerStore.has(peer)) known.push(peer)
    return known
  }
  return dht
}

/** One through a relay on IPv6, with both ids, has 104. */
const ADDRESS_BYTES = 128

/** Else twenty keys of a stranger could make every answer of this node so long that nobody takes it. */
function withShortAddresses(peer: PeerInfo): PeerInfo {
  const multiaddrs = peer.multiaddrs.filter(({ bytes }) => bytes.length <= ADDRESS_BYTES)
  return withFirst({ ...peer, multiaddrs }, FOLLOWED.ofProvider)
}

function withFirst<T extends Named>(peer: T, addresses: number): T {
  return { ...peer, multiaddrs: peer.multiaddrs.slice(0, addresses) }
}

/** Breaks a stream off when more comes on it. */
function endAfter(stream: Stream, bytes: number): void {
  let left = bytes
  stream.addEventListener('message', event => {
    left -= event.data.byteLength
    if (left >= 0) return
    event.stopImmediatePropagation()
    stream.abort(new PeerFault('FRAME_TOO_LARGE', `a message for the DHT is over the limit of ${bytes} bytes`))
  })
}
