import { TokenBucket } from '../../util/limits/rate.ts'
import { LIMITS } from '../../model/limits.ts'
import type { Server } from 'node:net'
import { setTimeout as delay } from 'node:timers/promises'
import type { CircuitRelayServerComponents } from '@libp2p/circuit-relay-v2'
import type { Identify } from '@libp2p/identify'
import type { Connection, Libp2p, Listener, PeerInfo, PrivateKey, Upgrader } from '@libp2p/interface'
import type { Registrar } from '@libp2p/interface-internal'
import type { KadDHT } from '@libp2p/kad-dht'
import { peerIdFromPrivateKey } from '@libp2p/peer-id'
import { tcp } from '@libp2p/tcp'
import type { Multiaddr } from '@multiformats/multiaddr'
import { createLibp2p } from 'libp2p'
import type { Logger } from '../../util/logger.ts'
import { hasSpareFiles } from '../../util/open-files.ts'
import { shareHandshakes } from './handshakes.ts'
import type { DialPolicy } from '../limits/dial-policy.ts'
import { isolateConfiguredDials, isConfiguredDial } from './dial-queue.ts'
import { dialWithTicket, guardListener, AdmissionTickets } from './admission-tickets.ts'
import { isRelayed, peerOf } from '../addresses.ts'
import { hostAt, HostRates } from '../limits/host-rates.ts'
import { identifyPushService, identifyService } from './identify.ts'
import { isCanonicalPeerId } from './decoder-limits.ts'
import { boundedMuxer } from './muxer.ts'
import type { Protector } from './protector.ts'
import { encryption } from './negotiation-limits.ts'
import {
  BoundedDatastore,
  limitPeerAddresses,
  pinConnectedPeers,
  recordKeyOf,
  throttleProtocolUpdates,
  renewAddresses
} from './peer-records.ts'
import { Bans } from '../peer-faults.ts'
import { Pings } from '../pings.ts'
import { dhtService } from './dht.ts'
import { localDiscovery } from './local-discovery.ts'
import { OwnAddresses } from './own-addresses.ts'
import { confinePublicRelays, PublicRelays } from './public-relays.ts'
import { RelayTransport } from './relay-transport.ts'
import { relayServer } from './relay-server.ts'
import { Traffic } from './traffic.ts'
import { fallBackToProxy } from './proxy-fallback.ts'
import type { WebHandler } from '../web/web-handler.ts'

/** Must exceed `maxConnections`, since the records of connected peers are not evicted. */
const MAX_PEER_RECORDS = 4096
const REJECT_DELAY_MS = 100
/** Inbound connections per host. Each costs milliseconds before the peer is identified. */
const INBOUND_RATE = LIMITS.inboundConnectionRate

/** `local`: many nodes on one machine; `open`: untrusted peers, with per-address limits. */
export type Profile = 'local' | 'open'

interface NodeServices extends Record<string, unknown> {
  identify: Identify
  ping: Pings
  dht?: KadDHT
  own: OwnAddresses
  relays: RelayTransport
}

export type NetworkNode = Libp2p<NodeServices>

/** libp2p internals missing from its public types. */
interface WithComponents {
  readonly components: {
    readonly connectionManager: object
    readonly upgrader: Upgrader
    readonly registrar: Registrar
  }
}

