import { badInput } from '../input/streams.ts'
import type { Lose } from '../losses.ts'
import type { Warn } from '../warnings.ts'
import { type Decimal, parseDecimal } from './decimal.ts'
import { type DecimalMark, scanNumber, type WrittenNumber } from './numbers.ts'
import { CELL_FORMATS, compileFormat } from './time-formats.ts'
import {
  type DateOrder,
  dayOf,
  type Instant,
  instantOf,
  isPossible,
  OrderEvidence,
  spanOf,
  type TimeFields,
  type TimeScanner,
  timeScanner
} from './times.ts'
import type { TimeZone } from './zones.ts'

export interface ColumnOptions {
  readonly name: string
  /** "text", a sample number such as "1.234,5", or a strptime format */
  readonly format?: string | undefined
  /** whether 1.200 may be twelve hundred without further evidence, as in a table with semicolons */
  readonly mayGroupWithPoints: boolean
  /** whether only the order of the values matters */
  readonly isOnlyCompared: boolean
  readonly zone: TimeZone
  readonly warn: Warn
  readonly lose: Lose
}

/** Reads the values of a column, all by the same conventions. */
export interface ColumnReader {
  readonly mark: DecimalMark
  readonly hasNumbers: boolean
  readonly number: (text: string) => Decimal | undefined
  readonly instant: (text: string) => Instant | undefined
}

/** What one of a column's files shows of its notation. */
interface FileNotation {
  readonly name: string
  readonly delimiter: string
  readonly isWorkbook: boolean
  readonly examples: ColumnProfile['examples']
}

export const cited = (text = ''): string => JSON.stringify(text.slice(0, 60))

/** Sees every value of a column, then decides how its numbers and dates are written. */
export class ColumnProfile {
  readonly #counts = { numbers: 0, dates: 0, unread: 0 }
  /** `unread` is text with digits; '.' and ',' are numbers that need that mark, `either` one that depends on it */
  readonly examples: Partial<Record<'number' | 'date' | 'text' | 'unread' | 'either' | DecimalMark, string>> = {}
  /** currency and percent signs */
  readonly units = new Set<string>()
  /** whether the user declared it text */
  readonly isText: boolean
  readonly #options: ColumnOptions
  readonly #givenMark: DecimalMark | undefined
  readonly #timeFormats: readonly TimeScanner[]
  readonly #orders = new OrderEvidence()
  /** numbers that depend on the mark, by the separator they contain */
  readonly #ambiguous = { '.': 0, ',': 0 }
  readonly #files: FileNotation[] = []
  #typed: string | undefined

  constructor(options: ColumnOptions) {
    const { format } = options
    this.#options = options
    this.isText = format === 'text'
    this.#givenMark = /^[\d.,' ]*([.,])\d\d?$/.exec(format ?? '')?.[1] as DecimalMark | undefined
    const isTime = format !== undefined && format !== 'text' && this.#givenMark === undefined
    const sources = format === 'text' ? [] : [...(isTime ? [compileFormat(format)] : []), ...CELL_FORMATS]
    this.#timeFormats = sources.map(source => timeScanner(`^(?:${source})$`))
  }

  add(value: string): void {
    const text = value.trim()
    if (text === '') return
    const number = this.#scanNumber(text)
    if (number !== undefined) return this.#addNumber(number, text)
    const time = this.#scanTime(text)
    if (time !== undefined && isPossible(time)) {
      this.#counts.dates++
      this.examples.date ??= text
      this.#orders.add(time)
    } else if (/\p{Nd}/u.test(text)) {
      this.#counts.unread++
      this.examples.unread ??= text
    } else this.examples.text ??= text
  }

  /** A number that its file stores as one, so that its point is a decimal point. */
  addTyped(text: string): void {
    this.#typed = text
  }

  addFile(file: FileNotation): void {
    this.#files.push(file)
  }

