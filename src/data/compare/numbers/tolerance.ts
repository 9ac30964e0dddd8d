import { DEFAULT_TOLERANCE, relativeSize } from '../../../model/comparison.ts'
import { type FilePair, type FileDifference, Mismatch, NEAR_FACTOR } from '../pair.ts'

// Two numbers are equal if they differ by at most the tolerance times their own magnitude, or times the median
// magnitude of their column: cancellation leaves small elements with the rounding errors of large ones. Magnitudes are
// the smaller of the two results', so that neither can inflate them.
//
// A first pass finds the medians, and usually settles the matter. A second one locates the differences.

/** How a pair of numbers is printed, at the finer precision of the two. */
export interface Precision {
  readonly decimals: number
  readonly digits: number
  /** one of the two is printed as an integer */
  readonly hasInteger: boolean
}

/** Where a walk is, with both values as they are written. */
export type Locate = () => Pick<FileDifference, 'place' | 'expected' | 'actual'>

export interface NumberSink {
  add: (column: number, a: number, b: number, locate: Locate, precision?: Precision) => void
}

/** Later columns share the last one's median. */
export const MAX_COLUMNS = 2048
/** A table with so many columns and so few rows holds vectors, and its columns are too short for a median. */
const WIDE_TABLE = { minColumns: 32, maxRows: 16 } as const

// A histogram has four buckets for each power of two: the exponent and two bits of the mantissa.
const BUCKET_SHIFT = 18
const BUCKETS = 1 << (31 - BUCKET_SHIFT)
const bits = new DataView(new ArrayBuffer(8))
/** Decimal fractions are inexact, so one unit of the last digit can come out slightly larger. */
const UNIT_MARGIN = 1.001

class Column {
  readonly histogram = new Uint32Array(BUCKETS)
  count = 0
  median = 0
  /** among the pairs whose own magnitude does not cover it */
  maxDifference = 0
  maxDecimals = -Infinity
  maxDigits = 0
  hasFractions = false
  hasIntegers = false

  /** One unit of the last digit. Trailing zeros may be omitted, so the finest precision in the column counts. */
  unitOf(magnitude: number, { decimals }: Precision): number {
    const byDigits = this.maxDigits - 1 - Math.floor(Math.log10(magnitude))
    return UNIT_MARGIN * 10 ** -Math.max(decimals, Math.min(this.maxDecimals, byDigits))
  }
}

/** The lower edge of the bucket with the median. */
function medianOf(columns: readonly Column[]): number {
  let left = columns.reduce((sum, { count }) => sum + count, 0) / 2
  let bucket = 0
  for (; bucket < BUCKETS; bucket++) {
    for (const { histogram } of columns) left -= histogram[bucket] ?? 0
    if (left <= 0) break
  }
  bits.setBigUint64(0, BigInt(bucket) << BigInt(32 + BUCKET_SHIFT))
  return bits.getFloat64(0)
}

class Survey implements NumberSink {
  readonly columns: Column[] = []
  readonly #tolerance: number

  constructor(tolerance: number) {
    this.#tolerance = tolerance
  }

