import { createHash, type Hash } from 'node:crypto'
import { type HashedPart, type HashPart, openThreadedHash } from './hash-thread.ts'

/** One buffer fills while the other is hashed. A stream that fits into the first needs no thread. */
const BUFFER_BYTES = 1024 * 1024
/** Further streams are hashed on the event loop, so that stalled peers can neither use up memory nor block others. */
const MAX_BUFFERED_STREAMS = 8
const NO_BUFFER = new Uint8Array()

let bufferedStreams = 0
/** saves an allocation for each small file */
const spareBuffers: Uint8Array<ArrayBuffer>[] = []

/**
 * The hex SHA-256 of the bytes that `feed` adds, computed off the event loop. It has to await each addition, and may
 * then reuse those bytes.
 */
export async function hashStream(feed: (add: (bytes: Uint8Array) => Promise<void>) => Promise<void>): Promise<string> {
  const isBuffered = bufferedStreams < MAX_BUFFERED_STREAMS
  const hash = new StreamHash(isBuffered)
  if (isBuffered) bufferedStreams++
  try {
    await feed(async bytes => await hash.add(bytes)).catch(async (error: unknown) => {
      await Promise.allSettled([hash.end()])
      throw error
    })
    return await hash.end()
  } finally {
    if (isBuffered) bufferedStreams--
  }
}

class StreamHash {
  #buffer: Uint8Array<ArrayBuffer>
  #length = 0
  #inline: Hash | undefined
  #thread: HashPart | undefined
  #inFlight: Promise<HashedPart> | undefined

  constructor(isBuffered: boolean) {
    this.#buffer = isBuffered ? (spareBuffers.pop() ?? new Uint8Array(BUFFER_BYTES)) : NO_BUFFER
    this.#inline = isBuffered ? undefined : createHash('sha256')
  }

  async add(bytes: Uint8Array): Promise<void> {
    let rest = bytes
    while (this.#inline === undefined && rest.length > 0) {
      const part = rest.subarray(0, BUFFER_BYTES - this.#length)
      this.#buffer.set(part, this.#length)
      this.#length += part.length
      rest = rest.subarray(part.length)
      if (rest.length > 0) await this.#flush()
    }
    this.#inline?.update(rest)
  }

  async end(): Promise<string> {
    if (this.#thread !== undefined) return (await this.#thread(this.#buffer, this.#length, true)).digest
    if (this.#inline !== undefined) return this.#inline.digest('hex')
    spareBuffers.push(this.#buffer)
    return createHash('sha256').update(this.#buffer.subarray(0, this.#length)).digest('hex')
  }

  async #flush(): Promise<void> {
    this.#thread ??= await openThreadedHash()
    if (this.#thread === undefined) {
      this.#inline = createHash('sha256').update(this.#buffer)
      return
    }
    const previous = this.#inFlight
    this.#inFlight = this.#thread(this.#buffer, this.#length, false)
    // A thread that has failed also rejects the last part.
    this.#inFlight.catch(() => undefined)
    this.#length = 0
    this.#buffer = (await previous)?.buffer ?? new Uint8Array(BUFFER_BYTES)
  }
}
