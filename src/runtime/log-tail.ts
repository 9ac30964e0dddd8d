/** Stands where a log leaves out the middle of a stream. */
export const GAP_MARK = '\n[output left out here: the log keeps its start and its end]\n'

/** How many of a stream's `logBytes` are kept from its end. */
export const tailBytesOf = (logBytes: number): number => Math.floor(logBytes / 2)

/** The last bytes of a stream. */
export class LogTail {
  readonly #size: number
  /** twice the size, so that old bytes are moved only now and then */
  #buffer: Uint8Array | undefined
  #length = 0

  constructor(size: number) {
    this.#size = size
  }

  add(bytes: Uint8Array): void {
    const last = bytes.subarray(Math.max(0, bytes.length - this.#size))
    this.#buffer ??= new Uint8Array(2 * this.#size)
    if (this.#length + last.length > this.#buffer.length) {
      this.#buffer.copyWithin(0, this.#length - this.#size, this.#length)
      this.#length = this.#size
    }
    this.#buffer.set(last, this.#length)
    this.#length += last.length
  }

  get bytes(): Uint8Array {
    return this.#buffer?.subarray(Math.max(0, this.#length - this.#size), this.#length) ?? new Uint8Array(0)
  }
}