  add(index: number, a: number, b: number, locate: Locate, precision?: Precision): void {
    const column = (this.columns[Math.min(index, MAX_COLUMNS)] ??= new Column())
    const difference = Math.abs(a - b)
    if (!(difference < Infinity)) {
      if (Object.is(a, b)) return
      throw mismatchAt(locate)
    }
    if (precision !== undefined) {
      if (precision.decimals > column.maxDecimals) column.maxDecimals = precision.decimals
      if (precision.digits > column.maxDigits) column.maxDigits = precision.digits
      if (precision.hasInteger) column.hasIntegers = true
      else column.hasFractions = true
    }
    // the zeros of a sparse array say nothing about its magnitude
    if (a === 0 && b === 0) return
    const magnitude = Math.min(Math.abs(a), Math.abs(b))
    bits.setFloat64(0, magnitude, true)
    const bucket = bits.getUint32(4, true) >>> BUCKET_SHIFT
    column.histogram[bucket] = (column.histogram[bucket] as number) + 1
    column.count++
    if (difference > column.maxDifference && difference > this.#tolerance * magnitude) column.maxDifference = difference
  }

  /** Sets the medians, and returns true if they already show that all pairs are equal. */
  settle(isTable: boolean): boolean {
    const columns = Object.values(this.columns)
    const isShort = columns.slice(0, MAX_COLUMNS).every(({ count }) => count < WIDE_TABLE.maxRows)
    const common = isTable && isShort && columns.length >= WIDE_TABLE.minColumns ? medianOf(columns) : undefined
    for (const column of columns) column.median = common ?? medianOf([column])
    return columns.every(({ median, maxDifference, maxDecimals, hasFractions, hasIntegers }) => {
      const unit = hasFractions && this.#tolerance > 0 ? UNIT_MARGIN * 10 ** -maxDecimals : 0
      return (hasFractions || !hasIntegers) && maxDifference <= Math.max(unit, this.#tolerance * median)
    })
  }
}

export function mismatchAt(locate: Locate): Mismatch {
  const { place, expected, actual } = locate()
  return new Mismatch(place, expected, actual)
}

/** A quantized model turns rounding errors into noise of up to the median magnitude, in many of its outputs. */
const NOISE = { minPairs: 32, maxSize: 2 } as const

/** Finds the first and the largest difference. */
class Judge implements NumberSink {
  readonly #columns: readonly Column[]
  readonly #tolerance: number
  #first: FileDifference | undefined
  readonly #largest: { near?: FileDifference; different?: FileDifference } = {}
  /** pairs that are not near, by whether the second value is the higher one */
  readonly #far = { higher: 0, lower: 0 }

  constructor({ columns }: Survey, tolerance: number) {
    this.#columns = columns
    this.#tolerance = tolerance
  }

  add(index: number, a: number, b: number, locate: Locate, precision?: Precision): void {
    const tolerance = this.#tolerance
    const column = this.#columns[Math.min(index, MAX_COLUMNS)] as Column
    // "%g" prints 1.0 as 1, but appending ".0" must not give a column of integers a tolerance
    if (precision?.hasInteger === true && !column.hasFractions) throw mismatchAt(locate)
    const difference = Math.abs(a - b)
    const scale = Math.max(column.median, Math.min(Math.abs(a), Math.abs(b)))
    if (!(difference > tolerance * scale)) return
    const unit = precision === undefined ? 0 : column.unitOf(Math.max(Math.abs(a), Math.abs(b)), precision)
    if (tolerance > 0 && difference <= unit) return
    const usual = Math.max(unit, Math.max(tolerance, DEFAULT_TOLERANCE) * scale)
    const severity = difference <= NEAR_FACTOR * usual ? 'near' : 'different'
    if (severity === 'different') this.#far[b > a ? 'higher' : 'lower']++
    // any tolerance above 0 accepts the last digit
    const needed = Math.min(difference / scale, difference <= unit ? DEFAULT_TOLERANCE / NEAR_FACTOR : Infinity)
    const known = this.#largest[severity]
    if (known !== undefined && needed <= relativeSize(known)) return
    const finding = { severity, ...locate(), ...(needed < Infinity ? { tolerance: needed } : {}) } as const
    this.#largest[severity] = finding
    this.#first ??= finding
  }

  findings(): readonly FileDifference[] {
    const largest = this.#largest.different ?? this.#largest.near
    if (this.#first === undefined || largest === undefined) return []
    const { higher, lower } = this.#far
    const isNoise = 2 * Math.min(higher, lower) >= NOISE.minPairs && relativeSize(largest) < NOISE.maxSize
    return [this.#first, largest].map(finding => (isNoise ? { ...finding, severity: 'uncertain' } : finding))
  }
}

/**
 * Compares the floating-point numbers that `walk` finds. It may be called twice, and checks everything else itself.
 * @param isTable columns are positions in a row, rather than names
 */
export async function compareNumbers(
  { rule: { tolerance = DEFAULT_TOLERANCE }, report }: FilePair,
  walk: (sink: NumberSink) => void | Promise<void>,
  isTable = false
): Promise<void> {
  const survey = new Survey(tolerance)
  await walk(survey)
  if (survey.settle(isTable)) return
  const judge = new Judge(survey, tolerance)
  await walk(judge)
  for (const finding of judge.findings()) report(finding)
}
