import {
  circuitRelayTransport,
  type CircuitRelayTransportComponents,
  RELAY_V2_HOP_CODEC
} from '@libp2p/circuit-relay-v2'
import type { Connection, IdentifyResult, Libp2p, PeerId, StreamHandler, Transport } from '@libp2p/interface'
import { type Multiaddr, multiaddr } from '@multiformats/multiaddr'
import { errorMessage } from '../../model/errors.ts'
import type { Clock } from '../../model/services.ts'
import { BoundedMap } from '../../util/bounded-map.ts'
import type { Logger } from '../../util/logger.ts'
import { hostOrPeer, isRelayed } from '../addresses.ts'
import { isToldDial } from '../limits/dial-policy.ts'
import { toError } from '../stream-io.ts'
import type { OwnAddresses } from './own-addresses.ts'
import { type OnNotRenewed, RelayPlace } from './relay-place.ts'
import { RELAY_LIMITS } from './relay-server.ts'

const LOOK_MS = 10_000
/** Peers say again and again what they can do, and each look goes through all that are connected. */
const SOON_MS = 500
/** Relays at a time, on different hosts: a single one could keep everybody away. */
const RELAYS = 3
/** While there is another relay, one that refused is not asked again for so long. */
const REFUSED_MS = 10 * 60_000

interface RelayKeeperInit {
  readonly node: Libp2p
  readonly own: OwnAddresses
  readonly relays: RelayTransport
  /** whether the owner named a peer; default: none */
  readonly isTold?: (peer: string) => boolean
  readonly clock: Clock
  readonly log: Logger
}

/**
 * Keeps reservations at a few relays while this node cannot be dialled, so that others reach it there. One ends with
 * its connection, so this looks every ten seconds and whenever a peer connects.
 */
