import type { Server, Socket } from 'node:net'
import { Limiter } from '../util/limits/limiter.ts'
import { LIMITS } from '../model/limits.ts'
import { closeByReset } from '../util/http/close-by-reset.ts'
import { ownOpenFileLimit } from '../util/open-files.ts'

/**
 * Keeps file descriptors free for the database, which stalls without them. A node may run three servers, and each
 * connection may hold a file open.
 */
const MAX_CONNECTIONS = Math.min(LIMITS.apiConnections, Math.floor(ownOpenFileLimit() / 8))
const MAX_PER_USER = MAX_CONNECTIONS * LIMITS.apiUserShare
/** Leaves headroom for new connections, which all start unauthenticated. */
const MAX_AUTHENTICATED = MAX_CONNECTIONS * LIMITS.apiAuthenticatedShare

type AddressTuple = Pick<Socket, 'remoteAddress' | 'remotePort' | 'localAddress' | 'localPort'>

/** Keys a connection by its address 4-tuple, which a TCP socket and its TLS socket share. */
export const connectionKey = ({ remoteAddress, remotePort, localAddress, localPort }: AddressTuple): string =>
  [remoteAddress, remotePort, localAddress, localPort].join()

const LIMITS_OF = new WeakMap<Server, ConnectionLimit>()

/** Exempts a connection from eviction once it has become a WebSocket, which other limits cover. */
export function releaseConnection(server: Server, ends: AddressTuple): void {
  LIMITS_OF.get(server)?.release(ends)
}

/**
 * Caps a server's connections. At the cap, the oldest unauthenticated connection is closed, so an anonymous flood
 * cannot lock out users. One user gets at most half of the connections. When users exceed their combined share, the
 * one with the most loses a connection.
 */
export class ConnectionLimit {
  readonly #open = new Map<string, Socket>()
  readonly #anonymous = new Set<Socket>()
  readonly #users = new Limiter<Socket>()
  readonly #counted = new Set<Socket>()
  #max = MAX_CONNECTIONS

  constructor(server: Server) {
    server.on('connection', socket => this.#add(socket))
    LIMITS_OF.set(server, this)
  }

  release(ends: AddressTuple): void {
    const socket = this.#open.get(connectionKey(ends))
    if (socket === undefined) return
    this.#counted.delete(socket)
    this.#anonymous.delete(socket)
  }

  /**
   * Attributes a connection to the sender of its current request. A proxy reuses connections across clients, so
   * anonymous requests could otherwise occupy users' slots.
   * @param who user id; undefined until the request is authenticated
   */
  attribute(ends: AddressTuple, who: string | undefined): void {
    const socket = this.#open.get(connectionKey(ends))
    if (socket === undefined || socket.destroyed) return
    if (who === undefined) {
      this.#users.release(socket)
      this.#anonymous.add(socket)
      return
    }
    this.#anonymous.delete(socket)
    this.#users.hold(socket, who)
    // A user with over half of the connections is the largest, and so the one who loses a connection.
    const maxTotal = this.#users.used(who) > MAX_PER_USER ? this.#users.total - 1 : MAX_AUTHENTICATED
    for (const evicted of this.#users.evict(maxTotal, 'oldest')) evicted.destroy()
  }

  /** Called at shutdown. The HTTP server does not track sockets before their TLS handshake and would wait for them. */
  closeAnonymous(): void {
    this.#max = 0
    for (const socket of this.#anonymous) socket.destroy()
  }

  #add(socket: Socket): void {
    const name = connectionKey(socket)
    this.#anonymous.add(socket)
    this.#open.set(name, socket)
    // No reset during shutdown, so that the last responses arrive.
    closeByReset(socket, () => this.#max > 0)
    socket.once('close', () => {
      this.#counted.delete(socket)
      this.#anonymous.delete(socket)
      this.#users.release(socket)
      if (this.#open.get(name) === socket) this.#open.delete(name)
    })
    if (this.#counted.add(socket).size > this.#max) closeOldest(this.#anonymous)
  }
}

function closeOldest(sockets: Set<Socket>): void {
  const [oldest] = sockets
  if (oldest === undefined) return
  // Hundreds of requests can arrive before its close event.
  sockets.delete(oldest)
  oldest.destroy()
}
