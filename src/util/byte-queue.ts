import type { Uint8ArrayList } from 'uint8arraylist'
import { Buffer } from '#buffer'

/** Smaller buffers are coalesced, since their overhead can be 100 times their size. */
const SHORT_BYTES = 256
const BLOCK_BYTES = 4096

/** A FIFO of byte buffers. Consuming from the front never moves the remaining data. */
export class ByteQueue {
  #pieces: (Uint8Array | undefined)[] = []
  #first = 0
  #offset = 0
  #length = 0
  /** the current block for coalescing small buffers */
  #block = new Uint8Array(0)
  #blockUsed = 0

  get length(): number {
    return this.#length
  }

  append(data: Uint8Array | Uint8ArrayList): void {
    if (data instanceof Uint8Array) this.#push(data)
    else for (const piece of data) this.#push(piece)
  }

  #push(piece: Uint8Array): void {
    if (piece.length === 0) return
    this.#length += piece.length
    if (piece.length >= SHORT_BYTES) this.#pieces.push(piece)
    else this.#pushShort(piece)
  }

  #pushShort(piece: Uint8Array): void {
    if (this.#blockUsed + piece.length > this.#block.length) {
      this.#block = new Uint8Array(BLOCK_BYTES)
      this.#blockUsed = 0
    }
    const last = this.#pieces.length > this.#first ? this.#pieces.at(-1) : undefined
    const follows = last?.buffer === this.#block.buffer
    const start = follows ? last.byteOffset : this.#blockUsed
    this.#block.set(piece, this.#blockUsed)
    this.#blockUsed += piece.length
    if (follows) this.#pieces.pop()
    this.#pieces.push(this.#block.subarray(start, this.#blockUsed))
  }

  /** The byte at a position; the queue must be that long. */
  at(position: number): number {
    let index = this.#first
    let at = position + this.#offset
    for (;;) {
      const piece = this.#pieces[index++]
      if (piece === undefined) throw new RangeError(`byte ${position} of ${this.#length}`)
      if (at < piece.length) return piece[at] ?? 0
      at -= piece.length
    }
  }

  /** Takes up to `max` bytes without copying; at least one unless empty. */
  takeSome(max: number): Uint8Array {
    const piece = this.#pieces[this.#first]
    if (piece === undefined) return new Uint8Array(0)
    const end = Math.min(piece.length, this.#offset + max)
    const taken = piece.subarray(this.#offset, end)
    this.#length -= taken.length
    if (end < piece.length) this.#offset = end
    else this.#dropFirst()
    return taken
  }

  /** Takes exactly `length` contiguous bytes, copying only if they span buffers. */
  take(length: number): Uint8Array {
    if (length > this.#length) throw new RangeError(`${length} bytes of ${this.#length}`)
    const piece = this.#pieces[this.#first]
    if (piece !== undefined && piece.length - this.#offset >= length) return this.takeSome(length)
    const joined = new Uint8Array(length)
    this.takeInto(joined, 0, length)
    return joined
  }

  takeAll(): Buffer {
    const { buffer, byteOffset, length } = this.take(this.#length)
    return Buffer.from(buffer, byteOffset, length)
  }

  /** Moves up to `max` bytes into a buffer; returns how many. */
  takeInto(target: Uint8Array, at: number, max: number): number {
    let done = 0
    while (done < max && this.#length > 0) {
      const some = this.takeSome(max - done)
      target.set(some, at + done)
      done += some.length
    }
    return done
  }

  #dropFirst(): void {
    this.#offset = 0
    // Release consumed buffers now, or one remaining byte could pin megabytes of unaccounted memory.
    this.#pieces[this.#first++] = undefined
    if (this.#first < 64 && this.#first < this.#pieces.length) return
    this.#pieces = this.#pieces.slice(this.#first)
    this.#first = 0
  }
}

/** Reads a stream into one buffer. Throws `tooLong()` as soon as it exceeds `maxBytes`. */
export async function collectBytes(
  data: AsyncIterable<Uint8Array>,
  maxBytes: number,
  tooLong: () => Error
): Promise<Buffer> {
  const queue = new ByteQueue()
  for await (const piece of data) {
    queue.append(piece)
    if (queue.length > maxBytes) throw tooLong()
  }
  return queue.takeAll()
}

/** Far cheaper than `Readable.from`. */
export async function* streamOf(bytes: Uint8Array): AsyncGenerator<Uint8Array> {
  yield bytes
}
