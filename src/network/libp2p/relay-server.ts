import {
  circuitRelayServer,
  type CircuitRelayServerComponents,
  type CircuitRelayService,
  RELAY_V2_HOP_CODEC
} from '@libp2p/circuit-relay-v2'
import type { Connection, PeerId, Stream, StreamHandler, StreamMessageEvent } from '@libp2p/interface'
import type { Multiaddr } from '@multiformats/multiaddr'
import { expectManyListeners } from '#timers'
import { Limiter } from '../../util/limits/limiter.ts'
import { LIMITS } from '../../model/limits.ts'
import { ByteQueue } from '../../util/byte-queue.ts'
import { Watchdog } from '../../util/deadline.ts'
import { publicNetwork } from '../addresses.ts'
import { HostRates, type Share } from '../limits/host-rates.ts'
import { isCanonicalPeerId } from './decoder-limits.ts'
import { markRelayCircuit } from './negotiation-limits.ts'
import { applyFlowControl, toError } from '../stream-io.ts'

const makeRelayServer = circuitRelayServer({
  maxInboundHopStreams: LIMITS.relayConnectionsFrom,
  maxOutboundStopStreams: LIMITS.relayConnectionsTo,
  reservations: {
    maxReservations: LIMITS.relayReservations,
    reservationTtl: LIMITS.relayReservationMs,
    defaultDurationLimit: LIMITS.relayConnectionMs,
    defaultDataLimit: BigInt(LIMITS.relayConnectionBytes)
  }
})

/** libp2p internals missing from its public types. */
interface RelayServer {
  readonly reservationStore: {
    reserve: (peer: PeerId, address: Multiaddr) => { readonly status: string }
    get: (peer: PeerId) => unknown
    removeReservation: (peer: PeerId) => void
  }
  onHop: StreamHandler
  readonly stopHop: (to: { readonly connection: Connection }, options: unknown) => Promise<Stream | undefined>
}

/**
 * A circuit relay server with per-host limits and backpressure.
 * @param onRequest called when a peer asks for a reservation or a circuit
 */
