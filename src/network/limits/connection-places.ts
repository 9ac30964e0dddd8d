import type { Connection, Libp2p } from '@libp2p/interface'
import { Limiter } from '../../limits/limiter.ts'
import { LIMITS } from '../../model/limits.ts'
import type { Clock } from '../../model/services.ts'
import type { Logger } from '../../util/logger.ts'
import { isRelayed, publicNetwork, relayOf, siteOf } from '../addresses.ts'
import { hostAt, HOSTS_PER_SITE, PER_KEY, STRANGERS_PER_HOST } from './host-rates.ts'

/** Strangers of all hosts that may be connected. */
const STRANGERS = LIMITS.untrustedConnections
/**
 * Peers that this node has dealings with, from one site and in all. Those beyond count as strangers: a host can have
 * dealings under any number of keys.
 */
const KNOWN_PER_SITE = LIMITS.knownConnectionsPerSubnet
/** Strangers that come through one relay: nothing is known of their hosts. A relay has 64 places for a node. */
const STRANGERS_BY_RELAY = LIMITS.connectionsPerRelay
/** Strangers that this node has dialled, as the DHT does with all that it hears of. libp2p never hangs up on them. */
const DIALLED_STRANGERS = LIMITS.discoveryConnections
/** Time to say Hello. A node does so on every connection that it opens, also on those for the DHT and for relays. */
const HELLO_MS = LIMITS.helloTimeoutMs
const WARN_EVERY_MS = 60_000

interface PlacesInit {
  readonly node: Libp2p
  /** whether this node's owner named a peer; such peers always find a place */
  readonly isNamed: (peer: string) => boolean
  /** whether this node has dealings with a peer */
  readonly isKnown: (peer: string) => boolean
  /** whether this node has chosen to stay connected to a peer; the number of those has its own limit */
  readonly isWanted: (peer: string) => boolean
  /** whether it does so because its owner gave the address; default: for none */
  readonly isTold?: (peer: string) => boolean
  readonly clock: Clock
  readonly log: Logger
}

