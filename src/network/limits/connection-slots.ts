import type { Connection } from '@libp2p/interface'
import { unref } from '#timers'
import { Limiter } from '../../util/limits/limiter.ts'
import { LIMITS } from '../../model/limits.ts'
import { isRelayed, publicNetwork, relayOf, widenIpv6Prefix } from '../addresses.ts'
import { hostAt, HOSTS_PER_SUBNET, CONNECTIONS_PER_PEER, UNTRUSTED_PER_HOST } from './host-rates.ts'
import type { NetworkContext } from '../context.ts'

/**
 * Known peers are capped per subnet and in total, since one host can become known under any number of keys. The excess
 * counts as untrusted.
 */
const KNOWN_PER_SUBNET = LIMITS.knownConnectionsPerSubnet
/** Untrusted peers per relay, whose real hosts are unknown. A relay allows 64 circuits to a node. */
const UNTRUSTED_PER_RELAY = LIMITS.connectionsPerRelay
/** Outbound connections to untrusted peers. The DHT dials every peer it learns of, and libp2p never closes them. */
const MAX_OUTBOUND_UNTRUSTED = LIMITS.discoveryConnections
/** Hello timeout. Nodes send one on every connection they open, including DHT and relay connections. */
const HELLO_MS = LIMITS.helloTimeoutMs
const WARN_EVERY_MS = 60_000

interface SlotsInit extends NetworkContext<'node' | 'clock' | 'log'> {
  /** whether a peer is allowlisted, and so always gets a slot */
  readonly isAllowlisted: (peer: string) => boolean
  /** whether this node has done work or business with a peer */
  readonly isKnown: (peer: string) => boolean
  /** whether this node maintains a connection to a peer; these have their own limit */
  readonly isWanted: (peer: string) => boolean
  /** whether the peer's address is configured; default never */
  readonly isConfigured?: (peer: string) => boolean
  /** the multiple of the per-host limit that a host gets; default 1 */
  readonly allowanceOf?: (host: string) => number
}

