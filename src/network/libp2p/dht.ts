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

/** Nightshift's own DHT, separate from libp2p's public one. A node is a client until it is known to be reachable. */
export function directoryService(local: boolean): (components: KadDHTComponents) => KadDHT {
  const create = kadDHT({
    protocol: DHT_PROTOCOL,
    clientMode: true,
    kBucketSize: 8,
    alpha: 3,
    // Each entry causes a dial to an untrusted address.
    routingTableUpdateMaxQueueSize: 128,
    peerInfoMapper: peer => withShortAddresses(local ? peer : removePrivateAddressesMapper(peer))
  })
  const datastore = new BoundedDatastore(KEPT_RECORDS)
  // libp2p resolves components lazily by name, so the object cannot be copied.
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

/** Size limits for inbound requests and for responses, which may list many peers. */
const QUESTION_BYTES = 32 * 1024
const ANSWER_BYTES = 256 * 1024
/** Peers of each kind per response. Each is stored and may be dialled. */
const ANSWERED = { closer: 64, providers: 64 } as const
/** How much of a response is used. libp2p checks each address for dialability, which takes seconds for thousands. */
const FOLLOWED = { peers: 16, addresses: 8, ofProvider: 32 } as const
/**
 * Peers accepted from one host's responses; the rest are dropped. Each takes milliseconds to store and dial, and an
 * attacker can trigger a search every second. An honest response has at most 41.
 */
const NAMED = LIMITS.dhtPeerRate
/**
 * Every `bytes` count as one more peer, since dropped addresses are parsed too. A debt of `overMs` aborts the stream.
 */
const LONG_ANSWER = { bytes: 4096, overMs: 1000 } as const
/** Legitimate keys are hashes. */
const KEY_BYTES = 64
/** Providers per response. */
const MOST_PROVIDERS = 32
/** Requests per host. A node sends a few dozen on start and few afterwards. */
const QUESTIONS = LIMITS.dhtQueryRate
/**
 * Every `ms` spent on a response counts as another request, since attackers can inflate it with thousands of
 * addresses. Capped because this machine may simply be busy.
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

/** libp2p internals missing from its public types. */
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
 * Limits untrusted requests and responses. Unpatched, the library blocks the event loop on hundreds of thousands of
 * addresses or thousands of requests.
 */
function withBounds(dht: KadDHT, { peerStore, connectionManager }: KadDHTComponents, local: boolean): KadDHT {
  const [questions, named] = [new HostRates(QUESTIONS, { local }), new HostRates(NAMED, { local })]
  const { rpc, network, peerRouting, providers } = dht as KadDHT & Internals
  const serve = rpc.onIncomingStream
  rpc.onIncomingStream = async (stream, connection) => {
    const now = performance.now()
    const rate = questions.of(hostAt(connection.remoteAddr), now)
    if (!rate.tryTake(now)) return stream.abort(new Error('per-host DHT request rate exceeded'))
    endAfter(stream, QUESTION_BYTES)
    let isAsked = false
    const handleMessage: Answer = async (peer, question) => {
      if (isAsked) throw new PeerFault('MISBEHAVED', 'more than one DHT request on a stream')
      if ((question.key?.length ?? 0) > KEY_BYTES)
        throw new PeerFault('FRAME_TOO_LARGE', `a key for the DHT is over the limit of ${KEY_BYTES} bytes`)
      if ((question.providers?.length ?? 0) > 1)
        throw new PeerFault('MISBEHAVED', 'more than one provider in a DHT request')
      // libp2p's response to a value request leaks peers' private addresses.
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
      stream.abort(new Error('per-host DHT response rate exceeded'))
    })
    let [taken, isCut] = [0, false]
    // libp2p dispatches this event for each peer in a response before using it, closer peers first.
    const tell: typeof network.safeDispatchEvent = (name, { detail }) => {
      if (!isOfKey(detail.id)) throw new PeerFault('MESSAGE_INVALID', 'invalid peer id in a DHT response')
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
  // A network lookup for each fabricated peer would ask the attacker for more of them, indefinitely.
  const findPeer = dht.findPeer.bind(dht)
  dht.findPeer = (peer, options) => findPeer(peer, { ...options, useNetwork: false })
  // libp2p would reveal the address of any known peer, even one that opted out of the DHT.
  const get = async (id: PeerId): Promise<Peer & PeerInfo> => {
    const peer = await peerStore.get(id)
    if (!isListed(peer)) throw new NotFoundError()
    return { ...peer, multiaddrs: peer.addresses.map(({ multiaddr }) => multiaddr) }
  }
  const ofListed: unknown = Object.create(peerRouting, { components: { value: { peerStore: { get, getInfo: get } } } })
  peerRouting.getClosestPeersOffline = peerRouting.getClosestPeersOffline.bind(ofListed)
  const { datastore } = providers
  // Sample the records: loading all of them takes 100 ms once attackers have filled the store.
  const query = async function* (about: Query): AsyncGenerator<Pair> {
    const all: Pair[] = []
    for await (const record of datastore.query(about)) all.push(record)
    for (let i = 0; i < MOST_PROVIDERS && all.length > 0; i++)
      // The newest are likeliest to be online, but a Sybil host could always be newest, so draw half at random.
      yield* all.splice(i % 2 === 0 ? -1 : Math.floor(Math.random() * all.length), 1)
  }
  providers.loadProviders = providers.loadProviders.bind(Object.create(providers, { datastore: { value: { query } } }))
  const list = providers.getProviders.bind(providers)
  providers.getProviders = async (...about) => {
    const known: PeerId[] = []
    // A provider missing from the peer store would fail the whole response.
    for (const peer of await list(...about)) if (await peerStore.has(peer)) known.push(peer)
    return known
  }
  return dht
}

/** An IPv6 circuit address with both peer ids takes 104 bytes. */
const ADDRESS_BYTES = 128

/** Without this, 20 Sybil peers could push all our responses over the receivers' size limit. */
function withShortAddresses(peer: PeerInfo): PeerInfo {
  const multiaddrs = peer.multiaddrs.filter(({ bytes }) => bytes.length <= ADDRESS_BYTES)
  return withFirst({ ...peer, multiaddrs }, FOLLOWED.ofProvider)
}

function withFirst<T extends Named>(peer: T, addresses: number): T {
  return { ...peer, multiaddrs: peer.multiaddrs.slice(0, addresses) }
}

/** Aborts a stream that receives more than `bytes`. */
function endAfter(stream: Stream, bytes: number): void {
  let left = bytes
  stream.addEventListener('message', event => {
    left -= event.data.byteLength
    if (left >= 0) return
    event.stopImmediatePropagation()
    stream.abort(new PeerFault('FRAME_TOO_LARGE', `a message for the DHT is over the limit of ${bytes} bytes`))
  })
}
