import { type Closeness, type CompareRule, DEFAULT_TOLERANCE, relativeSize } from '../../../model/comparison.ts'
import { type Both, type FilePair, type FileDifference, NEAR_FACTOR } from '../pair.ts'
import { ColumnLimits, commonMagnitude } from './column-limits.ts'
import {
  EPSILON,
  isBeyondCancellation,
  type Locate,
  type LocateIn,
  MAX_COLUMNS,
  mismatchAt,
  type NumberSink,
  type Precision,
  Survey,
  unitAt
} from './survey.ts'

/** The floating-point numbers of two files. */
export interface Numbers {
  /** May be called twice, and checks everything besides these numbers itself. */
  readonly walk: (sink: NumberSink) => void | Promise<void>
  /** the name by which a rule selects a column; called after the first walk */
  readonly nameOf: (column: number) => string | undefined
  /** of a column's stored type; default: double precision */
  readonly epsilonOf?: (column: number) => number
  /** columns are positions in a row, rather than names */
  readonly isTable?: boolean
}

const EXPONENT_BIAS = 1023

/** A table with so many columns and so few rows holds vectors, and its columns are too short for a median. */
const WIDE_TABLE = { minColumns: 32, maxRows: 16 } as const

/** A first pass describes the columns, and usually settles the matter. A second one judges each pair by its column. */
export async function compareNumbers(pair: FilePair, numbers: Numbers): Promise<void> {
  const { walk, nameOf, epsilonOf = () => EPSILON.double, isTable = false } = numbers
  const survey = new Survey(epsilonOf)
  await walk(survey)
  const columns = Object.values(survey.columns)
  if (columns.every(it => it.differing.count === 0 && (it.hasFractions || !it.hasIntegers))) return
  const isShort = columns.slice(0, MAX_COLUMNS).every(({ count }) => count < WIDE_TABLE.maxRows)
  const common = isTable && isShort && columns.length >= WIDE_TABLE.minColumns ? commonMagnitude(columns) : undefined
  const limits = survey.columns.map(column => new ColumnLimits(column, common ?? commonMagnitude([column])))
  const residualOf = residualTest(Object.values(limits))
  const judged = limits.map((ofColumn, index): JudgedColumn => {
    const name = index < MAX_COLUMNS ? nameOf(index) : undefined
    const named = namedCloseness(pair.rule, name)
    const { relative, absolute } = named ?? pair.rule
    const isStated = (named ?? relative ?? absolute) !== undefined
    const closeness = isStated ? { relative: relative ?? 0, absolute: absolute ?? 0 } : undefined
    const residual = residualOf(ofColumn)
    return { limits: ofColumn, name, isNamed: named !== undefined, closeness, residual, noise: 0, hasFailed: false }
  })
  const judge = new Judge(judged, pair)
  if (survey.hasAllExtremes && judged.every(column => passesForCertain(column, pair.rule))) {
    // one of them is the largest accepted difference
    for (const [index, { extremes }] of Object.entries(survey.columns))
      for (const { a, b, location, precision } of extremes.values())
        judge.add(Number(index), a, b, () => location, precision)
  } else await walk(judge)
  judge.conclude()
}

/** True if the largest difference of each binary exponent is within the lowest limit for that exponent. */
function passesForCertain({ limits, closeness }: JudgedColumn, { tolerance }: CompareRule): boolean {
  const { extremes, isWhole, hasIntegers, hasFractions, maxDecimals } = limits.column
  if (hasIntegers && !hasFractions) return false
  if (isWhole || tolerance === 0) return extremes.size === 0
  return [...extremes].every(([slot, { a, b }]) => {
    const [difference, exponent] = [Math.abs(a - b), slot >> 1]
    const magnitude = exponent === 0 ? 0 : 2 ** (exponent - EXPONENT_BIAS)
    if (closeness !== undefined) return difference <= closeness.absolute + closeness.relative * magnitude
    const limit =
      tolerance === undefined
        ? limits.lowestUsual(difference, magnitude)
        : limits.stated(tolerance, magnitude, magnitude)
    return difference <= Math.max(limit, hasFractions ? unitAt(maxDecimals) : 0)
  })
}

export function namedCloseness({ columns }: CompareRule, name: string | undefined): Closeness | undefined {
  return name !== undefined && columns !== undefined && Object.hasOwn(columns, name) ? columns[name] : undefined
}

/** A column that is all noise: at the rounding level of the other numbers, or else tiny beside them. */
type Residual = 'rounding' | 'tiny' | undefined

const RESIDUAL = { minDifference: 1e-3, doubleUnits: 2 ** 16, singleUnits: 64, maxMagnitude: 1000, margin: 30 } as const

function residualTest(all: readonly ColumnLimits[]): (limits: ColumnLimits) => Residual {
  const largest = all.toSorted((a, b) => b.median - a.median).slice(0, 2)
  return limits => {
    if (limits.typicalDifference < RESIDUAL.minDifference) return undefined
    const other = largest.find(it => it !== limits && it.median > 0)
    // dates and other large offsets say nothing about rounding
    const magnitude = Math.min(other?.median ?? 1, RESIDUAL.maxMagnitude)
    const isSingle = Math.min(limits.epsilon, other?.epsilon ?? 0) >= EPSILON.single
    const rounding = isSingle ? RESIDUAL.singleUnits * EPSILON.single : RESIDUAL.doubleUnits * EPSILON.double
    const { maxDiffering } = limits.column
    if (maxDiffering <= rounding * magnitude) return 'rounding'
    return maxDiffering <= DEFAULT_TOLERANCE * Math.min(magnitude, 1) ? 'tiny' : undefined
  }
}

