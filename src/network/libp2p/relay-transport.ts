import { circuitRelayTransport, type CircuitRelayTransportComponents } from '@libp2p/circuit-relay-v2'
import type { Connection, PeerId, StreamHandler, Transport } from '@libp2p/interface'
import { type Multiaddr, multiaddr } from '@multiformats/multiaddr'
import { LIMITS } from '../../model/limits.ts'
import { isRelayed } from '../addresses.ts'
import { isConfiguredDial } from './dial-queue.ts'
import { type OnNotRenewed, RelayReservationListener } from './relay-reservation.ts'

export function withId(address: Multiaddr, peer: PeerId): string {
  return `${address.toString().replace(/\/p2p\/[^/]+$/, '')}/p2p/${peer.toString()}`
}

/** libp2p internals missing from its public types. */
interface WithReservations {
  readonly reservationStore: { hasReservation: (peer: PeerId) => boolean }
  onStop: StreamHandler
}

/** How long a relay may still count a closed connection. */
const CLOSING_MS = 3000

const noop = (): void => undefined

/** Dials through relays and tracks this node's reservations. */
export class RelayTransport {
  onNotRenewed: OnNotRenewed = noop
  readonly #listeners = new Set<RelayReservationListener>()
  /** open or pending relayed connections to untrusted peers */
  readonly #untrustedCircuits = new Set<{ readonly relay: string }>()
  readonly #countDial: (address: Multiaddr, options: object) => Promise<void>

  /** @param countDial rejects when the dial rate for the relay's host is exceeded */
  constructor(countDial: (address: Multiaddr, options: object) => Promise<void>) {
    this.#countDial = countDial
  }

  readonly create = (components: CircuitRelayTransportComponents): Transport => {
    // `RelayKeeper` chooses relays. libp2p's discovery would remember every self-declared relay forever.
    const transport = circuitRelayTransport({
      maxInboundStopStreams: LIMITS.relayConnectionsTo,
      discoveryFilter: { has: () => true, add: noop, remove: noop }
    })(components) as Transport & WithReservations
    transport.reservationStore.hasReservation = peer => this.reservationExpiry(peer.toString()) !== undefined
    const serve = transport.onStop
    transport.onStop = async (stream, connection) => {
      // libp2p would accept any peer as a relay, and a nested one could exhaust the outer relay's limits.
      if (this.held().some(listener => listener.connection === connection)) await serve(stream, connection)
      else stream.abort(new Error('no relay reservation on this connection'))
    }
    const dial = transport.dial.bind(transport)
    transport.dial = async (address, options) => {
      const [relay = '', peer = ''] = String(address).split('/p2p-circuit')
      // Without an id, an attacker could forward the dial to a connected peer and replace that connection.
      if (!/\/p2p\/\w+$/.test(relay)) throw new Error('the address has no relay peer id')
      const { remoteAddr, remotePeer } = await components.connectionManager.openConnection(multiaddr(relay), options)
      if (isRelayed(remoteAddr)) throw new Error('the relay is behind another')
      // libp2p reuses any connection to the relay but would record the untrusted address, so use the real one.
      const through = multiaddr(`${withId(remoteAddr, remotePeer)}/p2p-circuit${peer}`)
      // libp2p redials a DHT neighbour as soon as it disconnects, at the cost of a handshake each time.
      await this.#countDial(through, options)
      // libp2p uses the oldest connection to the relay. If that is relayed, an attacker could nest without limit.
      const [oldest] = components.connectionManager.getConnections(remotePeer)
      if (oldest === undefined || isRelayed(oldest.remoteAddr)) throw new Error('the relay is behind another')
      if (isConfiguredDial(options)) return await dial(through, options)
      return await this.#dialUntrusted(remotePeer.toString(), async () => await dial(through, options))
    }
    transport.createListener = () => {
      const listener = new RelayReservationListener(components.connectionManager, (relay, why) =>
        this.onNotRenewed(relay, why)
      )
      this.#listeners.add(listener)
      listener.addEventListener('close', () => this.#listeners.delete(listener))
      return listener
    }
    return transport
  }

  /** Limits untrusted peers to half our quota at a relay, saving the rest for the reservation and coordinator. */
  async #dialUntrusted(relay: string, dial: () => Promise<Connection>): Promise<Connection> {
    if ([...this.#untrustedCircuits].filter(other => other.relay === relay).length >= LIMITS.relayConnectionsFrom / 2)
      throw new Error('too many untrusted connections through this relay')
    const circuit = { relay }
    const end = (): void => void this.#untrustedCircuits.delete(circuit)
    this.#untrustedCircuits.add(circuit)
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

  /** Active reservations. */
  held(): readonly NonNullable<RelayReservationListener['held']>[] {
    return [...this.#listeners].flatMap(({ held }) => held ?? [])
  }

  /** Stops listening on relays, dropping the reservations. */
  async closeListeners(): Promise<void> {
    await Promise.all([...this.#listeners].map(async listener => await listener.close()))
  }

  /** Expiry of the reservation at a relay in epoch milliseconds, if there is one. */
  reservationExpiry(relay: string): number | undefined {
    return this.held().find(({ connection }) => connection.remotePeer.toString() === relay)?.expires
  }
}
