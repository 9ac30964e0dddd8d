import type { Server, Socket } from 'node:net'
import { Duplex } from 'node:stream'
import { Server as TlsServer, type TLSSocket } from 'node:tls'

/** All other work gets its turn when reading has taken so long, milliseconds. */
const TURN_MS = 10

/** Says whether there is room for more. */
type HandOn = () => boolean

class Turns {
  readonly #line: HandOn[] = []
  /** in this turn; undefined before its first piece */
  #spentMs: number | undefined

  /** Hands a piece on, now or in a later turn. */
  take(handOn: HandOn): boolean {
    if (this.#hasTime()) return this.#spend(handOn)
    this.#line.push(handOn)
    return false
  }

  #hasTime(): boolean {
    return (this.#spentMs ?? 0) < TURN_MS
  }

  #spend(handOn: HandOn): boolean {
    if (this.#spentMs === undefined) setImmediate(() => this.#beginNext())
    const start = performance.now()
    const hasRoom = handOn()
    this.#spentMs = (this.#spentMs ?? 0) + performance.now() - start
    return hasRoom
  }

  #beginNext(): void {
    this.#spentMs = undefined
    while (this.#hasTime()) {
      const handOn = this.#line.shift()
      if (handOn === undefined) return
      this.#spend(handOn)
    }
  }
}

const turns = new Turns()
const inTurns = new WeakSet<Socket>()

/**
 * Has a connection read in turns from now on. Node would read two megabytes of each before anything else runs. As
 * chunks of one byte, or as new keys for TLS, those take half a second: a stranger could stop the node for minutes.
 * Without TLS it is not for all connections, as it adds to the work for their content.
 */
export function readInTurns(socket: Socket): void {
  if (inTurns.has(socket) || socket.destroyed) return
  inTurns.add(socket)
  const push = socket.push.bind(socket)
  /** After "false" no more is read, but TLS still gives the rest of what it has. */
  const waiting: (Buffer | null)[] = []
  const handOn = (): boolean => {
    let hasRoom = false
    // the parser of a connection that has closed meanwhile may be another's by now
    for (const piece of waiting.splice(0)) hasRoom = !socket.destroyed && push(piece)
    return hasRoom
  }
  socket.push = (piece: Buffer | null) => waiting.push(piece) === 1 && turns.take(handOn)
  // without a listener, the parser would take the bytes past the stream
  socket.on('data', () => undefined)
  // the parser may have stopped it, which the stream does not know
  socket._read(0)
}

/**
 * Has TLS read in turns, on all connections: it cannot be changed for one that has begun, and a stranger may have the
 * address of a user. TLS takes the bytes of a socket past all JavaScript, but not those of any other stream.
 */
export function encryptInTurns(server: Server): void {
  if (!(server instanceof TlsServer)) return
  const [encrypt] = server.listeners('connection') as [(this: TlsServer, stream: Duplex) => void]
  server.off('connection', encrypt)
  server.on('connection', (tcp: Socket) => encrypt.call(server, new TcpStream(tcp)))
  server.prependListener('secureConnection', (socket: TLSSocket) => {
    // only here Node says which stream it encrypts
    const tcp = (socket as unknown as Encrypting)._handle._parentWrap.stream?.tcp
    if (tcp !== undefined) for (const name of ENDS) Object.defineProperty(socket, name, { value: tcp[name] })
  })
}

const ENDS = ['remoteAddress', 'remotePort', 'localAddress', 'localPort'] as const

interface Encrypting {
  readonly _handle: { readonly _parentWrap: { readonly stream?: TcpStream } }
}

class TcpStream extends Duplex {
  readonly tcp: Socket

  constructor(tcp: Socket) {
    // a piece that waited in it would be worked on outside of its turn
    super({ allowHalfOpen: false, readableHighWaterMark: 0 })
    this.tcp = tcp
    tcp.allowHalfOpen = true
    readInTurns(tcp)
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