/** Allocates connection slots so that no untrusted host can lock others out. */
export class ConnectionSlots {
  readonly #init: SlotsInit
  readonly #greeted = new WeakSet<Connection>()
  #warnedAt = 0
  readonly #onOpen = ({ detail }: CustomEvent<Connection>): void => {
    if (detail.direction === 'inbound') this.#admit(detail)
    else this.#closeOldDials()
  }

  constructor(init: SlotsInit) {
    this.#init = init
  }

  start(): void {
    this.#init.node.addEventListener('connection:open', this.#onOpen)
  }

  stop(): void {
    this.#init.node.removeEventListener('connection:open', this.#onOpen)
  }

  /** Records that a Hello arrived on this connection, or a relay request: a private network sends a relay no Hello. */
  greeted(connection: Connection): void {
    this.#greeted.add(connection)
  }

  #admit(connection: Connection): void {
    const all = this.#init.node.getConnections().filter(isOpen)
    const own = all.filter(isInbound).filter(it => it !== connection && it.remotePeer.equals(connection.remotePeer))
    // Close the oldest: a peer redials after losing its link, so those are probably dead.
    for (const old of own.slice(0, Math.max(0, own.length + 1 - CONNECTIONS_PER_PEER)))
      this.#close(old, 'the peer has newer connections')
    const untrusted = this.#untrusted(all.filter(isOpen)).filter(isInbound)
    if (untrusted.includes(connection)) {
      const host = hostAt(connection.remoteAddr)
      const allowance = this.#init.allowanceOf?.(host) ?? 1
      const max = hostLimit(connection) * allowance
      const hosts = untrusted.map(({ remoteAddr }) => hostAt(remoteAddr))
      if (hosts.filter(other => other === host).length > max)
        return this.#close(connection, `${max} untrusted peers from ${host} are connected`)
      const subnet = widenIpv6Prefix(host)
      const subnetMax = Math.max(HOSTS_PER_SUBNET, allowance) * UNTRUSTED_PER_HOST
      if (hosts.filter(other => widenIpv6Prefix(other) === subnet).length > subnetMax)
        return this.#close(connection, `${subnetMax} untrusted peers from ${subnet} are connected`)
    }
    // The excess can be more than one, since a known peer becomes untrusted again when it returns its lease.
    for (const one of excessConnections(untrusted, connection))
      this.#close(one, `${LIMITS.untrustedConnections} untrusted peers are connected`)
    unref(
      setTimeout(() => {
        if (connection.status === 'open' && !this.#greeted.has(connection))
          this.#close(connection, `no Hello within ${HELLO_MS / 1000} s`)
      }, HELLO_MS)
    )
  }

  #closeOldDials(): void {
    const { node, isWanted, isConfigured } = this.#init
    const open = node.getConnections().filter(isOpen)
    const relays = new Set(open.map(({ remoteAddr }) => relayOf(remoteAddr)))
    const spare: Connection[] = []
    const wanted = new Map<string, number>()
    for (const connection of this.#untrusted(open)) {
      const peer = connection.remotePeer.toString()
      if (connection.direction !== 'outbound' || relays.has(peer) || isConfigured?.(peer) === true) continue
      if (!isWanted(peer)) {
        spare.push(connection)
        continue
      }
      // One host can advertise any number of coordinators, each costing megabytes.
      const subnet = connectionSubnet(connection)
      const count = (wanted.get(subnet) ?? 0) + 1
      wanted.set(subnet, count)
      if (count > subnetLimit(connection))
        this.#close(connection, `${count - 1} untrusted peers at ${subnet} are connected`)
    }
    // No warning: this is routine in a large network.
    for (const old of spare.slice(0, -MAX_OUTBOUND_UNTRUSTED))
      old.abort(new Error('too many outbound discovery connections'))
  }

  #untrusted(connections: readonly Connection[]): readonly Connection[] {
    const { isAllowlisted, isKnown } = this.#init
    const known = new Map<string | undefined, number>()
    let all = 0
    return connections.filter(({ remotePeer, remoteAddr }) => {
      const peer = remotePeer.toString()
      if (isAllowlisted(peer)) return false
      if (!isKnown(peer)) return true
      // Undefined for shared addresses.
      const subnet = publicNetwork(remoteAddr)
      const subnetCount = subnet === undefined ? 0 : (known.get(subnet) ?? 0)
      if (subnetCount >= KNOWN_PER_SUBNET || all >= LIMITS.knownConnections) return true
      known.set(subnet, subnetCount + 1)
      all++
      return false
    })
  }

  #close(connection: Connection, why: string): void {
    const { clock, log } = this.#init
    const about = { peer: connection.remotePeer.toString(), why }
    const shouldWarn = clock.now() - this.#warnedAt >= WARN_EVERY_MS
    if (shouldWarn) this.#warnedAt = clock.now()
    log[shouldWarn ? 'warn' : 'debug'](about, 'connection closed to keep slots free')
    connection.abort(new Error(why))
  }
}

function isOpen({ status }: Connection): boolean {
  return status === 'open'
}

function isInbound({ direction }: Connection): boolean {
  return direction === 'inbound'
}

function hostLimit({ remoteAddr }: Connection): number {
  return isRelayed(remoteAddr) ? UNTRUSTED_PER_RELAY : UNTRUSTED_PER_HOST
}

export function connectionSubnet({ remoteAddr }: Connection): string {
  return widenIpv6Prefix(hostAt(remoteAddr))
}

function subnetLimit(connection: Connection): number {
  return hostLimit(connection) * (connectionSubnet(connection).endsWith('/48') ? HOSTS_PER_SUBNET : 1)
}

/**
 * Yields the connections to evict, each from the subnet using the largest fraction of its quota; the new connection
 * loses ties. Without eviction, 20 hosts could lock out all others.
 */
function* excessConnections(untrusted: readonly Connection[], newest: Connection): Generator<Connection> {
  if (untrusted.length <= LIMITS.untrustedConnections) return
  // A multiple of every subnet's quota, so that each connection's share is an integer.
  const scale = UNTRUSTED_PER_HOST * UNTRUSTED_PER_RELAY * HOSTS_PER_SUBNET
  const shares = new Limiter<Connection>()
  for (const connection of untrusted)
    shares.hold(connection, connectionSubnet(connection), scale / subnetLimit(connection))
  for (let excess = untrusted.length - LIMITS.untrustedConnections; excess > 0; excess--) {
    const { holder } = shares.evictionCandidates().reduce((chosen, next) => (next.holder === newest ? next : chosen))
    shares.release(holder)
    yield holder
  }
}
