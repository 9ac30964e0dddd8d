import { createHmac, timingSafeEqual } from 'node:crypto'
import type { Server, Socket } from 'node:net'
import { publicKeyFromRaw } from '@libp2p/crypto/keys'
import type { Connection, DialTransportOptions, PrivateKey, Upgrader } from '@libp2p/interface'
import { peerIdFromPublicKey, peerIdFromString } from '@libp2p/peer-id'
import { ed25519, x25519 } from '@noble/curves/ed25519.js'
import { Limiter } from '../../util/limits/limiter.ts'
import { TokenBucket } from '../../util/limits/rate.ts'
import { BoundedMap } from '../../util/bounded-map.ts'
import { hasSpareFiles, ownOpenFileLimit } from '../../util/open-files.ts'
import { hostNetwork, plainIp, widenIpv6Prefix } from '../addresses.ts'
import { isHandshakeFailure } from '../dial-errors.ts'
import { toError } from '../stream-io.ts'
import { type PeerListener, type WebHandler, webProtocolOf } from '../web/web-handler.ts'

// Connections are rate-limited per host before the expensive handshake identifies the peer, so an attacker behind the
// same NAT or proxy can lock out the owner's machines. A rejected node redials with an admission ticket, which takes
// microseconds to verify.

const MAGIC = Buffer.from('nsticket')
/** Ticket layout: magic, the dialler's public key, its timestamp, and an HMAC under the shared secret. */
const OFFSET = { key: MAGIC.length, time: MAGIC.length + 32, code: MAGIC.length + 38, end: MAGIC.length + 70 } as const
const TICKET_RATE = { perSecond: 1, burst: 4 } as const
const REMEMBERED_PEERS = 1024
/** Limits for connections that have sent nothing yet. The subnet with the most loses its oldest. */
const WAITING = { max: Math.min(128, ownOpenFileLimit() / 16), ms: 1000, sharedMs: 3000 } as const

interface PeerState {
  readonly secret: Uint8Array
  readonly rate: TokenBucket
  /** timestamp of the last accepted ticket, by the peer's clock */
  lastMs: number
}

/** Creates this node's admission tickets and verifies those of allowlisted peers. */
export class AdmissionTickets {
  readonly #key: PrivateKey
  readonly #isAllowlisted: (peer: string) => boolean
  readonly #peers = new BoundedMap<string, PeerState>(REMEMBERED_PEERS)

  constructor(key: PrivateKey, isAllowlisted: (peer: string) => boolean = () => false) {
    this.#key = key
    this.#isAllowlisted = isAllowlisted
  }

