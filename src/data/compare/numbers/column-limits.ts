import { type Closeness, DEFAULT_TOLERANCE } from '../../../model/comparison.ts'
import { MAX_RELATIVE } from '../../../model/proposed-rules.ts'
import {
  CERTAINLY_WHOLE_BITS,
  type SurveyedColumn,
  EPSILON,
  isBeyondCancellation,
  medianOf,
  type Precision
} from './survey.ts'

// How far two numbers of a column may be apart. A tolerance is a share of their own magnitude, or of the median
// magnitude of their column: cancellation leaves small elements with the rounding errors of large ones. Magnitudes are
// the smaller of the two results', so that neither can inflate them.
//
// Honest noise is also similar in all values of a column, and small beside their spread. The default checks that too.

/** This many units of the stored precision are always rounding. */
const ROUNDING_UNITS = 64
const SPREAD = { minValues: 8, factor: 10 } as const
/** A spread below this share of a column's magnitude is itself rounding, as in a conserved quantity. */
const CONSTANT_SPREAD = { double: 1e-9, single: 5e-5 } as const
const OUTLIER = { minValues: 4, factor: 1000 } as const
/** A value that is this frequent, and identical in both results, marks missing data. */
const FILL = { minShare: 0.1, minCount: 3 } as const

/** A sampled pair, and the number of pairs that it stands for. */
interface Weighted {
  readonly a: number
  readonly b: number
  readonly weight: number
}

const magnitudeOf = (a: number, b: number): number => Math.min(Math.abs(a), Math.abs(b))
const totalOf = (pairs: readonly Weighted[]): number => pairs.reduce((sum, { weight }) => sum + weight, 0)

function quantiles(pairs: readonly Weighted[], valueOf: (pair: Weighted) => number, ...shares: number[]): number[] {
  const sorted = pairs.toSorted((x, y) => valueOf(x) - valueOf(y))
  const total = totalOf(pairs)
  return shares.map(share => {
    let left = share * total
    const found = sorted.find(({ weight }) => (left -= weight) <= 0)
    return found === undefined ? 0 : valueOf(found)
  })
}

function pairsOf(
  columns: readonly SurveyedColumn[],
  sample: 'identical' | 'differing' | 'beyondLastDigit'
): readonly Weighted[] {
  return columns.flatMap(({ [sample]: { a, b, count } }) =>
    a.map((value, i) => ({ a: value, b: b[i] as number, weight: count / a.length }))
  )
}

/** What columns of one magnitude have in common. */
export interface Magnitude {
  readonly median: number
  readonly fillValues: ReadonlySet<number>
}

export function commonMagnitude(columns: readonly SurveyedColumn[]): Magnitude {
  const [identical, differing] = [pairsOf(columns, 'identical'), pairsOf(columns, 'differing')]
  const counts = new Map<number, number>()
  for (const { a, weight } of identical) counts.set(a, (counts.get(a) ?? 0) + weight)
  const minCount = FILL.minShare * (totalOf(identical) + totalOf(differing))
  const fillValues = new Set([...counts].flatMap(([value, n]) => (n > minCount && n >= FILL.minCount ? [value] : [])))
  const median = medianOf(columns)
  if (fillValues.size === 0) return { median, fillValues }
  const live = [...identical.filter(({ a }) => !fillValues.has(a)), ...differing]
  const [ofLive = 0] = quantiles(live, ({ a, b }) => magnitudeOf(a, b), 0.5)
  return { median: Math.min(median, ofLive), fillValues }
}

export class ColumnLimits {
  readonly column: SurveyedColumn
  readonly median: number
  /** The precision of the computation. Text and widened numbers do not state it, so it is the coarsest that fits. */
  readonly epsilon: number
  /** the median of the scaled differences */
  readonly typicalDifference: number
  readonly #values: number
  readonly #center: number
  readonly #spread: number
  /** the same without the largest, and without those that printing explains; 0 if none is left */
  readonly #otherNoise: number

  constructor(column: SurveyedColumn, { median, fillValues }: Magnitude) {
    this.column = column
    this.median = median
    const printed = column.isPrinted && median > 0 ? Math.min(column.unitOf(median) / median, EPSILON.single) : 0
    this.epsilon = Math.max(column.epsilon, column.fitsSingle ? EPSILON.single : printed)

    const differing = pairsOf([column], 'differing')
    const live = [...pairsOf([column], 'identical').filter(({ a }) => !fillValues.has(a)), ...differing]
    const [lowA = 0, centerA = 0, highA = 0] = quantiles(live, ({ a }) => a, 0.1, 0.5, 0.9)
    const [lowB = 0, centerB = 0, highB = 0] = quantiles(live, ({ b }) => b, 0.1, 0.5, 0.9)
    this.#values = totalOf(live)
    this.#center = centerA / 2 + centerB / 2
    // one number that is repeated in every row has no spread to judge by
    const isConstant = lowA === highA && lowB === highB
    this.#spread = isConstant ? Infinity : Math.min(highA - lowA || Infinity, highB - lowB || Infinity)

    const scaled = ({ a, b }: Weighted): number => Math.min(1, Math.abs(a - b) / this.scaleOf(a, b))
    this.typicalDifference = quantiles(differing, scaled, 0.5)[0] ?? 0
    const noisy = (column.isPrinted ? pairsOf([column], 'beyondLastDigit') : differing).filter(
      ({ a, b }) => !isBeyondCancellation(Math.abs(a - b), magnitudeOf(a, b))
    )
    const others = Float64Array.from(noisy, scaled).sort().subarray(0, -1)
    this.#otherNoise = others[others.length >> 1] ?? 0
  }

