import type { Stream, StreamCloseEvent, StreamMessageEvent } from '@libp2p/interface'
import * as varint from 'uint8-varint'
import { Uint8ArrayList } from 'uint8arraylist'
import { ByteQueue } from '../util/byte-queue.ts'
import { PeerFault } from './peer-faults.ts'

const LENGTH_PREFIX_BYTES = 5

/**
 * Pauses or resumes a stream in a microtask. resume() delivers buffered data at once, which would re-enter a caller
 * that is handling a message.
 * @param isPaused evaluated in the microtask
 * @param onGone called if the connection has closed before the stream noticed
 */
export function applyFlowControl(
  stream: Pick<Stream, 'readStatus' | 'pause' | 'resume'>,
  isPaused: () => boolean,
  onGone: (error: Error) => void
): void {
  queueMicrotask(() => {
    if (stream.readStatus === 'closing' || stream.readStatus === 'closed') return
    try {
      if (isPaused()) stream.pause()
      else stream.resume()
    } catch (error) {
      // Throwing here would crash the process.
      onGone(toError(error))
    }
  })
}

const READERS = new WeakMap<Stream, StreamReader>()

export function unreadBytes(stream: Stream): number {
  return stream.readBufferLength + (READERS.get(stream)?.buffered ?? 0)
}

/**
 * Pull-based stream reader with backpressure: pauses at `highWaterMark` (default 1 MiB) and resumes at a quarter of
 * it. Only one read may be pending.
 */
export class StreamReader {
  highWaterMark: number
  readonly #stream: Stream
  #queue = new ByteQueue()
  #paused = false
  #ended = false
  #error: Error | undefined
  #wake: (() => void) | undefined

