import { READ_BLOCK_BYTES, type Region } from '../region.ts'

/** Longer numbers are compared as text. */
const MAX_NUMBER_CHARS = 64
/** Bytes that are always buffered after the position, unless the file ends. */
export const LOOKAHEAD = 4 * MAX_NUMBER_CHARS
const [PLUS, MINUS, POINT, ZERO, NINE, LOWER_E] = [0x2b, 0x2d, 0x2e, 0x30, 0x39, 0x65]
const POWERS_OF_TEN = Float64Array.from({ length: 23 }, (_, i) => Number(`1e${i}`))

/** Bytes that join digits into a word, as in "v1.5", "1.2.3" or "a-0.5.png". Such digits are text. */
export const IS_WORD_BYTE = Uint8Array.from({ length: 256 }, (_, byte) =>
  Number(byte > 0x7f || /[\w.+-]/.test(String.fromCharCode(byte)))
)

/** A position in a text of any length, which can parse the number there without allocating. */
export class TextCursor {
  /** a zero byte follows the data */
  readonly bytes = Buffer.alloc(READ_BLOCK_BYTES + 2)
  at = 0
  end = 0

  // the number that `parseNumber` found
  value = 0
  numberEnd = 0
  decimals = 0
  digits = 0
  isInteger = false
  /** bits for the spellings that JSON forbids: a plus sign, leading zeros or no digit, and a bare point */
  spelling = 0

  readonly #region: Region
  #offset = 0

  constructor(region: Region) {
    this.#region = region
  }

  refill(): void {
    if (this.#offset + this.end === this.#region.size) return
    this.#offset += this.at
    this.at = 0
    this.end = this.#region.readInto(this.bytes.subarray(0, READ_BLOCK_BYTES), this.#offset)
    this.bytes.fill(0, this.end)
  }

  /** Returns false unless a whole word that is a number starts at `start`. */
  parseNumber(start: number): boolean {
    const { bytes } = this
    const sign = bytes[start]
    const first = sign === MINUS || sign === PLUS ? start + 1 : start
    let at = first
    let mantissa = 0
    let digits = 0
    let point = -1
    for (; at - start < MAX_NUMBER_CHARS; at++) {
      const byte = bytes[at] as number
      if (byte >= ZERO && byte <= NINE) {
        mantissa = mantissa * 10 + (byte - ZERO)
        if (mantissa > 0) digits++
      } else if (byte === POINT && point < 0) point = at
      else break
    }
    const whole = (point < 0 ? at : point) - first
    const fraction = point < 0 ? 0 : at - point - 1
    if (whole + fraction === 0) return false
    let exponent = 0
    const hasExponent = ((bytes[at] as number) | 0x20) === LOWER_E
    if (hasExponent) {
      const exponentSign = bytes[++at]
      if (exponentSign === MINUS || exponentSign === PLUS) at++
      // "12e34" is more often a hash than a number
      else if (point < 0) return false
      const from = at
      for (; at < from + 3 && isDigit(bytes[at]); at++) exponent = exponent * 10 + (bytes[at] as number) - ZERO
      if (at === from) return false
      if (exponentSign === MINUS) exponent = -exponent
    }
    // a full stop may follow
    if (IS_WORD_BYTE[bytes[bytes[at] === POINT ? at + 1 : at] as number] === 1) return false
    const decimals = fraction - exponent
    const size = mantissa / (POWERS_OF_TEN[decimals] ?? 10 ** decimals)
    this.value = sign === MINUS ? -size : size
    this.numberEnd = at
    this.decimals = decimals
    this.digits = digits
    this.isInteger = fraction === 0 && !hasExponent
    const isPadded = whole === 0 || (whole > 1 && bytes[first] === ZERO)
    this.spelling = (sign === PLUS ? 1 : 0) | (isPadded ? 2 : 0) | (point >= 0 && fraction === 0 ? 4 : 0)
    return size < Infinity
  }

  numberText(): string {
    return this.bytes.toString('latin1', this.at, this.numberEnd).trim()
  }

  /** The text that ends so many bytes after the position. */
  textBefore(ahead: number): string {
    const end = this.#offset + this.at + ahead
    return this.#region.text(Math.max(0, end - MAX_NUMBER_CHARS), Math.min(end, MAX_NUMBER_CHARS))
  }

  /** The part of the line around the position, quoted. */
  excerpt(): string {
    const position = this.#offset + this.at
    if (position >= this.#region.size) return 'the end'
    const before = this.#region.read(Math.max(0, position - 24), Math.min(24, position))
    const after = this.#region.read(position, 24)
    const lineEnd = after.indexOf('\n', 1)
    const parts = [before.subarray(before.lastIndexOf('\n') + 1), lineEnd < 0 ? after : after.subarray(0, lineEnd)]
    return JSON.stringify(Buffer.concat(parts).toString())
  }
}

function isDigit(byte = 0): boolean {
  return byte >= ZERO && byte <= NINE
}
