import { randomInt } from 'node:crypto'
import type { Connection, Libp2p } from '@libp2p/interface'
import type { Multiaddr } from '@multiformats/multiaddr'
import { Limiter } from '../util/limits/limiter.ts'
import { errorMessage, NightshiftError } from '../model/errors.ts'
import type { BlobStore, Clock } from '../model/services.ts'
import type { Hello } from '../protocol/control.ts'
import type { Transport, TransportEvents } from '../protocol/transport.ts'
import type { Logger } from '../util/logger.ts'
import { AddressAnnouncer, followAddresses, readLearnedAddresses } from './address-updates.ts'
import { parseAddresses, peerOf, publicNetwork, relayOf, sharedAddress } from './addresses.ts'
import { uniqueAddresses, withRelays } from './addresses.ts'
import { type ApiHandler, serveApi } from './api-stream.ts'
import { secretsClient, type SecretsFor, serveSecrets } from './app-secrets.ts'
import { BlobClient } from './blob-client.ts'
import { type Authorize, BlobServer, type FindGranted } from './blob-server.ts'
import { HolePunching } from './circuits/hole-punching.ts'
import { serveStun } from './circuits/stun-server.ts'
import { type CommandServer, dialCommands, serveCommands } from './command-stream.ts'
import { ConnectedPeers } from './connected-peers.ts'
import { ConnectionSlots } from './limits/connection-slots.ts'
import { DuplicateIdentities } from './control/duplicates.ts'
import { Backlogs, UNTRUSTED_MESSAGE_RATE } from './control/session.ts'
import { ControlStreams } from './control/streams.ts'
import { DialPolicy } from './limits/dial-policy.ts'
import { Dialer } from './dialer.ts'
import { HostRates } from './limits/host-rates.ts'
import { loadIdentity } from './identity.ts'
import { type JoinHandler, serveJoins } from './join-protocol.ts'
import { loadNetworkKey } from './network-key.ts'
import { createNode, type NetworkNode, type Profile } from './libp2p/node.ts'
import { requireDirectConnections } from './limits/direct-connections.ts'
import { Bans, PeerFault } from './peer-faults.ts'
import { PortForwarding } from './reach/port-forwarding.ts'
import { Reach } from './reach/reach.ts'
import { trackObservedIps } from './reach/observed-ips.ts'
import { Traffic } from './libp2p/traffic.ts'
import { boundUnread } from './limits/unread-bytes.ts'
import { PeerLinks, serveTracker, type TrackerServer } from './peer-links.ts'
import type { WebHandler } from './web/web-handler.ts'

/** Known workers get four times the rate, but no exemption: anyone can obtain a lease. */
const KNOWN_PEER_WEIGHT = 1 / 4

/** Discovery and NAT traversal options. */
export interface ReachOptions {
  /** extra addresses to advertise, such as a forwarded port */
  readonly announce?: readonly string[]
  /** relays through which others can always reach this node; default: one is chosen if a dial-back fails */
  readonly relays?: readonly string[]
  /** serve as a relay for nodes that cannot be dialled; default false */
  readonly serveRelay?: boolean
  /** find coordinators through the DHT and other peers, and be found there; default true, except in a local cluster */
  readonly dht?: boolean
  /** ask the router to forward the port, by UPnP; default false */
  readonly upnp?: boolean
  /** file with the key of the private network this node is part of; default: none */
  readonly networkKey?: string
}

