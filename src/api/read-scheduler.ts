import type { Server, Socket } from 'node:net'
import { Duplex } from 'node:stream'
import { Server as TlsServer, type TLSSocket } from 'node:tls'

/** Time budget for socket reads per event loop turn. */
const TURN_MS = 10

/** Returns false to signal backpressure. */
type Deliver = () => boolean

class ReadScheduler {
  readonly #queue: Deliver[] = []
  /** time used in this turn; undefined before its first read */
  #spentMs: number | undefined

  /** Delivers data now, or in a later turn if the budget is spent. */
  take(handOff: Deliver): boolean {
    if (this.#hasTime()) return this.#spend(handOff)
    this.#queue.push(handOff)
    return false
  }

  #hasTime(): boolean {
    return (this.#spentMs ?? 0) < TURN_MS
  }

  #spend(handOff: Deliver): boolean {
    if (this.#spentMs === undefined) setImmediate(() => this.#beginNext())
    const start = performance.now()
    const hasCapacity = handOff()
    this.#spentMs = (this.#spentMs ?? 0) + performance.now() - start
    return hasCapacity
  }

  #beginNext(): void {
    this.#spentMs = undefined
    while (this.#hasTime()) {
      const handOff = this.#queue.shift()
      if (handOff === undefined) return
      this.#spend(handOff)
    }
  }
}

const scheduler = new ReadScheduler()
const timeSliced = new WeakSet<Socket>()

/**
 * Time-slices reads from this socket. Node reads up to 2 MB per socket without yielding. As one-byte HTTP chunks or
 * TLS key updates that takes half a second, so an attacker could block the event loop for minutes. Plaintext
 * connections are sliced only when needed, because it adds overhead.
 */
export function timeSliceReads(socket: Socket): void {
  if (timeSliced.has(socket) || socket.destroyed) return
  timeSliced.add(socket)
  const push = socket.push.bind(socket)
  /** Returning false stops reads, but TLS still delivers what it has buffered. */
  const waiting: (Buffer | null)[] = []
  const handOff = (): boolean => {
    let hasCapacity = false
    // A closed socket's parser may already have been reused for another.
    for (const piece of waiting.splice(0)) hasCapacity = !socket.destroyed && push(piece)
    return hasCapacity
  }
  socket.push = (piece: Buffer | null) => waiting.push(piece) === 1 && scheduler.take(handOff)
  // Without a data listener, the HTTP parser bypasses the stream.
  socket.on('data', () => undefined)
  // The parser may have paused the socket without the stream knowing.
  socket._read(0)
}

/**
 * Time-slices reads on all TLS connections: it cannot be enabled mid-connection, and an attacker may share a user's
 * address. TLS reads a socket natively, bypassing JavaScript, so the socket is wrapped in a plain stream.
 */
export function timeSliceTlsReads(server: Server): void {
  if (!(server instanceof TlsServer)) return
  const [encrypt] = server.listeners('connection') as [(this: TlsServer, stream: Duplex) => void]
  server.off('connection', encrypt)
  server.on('connection', (tcp: Socket) => encrypt.call(server, new TcpStream(tcp)))
  server.prependListener('secureConnection', (socket: TLSSocket) => {
    // Node exposes the underlying stream only through this internal.
    const tcp = (socket as unknown as TlsInternals)._handle._parentWrap.stream?.tcp
    if (tcp !== undefined) for (const name of ADDRESS_FIELDS) Object.defineProperty(socket, name, { value: tcp[name] })
  })
}

const ADDRESS_FIELDS = ['remoteAddress', 'remotePort', 'localAddress', 'localPort'] as const

interface TlsInternals {
  readonly _handle: { readonly _parentWrap: { readonly stream?: TcpStream } }
}

class TcpStream extends Duplex {
  readonly tcp: Socket

  constructor(tcp: Socket) {
    // Buffered data would be processed outside its time slice.
    super({ allowHalfOpen: false, readableHighWaterMark: 0 })
    this.tcp = tcp
    tcp.allowHalfOpen = true
    timeSliceReads(tcp)
    tcp.on('data', (piece: Buffer) => {
      this.push(piece)
      if (this.isPaused()) tcp.pause()
    })
    tcp.on('end', () => this.push(null))
    tcp.on('error', () => this.destroy()).on('close', () => this.destroy())
  }

  override _read(): void {
    this.tcp.resume()
  }

  override _writev(pieces: readonly { readonly chunk: Buffer }[], done: (error?: Error | null) => void): void {
    this.tcp.cork()
    for (const [i, { chunk }] of pieces.entries()) this.tcp.write(chunk, i === pieces.length - 1 ? done : undefined)
    this.tcp.uncork()
  }

  override _final(done: () => void): void {
    this.tcp.end(done)
  }

  override _destroy(error: Error | null, done: (error: Error | null) => void): void {
    this.tcp.destroy()
    done(error)
  }
}
