import { scanNumber } from '../../values/numbers.ts'
import { joinFields } from '../fields.ts'
import { referenceOf, type SheetCell } from './workbook.ts'

// A sheet passes through the app as CSV, which has no types. So it is spelled in a way that leaves nothing to guess.

/** With decimal commas, this would be a thousand times as much. */
const AMBIGUOUS_NUMBER = /^-?[1-9]\d{0,2}\.\d{3}$/
const OTHER_DELIMITERS = /[;\t|]/g

/** Sees all cells of a sheet, and then spells them. */
export class CellSpelling {
  /** by column, the first text that suggests decimal commas */
  readonly #commaTexts = new Map<number, SheetCell>()
  readonly #ambiguousColumns = new Set<number>()
  /** the first formula whose stored 0 seems to stand in for its result */
  placeholder: SheetCell | undefined

  learn(cell: SheetCell): void {
    const { column, text, isNumber, isPlaceholder } = cell
    if (isPlaceholder) this.placeholder ??= cell
    if (isNumber) {
      if (AMBIGUOUS_NUMBER.test(text)) this.#ambiguousColumns.add(column)
    } else if (!this.#commaTexts.has(column) && /,|\.\d+\./.test(text) && scanNumber(text.trim())?.[','] !== undefined)
      this.#commaTexts.set(column, cell)
  }

  /** Each completes a sentence that starts with the file's name. */
  *doubts(): Iterable<string> {
    for (const [column, cell] of this.#commaTexts)
      if (this.#ambiguousColumns.has(column))
        yield `has the text "${cell.text}" in ${referenceOf(cell)}, among number cells; convert it to a number`
  }

  /** A fourth decimal shows that the point of 1.125 is no thousands separator. */
  of({ column, text, isNumber }: SheetCell): string {
    return isNumber && this.#commaTexts.has(column) && AMBIGUOUS_NUMBER.test(text) ? `${text}0` : text
  }
}

/** Where another delimiter would give as many fields as the comma, the names that hold it are quoted. */
export function headerRecord(fields: readonly string[]): string {
  const plain = joinFields(fields, ',')
  if (fields.length === 1 || (plain.match(OTHER_DELIMITERS)?.length ?? 0) < fields.length - 1) return plain
  return fields.map(field => (/[;\t|,"\r\n]/.test(field) ? `"${field.replaceAll('"', '""')}"` : field)).join(',')
}