  /** @throws NS_E_INPUT_UNREADABLE if the column does not settle an ambiguity */
  decide(): ColumnReader {
    const { name, zone, lose, isOnlyCompared } = this.#options
    // among versions, addresses or part numbers, a few look like dates or amounts by chance
    if (
      isOnlyCompared &&
      this.#options.format === undefined &&
      this.#counts.unread > this.#counts.numbers + this.#counts.dates
    )
      return PLAIN_NUMBERS
    const [mark, order] = [this.#mark(), this.#order()]
    if (mark === ',' && this.#typed !== undefined)
      throw badInput(
        `the column "${name}" mixes the number ${this.#typed} and text with decimal commas`,
        'store all its values as numbers, and set no "format" for it'
      )
    if (this.units.size > 1)
      lose(
        `the column "${name}" mixes ${[...this.units].join(' and ')}; the units are ignored`,
        'convert its values to one unit, or set "format" to "text"'
      )
    return {
      mark,
      hasNumbers: this.#counts.numbers > 0,
      number: text => parseDecimal(this.#scanNumber(text.trim())?.[mark] ?? ''),
      instant: text => {
        const fields = this.#scanTime(text.trim())
        return fields === undefined ? undefined : instantOf(fields, dayOf(fields, order), zone)
      }
    }
  }

  #scanNumber(text: string): WrittenNumber | undefined {
    if (this.#options.format === undefined) return scanNumber(text)
    if (this.#givenMark === undefined)
      return this.isText || this.#timeFormats[0]?.(text) !== undefined ? undefined : scanNumber(text)
    const number = scanNumber(text)
    return number?.[this.#givenMark] === undefined ? undefined : number
  }

  #scanTime(text: string): TimeFields | undefined {
    for (const scan of this.#timeFormats) {
      const fields = scan(text)
      if (fields !== undefined) return fields
    }
    return undefined
  }

  #addNumber(number: WrittenNumber, text: string): void {
    this.#counts.numbers++
    this.examples.number ??= text
    if (number.unit !== '') this.units.add(number.unit)
    if (number[','] === undefined) this.examples['.'] ??= text
    else if (number['.'] === undefined) this.examples[','] ??= text
    else if (number['.'] !== number[',']) {
      this.examples.either ??= text
      this.#ambiguous[text.includes(',') ? ',' : '.']++
    }
  }

  #mark(): DecimalMark {
    if (this.#givenMark !== undefined) return this.#givenMark
    const { name, isOnlyCompared } = this.#options
    const mayGroupWithPoints =
      this.#files.length === 0
        ? this.#options.mayGroupWithPoints
        : this.#files.some(({ delimiter, examples }) => delimiter === ';' && examples.either !== undefined)
    const { '.': point, ',': comma, either } = this.examples
    if (point !== undefined && comma !== undefined)
      throw badInput(
        `the column "${name}" mixes decimal points and commas: ${cited(point)} and ${cited(comma)}`,
        'write all its numbers the same way, or set "format" to "text" if they are no numbers'
      )
    if ((point ?? comma) !== undefined) this.#checkFiles(comma === undefined ? '.' : ',')
    if (comma !== undefined) return ','
    const { '.': withPoint, ',': withComma } = this.#ambiguous
    if (point !== undefined || (withComma === 0 && (withPoint === 0 || !mayGroupWithPoints))) return '.'
    // a factor of 1000 on every value does not change their order
    const isOneNotation = new Set(this.#files.map(({ delimiter }) => delimiter)).size <= 1
    if (isOnlyCompared && isOneNotation && Math.max(withPoint, withComma) === this.#counts.numbers) return '.'
    throw badInput(
      `${cited(either)} in the column "${name}" could have a decimal mark or a thousands separator`,
      'set "format" to "1,234.5" or "1.234,5"'
    )
  }

  /**
   * Each file has its own notation. Only files with one delimiter may be parts of one table, and settle each other's.
   * @param mark the decimal mark that some file shows
   */
  #checkFiles(mark: DecimalMark): void {
    const { name, warn } = this.#options
    const witnesses = this.#files.filter(({ examples }) => examples[mark] !== undefined)
    for (const { name: file, delimiter, isWorkbook, examples } of this.#files) {
      const { either } = examples
      if (either === undefined || examples[mark] !== undefined) continue
      // on its own, such a file would be read with a decimal point
      const isPlain = delimiter !== ';' && !either.includes(',')
      if (isPlain && mark === '.') continue
      const sibling = witnesses.find(witness => witness.delimiter === delimiter)
      const witness = sibling ?? witnesses[0]
      const pair = `${cited(either)} of ${file} and ${cited(witness?.examples[mark])} of ${witness?.name ?? ''}`
      if (sibling === undefined || (isWorkbook && isPlain))
        throw badInput(
          `in the column "${name}", ${pair} may be written in different notations`,
          'write the numbers of all files the same way; if they are, set "format" to "1,234.5" or "1.234,5"'
        )
      if (isPlain) warn(`in the column "${name}", ${pair} were both read as in 1.234,5; see "format"`)
    }
  }

  #order(): DateOrder {
    const { name, warn, lose } = this.#options
    const orders = this.#orders
    const { example, readings, exampleText } = orders
    if (example === undefined) return 'dmy'
    const [best] = readings
    if (best === undefined)
      throw badInput(
        `the column "${name}" mixes day-first and month-first dates, such as "${exampleText}"`,
        'write all its dates the same way, or set "format" to "text" if they are no dates'
      )
    // month-first dates are not written with points, and a short year comes first only rarely
    const rivals = readings
      .slice(1)
      .filter(rival =>
        rival.order === 'ymd'
          ? spanOf(rival) < spanOf(best)
          : example.mark !== '.' && Number(example.a) !== Number(example.b)
      )
    const remedy = `set "format" to ${readings.map(({ order }) => orders.formatFor(order)).join(' or ')}`
    if (rivals.length > 0)
      throw badInput(`the order of day, month and year in the column "${name}" is ambiguous: "${exampleText}"`, remedy)
    if (example.c?.length !== 2 || readings.length === 1) return best.order
    const guess = `dates in the column "${name}" seem to be ${orders.formatFor(best.order)}, but fit another order too`
    // only dates with dots have a convention
    if (example.mark === '.' && best.order === 'dmy') warn(`${guess}; ${remedy}`)
    else lose(guess, remedy)
    return best.order
  }
}

/** Reads only numbers in program notation; all else is text. */
export const PLAIN_NUMBERS: ColumnReader = {
  mark: '.',
  hasNumbers: false,
  number: parseDecimal,
  instant: () => undefined
}