  /** Undefined if the peer id has no valid Ed25519 key. */
  make(peer: string, nowMs = Date.now()): Uint8Array | undefined {
    const state = this.#stateOf(peer)
    if (state === undefined) return undefined
    const text = Buffer.concat([MAGIC, this.#key.publicKey.raw], OFFSET.code)
    text.writeUIntBE(nowMs, OFFSET.time, OFFSET.code - OFFSET.time)
    return Buffer.concat([text, macOf(state, text)])
  }

  /** Accepts each ticket once, to prevent replay. */
  take(ticket: Buffer): boolean {
    if (ticket.length !== OFFSET.end || !MAGIC.equals(ticket.subarray(0, OFFSET.key))) return false
    const peer = peerIdFromPublicKey(publicKeyFromRaw(ticket.subarray(OFFSET.key, OFFSET.time))).toString()
    const state = this.#isAllowlisted(peer) ? this.#stateOf(peer) : undefined
    const atMs = ticket.readUIntBE(OFFSET.time, OFFSET.code - OFFSET.time)
    if (state === undefined || atMs <= state.lastMs) return false
    if (!timingSafeEqual(macOf(state, ticket.subarray(0, OFFSET.code)), ticket.subarray(OFFSET.code))) return false
    state.lastMs = atMs
    return state.rate.tryTake(performance.now())
  }

  #stateOf(peer: string): PeerState | undefined {
    const known = this.#peers.get(peer)
    if (known !== undefined) return known
    const secret = sharedSecret(this.#key, peer)
    if (secret === undefined) return undefined
    const state = {
      secret,
      rate: new TokenBucket(TICKET_RATE.perSecond, TICKET_RATE.burst, performance.now()),
      lastMs: 0
    }
    this.#peers.set(peer, state)
    return state
  }
}

function sharedSecret(own: PrivateKey, peer: string): Uint8Array | undefined {
  try {
    const other = ed25519.utils.toMontgomery(peerIdFromString(peer).publicKey?.raw ?? new Uint8Array())
    return x25519.getSharedSecret(ed25519.utils.toMontgomerySecret(own.raw.subarray(0, 32)), other)
  } catch {
    // Not a valid Ed25519 key.
    return undefined
  }
}

function macOf({ secret }: PeerState, text: Uint8Array): Buffer {
  return createHmac('sha256', secret).update(text).digest()
}

/** Dials, and retries with a ticket if the handshake is cut off. Throws the first dial's error. */
export async function dialWithTicket<Options extends Pick<DialTransportOptions, 'signal' | 'upgrader'>>(
  dial: (options: Options) => Promise<Connection>,
  options: Options,
  makeTicket: () => Uint8Array | undefined
): Promise<Connection> {
  try {
    return await dial(options)
  } catch (error) {
    const ticket = isHandshakeFailure(error) && !options.signal.aborted ? makeTicket() : undefined
    if (ticket === undefined) throw error
    const upgradeOutbound: Upgrader['upgradeOutbound'] = async (connection, how) => {
      connection.send(ticket)
      return await options.upgrader.upgradeOutbound(connection, how)
    }
    // This fails if the node has capacity again and expects no ticket; the next plain dial then succeeds.
    return await dial({ ...options, upgrader: { upgradeOutbound } }).catch(() => Promise.reject(toError(error)))
  }
}

/**
 * Rejects sockets before libp2p sees them: it needs almost 1 ms each, and a host can open thousands per second.
 * While the port also serves browsers, every socket waits for its first bytes, which show what it speaks.
 */
export function guardListener(
  server: Server,
  admits: (host: string) => boolean,
  tickets: AdmissionTickets,
  web?: WebHandler
): void {
  const [accept] = server.listeners('connection') as [(socket: Socket) => void]
  const peers: PeerListener = { admits, accept: socket => (server.listening ? accept(socket) : void socket.destroy()) }
  const waiting = new Map<Socket, NodeJS.Timeout>()
  const shares = new Limiter<Socket>()
  const endWait = (socket: Socket): void => {
    clearTimeout(waiting.get(socket))
    waiting.delete(socket)
    shares.release(socket)
  }
  const refuse = (socket: Socket): void => {
    endWait(socket)
    // A reset leaves no kernel state, but fails on a closing socket.
    if (socket.writable) socket.resetAndDestroy()
    else socket.destroy()
  }
  server.removeAllListeners('connection').on('connection', socket => {
    // Undefined if already disconnected.
    const ip = socket.remoteAddress
    if (ip === undefined) return void socket.destroy()
    const host = hostNetwork(plainIp(ip))
    const isShared = web?.isOpen() === true
    if (!isShared && admits(host)) return accept(socket)
    for (const evicted of shares.evict(WAITING.max - 1, 'oldest')) refuse(evicted)
    shares.hold(socket, widenIpv6Prefix(host))
    waiting.set(socket, setTimeout(refuse, isShared ? WAITING.sharedMs : WAITING.ms, socket))
    socket.on('error', () => endWait(socket))
    socket.once('data', (first: Buffer) => {
      if (!server.listening) return refuse(socket)
      endWait(socket)
      const protocol = webProtocolOf(first)
      if (isShared && protocol !== undefined) {
        socket.pause().unshift(first)
        if (!hasSpareFiles() || !web.accept(socket, protocol, peers)) refuse(socket)
        return
      }
      const hasTicket = tickets.take(first.subarray(0, OFFSET.end))
      if (!hasTicket && !(isShared && admits(host))) return refuse(socket)
      accept(socket)
      socket.unshift(hasTicket ? first.subarray(OFFSET.end) : first)
    })
  })
}
