import { endianness } from 'node:os'
import type { DifferenceSeverity } from '../../../model/comparison.ts'
import { Mismatch } from '../pair.ts'
import { Sample } from './sample.ts'

// The first pass over two files' numbers. It describes each column in bounded memory.

/** How a pair of numbers is printed, at the finer precision of the two. */
export interface Precision {
  readonly decimals: number
  readonly digits: number
  /** one of the two is printed as an integer */
  readonly hasInteger: boolean
  /** both could be printed float32 values */
  readonly fitsSingle: () => boolean
}

/** Where a walk is, with both values as they are written. */
export type Locate = () => {
  readonly place: string
  readonly numberLine?: number
  readonly expected: string
  readonly actual: string
}

/** The same for a pair of an array. */
export type LocateIn = (index: number) => ReturnType<Locate>

export interface NumberSink {
  /** Takes the first pair, and then every `step`th. */
  addAll: (column: number, a: Float64Array, b: Float64Array, locate: LocateIn, step: number) => void
  add: (column: number, a: number, b: number, locate: Locate, precision?: Precision) => void
}

export function mismatchAt(
  { place, numberLine, expected, actual }: ReturnType<Locate>,
  severity?: DifferenceSeverity
): Mismatch {
  const mismatch = new Mismatch(place, expected, actual, severity)
  if (numberLine !== undefined) mismatch.finding.numberLine = numberLine
  return mismatch
}

/** Later columns are surveyed as one. */
export const MAX_COLUMNS = 2048

/** The spacing of floating-point numbers, relative to their magnitude. */
export const EPSILON = { double: 2 ** -52, single: 2 ** -23, half: 2 ** -10, bfloat: 2 ** -7 } as const

// A histogram has four buckets for each power of two: the exponent and two bits of the mantissa.
const BUCKET_SHIFT = 18
const BUCKETS = 1 << (31 - BUCKET_SHIFT)
const bits = new DataView(new ArrayBuffer(8))

const doubles = new Float64Array(2)
const words = new Int32Array(doubles.buffer)
const HIGH_WORD = endianness() === 'LE' ? 1 : 0

/** The bucket of the smaller magnitude. `Math.min` branches, and in noise the CPU mispredicts every other pair. */
function lowerBucket(a: number, b: number): number {
  doubles[0] = a
  doubles[1] = b
  const ofB = (words[2 + HIGH_WORD] as number) & 0x7fffffff
  const excess = (((words[HIGH_WORD] as number) & 0x7fffffff) - ofB) | 0
  return (ofB + (excess & (excess >> 31))) >> BUCKET_SHIFT
}

/** Decimal fractions are inexact, so one unit of the last digit can come out slightly larger. */
const UNIT_MARGIN = 1.001
const MAX_DECIMALS = 64
const UNITS = Float64Array.from({ length: MAX_DECIMALS }, (_, i) => UNIT_MARGIN * 10 ** -i)

/** One unit of the last digit. */
export function unitAt(decimals: number): number {
  return decimals >= 0 && decimals < MAX_DECIMALS ? (UNITS[decimals] as number) : UNIT_MARGIN * 10 ** -decimals
}

/**
 * Cancellation leaves a number about as large as its error, or zero. One that is far smaller, such as a p-value of
 * 1e-30, was not computed that way.
 */
export function isBeyondCancellation(difference: number, magnitude: number): boolean {
  return magnitude > 0 && difference > 1e4 * magnitude
}

/** The pair with the largest difference among those whose magnitude has one binary exponent. */
export interface Extreme {
  readonly a: number
  readonly b: number
  readonly location: ReturnType<Locate>
  readonly precision: Precision | undefined
}

const EXPONENTS = 2048
/** Equal ratios can come out slightly different. */
const RELATIVE_MARGIN = 1 + 1e-9
/** Beyond this many in all columns, the second pass is cheaper. */
const MAX_EXTREMES = 50_000

/** With this many fraction bits at zero, a column is not whole by chance. */
export const CERTAINLY_WHOLE_BITS = 24

export class SurveyedColumn {
  /** of its stored type */
  readonly epsilon: number
  readonly histogram = new Uint32Array(BUCKETS)
  readonly identical = new Sample()
  readonly differing = new Sample()
  /** of printed numbers; only these differences show how noisy the computation is */
  readonly beyondLastDigit = new Sample()
  /** by twice the exponent for the absolute difference, and one more for the relative one */
  readonly extremes = new Map<number, Extreme>()
  readonly #maxDifferences = new Float64Array(2 * EXPONENTS)
  /** the largest value of a pair that differs, within a factor of two */
  maxDiffering: number
  fitsSingle = true
  isWhole = true
  wholeBits: number
  #lastWhole: number
  #mayBeWidened: boolean

  // of printed numbers
  minDecimals = Infinity
  maxDecimals = -Infinity
  maxDigits = 0
  hasFractions = false
  hasIntegers = false

  readonly #budget: { extremes: number }

