import type { Server, Socket } from 'node:net'

/** Connections at a time: more would take the node's file descriptors. */
const MOST = 512
/** Most connections of one user who has shown a token. */
const MOST_OF_ONE = 256

type Ends = Pick<Socket, 'remoteAddress' | 'remotePort' | 'localAddress' | 'localPort'>

/** Names a connection by its two ends, which the encrypted connection within it shares. */
const nameOf = ({ remoteAddress, remotePort, localAddress, localPort }: Ends): string =>
  [remoteAddress, remotePort, localAddress, localPort].join()

/**
 * Limits the connections of a server. When there are too many, the oldest one closes that has not shown a valid token.
 * So a stranger can fill the server, but can keep out other strangers only. One user gets at most half of the
 * connections.
 */
export class ConnectionLimit {
  readonly #strangers = new Map<string, Socket>()
  readonly #known = new Map<string, Set<Socket>>()
  #open = 0
  #most = MOST

  constructor(server: Server) {
    server.on('connection', socket => this.#add(socket))
  }

  /** Call this when a request on a connection had a valid token, with the id of its user. */
  know(ends: Ends, who: string): void {
    const name = nameOf(ends)
    const socket = this.#strangers.get(name)
    if (socket === undefined) return
    this.#strangers.delete(name)
    const own = this.#known.get(who) ?? new Set()
    this.#known.set(who, own.add(socket))
    socket.once('close', () => own.delete(socket))
    const [oldest] = own
    if (oldest === undefined || own.size <= MOST_OF_ONE) return
    // its event comes later, and hundreds of requests can come before it
    own.delete(oldest)
    oldest.destroy()
  }

  /** For a server that closes: it would wait for connections that have not begun with TLS, which it does not know. */
  endStrangers(): void {
    this.#most = 0
    for (const socket of this.#strangers.values()) socket.destroy()
  }

  #add(socket: Socket): void {
    const name = nameOf(socket)
    this.#strangers.set(name, socket)
    this.#open++
    socket.once('close', () => {
      this.#open--
      if (this.#strangers.get(name) === socket) this.#strangers.delete(name)
    })
    if (this.#open <= this.#most) return
    const [oldest] = this.#strangers.values()
    oldest?.destroy()
  }
}