  scaleOf(a: number, b: number): number {
    return Math.max(this.median, magnitudeOf(a, b))
  }

  /** The limit under a tolerance that the user stated, apart from the last printed digit. */
  stated(tolerance: number, a: number, b: number): number {
    return tolerance * this.scaleOf(a, b)
  }

  /** The default limit, apart from the last printed digit. */
  usual(a: number, b: number): number {
    const distance = Math.min(Math.abs(a - this.#center), Math.abs(b - this.#center))
    return this.#usual(Math.abs(a - b), magnitudeOf(a, b), distance)
  }

  /** No pair with at most this difference and at least this magnitude has a lower default limit. */
  lowestUsual(difference: number, magnitude: number): number {
    return this.#usual(difference, magnitude || Number.MIN_VALUE, Math.max(0, magnitude - Math.abs(this.#center)))
  }

  /** @param distance from the median value */
  #usual(difference: number, magnitude: number, distance: number): number {
    const scale = Math.max(this.median, magnitude)
    const isAssumed = this.epsilon > this.column.epsilon
    const epsilon = isAssumed && isBeyondCancellation(difference, magnitude) ? this.column.epsilon : this.epsilon
    let limit = Infinity
    if (this.#values >= SPREAD.minValues) limit = DEFAULT_TOLERANCE * Math.max(SPREAD.factor * this.#spread, distance)
    const isSingle = this.column.fitsSingle || this.column.epsilon >= EPSILON.single
    const drift = CONSTANT_SPREAD[isSingle ? 'single' : 'double'] * this.median
    if (this.#spread <= drift) limit = Math.max(limit, drift)
    if (this.#values >= OUTLIER.minValues) {
      // an assumed precision alone does not excuse a number that has doubled
      const floor = isAssumed && difference > magnitude ? this.column.epsilon : epsilon
      limit = Math.min(limit, OUTLIER.factor * Math.max(this.#otherNoise, floor) * scale)
    }
    return Math.min(DEFAULT_TOLERANCE * scale, Math.max(limit, ROUNDING_UNITS * epsilon * scale))
  }

  /** The limit for ids and counts that are stored as floats, under any tolerance. Infinite for other numbers. */
  whole(a: number, b: number, precision: Precision | undefined): number {
    const { isWhole, wholeBits, fitsSingle, epsilon } = this.column
    if (!isWhole || (precision !== undefined && precision.decimals <= 0)) return Infinity
    const magnitude = Math.max(Math.abs(a), Math.abs(b))
    if (magnitude * Math.max(epsilon, fitsSingle ? EPSILON.single / 2 : 0) >= 1) return Infinity
    if (wholeBits >= CERTAINLY_WHOLE_BITS) return 0
    return ROUNDING_UNITS * Math.max(epsilon, fitsSingle ? EPSILON.single : 0) * magnitude
  }

  /** One unit of the last printed digit, or 0. */
  unit(a: number, b: number, precision: Precision | undefined): number {
    return precision === undefined ? 0 : this.column.unitOf(Math.max(Math.abs(a), Math.abs(b)), precision.decimals)
  }

  /**
   * Tolerances that cover this column in other chunks too. Undefined if they would verify nothing.
   * @param noise its largest scaled difference, apart from those in the last printed digit
   */
  covering(noise: number): Closeness | undefined {
    // the smaller the noise, the more it varies between chunks, and the less a margin costs
    const withMargin = Math.max(Math.min(100 * noise, 1e-4), Math.min(10 * noise, 1e-2), 2 * noise)
    const relative = Math.max(withMargin, ROUNDING_UNITS * this.column.epsilon * Number(noise > 0), MIN_RELATIVE)
    if (relative > MAX_RELATIVE) return undefined
    const { isPrinted, minDecimals, maxDecimals, maxDigits } = this.column
    if (!isPrinted) return { relative, absolute: relative * this.median }
    const lastDigit = minDecimals === maxDecimals ? 0 : 2 * 10 ** (1 - maxDigits)
    return {
      relative: Math.min(Math.max(relative, lastDigit), MAX_RELATIVE),
      absolute: Math.max(relative * this.median, 2 * 10 ** -maxDecimals)
    }
  }
}

const MIN_RELATIVE = 1e-12
