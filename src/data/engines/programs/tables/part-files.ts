import { appendFileSync, closeSync, openSync, readSync, unlinkSync } from 'node:fs'
import { LF } from '../../input/records.ts'
import { scratchFile } from './database.ts'

/** The integer that numbers a part, as text. It is empty for the rows without one. */
export type Label = string

/** Each part of a pass has a buffer. Further parts share buckets, which later passes split. */
const PARTS_PER_PASS = 256
const BUFFER_BYTES = 32 * 1024
/** Also bounds a label. */
const READ_BYTES = 256 * 1024
/** Up to this many digits, a label is looked up as a number, which saves a string for each row. */
const MAX_NUMBER_DIGITS = 15
const [QUOTE, ZERO, NINE] = [0x22, 0x30, 0x39]

/** A part, or a bucket with the labelled rows of several parts. */
interface Target {
  readonly path: string
  readonly isBucket: boolean
  readonly buffer: DataView
  used: number
}

const targetAt = (path: string, isBucket: boolean): Target => ({
  path,
  isBucket,
  buffer: new DataView(new ArrayBuffer(BUFFER_BYTES)),
  used: 0
})

const WORD_BYTES = 4
const [LOW_BITS, HIGH_BITS] = [0x01_01_01_01, 0x80_80_80_80 | 0]

/** Sets the high bit of the first byte of a little-endian word that equals `byte`. Later bytes may get it too. */
function matchesIn(word: number, byte: number): number {
  const difference = word ^ (byte * LOW_BITS)
  return ((difference - LOW_BITS) | 0) & ~difference & HIGH_BITS
}

function flush(target: Target): void {
  appendFileSync(target.path, new Uint8Array(target.buffer.buffer, 0, target.used))
  target.used = 0
}

/**
 * Appends rows to the files of their parts, in the order in which they come and in constant memory.
 *
 * It reads what DuckDB writes: a label, a delimiter and a row, which ends at the first LF outside of quotes. It scans
 * and copies in one loop, because a string or a buffer for each row would cost as much as DuckDB's own work.
 */
export class PartFiles {
  readonly #delimiter: number
  /** -1 where quotes are plain text */
  readonly #quote: number
  readonly #create: (label: Label) => string
  readonly #input = Buffer.allocUnsafeSlow(READ_BYTES)
  readonly #words = new DataView(this.#input.buffer)
  readonly #targets = new Map<Label | number, Target>()
  readonly #buckets: Target[] = []
  /** that of the row being copied; undefined between rows */
  #target: Target | undefined
  #isQuoted = false

  /** @param create makes the file of a part, and returns its path */
  constructor(syntax: { readonly delimiter: string; readonly hasQuotes: boolean }, create: (label: Label) => string) {
    this.#delimiter = syntax.delimiter.charCodeAt(0)
    this.#quote = syntax.hasQuotes ? QUOTE : -1
    this.#create = create
  }

  /** Moves the rows of a file to their targets, and deletes it. */
  distribute(path: string): void {
    const fd = openSync(path, 'r')
    try {
      // a label that a read cuts in two is read again
      for (let [position, taken] = [0, 1]; taken > 0; position += taken)
        taken = this.#take(readSync(fd, this.#input, 0, READ_BYTES, position))
    } finally {
      closeSync(fd)
    }
    unlinkSync(path)
  }

  finish(): void {
    const endPass = (): void => {
      for (const target of new Set(this.#targets.values())) flush(target)
      this.#targets.clear()
    }
    endPass()
    for (const { path } of this.#buckets) {
      this.distribute(path)
      endPass()
    }
  }

  /** Returns how many bytes of the input it has taken. */
  #take(length: number): number {
    let at = 0
    while (at < length) {
      if (this.#target === undefined) {
        const end = this.#labelEnd(at, length)
        if (end >= length) break
        this.#target = this.#targetOf(at, end)
        if (!this.#target.isBucket) at = end + 1
      }
      at = this.#copyRow(this.#target, at, length)
    }
    return at
  }

  /** A label is quoted if the delimiter is a minus sign or a digit. */
  #labelEnd(start: number, length: number): number {
    const input = this.#input
    const isQuoted = input[start] === QUOTE
    const last = isQuoted ? QUOTE : this.#delimiter
    let at = isQuoted ? start + 1 : start
    while (at < length && input[at] !== last) at++
    return isQuoted ? at + 1 : at
  }

  #targetOf(start: number, end: number): Target {
    const input = this.#input
    let number = end > start && end - start <= MAX_NUMBER_DIGITS ? 0 : Number.NaN
    for (let at = start; at < end; at++) {
      const digit = input[at] as number
      number = digit >= ZERO && digit <= NINE ? 10 * number + digit - ZERO : Number.NaN
    }
    const key = Number.isNaN(number) ? input.toString('latin1', start, end) : number
    const known = this.#targets.get(key)
    if (known !== undefined) return known
    const pass = Math.floor(this.#targets.size / PARTS_PER_PASS)
    const target =
      pass === 0
        ? targetAt(this.#create(String(key).replaceAll('"', '')), false)
        : (this.#buckets[pass - 1] ??= targetAt(scratchFile(), true))
    this.#targets.set(key, target)
    return target
  }

  /** Copies until the row, the input or the target's buffer ends, and returns where. */
  #copyRow(target: Target, start: number, length: number): number {
    const words = this.#words
    const quote = this.#quote
    const { buffer } = target
    const end = Math.min(length, start + BUFFER_BYTES - target.used)
    let { used } = target
    let isQuoted = this.#isQuoted
    let at = start
    while (at < end) {
      if (at + WORD_BYTES <= end) {
        const word = words.getInt32(at, true)
        buffer.setInt32(used, word, true)
        const matches = matchesIn(word, QUOTE) | matchesIn(word, LF)
        if (matches === 0) {
          at += WORD_BYTES
          used += WORD_BYTES
          continue
        }
        const plainBytes = (31 - Math.clz32(matches & -matches)) >> 3
        at += plainBytes
        used += plainBytes
      }
      const byte = words.getUint8(at++)
      buffer.setUint8(used++, byte)
      if (byte === quote) isQuoted = !isQuoted
      else if (byte === LF && !isQuoted) {
        this.#target = undefined
        break
      }
    }
    this.#isQuoted = isQuoted
    target.used = used
    if (used === BUFFER_BYTES) flush(target)
    return at
  }
}
