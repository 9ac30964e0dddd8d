import { circuitRelayTransport, type CircuitRelayTransportComponents } from '@libp2p/circuit-relay-v2'
import type { Connection, MultiaddrConnection, PeerId, Stream, StreamHandler } from '@libp2p/interface'
import type { Transport, Upgrader } from '@libp2p/interface'
import type { Registrar } from '@libp2p/interface-internal'
import { type Multiaddr, multiaddr } from '@multiformats/multiaddr'
import { LIMITS } from '../../model/limits.ts'
import { isRelayed } from '../addresses.ts'
import { Link } from '../circuits/link.ts'
import { RESUME_PROTOCOL, CircuitResumption } from '../circuits/resumption.ts'
import { isConfiguredDial } from './dial-queue.ts'
import { markRelayCircuit } from './negotiation-limits.ts'
import { type OnNotRenewed, RelayReservationListener } from './relay-reservation.ts'

export function withId(address: Multiaddr, peer: PeerId): string {
  return `${address.toString().replace(/\/p2p\/[^/]+$/, '')}/p2p/${peer.toString()}`
}

/** libp2p internals missing from its public types. */
interface WithReservations {
  readonly reservationStore: { hasReservation: (peer: PeerId) => boolean }
  onStop: StreamHandler
}

/** A dial option that takes the bare circuit. libp2p expects a connection in return. */
interface TakesCircuit {
  readonly takeCircuit?: (circuit: MultiaddrConnection) => Connection
}

/** How long a relay may still count a closed connection. */
const CLOSING_MS = 3000

const noop = (): void => undefined

/** Dials through relays and tracks this node's reservations. */
export class RelayTransport {
  onNotRenewed: OnNotRenewed = noop
  readonly resumption = new CircuitResumption()
  #registrar: Registrar | undefined
  readonly #listeners = new Set<RelayReservationListener>()
  /** open or pending relayed connections to untrusted peers */
  readonly #untrustedCircuits = new Set<{ readonly relay: string }>()
  readonly #countDial: (address: Multiaddr, options: object) => Promise<void>

  readonly #onRelay: (relay: Multiaddr) => void

  /**
   * @param countDial rejects when the dial rate for the relay's host is exceeded
   * @param onRelay called before a relay is dialled
   */
  constructor(countDial: (address: Multiaddr, options: object) => Promise<void>, onRelay: (relay: Multiaddr) => void) {
    this.#countDial = countDial
    this.#onRelay = onRelay
  }

  async start(): Promise<void> {
    const options = { maxInboundStreams: 1, maxOutboundStreams: 1, runOnLimitedConnection: true }
    await this.#registrar?.handle(RESUME_PROTOCOL, this.resumption.serve, options)
  }

  beforeStop(): void {
    this.resumption.stop()
  }

  async stop(): Promise<void> {
    await this.#registrar?.unhandle(RESUME_PROTOCOL)
  }

  readonly create = (components: CircuitRelayTransportComponents): Transport => {
    this.#registrar = components.registrar
    const upgrader = this.#upgraderOfLinks(components)
    // `RelayKeeper` chooses relays. libp2p's discovery would remember every self-declared relay forever.
    const transport = circuitRelayTransport({
      maxInboundStopStreams: LIMITS.relayConnectionsTo,
      discoveryFilter: { has: () => true, add: noop, remove: noop }
    })(Object.create(components, { upgrader: { value: upgrader } }) as typeof components) as Transport &
      WithReservations
    transport.reservationStore.hasReservation = peer => this.reservationExpiry(peer.toString()) !== undefined
    const serve = transport.onStop
    transport.onStop = async (stream, connection) => {
      // libp2p would accept any peer as a relay, and a nested one could exhaust the outer relay's limits.
      if (this.held().some(listener => listener.connection === connection)) await serve(stream, connection)
      else stream.abort(new Error('no relay reservation on this connection'))
    }
    const dial = transport.dial.bind(transport)
    const dialCircuit = async (address: Multiaddr, options: Parameters<typeof dial>[1] & TakesCircuit) => {
      const [relay = '', peer = ''] = String(address).split('/p2p-circuit')
      // Without an id, an attacker could forward the dial to a connected peer and replace that connection.
      if (!/\/p2p\/\w+$/.test(relay)) throw new Error('the address has no relay peer id')
      this.#onRelay(multiaddr(relay))
      const { remoteAddr, remotePeer } = await components.connectionManager.openConnection(multiaddr(relay), options)
      if (isRelayed(remoteAddr)) throw new Error('the relay is behind another')
      // libp2p reuses any connection to the relay but would record the untrusted address, so use the real one.
      const through = multiaddr(`${withId(remoteAddr, remotePeer)}/p2p-circuit${peer}`)
      // libp2p redials a DHT neighbour as soon as it disconnects, at the cost of a handshake each time.
      await this.#countDial(through, options)
      // libp2p uses the oldest connection to the relay. If that is relayed, an attacker could nest without limit.
      const [oldest] = components.connectionManager.getConnections(remotePeer)
      if (oldest === undefined || isRelayed(oldest.remoteAddr)) throw new Error('the relay is behind another')
      if (isConfiguredDial(options) || options.takeCircuit !== undefined) return await dial(through, options)
      return await this.#dialUntrusted(remotePeer.toString(), async () => await dial(through, options))
    }
    transport.dial = async (address, options) => {
      const connection = await dialCircuit(address, options)
      this.resumption.offer(connection, async signal => {
        const circuit = Promise.withResolvers<MultiaddrConnection>()
        const takeCircuit = (opened: MultiaddrConnection): Connection => {
          circuit.resolve(opened)
          return connection
        }
        await dialCircuit(connection.remoteAddr, { ...options, signal, takeCircuit })
        return await circuit.promise
      })
      return connection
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

  /** Puts a `Link` between each circuit and its connection. */
  #upgraderOfLinks(components: { readonly upgrader: Upgrader }): Partial<Upgrader> {
    // `stream` is a libp2p internal.
    const mark = (circuit: MultiaddrConnection): void =>
      markRelayCircuit((circuit as MultiaddrConnection & { readonly stream: Stream }).stream)
    return {
      createInboundAbortSignal: signal => components.upgrader.createInboundAbortSignal(signal),
      upgradeOutbound: async (circuit, options) => {
        mark(circuit)
        const { takeCircuit } = options as TakesCircuit
        return takeCircuit?.(circuit) ?? (await components.upgrader.upgradeOutbound(new Link(circuit), options))
      },
      upgradeInbound: async (circuit, options) => {
        mark(circuit)
        const link = await this.resumption.receive(circuit, options.signal)
        if (link !== undefined) await components.upgrader.upgradeInbound(link, options)
      }
    }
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
