import {
  type AbortOptions,
  NotFoundError,
  type Peer,
  type PeerId,
  type PeerInfo,
  type Stream,
  type StreamHandler
} from '@libp2p/interface'
import { type KadDHT, kadDHT, type KadDHTComponents, removePrivateAddressesMapper } from '@libp2p/kad-dht'
import { pbStream } from '@libp2p/utils'
import type { Datastore, Pair, Query } from 'interface-datastore'
// the package does not export these files
import {
  Message,
  MessageType,
  type PeerInfo as ListedPeer
} from '../../../node_modules/@libp2p/kad-dht/dist/src/message/dht.js'
import { fromPbPeerInfo } from '../../../node_modules/@libp2p/kad-dht/dist/src/message/utils.js'
import { LIMITS } from '../../model/limits.ts'
import { DHT_PROTOCOL, isDhtParticipant } from './identify.ts'
import { hostAt, HostRates } from '../limits/host-rates.ts'
import { isCanonicalPeerId } from './decoder-limits.ts'
import { PeerFault } from '../peer-faults.ts'
import { BoundedDatastore } from './peer-records.ts'

const MAX_RECORDS = 4096

/** Nightshift's own DHT, separate from libp2p's public one. A node is a client until it is known to be reachable. */
export function dhtService(local: boolean): (components: KadDHTComponents) => KadDHT {
  const create = kadDHT({
    protocol: DHT_PROTOCOL,
    clientMode: true,
    kBucketSize: 8,
    alpha: 3,
    // Each entry causes a dial to an untrusted address.
    routingTableUpdateMaxQueueSize: 128,
    peerInfoMapper: peer => withShortAddresses(local ? peer : removePrivateAddressesMapper(peer))
  })
  const datastore = new BoundedDatastore(MAX_RECORDS)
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
const MAX_REQUEST_BYTES = 32 * 1024
const MAX_RESPONSE_BYTES = 256 * 1024
/** Peers of each kind per response. Each is stored and may be dialled. */
const DECODE_LIMITS = { closer: 64, providers: 64 } as const
/** How much of a response is used. libp2p checks each address for dialability, which takes seconds for thousands. */
const USE_LIMITS = { peers: 16, addresses: 8, ofProvider: 32 } as const
/**
 * Peers accepted from one host's responses; the rest are dropped. Each takes milliseconds to store and dial, and an
 * attacker can trigger a search every second. An honest response has at most 41.
 */
const PEER_RATE = LIMITS.dhtPeerRate
/**
 * Every `bytes` count as one more peer, since dropped addresses are parsed too. A debt of `overMs` aborts the stream.
 */
const LARGE_RESPONSE = { bytes: 4096, overMs: 1000 } as const
/** Legitimate keys are hashes. */
const KEY_BYTES = 64
/** Providers per response. */
const MAX_PROVIDERS = 32
/** Requests per host. A node sends a few dozen on start and few afterwards. */
const REQUEST_RATE = LIMITS.dhtQueryRate
/**
 * Every `ms` spent on a response counts as another request, since attackers can inflate it with thousands of
 * addresses. Capped because this machine may simply be busy.
 */
const SLOW_RESPONSE = { ms: 10, max: 20 } as const

interface WithAddresses {
  readonly multiaddrs: readonly unknown[]
}

type RequestHandler = (peer: PeerId, request: Message, options?: AbortOptions) => Promise<unknown>
type PeerEvent = 'peer' | 'provider'

/** libp2p internals missing from its public types. */
interface Internals {
  readonly rpc: { onIncomingStream: StreamHandler; handleMessage: RequestHandler }
  readonly network: {
    _writeReadMessage: (stream: Stream, request: Message, options: AbortOptions) => Promise<Message>
    readonly safeDispatchEvent: (name: PeerEvent, event: { readonly detail: PeerInfo }) => boolean
  }
  readonly peerRouting: { getClosestPeersOffline: (...args: unknown[]) => Promise<PeerInfo[]> }
  readonly providers: {
    readonly datastore: Datastore
    loadProviders: (...args: unknown[]) => Promise<unknown>
    getProviders: (...args: unknown[]) => Promise<PeerId[]>
  }
}

/**
 * Limits untrusted requests and responses. Unpatched, the library blocks the event loop on hundreds of thousands of
 * addresses or thousands of requests.
 */
function withBounds(dht: KadDHT, { peerStore, connectionManager }: KadDHTComponents, local: boolean): KadDHT {
  const [requestRates, peerRates] = [new HostRates(REQUEST_RATE, { local }), new HostRates(PEER_RATE, { local })]
  const { rpc, network, peerRouting, providers } = dht as KadDHT & Internals
  const serve = rpc.onIncomingStream
  rpc.onIncomingStream = async (stream, connection) => {
    const now = performance.now()
    const rate = requestRates.of(hostAt(connection.remoteAddr), now)
    if (!rate.tryTake(now)) return stream.abort(new Error('per-host DHT request rate exceeded'))
    abortAfterBytes(stream, MAX_REQUEST_BYTES)
    let isAsked = false
    const handleMessage: RequestHandler = async (peer, request, options) => {
      if (isAsked) throw new PeerFault('MISBEHAVED', 'more than one DHT request on a stream')
      if ((request.key?.length ?? 0) > KEY_BYTES)
        throw new PeerFault('FRAME_TOO_LARGE', `a key for the DHT is over the limit of ${KEY_BYTES} bytes`)
      if (request.type === MessageType.GET_VALUE || request.record !== undefined)
        throw new PeerFault('MISBEHAVED', 'this DHT keeps no values')
      isAsked = true
      const start = performance.now()
      try {
        return await rpc.handleMessage(peer, request, options)
      } finally {
        const end = performance.now()
        rate.take(Math.min(SLOW_RESPONSE.max, Math.floor((end - start) / SLOW_RESPONSE.ms)), end)
      }
    }
    await serve.call(Object.create(rpc, { handleMessage: { value: handleMessage } }), stream, connection)
  }
  // Replaced, not wrapped: the original takes no decode limits, and returns more providers than it reports in events.
  network._writeReadMessage = async (stream, request, options) => {
    abortAfterBytes(stream, MAX_RESPONSE_BYTES)
    const connection = connectionManager.getConnections().find(({ streams }) => streams.includes(stream))
    if (connection === undefined) throw new Error('the peer is gone')
    const rate = peerRates.of(hostAt(connection.remoteAddr), performance.now())
    stream.addEventListener('message', event => {
      if (rate.take(event.data.byteLength / LARGE_RESPONSE.bytes, performance.now()) < LARGE_RESPONSE.overMs) return
      event.stopImmediatePropagation()
      stream.abort(new Error('per-host DHT response rate exceeded'))
    })
    const messages = pbStream(stream).pb(Message)
    await messages.write(request, options)
    const response = await messages.read({ ...options, limits: DECODE_LIMITS })
    let isTruncated = false
    // Each event makes libp2p store the peer.
    const admit = (event: PeerEvent, listed: ListedPeer): boolean => {
      const peer = fromPbPeerInfo(listed)
      if (!isCanonicalPeerId(peer.id)) throw new PeerFault('MESSAGE_INVALID', 'invalid peer id in a DHT response')
      isTruncated ||= !rate.tryTake(performance.now())
      if (isTruncated) return false
      network.safeDispatchEvent(event, { detail: truncateAddresses(peer, USE_LIMITS.addresses) })
      return true
    }
    return {
      ...response,
      closer: response.closer
        .filter(peer => admit('peer', peer))
        .slice(0, USE_LIMITS.peers)
        .map(peer => truncateAddresses(peer, USE_LIMITS.addresses)),
      providers: response.providers
        .filter(peer => admit('provider', peer))
        .map(peer => truncateAddresses(peer, USE_LIMITS.ofProvider))
    }
  }
  // A network lookup for each fabricated peer would ask the attacker for more of them, indefinitely.
  const findPeer = dht.findPeer.bind(dht)
  dht.findPeer = (peer, options) => findPeer(peer, { ...options, useNetwork: false })
  // libp2p would reveal the address of any known peer, even one that opted out of the DHT.
  const get = async (id: PeerId): Promise<Peer & PeerInfo> => {
    const peer = await peerStore.get(id)
    if (!isDhtParticipant(peer)) throw new NotFoundError()
    return { ...peer, multiaddrs: peer.addresses.map(({ multiaddr }) => multiaddr) }
  }
  const ofListed: unknown = Object.create(peerRouting, { components: { value: { peerStore: { get, getInfo: get } } } })
  peerRouting.getClosestPeersOffline = peerRouting.getClosestPeersOffline.bind(ofListed)
  const { datastore } = providers
  // Sample the records: loading all of them takes 100 ms once attackers have filled the store.
  const query = async function* (args: Query): AsyncGenerator<Pair> {
    const all: Pair[] = []
    for await (const record of datastore.query(args)) all.push(record)
    for (let i = 0; i < MAX_PROVIDERS && all.length > 0; i++)
      // The newest are likeliest to be online, but a Sybil host could always be newest, so draw half at random.
      yield* all.splice(i % 2 === 0 ? -1 : Math.floor(Math.random() * all.length), 1)
  }
  providers.loadProviders = providers.loadProviders.bind(Object.create(providers, { datastore: { value: { query } } }))
  const list = providers.getProviders.bind(providers)
  providers.getProviders = async (...args) => {
    const known: PeerId[] = []
    // A search ignores what other nodes know about a provider on this list, even if its addresses were evicted here.
    for (const peer of await list(...args)) if (await peerStore.has(peer)) known.push(peer)
    return known
  }
  return dht
}

/** An IPv6 circuit address with both peer ids takes 104 bytes. */
const ADDRESS_BYTES = 128

/** Without this, 20 Sybil peers could push all our responses over the receivers' size limit. */
function withShortAddresses(peer: PeerInfo): PeerInfo {
  const multiaddrs = peer.multiaddrs.filter(({ bytes }) => bytes.length <= ADDRESS_BYTES)
  return truncateAddresses({ ...peer, multiaddrs }, USE_LIMITS.ofProvider)
}

function truncateAddresses<T extends WithAddresses>(peer: T, addresses: number): T {
  return { ...peer, multiaddrs: peer.multiaddrs.slice(0, addresses) }
}

/** Aborts a stream that receives more than `bytes`. */
function abortAfterBytes(stream: Stream, bytes: number): void {
  let left = bytes
  stream.addEventListener('message', event => {
    left -= event.data.byteLength
    if (left >= 0) return
    event.stopImmediatePropagation()
    stream.abort(new PeerFault('FRAME_TOO_LARGE', `a message for the DHT is over the limit of ${bytes} bytes`))
  })
}