export interface TransportOptions extends ReachOptions {
  /** directory of `identity.key` */
  readonly dataDir: string
  /** multiaddrs to listen on; none for a node that only dials */
  readonly listen: readonly string[]
  /** multiaddrs of peers to stay connected to, with or without `/p2p/<id>` */
  readonly peers: readonly string[]
  /** find peers on the local network; a worker also dials the coordinators it finds */
  readonly mdns: boolean
  /** `local` lifts the limits per address, for many nodes on one machine */
  readonly profile: Profile
  readonly role: 'coordinator' | 'worker'
  /** builds the Hello for each control stream */
  readonly hello: () => Hello
  /** content served to peers */
  readonly blobs: BlobStore
  readonly events: TransportEvents
  readonly log: Logger
  /** the system's clock by default */
  readonly clock?: Clock
  /** whether this node has worked with a peer, so that untrusted peers cannot evict it; default none */
  readonly isKnown?: (peer: string) => boolean
  /** whether a peer is allowlisted, and so always gets a connection slot; default none */
  readonly isAllowlisted?: (peer: string) => boolean
  /** whether the traffic quota is exhausted, which limits relaying to allowlisted peers; default never */
  readonly hasNoTrafficLeft?: () => boolean
  /** whether event processing is stalled, as on a full disk; default never */
  readonly isHeldUp?: () => boolean
  /** which blobs a peer may fetch; a denial does not reveal whether the blob exists */
  readonly authorize: Authorize
  /** handles join codes, and returns undefined during startup; default: joining is disabled */
  readonly joins?: () => JoinHandler | undefined
  /** serves the HTTP API on streams; default: the protocol is not offered */
  readonly api?: ApiHandler
  /** serves browsers on the listening ports; default: they speak libp2p only */
  readonly web?: WebHandler
  /** called for the connection of each new control session */
  readonly onConnection?: (connection: Connection) => void
  /** looks up job secrets; default none */
  readonly secretsFor?: SecretsFor
  /** runs the command jobs of own coordinators; default: the protocol is not offered */
  readonly commands?: CommandServer
  /** tells own workers where to fetch content; default: the protocol is not offered */
  readonly tracker?: TrackerServer
  /** serves signed requests to buckets; default: the protocols are not offered */
  readonly buckets?: { readonly serve: (node: Libp2p) => Promise<void> }
  /** content that a peer may fetch apart from the store; default none */
  readonly granted?: FindGranted
}

/**
 * Joins the network. Events start on the event loop turn after this resolves, and stop when `close` is called.
 * @throws NS_E_DATA_CORRUPT for a damaged identity; NS_E_CONFIG for an invalid or busy address
 */