  /** @param budget shared by all columns */
  constructor(epsilon: number, budget: { extremes: number }) {
    this.epsilon = epsilon
    this.#budget = budget
    // A field that is declared as 0 and later holds a fraction changes the object's shape. V8 then never optimizes the
    // walk, which takes four times as long.
    this.maxDiffering = this.wholeBits = this.#lastWhole = 0
    this.#mayBeWidened = epsilon < EPSILON.single
  }

  /** Takes arrays, since a call for each pair would allocate its numbers. */
  addAll(as: Float64Array, bs: Float64Array, locate: LocateIn, step: number, precision?: Precision): void {
    const { histogram, identical, differing } = this
    const sizes = this.#maxDifferences
    for (let i = 0; i < as.length; i += step) {
      const a = as[i] as number
      const b = bs[i] as number
      const difference = Math.abs(a - b)
      if (!(difference < Infinity)) {
        if (Object.is(a, b)) continue
        throw mismatchAt(locate(i))
      }
      if (precision !== undefined) this.#addPrinted(a, b, precision)
      else if (this.#mayBeWidened) this.#mayBeWidened = this.fitsSingle = Math.fround(a) === a && Math.fround(b) === b
      // the zeros of a sparse array say nothing about its magnitude
      if (a === 0 && b === 0) continue
      const bucket = lowerBucket(a, b)
      histogram[bucket] = (histogram[bucket] as number) + 1
      if (this.isWhole) this.#addWhole(a, b, precision)
      const sample = a === b ? identical : differing
      sample.add(a, b)
      const slot = 2 * (bucket >>> 2)
      const relative = sizes[slot + 1] as number
      const isRelativelyLarger = difference > relative * Math.abs(a) || difference > relative * Math.abs(b)
      if (difference > (sizes[slot] as number) || (isRelativelyLarger && a !== 0 && b !== 0))
        this.#keepExtreme(slot, { a, b, location: locate(i), precision: precision && { ...precision } })
    }
  }

  #keepExtreme(firstSlot: number, extreme: Extreme): void {
    const { a, b } = extreme
    const sizes = [Math.abs(a - b), (RELATIVE_MARGIN * Math.abs(a - b)) / Math.min(Math.abs(a), Math.abs(b))]
    this.maxDiffering = Math.max(this.maxDiffering, Math.abs(a), Math.abs(b))
    for (const [i, size] of sizes.entries()) {
      const slot = firstSlot + i
      if (!(size > (this.#maxDifferences[slot] as number))) continue
      this.#maxDifferences[slot] = size
      if (!this.extremes.has(slot)) this.#budget.extremes--
      if (this.#budget.extremes >= 0) this.extremes.set(slot, extreme)
    }
  }

  #addPrinted(a: number, b: number, { decimals, digits, hasInteger, fitsSingle }: Precision): void {
    if (Math.abs(a - b) > unitAt(decimals)) this.beyondLastDigit.add(a, b)
    if (decimals < this.minDecimals) this.minDecimals = decimals
    if (decimals > this.maxDecimals) this.maxDecimals = decimals
    if (digits > this.maxDigits) this.maxDigits = digits
    if (hasInteger) this.hasIntegers = true
    else this.hasFractions = true
    this.fitsSingle &&= fitsSingle()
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

  /** pairs in which a value is not zero */
  get count(): number {
    return this.identical.count + this.differing.count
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
export function medianOf(columns: readonly SurveyedColumn[]): number {
  let left = columns.reduce((sum, { count }) => sum + count, 0) / 2
  const counts = new Float64Array(BUCKETS)
  for (const { histogram } of columns) addCounts(counts, histogram)
  const bucket = counts.findIndex(count => (left -= count) <= 0)
  bits.setBigUint64(0, BigInt(bucket) << BigInt(32 + BUCKET_SHIFT))
  return bits.getFloat64(0)
}

function addCounts(sums: Float64Array, counts: Uint32Array): void {
  for (let i = 0; i < BUCKETS; i++) sums[i] = (sums[i] as number) + (counts[i] as number)
}

const [ONE_A, ONE_B] = [new Float64Array(1), new Float64Array(1)]

export class Survey implements NumberSink {
  readonly columns: SurveyedColumn[] = []
  readonly #epsilonOf: (column: number) => number
  readonly #budget = { extremes: MAX_EXTREMES }

  constructor(epsilonOf: (column: number) => number) {
    this.#epsilonOf = epsilonOf
  }

  add(index: number, a: number, b: number, locate: Locate, precision?: Precision): void {
    ONE_A[0] = a
    ONE_B[0] = b
    this.#columnAt(index).addAll(ONE_A, ONE_B, locate, 1, precision)
  }

  addAll(index: number, as: Float64Array, bs: Float64Array, locate: LocateIn, step: number): void {
    this.#columnAt(index).addAll(as, bs, locate, step)
  }

  #columnAt(index: number): SurveyedColumn {
    return (this.columns[Math.min(index, MAX_COLUMNS)] ??= new SurveyedColumn(this.#epsilonOf(index), this.#budget))
  }

  get hasAllExtremes(): boolean {
    return this.#budget.extremes >= 0
  }
}
