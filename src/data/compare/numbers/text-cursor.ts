import { READ_BLOCK_BYTES, type Region } from '../region.ts'
import { EPSILON, unitAt } from './survey.ts'

/** Longer numbers are compared as text. */
const MAX_NUMBER_CHARS = 64
/** Bytes that are always buffered after the position, unless the file ends. */
export const LOOKAHEAD = 4 * MAX_NUMBER_CHARS
const [PLUS, MINUS, POINT, ZERO, NINE] = [0x2b, 0x2d, 0x2e, 0x30, 0x39]
const [LOWER_D, LOWER_E] = [0x64, 0x65]
const POWERS_OF_TEN = Float64Array.from({ length: 23 }, (_, i) => Number(`1e${i}`))
const SIGN_LENGTHS = Uint8Array.from({ length: 256 }, (_, byte) => Number(isSign(byte)))
const SIGN_FACTORS = Float64Array.from({ length: 256 }, (_, byte) => (byte === MINUS ? -1 : 1))

/** Fortran leaves out the letter before an exponent of three digits, as in 0.557-120. */
const BARE_EXPONENT = /^[-+][1-3]\d\d(?![\w.])/
/** A number with a sign may touch the one before it: in columns of fixed width, and as an imaginary part. */
const TOUCHING = /^[-+]\d*\.\d+([de][-+]\d+)?(?![\w.])/i
const IMAGINARY = /^([-+]\d+\.?\d*(e[-+]\d+)?)?[ij](?![\w.+-])/
/** With fewer decimals, 1.5-2.5 is a range or a version. */
const MIN_TOUCHING_DECIMALS = 3

/** Bytes that join digits into a word, as in "v1.5", "1.2.3" or "a-0.5.png". Such digits are text. */
export const IS_WORD_BYTE = Uint8Array.from({ length: 256 }, (_, byte) =>
  Number(byte > 0x7f || /[\w.+-]/.test(String.fromCharCode(byte)))
)

/** A position in a text of any length, which can parse the number there without allocating. */
export class TextCursor {
  /** zero bytes follow the data */
  readonly bytes = Buffer.alloc(READ_BLOCK_BYTES + 8)
  readonly #view = new DataView(this.bytes.buffer)
  at = 0
  end = 0

  // the number that `parseNumber` found
  value = 0
  numberEnd = 0
  decimals = 0
  digits = 0
  isInteger = false
  /** bits for the spellings that JSON forbids: a plus sign, leading zeros or no digit, a bare point, and Fortran's */
  spelling = 0
  isImaginary = false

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
    // signs are random, so a branch on them would be mispredicted
    const first = start + (SIGN_LENGTHS[sign as number] as number)
    let at = first
    let mantissa = 0
    let digit = 0
    // the zero byte after the data ends both loops
    while ((digit = (bytes[at] as number) - ZERO) >>> 0 <= 9) {
      mantissa = mantissa * 10 + digit
      at++
    }
    const whole = at - first
    const point = bytes[at] === POINT ? at++ : -1
    for (let four: number; (four = fourDigits(this.#view.getInt32(at, true))) >= 0; at += 4)
      mantissa = mantissa * 10_000 + four
    while ((digit = (bytes[at] as number) - ZERO) >>> 0 <= 9) {
      mantissa = mantissa * 10 + digit
      at++
    }
    const fraction = point < 0 ? 0 : at - point - 1
    if (whole + fraction === 0 || at - start > MAX_NUMBER_CHARS) return false
    let digits = whole + fraction
    // likewise for a single leading zero
    const zeros = Number(bytes[first] === ZERO)
    digits -= zeros
    for (let i = first + zeros + Number(first + zeros === point); i < at && (bytes[i] === ZERO || i === point); i++)
      if (i !== point) digits--
    let exponent = 0
    const letter = (bytes[at] as number) | 0x20
    const isBare =
      whole <= 1 && fraction >= MIN_TOUCHING_DECIMALS && isSign(bytes[at]) && this.#matches(BARE_EXPONENT, at)
    const isFortran = isBare || (letter === LOWER_D && point >= 0 && isSign(bytes[at + 1]))
    const hasExponent = letter === LOWER_E || isFortran
    if (hasExponent) {
      const exponentSign = bytes[isBare ? at : ++at]
      if (isSign(exponentSign)) at++
      // "12e34" is more often a hash than a number
      else if (point < 0) return false
      const from = at
      for (; at < from + 3 && isDigit(bytes[at]); at++) exponent = exponent * 10 + (bytes[at] as number) - ZERO
      if (at === from) return false
      if (exponentSign === MINUS) exponent = -exponent
    }
    // a full stop may follow
    const isJoined = IS_WORD_BYTE[bytes[bytes[at] === POINT ? at + 1 : at] as number] === 1
    const isComplex =
      isJoined && (point >= 0 || hasExponent || isSign(bytes[at]) || isSign(sign)) && this.#matches(IMAGINARY, at)
    const mayTouch = point >= 0 && (hasExponent || fraction >= MIN_TOUCHING_DECIMALS)
    if (isJoined && !isComplex && !(mayTouch && this.#matches(TOUCHING, at))) return false
    this.isImaginary = isComplex && !isSign(bytes[at])
    const decimals = fraction - exponent
    const size =
      mantissa / (decimals >>> 0 < POWERS_OF_TEN.length ? (POWERS_OF_TEN[decimals] as number) : 10 ** decimals)
    this.value = size * (SIGN_FACTORS[sign as number] as number)
    this.numberEnd = at
    this.decimals = decimals
    this.digits = digits
    this.isInteger = fraction === 0 && !hasExponent
    const isPadded = whole === 0 || (whole > 1 && bytes[first] === ZERO)
    this.spelling =
      (sign === PLUS && !this.isImaginary ? 1 : 0) |
      (isPadded ? 2 : 0) |
      (point >= 0 && fraction === 0 ? 4 : 0) |
      (isFortran ? 8 : 0)
    return size < Infinity
  }

  #matches(pattern: RegExp, at: number): boolean {
    return pattern.test(this.bytes.toString('latin1', at, at + MAX_NUMBER_CHARS))
  }

  /** Whether the number could be a printed float32. */
  fitsSingle(): boolean {
    const { value, decimals } = this
    return Math.abs(Math.fround(value) - value) <= unitAt(decimals) / 2 + 4 * EPSILON.double * Math.abs(value)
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

/** The value of four ASCII digits in a little-endian word, or -1 if one is no digit. */
function fourDigits(word: number): number {
  const digits = word ^ 0x30303030
  if ((((digits + 0x06060606) | digits) & 0xf0f0f0f0) !== 0) return -1
  const pairs = (Math.imul(digits, 10) + (digits >> 8)) & 0x00ff00ff
  return (pairs & 0xff) * 100 + (pairs >> 16)
}

function isSign(byte: number | undefined): boolean {
  return byte === PLUS || byte === MINUS
}

function isDigit(byte = 0): boolean {
  return byte >= ZERO && byte <= NINE
}