interface NodeInit {
  readonly privateKey: PrivateKey
  readonly listen: readonly string[]
  readonly announce: readonly string[]
  readonly profile: Profile
  readonly bans: Pick<Bans, 'isBanned'>
  readonly traffic: Traffic
  readonly log?: Logger
  /** addresses that may be dialled; default all */
  readonly policy?: DialPolicy
  /** whether a peer is allowlisted; default none */
  readonly isAllowlisted?: (peer: string) => boolean
  /** see `isolateConfiguredDials`; default: for none */
  readonly hasConfiguredRoute?: (peer: string) => boolean
  /** encryption layer of a private network; default none */
  readonly protector?: Protector
  /** relays that this node dials by themselves; in a private network they may lack its key */
  readonly relays?: readonly Multiaddr[]
  /** called when a peer asks this relay for a reservation or a circuit */
  readonly onRelayRequest?: (connection: Connection) => void
  /** take part in the DHT; default false */
  readonly dht?: boolean
  /** serve as a relay; default false */
  readonly serveRelay?: boolean
  /** whether to relay between these peers; default always */
  readonly mayRelay?: (from: string, to: string) => boolean
  /** called for every peer seen on the local network; no discovery without it */
  readonly onDiscovered?: (peer: PeerInfo) => void
  /** serves browsers on the listening ports; default none */
  readonly web?: WebHandler
}

/** A node that only dials, for one request or a few. */
export async function createClientNode(
  init: Pick<NodeInit, 'privateKey' | 'protector' | 'isAllowlisted'>
): Promise<NetworkNode> {
  const bans = new Bans({ now: Date.now })
  return await createNode({ ...init, listen: [], announce: [], profile: 'open', bans, traffic: new Traffic() })
}

/** Creates a libp2p node with resource limits, without starting it. */
export async function createNode(init: NodeInit): Promise<NetworkNode> {
  const { bans } = init
  const local = init.profile === 'local'
  const publicRelays = init.protector === undefined ? undefined : new PublicRelays()
  for (const relay of init.relays ?? []) publicRelays?.add(relay)
  const relays = new RelayTransport(
    async (address, options) => await countDial(init.policy, address, options),
    relay => publicRelays?.add(relay)
  )
  const dials = new HostRates(INBOUND_RATE, { local })
  const warnings = new TokenBucket(1 / 60, 1, performance.now())
  const hasDescriptors = (now: number): boolean => {
    if (hasSpareFiles()) return true
    if (warnings.tryTake(now))
      init.log?.warn({ remedy: 'raise the limit (ulimit -n)' }, 'low on file descriptors; rejecting untrusted peers')
    return false
  }
  const admits = (host: string, now = performance.now()): boolean =>
    hasDescriptors(now) &&
    (local || hasHandshakeSlot(host)) &&
    dials.of(host, now).tryTake(now, 1 / (init.web?.allowanceOf(host) ?? 1))
  const tickets = new AdmissionTickets(init.privateKey, init.isAllowlisted)
  const guard = (server: Server): void => guardListener(server, admits, tickets, init.web)
  // The relay's claim of the peer id is unverified, but a false one gains only a second rate bucket.
  const relayedHost = (address: Multiaddr): string =>
    `${init.isAllowlisted?.(peerOf(address) ?? '') === true ? 'named ' : ''}${hostAt(address)}`
  // Backs the peer store, which also retains disconnected untrusted peers.
  const datastore = new BoundedDatastore(MAX_PEER_RECORDS, recordKeyOf(peerIdFromPrivateKey(init.privateKey)))
  const node: NetworkNode = await createLibp2p<NodeServices>({
    start: false,
    privateKey: init.privateKey,
    datastore,
    metrics: () => init.traffic.metrics(),
    addresses: {
      listen: [...init.listen],
      appendAnnounce: [...init.announce],
      announceFilter: addresses => node.services.own.announced(addresses)
    },
    transports: [boundedTcp(local, init.policy, guard, tickets, publicRelays), relays.create],
    ...encryption(init.protector),
    streamMuxers: [
      boundedMuxer({ maxInboundStreams: 256, maxOutboundStreams: 256 }, { local, isAllowlisted: init.isAllowlisted })
    ],
    connectionManager: {
      // Must exceed the sum of all connection slots: beyond it libp2p rejects the owner's machines too.
      maxConnections: 3000,
      maxIncomingPendingConnections: LIMITS.handshakes,
      inboundConnectionThreshold: Infinity,
      inboundUpgradeTimeout: local ? 10_000 : 3000,
      dialTimeout: 10_000,
      ...(init.policy === undefined ? {} : { resolvers: { dnsaddr: init.policy.resolver } })
    },
    // see connected-peers.ts
    connectionMonitor: { enabled: false },
    connectionGater: {
      denyDialMultiaddr: address => init.policy !== undefined && !init.policy.mayDial(address),
      denyDialPeer: peer => !isCanonicalPeerId(peer) || bans.isBanned(peer.toString()),
      denyInboundConnection: ({ remoteAddr }) => isRelayed(remoteAddr) && !admits(relayedHost(remoteAddr)),
      denyInboundRelayedConnection: (_relay, peer) => !isCanonicalPeerId(peer),
      denyOutboundRelayedConnection: (from, to) => init.mayRelay?.(from.toString(), to.toString()) === false,
      denyInboundEncryptedConnection: peer => bans.isBanned(peer.toString()),
      denyOutboundEncryptedConnection: peer => bans.isBanned(peer.toString())
    },
    peerDiscovery: init.onDiscovered === undefined ? [] : [localDiscovery(init.onDiscovered)],
    services: {
      identify: identifyService,
      ping: components => new Pings(components),
      ...(init.dht === true ? { dht: dhtService(local), identifyPush: identifyPushService(local) } : {}),
      own: components => new OwnAddresses(components),
      relays: () => relays,
      ...(init.serveRelay === true
        ? { relay: (components: CircuitRelayServerComponents) => relayServer(components, init.onRelayRequest) }
        : {})
    }
  })
  limitPeerAddresses(node.peerStore)
  throttleProtocolUpdates(node.peerStore, node.peerId)
  renewAddresses(node)
  pinConnectedPeers(node, datastore)
  const { components } = node as NetworkNode & WithComponents
  isolateConfiguredDials(components, init.hasConfiguredRoute)
  if (publicRelays !== undefined) confinePublicRelays(components.registrar)
  const hasHandshakeSlot = shareHandshakes(components.upgrader)
  return node
}

