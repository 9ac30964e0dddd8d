import { createHash } from 'node:crypto'
import { closeSync, fstatSync, openSync, readSync } from 'node:fs'

export const READ_BLOCK_BYTES = 256 * 1024

/** A file breaks the rules of its format, or has bytes that its reader does not account for. */
export class Malformed extends Error {}

/** A file uses a part of its format that the comparator does not read. */
export class Unsupported extends Error {}

export function expect(isTrue: boolean, problem: string): asserts isTrue {
  if (!isTrue) throw new Malformed(problem)
}

/** A byte range of an open file: a whole result file, or a member of an archive. */
export class Region {
  /** set if the region is a whole file, which other programs can then open */
  readonly path: string | undefined
  readonly size: number
  readonly #fd: number
  readonly #start: number

  private constructor(fd: number, start: number, size: number, path?: string) {
    this.#fd = fd
    this.#start = start
    this.size = size
    this.path = path
  }

  static async withFile<T>(path: string, use: (region: Region) => Promise<T>): Promise<T> {
    const fd = openSync(path, 'r')
    try {
      return await use(new Region(fd, 0, fstatSync(fd).size, path))
    } finally {
      closeSync(fd)
    }
  }

  slice(start: number, size = this.size - start): Region {
    expect(Number.isSafeInteger(start + size) && start >= 0 && size >= 0, 'a length is invalid')
    expect(start + size <= this.size, 'it ends early')
    return new Region(this.#fd, this.#start + start, size)
  }

  /** Fills `target` unless the region ends first, and returns the number of bytes. */
  readInto(target: Uint8Array, position: number): number {
    const length = Math.max(0, Math.min(target.length, this.size - position))
    for (let done = 0; done < length;) {
      const read = readSync(this.#fd, target, done, length - done, this.#start + position + done)
      expect(read > 0, 'it ends early')
      done += read
    }
    return length
  }

  /** Returns fewer bytes at the end of the region. */
  read(position: number, length: number): Buffer {
    const bytes = Buffer.allocUnsafe(Math.max(0, Math.min(length, this.size - position)))
    this.readInto(bytes, position)
    return bytes
  }

  text(position: number, length: number): string {
    return this.read(position, length).toString('latin1')
  }

  *blocks(): Generator<Buffer> {
    for (let at = 0; at < this.size; at += READ_BLOCK_BYTES) yield this.read(at, READ_BLOCK_BYTES)
  }

  digest(): string {
    const hash = createHash('sha256')
    for (const block of this.blocks()) hash.update(block)
    return hash.digest('hex')
  }

  isZero(): boolean {
    for (const block of this.blocks()) if (block.some(byte => byte !== 0)) return false
    return true
  }
}

export function firstDifferingByte(a: Region, b: Region): number | undefined {
  for (let at = 0; at < Math.max(a.size, b.size); at += READ_BLOCK_BYTES) {
    const [left, right] = [a.read(at, READ_BLOCK_BYTES), b.read(at, READ_BLOCK_BYTES)]
    if (left.equals(right)) continue
    let offset = 0
    while (left[offset] === right[offset]) offset++
    return at + offset
  }
  return undefined
}