export async function openTransport(options: TransportOptions): Promise<Transport> {
  const { log, role, events, isKnown = () => false, isAllowlisted = () => false } = options
  const clock = options.clock ?? { now: () => Date.now() }
  const random = { fraction: Math.random }
  const local = options.profile === 'local'
  const peers = parseAddresses(options.peers)
  const relays = parseAddresses(options.relays ?? [])
  const learned = await readLearnedAddresses(options.dataDir, peers)
  parseAddresses([...options.listen, ...(options.announce ?? [])])
  const identity = await loadIdentity(options.dataDir)
  const protector = options.networkKey === undefined ? undefined : await loadNetworkKey(options.networkKey)
  // A relay in a configured address stays connected but is limited as an untrusted peer.
  const transitRelays = new Set(peers.map(relayOf).filter(relay => !peers.some(address => peerOf(address) === relay)))
  const isAllowlistedOrConfigured = (peer: string): boolean =>
    isAllowlisted(peer) || (dialer.isConfigured(peer) && !transitRelays.has(peer))
  const bans = new Bans(clock, (peer): boolean => isAllowlisted(peer) || dialer.isConfigured(peer))
  const traffic = new Traffic()
  const policy = new DialPolicy(local)
  for (const address of [...peers, ...learned, ...relays]) policy.allow(address)

  const node = await createNode({
    privateKey: identity.privateKey,
    listen: options.listen,
    announce: options.announce ?? [],
    profile: options.profile,
    bans,
    traffic,
    log,
    policy,
    isAllowlisted: isAllowlistedOrConfigured,
    hasConfiguredRoute: (peer): boolean => dialer.hasConfiguredRoute(peer),
    protector,
    relays,
    web: protector === undefined ? options.web : undefined,
    onRelayRequest: (connection): void => slots.greeted(connection),
    dht: options.dht ?? !local,
    serveRelay: options.serveRelay === true,
    mayRelay: (from, to) => options.hasNoTrafficLeft?.() !== true || isAllowlisted(from) || isAllowlisted(to),
    onDiscovered: options.mdns
      ? peer => {
          if (role !== 'worker') return
          // Addresses announced on the LAN may be dialled.
          for (const address of peer.multiaddrs.slice(0, 8)) policy.allowAnnounced(address)
          dialer.addDiscovered(peer)
        }
      : undefined
  })
  const outranks = (peer: string): boolean =>
    role === 'worker' && !control.sessions().some(session => session.peer === peer && session.hello.role === role)
  const dialer = new Dialer({ node, clock, random, log, inPrivate: protector !== undefined, outranks })

  const isWanted = (peer: string): boolean =>
    dialer.isWanted(peer) || node.services.relays.reservationExpiry(peer) !== undefined
  const peerLinks = new PeerLinks(node, policy)
  const slots = new ConnectionSlots({
    node,
    isAllowlisted,
    isKnown: peer => isKnown(peer) || peerLinks.isPartner(peer),
    isWanted,
    isConfigured: peer => dialer.isConfigured(peer),
    allowanceOf: host => options.web?.allowanceOf(host) ?? 1,
    clock,
    log
  })

  let frames = 0
  const newLimits = () => ({ rates: new HostRates(UNTRUSTED_MESSAGE_RATE), turns: new Limiter(1) })
  const [knownLimits, untrustedLimits] = [newLimits(), newLimits()]
  // Separate limits: peers behind a relay or proxy share an address, and new connections inherit its debt.
  const limitsOf = (peer: string) => (isKnown(peer) || dialer.isConfigured(peer) ? knownLimits : untrustedLimits)
  const ready = Promise.withResolvers<void>()
  const instance = randomInt(2 ** 31)
  const duplicates = new DuplicateIdentities({ node, dataDir: options.dataDir, clock, log })
  const control = new ControlStreams({
    node,
    context: {
      self: identity.peerId,
      hello: () => ({ ...options.hello(), sentAt: Date.now(), instance }),
      clock,
      // Coordinators mint their own currency, so having paid earns them no higher rate.
      untrustedWeight: peer =>
        local || isAllowlisted(peer) ? 0 : role === 'coordinator' && isKnown(peer) ? KNOWN_PEER_WEIGHT : 1,
      ratesOf: peer => limitsOf(peer).rates,
      decodePermitsOf: peer => limitsOf(peer).turns,
      backlogs: new Backlogs(),
      countFrame: () => frames++
    },
    bans,
    random,
    log,
    ready: ready.promise,
    onHello: ({ connection, peer, hello }) => {
      slots.greeted(connection)
      events.onHello?.(peer, hello)
    },
    onFault: (peer, { message: why, remedy }) => dialer.explainClose(peer, { why, remedy }),
    isDuplicate: async (current, newer) => role === 'coordinator' && (await duplicates.confirm(current, newer)),
    isHeldUp: () => options.isHeldUp?.() === true,
    isUseful: (peer, hello) => hello.role !== role || dialer.isWanted(peer),
    events: {
      onUp: session => {
        const { peer, hello } = session
        connected.add(session)
        reach.peerUp(session)
        punching.consider(session.connection)
        if (isAllowlisted(peer)) announcer?.tell(session.connection)
        options.onConnection?.(session.connection)
        const { remoteAddr } = session.connection
        const host = direct === undefined ? publicNetwork(remoteAddr) : direct.hostOf(session.connection)
        events.onPeerUp(peer, hello, host, local ? undefined : sharedAddress(remoteAddr))
        // Last, because this reports the peer as down synchronously.
        if (hello.role === role && dialer.forget(peer) && !peerLinks.isPartner(peer)) control.close(peer)
      },
      onDown: (session, why) => {
        connected.delete(session.peer)
        reach.peerDown(session)
        events.onPeerDown(session.peer, why)
      },
      onFrame: async frame => await events.onFrame(frame)
    }
  })
  const connected = new ConnectedPeers({
    node,
    clock,
    onDead: ({ peer }, quietMs) => control.close(peer, `no sign of life for ${Math.round(quietMs / 1000)} s`)
  })
  const reach = new Reach({
    node,
    role,
    local,
    protector,
    policy,
    hasNamedRelay: relays.length > 0,
    clock,
    random,
    log,
    isConfigured: peer => dialer.isConfigured(peer),
    sessions: () => control.sessions(),
    onFound: peer => dialer.addDiscovered(peer)
  })
  const working = (): Connection[] => control.sessions().map(({ connection }) => connection)
  const punching = new HolePunching({ node, policy, isAllowlisted, working, log })
  const ownWorkers = (): Connection[] => working().filter(({ remotePeer }) => isAllowlisted(remotePeer.toString()))
  const announcer = role === 'coordinator' ? new AddressAnnouncer(node, ownWorkers) : undefined
  const isFollowed = (peer: string): boolean => isAllowlisted(peer) && peers.some(it => peerOf(it) === peer)
  const follow = (peer: string, addresses: readonly Multiaddr[]): void => {
    for (const address of addresses) policy.allow(address)
    dialer.reconfigure(peer, uniqueAddresses([...peers.filter(it => peerOf(it) === peer), ...addresses]))
  }
  let stopStun: (() => void) | undefined
  const server = new BlobServer({
    node,
    log,
    local,
    isAllowlisted: isAllowlistedOrConfigured,
    blobs: options.blobs,
    authorize: options.authorize,
    granted: options.granted,
    onFault: (peer, fault) => control.punish(peer, fault)
  })
  const client = new BlobClient(node)
  const seenAt = trackObservedIps(node)
  const forwarding = options.upnp === true ? new PortForwarding({ own: node.services.own, log }) : undefined
  const stopUnread = local ? undefined : boundUnread({ node, isAllowlisted: isAllowlistedOrConfigured, log })
  const acceptsUntrusted = role === 'coordinator' && !local && protector === undefined
  const direct = acceptsUntrusted
    ? requireDirectConnections({ node, policy, isAllowlisted: isAllowlistedOrConfigured, log })
    : undefined

  const close = async (): Promise<void> => {
    dialer.stop()
    slots.stop()
    stopUnread?.()
    direct?.stop()
    connected.stop()
    punching.stop()
    announcer?.stop()
    stopStun?.()
    client.close()
    await control.stop()
    await server.stop()
    await reach.stop()
    await forwarding?.stop()
    await node.stop()
  }
  try {
    if (!local) slots.start()
    await control.start()
    await server.start()
    if (options.joins !== undefined) await serveJoins(node, options.joins, log)
    if (options.api !== undefined) await serveApi(node, options.api, connection => slots.greeted(connection))
    if (options.secretsFor !== undefined) await serveSecrets(node, options.secretsFor, log)
    if (options.commands !== undefined) await serveCommands(node, options.commands)
    if (options.tracker !== undefined) await serveTracker(node, options.tracker)
    await options.buckets?.serve(node)
    if (role === 'worker') await followAddresses({ node, dataDir: options.dataDir, isFollowed, onUpdate: follow, log })
    if (role === 'worker') await duplicates.serve()
    await punching.start()
    await reach.serve()
    await startNode(node, options.listen)
  } catch (error) {
    await close()
    throw error
  }
  // Treat intermediate relays as configured too, or an attacker could proxy and blackhole that connection.
  // A private network has no such attackers, and its relay may close a connection that goes unused.
  dialer.start(uniqueAddresses([...(protector === undefined ? withRelays(peers) : peers), ...learned, ...relays]))
  if (options.serveRelay === true)
    stopStun = serveStun({ listening: node.services.own.bound(), connections: () => node.getConnections(), log })
  reach.start()
  forwarding?.start()
  setImmediate(ready.resolve)
  return {
    self: identity.peerId,
    traffic: () => traffic.bytes,
    addresses: which => node.services.own.all(which),
    seenAt,
    reachability: () => {
      const recent = duplicates.recent()
      return recent.length === 0 ? reach.view() : { ...reach.view(), duplicates: recent }
    },
    frames: () => frames,
    peers: () => control.peers(),
    unreached: () => dialer.unreached(),
    addPeers: texts => {
      const added = parseAddresses(texts)
      for (const address of added) policy.allow(address)
      const relays = added.map(relayOf).filter(relay => !added.some(address => peerOf(address) === relay))
      for (const relay of relays) if (relay !== undefined && !dialer.isConfigured(relay)) transitRelays.add(relay)
      dialer.addConfigured(protector === undefined ? withRelays(added) : added)
    },
    removePeer: peer => {
      dialer.removeConfigured(peer)
      control.close(peer)
    },
    introductions: () => connected.introductions(),
    send: (peer, message) => control.send(peer, message),
    sendBehind: async (peer, message, signal) => await control.sendBehind(peer, message, signal),
    fetch: async (peer, ref, into, signal) => await client.fetch(peer, ref, into, signal),
    secrets: secretsClient(node),
    dialCommands: async peer => await dialCommands(node, peer),
    peerLinks,
    disconnect: (peer, why) => control.punish(peer, new PeerFault('MISBEHAVED', why)),
    hangUp: peer => control.close(peer),
    close
  }
}

async function startNode(node: NetworkNode, listen: readonly string[]): Promise<void> {
  try {
    await node.start()
  } catch (error) {
    throw new NightshiftError(
      'NS_E_CONFIG',
      `this node cannot listen on ${listen.join(', ')}: ${errorMessage(error)}`,
      {
        remedy: 'choose another address or port, or end the process that uses it; port 0 takes any free one',
        cause: error
      }
    )
  }
}
