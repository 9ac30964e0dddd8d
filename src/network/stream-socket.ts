import { Socket } from 'node:net'
import type { Stream } from '@libp2p/interface'
import { StreamReader, toError, write } from './stream-io.ts'

const READ_BYTES = 64 * 1024
const WRITE_BYTES = 256 * 1024

type Callback = (error?: Error | null) => void

interface Chunk {
  readonly chunk: string | Uint8Array
  readonly encoding: BufferEncoding
}

/** Stands in for the port, so that the HTTP server can tell the streams of one host apart. */
let nextPort = 1

/**
 * A libp2p stream as a socket, with backpressure in both directions and an idle timeout. Node's HTTP client and server
 * run on it unchanged, and so do the limits that the API applies to its TCP connections.
 */
export class StreamSocket extends Socket {
  readonly #stream: Stream
  readonly #reader: StreamReader
  #isReading = false
  #idleTimer: NodeJS.Timeout | undefined

  /** @param host the remote host, as the key of per-address limits */
  constructor(stream: Stream, host: string) {
    super({ allowHalfOpen: true })
    this.#stream = stream
    this.#reader = new StreamReader(stream, READ_BYTES)
    Object.defineProperties(this, { remoteAddress: { value: host }, remotePort: { value: nextPort++ } })
  }

  override setTimeout(ms: number, onTimeout?: () => void): this {
    clearTimeout(this.#idleTimer)
    this.#idleTimer = ms > 0 && !this.destroyed ? setTimeout(() => this.emit('timeout'), ms).unref() : undefined
    if (onTimeout === undefined) return this
    return ms > 0 ? this.once('timeout', onTimeout) : this.off('timeout', onTimeout)
  }

  override _read(): void {
    if (this.#isReading) return
    this.#isReading = true
    this.#reader.readSome(READ_BYTES).then(
      data => {
        this.#isReading = false
        this.#idleTimer?.refresh()
        if (!this.destroyed) this.push(data === undefined ? null : Buffer.from(data))
      },
      (error: unknown) => this.destroy(connectionReset(error))
    )
  }

  override _write(chunk: Chunk['chunk'], encoding: BufferEncoding, done: Callback): void {
    this._writev([{ chunk, encoding }], done)
  }

  override _writev(chunks: Chunk[], done: Callback): void {
    // A copy: the stream may still hold the bytes after the writer has reused its buffer.
    const bytes = Buffer.concat(
      chunks.map(({ chunk, encoding }) => (typeof chunk === 'string' ? Buffer.from(chunk, encoding) : chunk))
    )
    settle(this.#send(bytes), done)
  }

  override _final(done: Callback): void {
    settle(this.#stream.close(), done)
  }

  override _destroy(error: Error | null, done: Callback): void {
    this.setTimeout(0)
    if (this.#stream.status === 'open') this.#stream.abort(error ?? new Error('the socket was closed'))
    done(error)
    // Unlike other streams, a socket emits this event itself.
    process.nextTick(() => this.emit('close', error !== null))
  }

  async #send(bytes: Buffer): Promise<void> {
    for (let start = 0; start < bytes.length; start += WRITE_BYTES) {
      await write(this.#stream, bytes.subarray(start, start + WRITE_BYTES))
      this.#idleTimer?.refresh()
    }
  }
}

function settle(work: Promise<void>, done: Callback): void {
  work.then(
    () => done(),
    (error: unknown) => done(connectionReset(error))
  )
}

/** The HTTP server takes any other code for a malformed request. */
function connectionReset(cause: unknown): Error {
  return Object.assign(new Error(toError(cause).message, { cause }), { code: 'ECONNRESET' })
}