  constructor(stream: Stream, highWaterMark: number = 1024 * 1024) {
    this.#stream = stream
    this.highWaterMark = highWaterMark
    READERS.set(stream, this)
    stream.addEventListener('message', this.#onMessage)
    stream.addEventListener('end', this.#onEnd)
    stream.addEventListener('close', this.#onClose)
    if (stream.readableEnded || stream.status !== 'open') this.#ended = true
  }

  /** bytes received and not yet read */
  get buffered(): number {
    return this.#queue.length
  }

  /** Whether the stream has ended and the buffer is empty. */
  get ended(): boolean {
    return this.#ended && this.#queue.length === 0
  }

  /** Discards unread data and closes the read side. */
  discard(): void {
    this.#queue = new ByteQueue()
    void this.#stream.closeRead()
  }

  readonly #onMessage = (event: StreamMessageEvent): void => {
    this.#queue.append(event.data)
    if (this.#queue.length >= this.highWaterMark) this.#setPaused(true)
    this.#wake?.()
  }

  readonly #onEnd = (): void => {
    this.#ended = true
    this.#wake?.()
  }

  readonly #onClose = (event: StreamCloseEvent): void => {
    if (event.error !== undefined && event.error !== null) this.#error = event.error
    this.#ended = true
    this.#wake?.()
  }

  #setPaused(paused: boolean): void {
    if (this.#paused === paused) return
    this.#paused = paused
    applyFlowControl(
      this.#stream,
      () => this.#paused,
      error => {
        this.#error ??= error
        this.#onEnd()
      }
    )
  }

  #consumed(): void {
    if (this.#queue.length <= this.highWaterMark / 4) this.#setPaused(false)
  }

  async #more(signal?: AbortSignal): Promise<void> {
    signal?.throwIfAborted()
    // A pending read needs more data, even above the high-water mark.
    this.#setPaused(false)
    await new Promise<void>((resolve, reject) => {
      const done = (): void => {
        this.#wake = undefined
        signal?.removeEventListener('abort', onAbort)
      }
      const onAbort = (): void => {
        done()
        reject(signal?.reason as Error)
      }
      this.#wake = () => {
        done()
        resolve()
      }
      signal?.addEventListener('abort', onAbort, { once: true })
    })
  }

  /**
   * Waits until `count` bytes are buffered; false when the stream ended before. Throws the error of a broken stream.
   */
  async #has(count: number, signal?: AbortSignal): Promise<boolean> {
    while (this.#queue.length < count) {
      if (this.#error !== undefined) throw this.#error
      if (this.#ended) return false
      await this.#more(signal)
    }
    return true
  }

  /** Up to `max` bytes without copying; undefined at end of stream. */
  async readSome(max: number, signal?: AbortSignal): Promise<Uint8Array | undefined> {
    if (!(await this.#has(1, signal))) return undefined
    const some = this.#queue.takeSome(max)
    this.#consumed()
    return some
  }

  /**
   * Reads `length` bytes into a buffer.
   * @throws PeerFault on a premature end
   */
  async readInto(target: Uint8Array, length: number, signal?: AbortSignal, onProgress?: () => void): Promise<void> {
    let done = 0
    while (done < length) {
      if (!(await this.#has(1, signal))) throw truncated(length, done)
      done += this.#queue.takeInto(target, done, length - done)
      this.#consumed()
      onProgress?.()
    }
  }

  /**
   * Reads exactly `length` contiguous bytes.
   * @throws PeerFault on a premature end
   */
  async readExactly(length: number, signal?: AbortSignal): Promise<Uint8Array> {
    if (!(await this.#has(length, signal))) throw truncated(length, this.#queue.length)
    const bytes = this.#queue.take(length)
    this.#consumed()
    return bytes
  }

  /**
   * Reads a varint-length-prefixed message; undefined at a clean end.
   * @throws PeerFault, before reading the body, if the length exceeds `max`
   */
  async readMessage(max: number, signal?: AbortSignal): Promise<Uint8Array | undefined> {
    const length = await this.nextLength(max, signal)
    return length === undefined ? undefined : await this.readExactly(length, signal)
  }

  /** Waits for a whole message but consumes only its prefix, so the body still counts as unread. */
  async nextLength(max: number, signal?: AbortSignal): Promise<number | undefined> {
    for (let at = 0; ; at++) {
      if (!(await this.#has(at + 1, signal))) {
        if (at === 0) return undefined
        throw truncated(at + 1, at)
      }
      if (this.#queue.at(at) < 0x80) return await this.#takeLength(at + 1, max, signal)
      if (at + 1 === LENGTH_PREFIX_BYTES)
        throw new PeerFault('FRAME_TOO_LARGE', `the length of a message takes more than ${LENGTH_PREFIX_BYTES} bytes`)
    }
  }

  /** Fills a buffer with the body that `nextLength` has waited for. */
  takeInto(target: Uint8Array): void {
    const count = this.#queue.takeInto(target, 0, target.length)
    if (count < target.length) throw truncated(target.length, count)
    this.#consumed()
  }

  async #takeLength(prefixBytes: number, max: number, signal?: AbortSignal): Promise<number> {
    const length = varint.decode(this.#queue.take(prefixBytes))
    if (length > max) throw new PeerFault('FRAME_TOO_LARGE', `a message of ${length} bytes is over the limit of ${max}`)
    if (!(await this.#has(length, signal))) throw truncated(length, this.#queue.length)
    return length
  }
}

function truncated(wanted: number, had: number): PeerFault {
  return new PeerFault('FRAME_TRUNCATED', `the stream ended after ${had} of ${wanted} bytes`)
}

/** Writes, honouring backpressure. */
export async function write(stream: Stream, data: Uint8Array | Uint8ArrayList, signal?: AbortSignal): Promise<void> {
  try {
    if (!stream.send(data)) await drained(stream, signal)
  } catch (error) {
    throw toError(error)
  }
}

/** Closes both directions, so that further data from the peer is not buffered indefinitely. */
export async function finish(stream: Stream, signal: AbortSignal): Promise<void> {
  await stream.close({ signal })
  await stream.closeRead({ signal })
}

/** Aborts when the stream closes. A throttled handler is not reading, and would otherwise linger in memory. */
export function untilClosed(stream: Stream, why: string): AbortSignal {
  const closed = new AbortController()
  const onClose = (): void => closed.abort(new Error(why))
  if (stream.status === 'open') stream.addEventListener('close', onClose, { once: true })
  else onClose()
  return closed.signal
}

/** Adds a varint length prefix and an optional raw payload. */
export function framed(message: Uint8Array, payload?: Uint8Array): Uint8ArrayList {
  const list = new Uint8ArrayList(varint.encode(message.length), message)
  if (payload !== undefined && payload.length > 0) list.append(payload)
  return list
}

/**
 * Resolves when a stream takes data again. `stream.onDrain` resolves even if flushing the queue causes backpressure
 * again, so unsent data would pile up without bound.
 */
export async function drained(stream: Stream, signal?: AbortSignal): Promise<void> {
  signal?.throwIfAborted()
  if (stream.status !== 'open') throw new Error(`the stream is ${stream.status}`)
  if (!stream.writableNeedsDrain) return
  await new Promise<void>((resolve, reject) => {
    const done = (): void => {
      stream.removeEventListener('drain', onDrain)
      stream.removeEventListener('close', onClose)
      signal?.removeEventListener('abort', onAbort)
    }
    // libp2p flushes in a microtask after the event, and may hit backpressure again.
    const onDrain = (): void => queueMicrotask(check)
    const check = (): void => {
      if (stream.writableNeedsDrain) return
      done()
      resolve()
    }
    const onClose = (event: StreamCloseEvent): void => {
      done()
      reject(event.error ?? new Error('the stream was closed'))
    }
    const onAbort = (): void => {
      done()
      reject(signal?.reason as Error)
    }
    stream.addEventListener('drain', onDrain)
    stream.addEventListener('close', onClose)
    signal?.addEventListener('abort', onAbort)
  })
}

/** libp2p rejects some waiters with a close event instead of an error. */
export function toError(value: unknown): Error {
  if (value instanceof Error) return value
  const inner = (value as { error?: unknown } | null | undefined)?.error
  return inner instanceof Error ? inner : new Error('the stream was closed')
}