/** Shares the connections of this node among its peers, so that no stranger can keep the others out. */
export class ConnectionPlaces {
  readonly #init: PlacesInit
  readonly #greeted = new WeakSet<Connection>()
  #warnedAt = 0
  readonly #onOpen = ({ detail }: CustomEvent<Connection>): void => {
    if (detail.direction === 'inbound') this.#admit(detail)
    else this.#closeOldDials()
  }

  constructor(init: PlacesInit) {
    this.#init = init
  }

  start(): void {
    this.#init.node.addEventListener('connection:open', this.#onOpen)
  }

  stop(): void {
    this.#init.node.removeEventListener('connection:open', this.#onOpen)
  }

  /** The peer has said Hello on this connection. */
  greeted(connection: Connection): void {
    this.#greeted.add(connection)
  }

  #admit(connection: Connection): void {
    const all = this.#init.node.getConnections().filter(isOpen)
    const own = all.filter(isInbound).filter(it => it !== connection && it.remotePeer.equals(connection.remotePeer))
    // the older ones are more likely to be dead: a peer dials again when its line was lost
    for (const old of own.slice(0, Math.max(0, own.length + 1 - PER_KEY))) this.#close(old, 'the peer has newer ones')
    const strangers = this.#strangers(all.filter(isOpen)).filter(isInbound)
    if (strangers.includes(connection)) {
      const host = hostAt(connection.remoteAddr)
      const most = mostFrom(connection)
      const hosts = strangers.map(({ remoteAddr }) => hostAt(remoteAddr))
      if (hosts.filter(other => other === host).length > most)
        return this.#close(connection, `${most} strangers from ${host} are connected`)
      const site = siteOf(host)
      if (hosts.filter(other => siteOf(other) === site).length > HOSTS_PER_SITE * STRANGERS_PER_HOST)
        return this.#close(connection, `${HOSTS_PER_SITE * STRANGERS_PER_HOST} strangers from ${site} are connected`)
    }
    // any number can be too many: a peer that comes with a lease is a stranger again once it gives that back
    for (const one of tooMany(strangers, connection)) this.#close(one, `${STRANGERS} strangers are connected`)
    setTimeout(() => {
      if (connection.status === 'open' && !this.#greeted.has(connection))
        this.#close(connection, `it has not said Hello within ${HELLO_MS / 1000} s`)
    }, HELLO_MS).unref()
  }

  #closeOldDials(): void {
    const { node, isWanted, isTold } = this.#init
    const open = node.getConnections().filter(isOpen)
    const relays = new Set(open.map(({ remoteAddr }) => relayOf(remoteAddr)))
    const spare: Connection[] = []
    const wanted = new Map<string, number>()
    for (const connection of this.#strangers(open)) {
      const peer = connection.remotePeer.toString()
      if (connection.direction !== 'outbound' || relays.has(peer) || isTold?.(peer) === true) continue
      if (!isWanted(peer)) {
        spare.push(connection)
        continue
      }
      // a host can have any number of coordinators found, and each may take megabytes
      const site = siteAt(connection)
      const count = (wanted.get(site) ?? 0) + 1
      wanted.set(site, count)
      if (count > mostAtSite(connection)) this.#close(connection, `${count - 1} strangers at ${site} are connected`)
    }
    // no warning: this happens all the time in a large network
    for (const old of spare.slice(0, -DIALLED_STRANGERS))
      old.abort(new Error('this node has dialled many others since'))
  }

  #strangers(connections: readonly Connection[]): readonly Connection[] {
    const { isNamed, isKnown } = this.#init
    const known = new Map<string | undefined, number>()
    let all = 0
    return connections.filter(({ remotePeer, remoteAddr }) => {
      const peer = remotePeer.toString()
      if (isNamed(peer)) return false
      if (!isKnown(peer)) return true
      // undefined where many seem to have one address
      const site = publicNetwork(remoteAddr)
      const ofSite = site === undefined ? 0 : (known.get(site) ?? 0)
      if (ofSite >= KNOWN_PER_SITE || all >= LIMITS.knownConnections) return true
      known.set(site, ofSite + 1)
      all++
      return false
    })
  }

  #close(connection: Connection, why: string): void {
    const { clock, log } = this.#init
    const about = { peer: connection.remotePeer.toString(), why }
    const isNews = clock.now() - this.#warnedAt >= WARN_EVERY_MS
    if (isNews) this.#warnedAt = clock.now()
    log[isNews ? 'warn' : 'debug'](about, 'a connection was closed to keep places for others')
    connection.abort(new Error(why))
  }
}

function isOpen({ status }: Connection): boolean {
  return status === 'open'
}

function isInbound({ direction }: Connection): boolean {
  return direction === 'inbound'
}

function mostFrom({ remoteAddr }: Connection): number {
  return isRelayed(remoteAddr) ? STRANGERS_BY_RELAY : STRANGERS_PER_HOST
}

export function siteAt({ remoteAddr }: Connection): string {
  return siteOf(hostAt(remoteAddr))
}

function mostAtSite(connection: Connection): number {
  return mostFrom(connection) * (siteAt(connection).endsWith('/48') ? HOSTS_PER_SITE : 1)
}

/**
 * The connections beyond those that strangers may have: each is of the site that then uses most of what it may have,
 * or the new one where its own uses as much. Else twenty hosts could keep all others out.
 */
function* tooMany(strangers: readonly Connection[], newest: Connection): Generator<Connection> {
  if (strangers.length <= STRANGERS) return
  // A multiple of every site's allowance, so that each connection's share of it is an integer.
  const scale = STRANGERS_PER_HOST * STRANGERS_BY_RELAY * HOSTS_PER_SITE
  const shares = new Limiter<Connection>()
  for (const connection of strangers) shares.hold(connection, siteAt(connection), scale / mostAtSite(connection))
  for (let excess = strangers.length - STRANGERS; excess > 0; excess--) {
    const { holder } = shares.evictionCandidates().reduce((chosen, next) => (next.holder === newest ? next : chosen))
    shares.release(holder)
    yield holder
  }
}
