import { RELAY_V2_HOP_CODEC, RELAY_V2_STOP_CODEC } from '@libp2p/circuit-relay-v2'
import type { Connection, DialTransportOptions, StreamMiddleware, Upgrader } from '@libp2p/interface'
import type { Registrar } from '@libp2p/interface-internal'
import type { Multiaddr } from '@multiformats/multiaddr'
import { BoundedMap } from '../../util/bounded-map.ts'
import { isHandshakeFailure } from '../dial-errors.ts'
import { toError } from '../stream-io.ts'
import { rawConnectionOf } from './socket.ts'

// A node of a private network may use a relay that lacks the network key. The circuits through it are protected end to
// end, and the connection to the relay itself carries nothing else.

const RELAY_PROTOCOLS = new Set([RELAY_V2_HOP_CODEC, RELAY_V2_STOP_CODEC, '/ipfs/id/1.0.0', '/ipfs/ping/1.0.0'])
const MAX_RELAYS = 64
const WITHOUT_KEY = new WeakSet<object>()

/** Whether a socket was dialled without the network key. */
export function skipsNetworkKey(raw: object): boolean {
  return WITHOUT_KEY.has(raw)
}

/** Whether a connection leads out of the private network, to a relay. */
export function isToPublicRelay(connection: Connection): boolean {
  return WITHOUT_KEY.has(rawConnectionOf(connection))
}

/** The relays of a private node, which may or may not belong to its network. */
export class PublicRelays {
  /** by address: whether the last connection went without the key */
  readonly #isPublic = new BoundedMap<string, boolean>(MAX_RELAYS)

  add(relay: Multiaddr): void {
    this.#isPublic.set(hostAndPort(relay), this.#isPublic.get(hostAndPort(relay)) ?? false)
  }

  /** Dials a relay in the way that worked last, then in the other. Other addresses always get the key. */
  async dial<Options extends Pick<DialTransportOptions, 'signal' | 'upgrader'>>(
    address: Multiaddr,
    options: Options,
    dial: (options: Options) => Promise<Connection>
  ): Promise<Connection> {
    const wasPublic = this.#isPublic.get(hostAndPort(address))
    if (wasPublic === undefined) return await dial(options)
    const upgradeOutbound: Upgrader['upgradeOutbound'] = async (raw, how) => {
      WITHOUT_KEY.add(raw)
      return await options.upgrader.upgradeOutbound(raw, how)
    }
    const dialAs = async (isPublic: boolean): Promise<Connection> => {
      const connection = await dial(isPublic ? { ...options, upgrader: { upgradeOutbound } } : options)
      this.#isPublic.set(hostAndPort(address), isPublic)
      return connection
    }
    try {
      return await dialAs(wasPublic)
    } catch (error) {
      if (options.signal.aborted || (!wasPublic && !isHandshakeFailure(error))) throw error
      return await dialAs(!wasPublic).catch(() => Promise.reject(toError(error)))
    }
  }
}

/** Refuses every stream but a relay's own on a connection without the network key, in both directions. */
export function confinePublicRelays(registrar: Pick<Registrar, 'getMiddleware'>): void {
  const guard: StreamMiddleware = (stream, connection, next) => {
    if (isToPublicRelay(connection)) throw new Error('the relay is not part of this private network')
    next(stream, connection)
  }
  const middlewareOf = registrar.getMiddleware.bind(registrar)
  registrar.getMiddleware = protocol => [...(RELAY_PROTOCOLS.has(protocol) ? [] : [guard]), ...middlewareOf(protocol)]
}

function hostAndPort(address: Multiaddr): string {
  return address.toString().replace(/\/p2p\/.*/, '')
}
