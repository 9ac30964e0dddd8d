import type { Server, Socket } from 'node:net'
import { Limiter } from '../../limits/limiter.ts'
import { LIMITS } from '../../model/limits.ts'
import { closeByReset } from '../../util/http/close-by-reset.ts'
import { mostOwnFiles } from '../../util/open-files.ts'

/**
 * Connections at a time: more would take the node's file descriptors, and it waits when its database gets none. It may
 * have three servers, and a file open for each connection.
 */
const MOST = Math.min(LIMITS.apiConnections, Math.floor(mostOwnFiles() / 8))
/** Most connections of one user who has shown a token. */
const MOST_OF_ONE = MOST * LIMITS.apiUserShare
/** Most of all users together. Each connection begins without a token, and needs a place until it has shown one. */
const MOST_OF_USERS = MOST * LIMITS.apiAuthenticatedShare

type Ends = Pick<Socket, 'remoteAddress' | 'remotePort' | 'localAddress' | 'localPort'>

/** Names a connection by its two ends, which the encrypted connection within it shares. */
const nameOf = ({ remoteAddress, remotePort, localAddress, localPort }: Ends): string =>
  [remoteAddress, remotePort, localAddress, localPort].join()

/**
 * Limits the connections of a server. When there are too many, the oldest one closes whose last request has shown no
 * valid token. So a stranger can fill the server, but can keep out other strangers only. One user gets at most half of
 * the connections, and where users have too many together, the one who has most loses one.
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
   * Says who asks on a connection now. A proxy uses one for many, and a stranger would get the places of users.
   * @param who the id of a user; undefined until the request has shown a valid token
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

  /** For a server that closes: it would wait for connections that have not begun with TLS, which it does not know. */
  endStrangers(): void {
    this.#most = 0
    for (const socket of this.#strangers) socket.destroy()
  }

  #add(socket: Socket): void {
    const name = nameOf(socket)
    this.#strangers.add(socket)
    this.#open.set(name, socket)
    // the last answers of a server that closes are still to arrive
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
  // its event comes later, and hundreds of requests can come before it
  sockets.delete(oldest)
  oldest.destroy()
}