export class RelayKeeper {
  readonly #init: RelayKeeperInit
  /** when each relay refused a reservation */
  readonly #refused = new BoundedMap<string, number>(256)
  #wanted = false
  #stopped = false
  #working: Promise<void> | undefined
  #timer: NodeJS.Timeout | undefined
  #soon: NodeJS.Timeout | undefined
  readonly #onIdentify = ({ detail }: CustomEvent<IdentifyResult>): void => {
    if (!this.#wanted || !detail.protocols.includes(RELAY_V2_HOP_CODEC)) return
    this.#soon ??= setTimeout(() => {
      this.#soon = undefined
      this.look()
    }, SOON_MS).unref()
  }

  constructor(init: RelayKeeperInit) {
    this.#init = init
  }

  start(): void {
    this.#init.relays.onNotRenewed = (relay, { message: why }) =>
      this.#init.log.warn({ relay, why }, 'a relay has not renewed the place of this node, which asks again')
    this.#init.node.addEventListener('peer:identify', this.#onIdentify)
    this.#timer = setInterval(() => this.look(), LOOK_MS)
    this.#timer.unref()
  }

  async stop(): Promise<void> {
    this.#stopped = true
    clearInterval(this.#timer)
    clearTimeout(this.#soon)
    this.#init.node.removeEventListener('peer:identify', this.#onIdentify)
    await this.#working
  }

  /** Turns the search for a relay on, or off: then the reservation is given back. */
  want(wanted: boolean): void {
    this.#wanted = wanted
    this.look()
  }

  /** The first relay in use and when its reservation ends; undefined without one. */
  view(): { readonly peer: string; readonly expires: number } | undefined {
    const [first] = this.#wanted ? this.#init.relays.held() : []
    return first === undefined ? undefined : { peer: first.connection.remotePeer.toString(), expires: first.expires }
  }

  /** Finds relays if some are missing, or gives them back if they are not wanted. */
  look(): void {
    if (this.#stopped || this.#working !== undefined) return
    this.#working = this.#look()
      .catch((error: unknown) => this.#init.log.debug({ why: errorMessage(toError(error)) }, 'no relay could be found'))
      .finally(() => {
        this.#working = undefined
      })
  }

  async #look(): Promise<void> {
    const { node, own, relays, isTold, log, clock } = this.#init
    if (!this.#wanted) return await relays.closeListeners()
    // each may take seconds to refuse, and a host can have any number of them
    const refusing = new Set<string>()
    for (const connection of await this.#candidates()) {
      const peer = connection.remotePeer.toString()
      const host = hostOrPeer(connection)
      const held = relays.held().map(place => hostOrPeer(place.connection))
      if (this.#stopped) return
      if (!this.#isNeeded(connection)) continue
      // any connection to it may be the one that is used
      const isHeld = node.getConnections(connection.remotePeer).some(any => held.includes(hostOrPeer(any)))
      const isSpare = refusing.has(host) || isHeld || (held.length > 0 && this.#hasRefused(peer))
      if (isSpare && isTold?.(peer) !== true) continue
      try {
        await own.listen(`${withId(connection.remoteAddr, connection.remotePeer)}/p2p-circuit`)
        this.#refused.delete(peer)
        log.info({ relay: peer, addresses: own.relayed().map(String) }, 'others reach this node through a relay')
      } catch (error) {
        refusing.add(host)
        this.#refused.set(peer, clock.now())
        log.debug({ relay: peer, why: errorMessage(toError(error)) }, 'a relay gives no reservation')
      }
    }
  }

  /** One that the owner named always is: workers were given the address there, and strangers could fill all places. */
  #isNeeded({ remotePeer }: Connection): boolean {
    const { relays, isTold } = this.#init
    const peer = remotePeer.toString()
    return relays.reservationEnd(peer) === undefined && (relays.held().length < RELAYS || isTold?.(peer) === true)
  }

  #hasRefused(peer: string): boolean {
    return this.#init.clock.now() - (this.#refused.get(peer) ?? -Infinity) < REFUSED_MS
  }

  /** Connected peers that serve as relays. Those that refused come last, so that a full relay does not block others. */
  async #candidates(): Promise<Connection[]> {
    const { node } = this.#init
    const direct = node
      .getConnections()
      .filter(
        connection => !isRelayed(connection.remoteAddr) && connection.limits === undefined && this.#isNeeded(connection)
      )
    const serving = await Promise.all(direct.map(async connection => await serves(node, connection.remotePeer)))
    const refusedAt = (connection: Connection): number => this.#refused.get(connection.remotePeer.toString()) ?? 0
    return direct.filter((_, index) => serving[index] === true).sort((a, b) => refusedAt(a) - refusedAt(b))
  }
}

async function serves(node: Libp2p, peer: PeerId): Promise<boolean> {
  try {
    return (await node.peerStore.get(peer)).protocols.includes(RELAY_V2_HOP_CODEC)
  } catch {
    // it has gone, or libp2p does not know its protocols yet
    return false
  }
}

function withId(address: Multiaddr, peer: PeerId): string {
  return `${address.toString().replace(/\/p2p\/[^/]+$/, '')}/p2p/${peer.toString()}`
}

/** libp2p's class has these properties, its type does not. */
interface WithReservations {
  readonly reservationStore: { hasReservation: (peer: PeerId) => boolean }
  onStop: StreamHandler
}

/** So long a relay may still count a connection that was closed. */
const CLOSING_MS = 3000

const nothing = (): void => undefined

/** Dials through relays, and knows which listeners are theirs. */
export class RelayTransport {
  onNotRenewed: OnNotRenewed = nothing
  readonly #places = new Set<RelayPlace>()
  /** the connections that strangers have this node keep, or open, by their relay */
  readonly #ofStrangers = new Set<{ readonly relay: string }>()
  readonly #countDial: (address: Multiaddr, options: object) => Promise<void>

  /** @param countDial rejects when there were too many through the host of a relay */
  constructor(countDial: (address: Multiaddr, options: object) => Promise<void>) {
    this.#countDial = countDial
  }

  readonly create = (components: CircuitRelayTransportComponents): Transport => {
    // `RelayKeeper` chooses relays. libp2p would remember for good each key that says it is one
    const transport = circuitRelayTransport({
      maxInboundStopStreams: RELAY_LIMITS.connectionsTo,
      discoveryFilter: { has: () => true, add: nothing, remove: nothing }
    })(components) as Transport & WithReservations
    transport.reservationStore.hasReservation = peer => this.reservationEnd(peer.toString()) !== undefined
    const serve = transport.onStop
    transport.onStop = async (stream, connection) => {
      // libp2p would take any peer that asks as its relay. One that came through another would use up all of that
      if (this.held().some(place => place.connection === connection)) await serve(stream, connection)
      else stream.abort(new Error('this node has asked for no place on this connection'))
    }
    const dial = transport.dial.bind(transport)
    transport.dial = async (address, options) => {
      const [relay = '', peer = ''] = String(address).split('/p2p-circuit')
      // a stranger could pass such a dial on to a peer that is connected, and take the place of that connection
      if (!/\/p2p\/\w+$/.test(relay)) throw new Error('the address does not say who the relay is')
      const { remoteAddr, remotePeer } = await components.connectionManager.openConnection(multiaddr(relay), options)
      if (isRelayed(remoteAddr)) throw new Error('the relay is behind another')
      // libp2p uses any connection to the relay, and would believe what a stranger says of where that is
      const through = multiaddr(`${withId(remoteAddr, remotePeer)}/p2p-circuit${peer}`)
      // libp2p dials a neighbour in the DHT again as soon as it hangs up, and each time costs a handshake
      await this.#countDial(through, options)
      // libp2p takes the oldest connection to the relay: on relayed ones a stranger could build chains without end
      const [oldest] = components.connectionManager.getConnections(remotePeer)
      if (oldest === undefined || isRelayed(oldest.remoteAddr)) throw new Error('the relay is behind another')
      if (isToldDial(options)) return await dial(through, options)
      return await this.#asStranger(remotePeer.toString(), async () => await dial(through, options))
    }
    transport.createListener = () => {
      const place = new RelayPlace(components.connectionManager, (relay, why) => this.onNotRenewed(relay, why))
      this.#places.add(place)
      place.addEventListener('close', () => this.#places.delete(place))
      return place
    }
    return transport
  }

  /** Strangers get half of what a relay gives this node: else it would lose its place there, or its coordinator. */
  async #asStranger(relay: string, dial: () => Promise<Connection>): Promise<Connection> {
    if ([...this.#ofStrangers].filter(other => other.relay === relay).length >= RELAY_LIMITS.connectionsFrom / 2)
      throw new Error('enough strangers are connected through its relay')
    const one = { relay }
    const end = (): void => void this.#ofStrangers.delete(one)
    this.#ofStrangers.add(one)
    try {
      const connection = await dial()
      const onClose = (): void => void setTimeout(end, CLOSING_MS).unref()
      if (connection.status === 'open') connection.addEventListener('close', onClose, { once: true })
      else onClose()
      return connection
    } catch (error) {
      end()
      throw error
    }
  }

  /** The reservations that this node has. */
  held(): readonly NonNullable<RelayPlace['held']>[] {
    return [...this.#places].flatMap(({ held }) => held ?? [])
  }

  /** Stops to listen on relays, which ends the reservations. */
  async closeListeners(): Promise<void> {
    await Promise.all([...this.#places].map(async place => await place.close()))
  }

  /** When the reservation at a relay ends, milliseconds since the epoch; undefined without one. */
  reservationEnd(relay: string): number | undefined {
    return this.held().find(({ connection }) => connection.remotePeer.toString() === relay)?.expires
  }
}
