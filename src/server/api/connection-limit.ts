import type { Server, Socket } from 'node:net'
import { Limiter } from '../../limits/limiter.ts'
import { LIMITS } from '../../model/limits.ts'
import { closeByReset } from '../../util/http/close-by-reset.ts'
import { mostOwnFiles } from '../../util/open-files.ts'

/**
 * Keeps file descriptors free for the database, which stalls without them. A node may run three servers, and each
 * connection may hold a file open.
 */
const MOST = Math.min(LIMITS.apiConnections, Math.floor(mostOwnFiles() / 8))
const MOST_OF_ONE = MOST * LIMITS.apiUserShare
/** Leaves headroom for new connections, which all start unauthenticated. */
const MOST_OF_USERS = MOST * LIMITS.apiAuthenticatedShare

type Ends = Pick<Socket, 'remoteAddress' | 'remotePort' | 'localAddress' | 'localPort'>

/** Keys a connection by its address 4-tuple, which a TCP socket and its TLS socket share. */
const nameOf = ({ remoteAddress, remotePort, localAddress, localPort }: Ends): string =>
  [remoteAddress, remotePort, localAddress, localPort].join()

/**
 * Caps a server's connections. At the cap, the oldest unauthenticated connection is closed, so an anonymous flood
 * cannot lock out users. One user gets at most half of the connections. When users exceed their combined share, the
 * one with the most loses a connection.
 */
export class ConnectionLimit {
  readonly #open = new Map<string, Socket>()
  readonly #strangers = new Set<Socket>()
  readonly #users = new Limiter<Socket>()
  #count = 0
  #most = MOST

  constructor(server: Server) {
    server.on('connection', socket => this.#add(socket))
  }

  /**
   * Attributes a connection to the sender of its current request. A proxy reuses connections across clients, so
   * anonymous requests could otherwise occupy users' slots.
   * @param who user id; undefined until the request is authenticated
   */
  know(ends: Ends, who: string | undefined): void {
    const socket = this.#open.get(nameOf(ends))
    if (socket === undefined || socket.destroyed) return
    if (who === undefined) {
      this.#users.release(socket)
      this.#strangers.add(socket)
      return
    }
    this.#strangers.delete(socket)
    this.#users.hold(socket, who)
    // A user with over half of the connections is the largest, and so the one who loses a connection.
    const maxTotal = this.#users.used(who) > MOST_OF_ONE ? this.#users.total - 1 : MOST_OF_USERS
    for (const evicted of this.#users.evict(maxTotal, 'oldest')) evicted.destroy()
  }

  /** Called at shutdown. The HTTP server does not track sockets before their TLS handshake and would wait for them. */
  endStrangers(): void {
    this.#most = 0
    for (const socket of this.#strangers) socket.destroy()
  }

  #add(socket: Socket): void {
    const name = nameOf(socket)
    this.#strangers.add(socket)
    this.#open.set(name, socket)
    // No reset during shutdown, so that the last responses arrive.
    closeByReset(socket, () => this.#most > 0)
    socket.once('close', () => {
      this.#count--
      this.#strangers.delete(socket)
      this.#users.release(socket)
      if (this.#open.get(name) === socket) this.#open.delete(name)
    })
    if (++this.#count > this.#most) endOldest(this.#strangers)
  }
}

function endOldest(sockets: Set<Socket>): void {
  const [oldest] = sockets
  if (oldest === undefined) return
  // Hundreds of requests can arrive before its close event.
  sockets.delete(oldest)
  oldest.destroy()
}
