import { Mismatch } from '../pair.ts'

// The first pass over two files' numbers. It describes each column in bounded memory.

/** How a pair of numbers is printed, at the finer precision of the two. */
export interface Precision {
  readonly decimals: number
  readonly digits: number
  /** one of the two is printed as an integer */
  readonly hasInteger: boolean
  /** both could be printed float32 values */
  readonly fitsSingle: boolean
}

/** Where a walk is, with both values as they are written. */
export type Locate = () => { readonly place: string; readonly expected: string; readonly actual: string }

export interface NumberSink {
  add: (column: number, a: number, b: number, locate: Locate, precision?: Precision) => void
}

export function mismatchAt(locate: Locate): Mismatch {
  const { place, expected, actual } = locate()
  return new Mismatch(place, expected, actual)
}

/** Later columns are surveyed as one. */
export const MAX_COLUMNS = 2048

/** The spacing of floating-point numbers, relative to their magnitude. */
export const EPSILON = { double: 2 ** -52, single: 2 ** -23, half: 2 ** -10, bfloat: 2 ** -7 } as const

// A histogram has four buckets for each power of two: the exponent and two bits of the mantissa.
const BUCKET_SHIFT = 18
const BUCKETS = 1 << (31 - BUCKET_SHIFT)
const bits = new DataView(new ArrayBuffer(8))

/** Decimal fractions are inexact, so one unit of the last digit can come out slightly larger. */
const UNIT_MARGIN = 1.001
const MAX_DECIMALS = 64
const UNITS = Float64Array.from({ length: MAX_DECIMALS }, (_, i) => UNIT_MARGIN * 10 ** -i)

/** One unit of the last digit. */
export function unitAt(decimals: number): number {
  return UNITS[decimals] ?? UNIT_MARGIN * 10 ** -decimals
}

/**
 * Cancellation leaves a number about as large as its error, or zero. One that is far smaller, such as a p-value of
 * 1e-30, was not computed that way.
 */
export function isBeyondCancellation(difference: number, magnitude: number): boolean {
  return magnitude > 0 && difference > 1e4 * magnitude
}

const SAMPLE_PAIRS = 512

/** A reservoir sample of pairs. The generator has a fixed seed, so that a comparison is repeatable. */
export class Sample {
  readonly a: number[] = []
  readonly b: number[] = []
  count = 0
  #random = 1

  add(a: number, b: number): void {
    this.#random = (Math.imul(this.#random, 1_664_525) + 1_013_904_223) | 0
    const slot = ++this.count <= SAMPLE_PAIRS ? this.a.length : ((this.#random >>> 0) / 2 ** 32) * this.count
    if (slot >= SAMPLE_PAIRS) return
    this.a[Math.floor(slot)] = a
    this.b[Math.floor(slot)] = b
  }
}

/** With this many fraction bits at zero, a column is not whole by chance. */
export const CERTAINLY_WHOLE_BITS = 24

export class Column {
  /** of its stored type */
  readonly epsilon: number
  readonly histogram = new Uint32Array(BUCKETS)
  /** pairs in which a value is not zero */
  count = 0
  readonly identical = new Sample()
  readonly differing = new Sample()
  /** differences that show how noisy the computation is, unlike one in the last printed digit */
  readonly noisy = new Sample()
  /** the largest value of a pair that differs */
  maxDiffering = 0
  fitsSingle = true
  isWhole = true
  wholeBits = 0
  #lastWhole = 0

  // of printed numbers
  minDecimals = Infinity
  maxDecimals = -Infinity
  maxDigits = 0
  hasFractions = false
  hasIntegers = false

  constructor(epsilon: number) {
    this.epsilon = epsilon
  }

  add(a: number, b: number, precision: Precision | undefined): void {
    if (precision === undefined) this.fitsSingle &&= Math.fround(a) === a && Math.fround(b) === b
    else this.#addPrinted(precision)
    // the zeros of a sparse array say nothing about its magnitude
    if (a === 0 && b === 0) return
    const magnitude = Math.min(Math.abs(a), Math.abs(b))
    bits.setFloat64(0, magnitude, true)
    const bucket = bits.getUint32(4, true) >>> BUCKET_SHIFT
    this.histogram[bucket] = (this.histogram[bucket] as number) + 1
    this.count++
    if (this.isWhole) this.#addWhole(a, b, precision)
    if (a === b) return this.identical.add(a, b)
    this.differing.add(a, b)
    this.maxDiffering = Math.max(this.maxDiffering, Math.abs(a), Math.abs(b))
    const difference = Math.abs(a - b)
    const isLastDigit = precision !== undefined && difference <= unitAt(precision.decimals)
    if (!isLastDigit && !isBeyondCancellation(difference, magnitude)) this.noisy.add(a, b)
  }

  #addPrinted({ decimals, digits, hasInteger, fitsSingle }: Precision): void {
    if (decimals < this.minDecimals) this.minDecimals = decimals
    if (decimals > this.maxDecimals) this.maxDecimals = decimals
    if (digits > this.maxDigits) this.maxDigits = digits
    if (hasInteger) this.hasIntegers = true
    else this.hasFractions = true
    this.fitsSingle &&= fitsSingle
  }

  #addWhole(a: number, b: number, precision: Precision | undefined): void {
    this.isWhole = isWhole(a) && isWhole(b)
    const magnitude = Math.max(Math.abs(a), Math.abs(b))
    if (this.wholeBits >= CERTAINLY_WHOLE_BITS || magnitude === this.#lastWhole) return
    this.#lastWhole = magnitude
    const spacing = magnitude * Math.max(this.epsilon, Math.fround(magnitude) === magnitude ? EPSILON.single : 0)
    const printed = precision === undefined ? 0 : unitAt(precision.decimals)
    this.wholeBits += Math.max(0, -Math.log2(Math.max(spacing, printed)))
  }

  get isPrinted(): boolean {
    return this.hasFractions || this.hasIntegers
  }

  /** One unit of the last digit. Trailing zeros may be omitted, so the finest precision in the column counts. */
  unitOf(magnitude: number, decimals = -Infinity): number {
    const byDigits = this.maxDigits - 1 - Math.floor(Math.log10(magnitude))
    return unitAt(Math.max(decimals, Math.min(this.maxDecimals, byDigits)))
  }
}

/** Parsing a long decimal such as 5.000100000000000000e+04 can be off in the last bits. */
function isWhole(value: number): boolean {
  return Math.abs(value - Math.round(value)) <= 4 * EPSILON.double * Math.abs(value)
}

/** The lower edge of the bucket with the median magnitude. */
export function medianOf(columns: readonly Column[]): number {
  let left = columns.reduce((sum, { count }) => sum + count, 0) / 2
  let bucket = 0
  for (; bucket < BUCKETS; bucket++) {
    for (const { histogram } of columns) left -= histogram[bucket] ?? 0
    if (left <= 0) break
  }
  bits.setBigUint64(0, BigInt(bucket) << BigInt(32 + BUCKET_SHIFT))
  return bits.getFloat64(0)
}

export class Survey implements NumberSink {
  readonly columns: Column[] = []
  readonly #epsilonOf: (column: number) => number

  constructor(epsilonOf: (column: number) => number) {
    this.#epsilonOf = epsilonOf
  }

  add(index: number, a: number, b: number, locate: Locate, precision?: Precision): void {
    const column = (this.columns[Math.min(index, MAX_COLUMNS)] ??= new Column(this.#epsilonOf(index)))
    if (Math.abs(a - b) < Infinity) column.add(a, b, precision)
    else if (!Object.is(a, b)) throw mismatchAt(locate)
  }
}
