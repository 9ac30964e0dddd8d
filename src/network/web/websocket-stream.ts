import type { Socket } from 'node:net'
import { Duplex } from 'node:stream'
import type { ServerOptions, WebSocket } from 'ws'

/** A tab sends Noise packets of up to 64 KiB, which are encrypted and so do not compress. */
export const WEBSOCKET_OPTIONS: ServerOptions & { readonly maxFragments: number; readonly maxBufferedChunks: number } =
  {
    noServer: true,
    clientTracking: false,
    perMessageDeflate: false,
    maxPayload: 1024 * 1024,
    maxFragments: 32,
    maxBufferedChunks: 4096,
    // One read can hold thousands of messages. The event loop gets a turn after each.
    allowSynchronousEvents: false,
    // Pongs would pile up for a client that does not read.
    autoPong: false
  }

interface Client {
  readonly ip: string
  readonly port: number
  /** Charges one message to the client's host. Returns the milliseconds to wait, or 0 within the rate. */
  readonly chargeMessage: () => number
}

/** Presents a WebSocket as the TCP socket of its client, so that libp2p applies every per-host rule to it. */
export function asTcpSocket(webSocket: WebSocket, client: Client): Socket {
  return new WebSocketStream(webSocket, client) as Duplex as Socket
}

/** Has the members of `Socket` that libp2p's TCP listener uses. */
class WebSocketStream extends Duplex {
  readonly remoteAddress: string
  readonly remotePort: number
  readonly #webSocket: WebSocket
  readonly #client: Client
  #isFull = false
  #throttle: NodeJS.Timeout | undefined
  #idle: NodeJS.Timeout | undefined

  constructor(webSocket: WebSocket, client: Client) {
    super({ allowHalfOpen: false })
    this.remoteAddress = client.ip
    this.remotePort = client.port
    this.#webSocket = webSocket
    this.#client = client
    webSocket.on('message', (data: Buffer) => {
      if (this.destroyed) return
      this.#isFull = !this.push(data)
      this.#charge()
    })
    webSocket.on('ping', data => {
      if (webSocket.bufferedAmount === 0) webSocket.pong(data)
      this.#charge()
    })
    webSocket.on('pong', () => this.#charge())
    webSocket.on('error', () => this.destroy())
    webSocket.on('close', () => this.push(null))
  }

  setTimeout(ms: number): void {
    clearTimeout(this.#idle)
    this.#idle = setTimeout(() => this.emit('timeout'), ms).unref()
  }

  destroySoon(): void {
    this.end(() => this.destroy())
  }

  resetAndDestroy(): void {
    this.destroy()
  }

  override _read(): void {
    this.#isFull = false
    this.#updateFlow()
  }

  override _writev(pieces: readonly { readonly chunk: Buffer }[], done: (error?: Error) => void): void {
    this.#webSocket.send(Buffer.concat(pieces.map(({ chunk }) => chunk)), done)
  }

  override _destroy(error: Error | null, done: (error: Error | null) => void): void {
    clearTimeout(this.#throttle)
    clearTimeout(this.#idle)
    this.#webSocket.terminate()
    done(error)
  }

  #charge(): void {
    this.#idle?.refresh()
    const waitMs = this.#client.chargeMessage()
    if (waitMs >= 1)
      this.#throttle ??= setTimeout(() => {
        this.#throttle = undefined
        this.#updateFlow()
      }, waitMs).unref()
    this.#updateFlow()
  }

  #updateFlow(): void {
    if (this.#isFull || this.#throttle !== undefined) this.#webSocket.pause()
    else if (this.#webSocket.isPaused) this.#webSocket.resume()
  }
}