/** Dials are counted by the transports: the gater is also asked about addresses that are never dialled. */
async function countDial(policy: DialPolicy | undefined, address: Multiaddr, options: object): Promise<void> {
  // Configured dials are exempt, so that untrusted peers cannot exhaust them.
  if (isConfiguredDial(options)) return
  const hasDescriptors = hasSpareFiles()
  if (hasDescriptors && policy?.takeDial(address, performance.now()) !== false) return
  // libp2p records each failure and tries the next address, which would starve the event loop without a delay.
  await delay(REJECT_DELAY_MS)
  throw new Error(
    hasDescriptors ? 'its host was dialled too often, or is only a name' : 'this node has too many files open'
  )
}

function boundedTcp(
  local: boolean,
  policy: DialPolicy | undefined,
  guard: (server: Server) => void,
  tickets: AdmissionTickets,
  publicRelays: PublicRelays | undefined
): ReturnType<typeof tcp> {
  return components => {
    const transport = tcp({ maxConnections: local ? 4000 : 2000, backlog: local ? 1024 : 128 })(components)
    fallBackToProxy(transport)
    const dial = transport.dial.bind(transport)
    const dialAdmitted: typeof dial = async (address, options) => {
      const peer = peerOf(address)
      if (peer === undefined || !isConfiguredDial(options)) return await dial(address, options)
      const makeTicket = (): Uint8Array | undefined => tickets.make(peer)
      return await dialWithTicket(async how => await dial(address, how), options, makeTicket)
    }
    transport.dial = async (address, options) => {
      await countDial(policy, address, options)
      if (publicRelays === undefined) return await dialAdmitted(address, options)
      return await publicRelays.dial(address, options, async how => await dialAdmitted(address, how))
    }
    const createListener = transport.createListener.bind(transport)
    transport.createListener = options => {
      // A libp2p internal missing from its public types.
      const listener = createListener(options) as Listener & { readonly server: Server }
      guard(listener.server)
      return listener
    }
    return transport
  }
}