interface JudgedColumn {
  readonly limits: ColumnLimits
  readonly name: string | undefined
  readonly isNamed: boolean
  /** replaces the tolerance */
  readonly closeness: Required<Closeness> | undefined
  readonly residual: Residual
  /** the largest scaled difference, apart from those in the last printed digit */
  noise: number
  hasFailed: boolean
}

/** A stated limit may be too tight for honest noise, but hardly by this factor. */
const MAX_UNDERESTIMATE = 1000
/** Decimal fractions are inexact, so a difference of exactly `absolute` can come out slightly larger. */
const CLOSENESS_MARGIN = 1 + 1e-9

/** Finds the first and the largest difference, and the largest one that is accepted. */
class Judge implements NumberSink {
  readonly #columns: readonly JudgedColumn[]
  readonly #pair: FilePair
  #first: FileDifference | undefined
  readonly #largest: { near?: FileDifference; different?: FileDifference } = {}
  #acceptedSize = 0

  constructor(columns: readonly JudgedColumn[], pair: FilePair) {
    this.#columns = columns
    this.#pair = pair
  }

  addAll(index: number, as: Float64Array, bs: Float64Array, locate: LocateIn, step: number): void {
    let i = 0
    const locateCurrent: Locate = () => locate(i)
    for (; i < as.length; i += step)
      if (as[i] !== bs[i]) this.add(index, as[i] as number, bs[i] as number, locateCurrent)
  }

  add(index: number, a: number, b: number, locate: Locate, precision?: Precision): void {
    const column = this.#columns[Math.min(index, MAX_COLUMNS)] as JudgedColumn
    const { limits, closeness } = column
    // "%g" prints 1.0 as 1, but appending ".0" must not give a column of integers a tolerance
    const isInteger = precision?.hasInteger === true && !limits.column.hasFractions && !column.isNamed
    const difference = Math.abs(a - b)
    if (isInteger && difference === 0) throw mismatchAt(locate())
    if (!(difference > 0)) return
    const scale = limits.scaleOf(a, b)
    if (difference / scale > column.noise && difference > limits.unit(a, b, precision))
      column.noise = difference / scale
    const allowed = isInteger ? 0 : this.#limitOf(column, a, b, precision)
    if (!(difference <= allowed)) {
      const usual = isInteger ? 0 : limitUnder(undefined, limits, a, b, precision)
      return this.#reject(column, [a, b], allowed, usual, locate, precision)
    }
    // a residual is wrong by its whole size, which must not hide the other differences
    const floor = column.residual === undefined ? 0 : (closeness?.absolute ?? 0) / DEFAULT_TOLERANCE
    const size = difference / Math.max(scale, difference, floor)
    if (size <= this.#acceptedSize) return
    this.#acceptedSize = size
    const { place, expected, actual } = locate()
    this.#pair.accept({ place, expected, actual, size })
  }

  #limitOf({ limits, closeness }: JudgedColumn, a: number, b: number, precision: Precision | undefined): number {
    if (closeness !== undefined)
      return CLOSENESS_MARGIN * (closeness.absolute + closeness.relative * Math.min(Math.abs(a), Math.abs(b)))
    return limitUnder(this.#pair.rule.tolerance, limits, a, b, precision)
  }

  /** @param usual the default limit */
  #reject(
    column: JudgedColumn,
    [a, b]: Both<number>,
    allowed: number,
    usual: number,
    locate: Locate,
    precision?: Precision
  ): void {
    const { limits, residual } = column
    const [difference, magnitude] = [Math.abs(a - b), Math.min(Math.abs(a), Math.abs(b))]
    const unit = limits.unit(a, b, precision)
    column.hasFailed ||= !this.#pair.demandsIdentity || column.closeness !== undefined || difference > usual
    const honest = Math.max(allowed, Math.min(usual, Math.max(unit, MAX_UNDERESTIMATE * allowed || Infinity)))
    const isResidual = residual === 'rounding' && !isBeyondCancellation(difference, magnitude)
    const severity = difference <= NEAR_FACTOR * honest || isResidual ? 'near' : 'different'
    // any tolerance above 0 accepts the last digit
    const byScale = Math.min(difference / limits.scaleOf(a, b), difference <= unit ? DEFAULT_TOLERANCE / 2 : Infinity)
    const needed = difference > limits.whole(a, b, precision) ? Infinity : byScale
    const known = this.#largest[severity]
    if (known !== undefined && needed <= relativeSize(known)) return
    const finding: FileDifference = {
      severity,
      ...locate(),
      ...(needed < Infinity ? { tolerance: needed } : {}),
      noise: []
    }
    this.#largest[severity] = finding
    this.#first ??= finding
  }

  conclude(): void {
    for (const { limits, name, residual, noise, hasFailed } of Object.values(this.#columns)) {
      const { differing, maxDiffering } = limits.column
      if (differing.count === 0) continue
      const closeness = residual === undefined ? limits.covering(noise) : { absolute: RESIDUAL.margin * maxDiffering }
      this.#pair.measure({ name, closeness, hasFailed })
    }
    for (const finding of [this.#first, this.#largest.different ?? this.#largest.near])
      if (finding !== undefined) this.#pair.report(finding)
  }
}

/** @param tolerance undefined for the default rule */
function limitUnder(
  tolerance: number | undefined,
  limits: ColumnLimits,
  a: number,
  b: number,
  precision: Precision | undefined
): number {
  if (tolerance === 0) return 0
  const limit = tolerance === undefined ? limits.usual(a, b) : limits.stated(tolerance, a, b)
  const withUnit = Math.abs(a - b) <= limit ? limit : Math.max(limit, limits.unit(a, b, precision))
  return Math.min(withUnit, limits.whole(a, b, precision))
}
