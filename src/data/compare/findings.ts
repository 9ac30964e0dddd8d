import {
  type AcceptedDifference,
  type Closeness,
  type Comparison,
  type Difference,
  largerAccepted,
  MAX_DIFFERENCE_CHARS,
  MAX_NAMED_COLUMNS,
  MAX_REPORTED_FILES,
  type Noise,
  relativeSize,
  SEVERITIES
} from '../../model/comparison.ts'
import { globOf, looser } from '../../model/proposed-rules.ts'
import type { MeasuredColumn, Reporter } from './pair.ts'

/** Makes a text from an untrusted file short, and unable to start an escape sequence in a terminal. */
export function clipText(text: string): string {
  return text.slice(0, MAX_DIFFERENCE_CHARS).replaceAll('\x1b', '\\x1b').slice(0, MAX_DIFFERENCE_CHARS).toWellFormed()
}

function withShortTexts<T extends AcceptedDifference | Difference>(difference: T): T {
  const short = { ...difference }
  for (const key of ['file', 'place', 'expected', 'actual'] as const) short[key] = clipText(short[key])
  return short
}

function largestFirst(a: Difference, b: Difference): number {
  const bySeverity = SEVERITIES.indexOf(b.severity) - SEVERITIES.indexOf(a.severity)
  return bySeverity || (relativeSize(a) === relativeSize(b) ? 0 : relativeSize(b) - relativeSize(a))
}

/** Turns "0/a.png: its text chunks" into "*.png: its text chunks". */
export function partOfAll(part: string, globFor = globOf): string {
  return part.replace(/^.*?(?=: )/s, file => globFor(file))
}

/** Joins the comparisons of different files. */
export function joined(a: Comparison, b: Comparison): Comparison {
  const accepted = largerAccepted(a.accepted, b.accepted)
  // one example of each kind, so that many files of one kind hide no other
  const examples = new Map([...(a.unverified ?? []), ...(b.unverified ?? [])].map(part => [partOfAll(part), part]))
  const unverified = [...examples.values()].slice(0, MAX_REPORTED_FILES)
  return {
    first: a.first ?? b.first,
    largest: [...a.largest, ...b.largest].sort(largestFirst).slice(0, MAX_REPORTED_FILES),
    ...(accepted === undefined ? {} : { accepted }),
    ...(unverified.length === 0 ? {} : { unverified })
  }
}

const MAX_MEASURED_COLUMNS = 10_000

/** Collects what the readers find in one file and its members. */
export class FileFindings implements Reporter {
  readonly #file: string
  #first: Difference | undefined
  #largest: Difference | undefined
  #accepted: AcceptedDifference | undefined
  readonly #unverified = new Set<string>()
  /** a rule selects all columns of one name */
  readonly #columns = new Map<string | undefined, MeasuredColumn>()
  /** of any finding */
  #format: string | undefined
  /** a finding that neither tolerances for numbers nor a command would cure */
  #hasOther = false
  #hasNoise = false

  constructor(file: string) {
    this.#file = file
  }

  readonly report: Reporter['report'] = ({ noise, format, ...finding }) => {
    const difference = withShortTexts({ ...finding, file: this.#file })
    this.#first ??= difference
    if (this.#largest === undefined || largestFirst(difference, this.#largest) < 0) this.#largest = difference
    this.#format ??= format
    this.#hasNoise ||= noise !== undefined
    this.#hasOther ||= noise === undefined && format === undefined
  }

  readonly accept: Reporter['accept'] = found => {
    if (found.size > (this.#accepted?.size ?? 0)) this.#accepted = withShortTexts({ ...found, file: this.#file })
  }

  readonly skip: Reporter['skip'] = part => {
    if (this.#unverified.size < MAX_REPORTED_FILES) this.#unverified.add(clipText(`${this.#file}: ${part}`))
  }

  readonly measure: Reporter['measure'] = column => {
    const isNameable = column.name === clipText(column.name ?? '') && this.#columns.size < MAX_MEASURED_COLUMNS
    const name = isNameable ? column.name : undefined
    const known = this.#columns.get(name) ?? column
    const closeness = known.closeness && column.closeness && looser(known.closeness, column.closeness)
    this.#columns.set(name, { name, closeness, hasFailed: known.hasFailed || column.hasFailed })
  }

  comparison(): Comparison {
    const largest = this.#largest === undefined ? [] : [{ ...this.#largest, ...this.#remedy() }]
    return { first: this.#first, largest, accepted: this.#accepted, unverified: [...this.#unverified] }
  }

  #remedy(): Pick<Difference, 'format' | 'noise'> {
    const noise = this.#hasNoise ? this.#noise() : undefined
    if (this.#hasOther || (this.#hasNoise && noise === undefined)) return {}
    return {
      ...(this.#format === undefined ? {} : { format: this.#format }),
      ...(noise === undefined ? {} : { noise })
    }
  }

  /** Undefined if no tolerance covers some column. */
  #noise(): Noise[] | undefined {
    const all = [...this.#columns.values()]
    const failed = all.filter(({ hasFailed }) => hasFailed)
    const isByName = failed.length <= MAX_NAMED_COLUMNS && failed.every(({ name }) => name !== undefined)
    const noise: Noise[] = []
    for (const { name, closeness } of isByName ? failed : all) {
      if (closeness === undefined) return undefined
      noise.push({ column: name, ...closeness })
    }
    return isByName ? noise : [noise.reduce<Closeness>(looser, {})]
  }
}