export function relayServer(
  components: CircuitRelayServerComponents,
  onRequest?: (connection: Connection) => void
): CircuitRelayService {
  const server = makeRelayServer(components) as CircuitRelayService & RelayServer
  // The unbound prototype method, so that it can be called with another `this`.
  const { onHop } = Object.getPrototypeOf(server) as RelayServer
  timeReservations(server)
  const reserve = server.reservationStore.reserve.bind(server.reservationStore)
  server.reservationStore.reserve = (peer, address) => {
    const host = publicNetwork(address)
    const others = [...server.reservations].flatMap(([other, { addr }]) =>
      other.equals(peer) ? [] : { host: publicNetwork(addr), one: other }
    )
    if (host !== undefined && others.filter(other => other.host === host).length >= LIMITS.relayReservationsPerSubnet)
      return { status: 'RESERVATION_REFUSED' }
    // Evict when full, or eight hosts could monopolize the relay.
    const last = others.length >= LIMITS.relayReservations ? pickEviction(host, others) : undefined
    if (last !== undefined) {
      server.reservationStore.removeReservation(last)
      // Disconnecting is how the peer learns of the eviction.
      for (const connection of components.connectionManager.getConnections(last))
        connection.abort(new Error('the relay is full and this host holds the most reservations'))
    }
    const response = reserve(peer, address)
    // libp2p would keep the first connection's address.
    Object.assign(server.reservations.get(peer) ?? {}, { addr: address })
    return response
  }
  const get = server.reservationStore.get.bind(server.reservationStore)
  server.reservationStore.get = peer => (isCanonicalPeerId(peer) ? get(peer) : undefined)
  const [requestRates, pieces] = [new HostRates(LIMITS.relayRequestRate), new HostRates(LIMITS.relayPieceRate)]
  const memory = new Limiter<Stream>()
  const setBuffered = (subnet: string, reader: Stream, bytes: number): void => {
    memory.hold(reader, subnet, bytes)
    if (bytes === 0) return
    for (const slowest of memory.evict(LIMITS.relayMemoryBytes, 'oldest'))
      slowest.abort(new Error('the peer reads too slowly, and others need the memory of this relay'))
  }
  /** the subnet that requested each stop stream */
  const requestedBy = new WeakMap<Stream, string>()
  // libp2p picks the oldest connection to a peer, which may be dead or proxied by an attacker.
  const reservedOn = (oldest: Connection): Connection =>
    components.connectionManager
      .getConnections(oldest.remotePeer)
      .find(({ remoteAddr }) => remoteAddr === server.reservations.get(oldest.remotePeer)?.addr) ?? oldest
  server.onHop = async (stream, connection) => {
    const host = publicNetwork(connection.remoteAddr)
    const now = performance.now()
    if (host !== undefined && !requestRates.of(host, now).tryTake(now))
      return stream.abort(new Error('per-host relay request rate exceeded'))
    onRequest?.(connection)
    // libp2p can miss a stream's close and then retains both connections for hours, unless this aborts.
    const circuitClosed = new AbortController()
    const stopHop: RelayServer['stopHop'] = async (to, options) => {
      if (host !== undefined && hopsOf(components, host) > LIMITS.relayConnectionsPerSubnet) return undefined
      const onward = reservedOn(to.connection)
      const subnet = host ?? connection.remotePeer.toString()
      const taken = onward.streams.flatMap(one => (requestedBy.has(one) ? { host: requestedBy.get(one), one } : []))
      // Evict when full, or one host could lock even the owner's machines out of a node.
      if (taken.length >= LIMITS.relayConnectionsTo)
        pickEviction(subnet, taken)?.abort(new Error('other hosts have fewer connections to this node'))
      const other = await server.stopHop({ ...to, connection: onward }, options)
      if (other === undefined) return undefined
      requestedBy.set(other, subnet)
      deduplicateReaders(stream)
      coalesceFragments(stream, pieces.shareAt(connection.remoteAddr))
      coalesceFragments(other, pieces.shareAt(onward.remoteAddr))
      applyBackpressure(stream, other, bytes => setBuffered(subnet, other, bytes))
      applyBackpressure(other, stream, bytes => setBuffered(subnet, stream, bytes))
      for (const end of [stream, other])
        end.addEventListener('close', () => {
          if (stream.status !== 'open' && other.status !== 'open') circuitClosed.abort()
        })
      return other
    }
    const own = { stopHop: { value: stopHop }, shutdownController: { value: circuitClosed } }
    await onHop.call(Object.create(server, own), stream, connection)
  }
  return server
}

/** Picks the newest slot of the host that holds the most; undefined if evicting it would be no fairer. */
function pickEviction<T>(
  requester: string | undefined,
  slots: readonly { readonly host: string | undefined; readonly one: T }[]
): T | undefined {
  const taken = new Limiter<T>()
  for (const { host, one } of slots) taken.hold(one, host)
  const candidates = taken.evictionCandidates()
  const largest = candidates.filter(({ scope }) => scope === candidates[0]?.scope)
  return largest.length > taken.used(requester) + 1 ? largest.at(-1)?.holder : undefined
}

/**
 * Gives each reservation a timer that is cleared with it. libp2p's timer retains the requesting connection and its
 * buffers for 30 minutes, even after both are gone.
 */
function timeReservations({ reservations, reservationStore: store }: CircuitRelayService & RelayServer): void {
  const [reserve, remove] = [store.reserve.bind(store), store.removeReservation.bind(store)]
  store.reserve = (peer, address) => {
    const isNew = !reservations.has(peer)
    const response = reserve(peer, address)
    const reservation = reservations.get(peer)
    if (isNew && reservation !== undefined) {
      reservation.signal.clear()
      const { signal, progress, close } = new Watchdog(
        LIMITS.relayReservationMs,
        () => new Error('the reservation expired')
      )
      signal.addEventListener('abort', () => remove(peer))
      expectManyListeners(signal)
      reservation.signal = Object.assign(signal, { reset: progress, clear: close })
    }
    return response
  }
  store.removeReservation = peer => {
    reservations.get(peer)?.signal.clear()
    remove(peer)
  }
}

/** Counts a host's inbound hop streams: pending requests and active circuits. */
function hopsOf({ connectionManager }: CircuitRelayServerComponents, host: string): number {
  return connectionManager
    .getConnections()
    .flatMap(({ remoteAddr, streams }) => (publicNetwork(remoteAddr) === host ? streams : []))
    .filter(({ protocol, direction }) => protocol === RELAY_V2_HOP_CODEC && direction === 'inbound').length
}

