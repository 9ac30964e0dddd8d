import { circuitRelayTransport, type CircuitRelayTransportComponents } from '@libp2p/circuit-relay-v2'
import type { Connection, PeerId, StreamHandler, Transport } from '@libp2p/interface'
import { type Multiaddr, multiaddr } from '@multiformats/multiaddr'
import { LIMITS } from '../../model/limits.ts'
import { isRelayed } from '../addresses.ts'
import { isToldDial } from './dial-queue.ts'
import { type OnNotRenewed, RelayPlace } from './relay-place.ts'

export function withId(address: Multiaddr, peer: PeerId): string {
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
      maxInboundStopStreams: LIMITS.relayConnectionsTo,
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
    if ([...this.#ofStrangers].filter(other => other.relay === relay).length >= LIMITS.relayConnectionsFrom / 2)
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