/**
 * libp2p attaches the same reader twice to the source stream and consumes only the first. The second would buffer all
 * relayed data until the connection closes.
 */
function deduplicateReaders(stream: Stream): void {
  const listen = stream.addEventListener.bind(stream)
  const readers = new Set<string>()
  stream.addEventListener = (...args: Parameters<typeof listen>) => {
    const [type, listener] = args
    if (type === 'message' && typeof listener === 'function') {
      // They are distinct closures, so compare their source.
      if (readers.has(listener.toString())) return
      readers.add(listener.toString())
    }
    listen(...args)
  }
}

/** Heap overhead per queued buffer; a peer can send single bytes. */
const PIECE_BYTES = 512

function memoryOf(data: StreamMessageEvent['data']): number {
  return data.byteLength + PIECE_BYTES * (data instanceof Uint8Array ? 1 : [...data].length)
}

/**
 * Pauses one side of a circuit while the other does not read; libp2p would buffer without limit.
 * @param onMemory reports the buffered bytes
 */
function applyBackpressure(from: Stream, to: Stream, onMemory: (bytes: number) => void): void {
  let waiting = 0
  const report = (): void => {
    if (to.status !== 'open') onMemory(0)
    else onMemory(waiting > LIMITS.relayUnreadBytes ? LIMITS.relayPausedBytes : Math.max(0, waiting))
  }
  to.addEventListener('close', ({ error }) => {
    onMemory(0)
    // Its data can no longer be delivered.
    if (error !== undefined) from.abort(error)
  })
  const adjust = (): void => {
    applyFlowControl(
      from,
      () => waiting > LIMITS.relayUnreadBytes,
      error => from.abort(error)
    )
  }
  const count = ({ data }: StreamMessageEvent): void => {
    waiting += memoryOf(data)
    if (waiting > LIMITS.relayUnreadBytes) adjust()
    report()
  }
  // The stream flushes buffered data to its first listener, so ours must be added second.
  const listen = from.addEventListener.bind(from)
  from.addEventListener = (...args: Parameters<typeof listen>) => {
    listen(...args)
    if (args[0] !== 'message') return
    from.addEventListener = listen
    listen('message', count)
    markRelayCircuit(from, to)
  }
  const send = to.send.bind(to)
  to.send = data => {
    waiting -= memoryOf(data)
    if (from.readStatus === 'paused') adjust()
    report()
    // Send one contiguous buffer: libp2p walks all queued buffers on every drain.
    return send(data.subarray())
  }
}

/** libp2p internals missing from its public types. */
interface Receiver {
  onData: (data: StreamMessageEvent['data']) => void
  onRemoteCloseWrite: () => void
}

/** This much data is forwarded without further coalescing. */
const LONG_PIECE_BYTES = 16 * 1024

/**
 * Coalesces data that arrives together or while the sender is rate-limited. Forwarding a fragment costs far more than
 * the sender is charged, and the receiver charges it to this relay, and thus to all its users.
 */
function coalesceFragments(stream: Stream, share: Share): void {
  const receiver = stream as Stream & Receiver
  const [take, end] = [receiver.onData.bind(receiver), receiver.onRemoteCloseWrite.bind(receiver)]
  const pieces = new ByteQueue()
  const pass = (): void => {
    try {
      // Copy, since a slice would pin its whole packet.
      if (pieces.length > 0) take(new Uint8Array(pieces.takeAll()))
    } catch (error) {
      // The sender exceeded its CPU share, and nothing else catches errors in a timer.
      stream.abort(toError(error))
    }
  }
  let isDue = false
  const onTurn = (): void => {
    isDue = false
    pass()
  }
  receiver.onData = data => {
    pieces.append(data)
    if (pieces.length >= LONG_PIECE_BYTES) return queueMicrotask(pass)
    if (isDue) return
    isDue = true
    const waitMs = share.take(1, performance.now())
    if (waitMs === 0) queueMicrotask(onTurn)
    else setTimeout(onTurn, waitMs).unref()
  }
  if (stream.status === 'open') stream.addEventListener('close', share.end, { once: true })
  else share.end()
  receiver.onRemoteCloseWrite = () => {
    pass()
    end()
  }
}
