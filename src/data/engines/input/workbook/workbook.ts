import type { Archive, Attribute } from './archive.ts'
import { type DateSystem, isoText, kindOfFormat, type NumberKind, numberText } from './numbers.ts'

// Reads the cells of an xlsx workbook. Sheets are streamed; only the shared strings and the styles stay in memory.

export interface Sheet {
  readonly name: string
  readonly isHidden: boolean
  /** undefined for a sheet without cells, such as a chart */
  readonly part: string | undefined
}

/** Rows and columns count from 0. */
export interface SheetCell {
  readonly row: number
  readonly column: number
  /** empty for an error or a formula that was never calculated; other empty cells are left out */
  readonly text: string
  readonly isNumber: boolean
  /** a formula with the 0 that some writers store instead of calculating it */
  readonly isPlaceholder: boolean
}

export interface Workbook {
  readonly archive: Archive
  readonly sheets: readonly Sheet[]
  readonly system: DateSystem
  /** whether its writer left the formulas to the program that opens it */
  readonly isUncalculated: boolean
  readonly strings: readonly string[]
  /** by the number of a cell's style */
  readonly kinds: readonly NumberKind[]
}

const [MAX_ROWS, MAX_COLUMNS] = [1_048_576, 16_384]

const isTrue = (value = ''): boolean => /^(1|true|on)$/i.test(value)

export async function openWorkbook(archive: Archive): Promise<Workbook> {
  const main =
    (await archive.relationshipsOf('')).find(({ type }) => type === 'officeDocument')?.part ?? 'xl/workbook.xml'
  const related = (await archive.relationshipsOf(main)).filter(({ part }) => archive.has(part))
  const byId = new Map(related.map(relationship => [relationship.id, relationship]))
  const sheets: Sheet[] = []
  let system: DateSystem = 1900
  let isUncalculated = false
  await archive.read(main, {
    open: (name, attribute) => {
      if (name === 'workbookPr' && isTrue(attribute('date1904'))) system = 1904
      if (name === 'calcPr') isUncalculated = isTrue(attribute('fullCalcOnLoad'))
      if (name !== 'sheet') return
      const [title = '', id = ''] = [attribute('name'), attribute('id')]
      const found = byId.get(id)
      if (found === undefined && id !== '') throw new Error(`it lacks the sheet ${title}`)
      const isHidden = /hidden/i.test(attribute('state') ?? '')
      sheets.push({ name: unescaped(title), isHidden, part: found?.type === 'worksheet' ? found.part : undefined })
    }
  })
  if (sheets.length === 0) throw new Error('it has no sheets')
  const partOf = (type: string): string | undefined =>
    related.find(relationship => relationship.type === type)?.part ?? [`xl/${type}.xml`].find(part => archive.has(part))
  const strings = await sharedStrings(archive, partOf('sharedStrings'))
  return { archive, sheets, system, isUncalculated, strings, kinds: await numberKinds(archive, partOf('styles')) }
}

/** Characters that XML cannot hold are written as _x000D_. */
function unescaped(text: string): string {
  if (!text.includes('_x')) return text
  return text.replaceAll(/_x([\da-fA-F]{4})_/g, (_, hex: string) => String.fromCharCode(Number.parseInt(hex, 16)))
}

/** Collects the text of a value or of a string's runs, without the phonetic guide of Japanese text. */
class Content {
  #text = ''
  #isInText = false
  #isPhonetic = false

  open(name: string): void {
    if (name === 'rPh') this.#isPhonetic = true
    // some writers repeat an inline string as the value
    if (name === 'is' || name === 'v') this.#text = ''
    this.#isInText = name === 'v' || (name === 't' && !this.#isPhonetic)
  }

  close(name: string): void {
    if (name === 'rPh') this.#isPhonetic = false
    this.#isInText = false
  }

  readonly add = (text: string): void => {
    if (this.#isInText) this.#text += text
  }

  take(): string {
    const text = this.#text
    this.#text = ''
    return text
  }
}

async function sharedStrings(archive: Archive, part: string | undefined): Promise<readonly string[]> {
  const strings: string[] = []
  const content = new Content()
  const close = (name: string): void => {
    content.close(name)
    if (name === 'si') strings.push(unescaped(content.take()))
  }
  if (part !== undefined) await archive.read(part, { open: name => content.open(name), close, text: content.add })
  return strings
}

async function numberKinds(archive: Archive, part: string | undefined): Promise<readonly NumberKind[]> {
  const custom = new Map<number, NumberKind>()
  const ids: number[] = []
  // named styles and conditional formats have elements of the same names
  let list = ''
  const open = (name: string, attribute: Attribute): void => {
    if (name === 'numFmts' || name === 'cellXfs') list = name
    const id = Number(attribute('numFmtId') ?? 0)
    if (name === 'numFmt' && list === 'numFmts') custom.set(id, kindOfFormat(id, attribute('formatCode')))
    if (name === 'xf' && list === 'cellXfs') ids.push(id)
  }
  const close = (name: string): void => {
    if (name === list) list = ''
  }
  if (part !== undefined) await archive.read(part, { open, close })
  return ids.map(id => custom.get(id) ?? kindOfFormat(id, undefined))
}

/** The cells of a sheet in batches, row by row. */
export async function* cellsOfSheet(workbook: Workbook, { part }: Sheet): AsyncIterable<readonly SheetCell[]> {
  if (part === undefined) return
  const cells: SheetCell[] = []
  const content = new Content()
  let [row, column, lastRow] = [-1, -1, 0]
  let cell = { type: '', style: 0, hasFormula: false }
  const open = (name: string, attribute: Attribute): void => {
    content.open(name)
    if (name === 'f') cell.hasFormula = true
    if (name === 'row') {
      row = Number(attribute('r') ?? row + 2) - 1
      column = -1
    }
    if (name !== 'c') return
    // without a reference, a cell follows the one before
    const [, letters, digits] = /^\$?([A-Z]+)\$?(\d+)$/i.exec(attribute('r') ?? '') ?? []
    column = letters === undefined ? column + 1 : columnOf(letters)
    row = digits === undefined ? row : Number(digits) - 1
    cell = { type: attribute('t') ?? 'n', style: Number(attribute('s') ?? 0), hasFormula: false }
    content.take()
  }
  const close = (name: string): void => {
    content.close(name)
    if (name !== 'c') return
    const stored = content.take()
    const text = textOf(workbook, cell, stored)
    const lacksValue = cell.type === 'e' || (cell.hasFormula && cell.type !== 'str')
    if (text === '' && !lacksValue) return
    const isInPlace = row >= lastRow && row < MAX_ROWS && column < MAX_COLUMNS
    if (!isInPlace) throw new Error(`a cell of row ${row + 1} is out of order or outside the sheet`)
    lastRow = row
    const isPlaceholder = workbook.isUncalculated && cell.hasFormula && stored.trim() === '0'
    cells.push({ row, column, text, isNumber: cell.type === 'n', isPlaceholder })
  }
  for await (const _ of workbook.archive.parse(part, { open, close, text: content.add })) yield cells.splice(0)
}

function textOf({ strings, kinds, system }: Workbook, cell: { type: string; style: number }, stored: string): string {
  if (cell.type === 'str' || cell.type === 'inlineStr') return unescaped(stored)
  const value = stored.trim()
  if (value === '' || cell.type === 'e') return ''
  if (cell.type === 'b') return String(value === '1' || value.toLowerCase() === 'true')
  if (cell.type === 'd') return isoText(value)
  if (cell.type !== 's') return numberText(value, kinds[cell.style] ?? 'number', system)
  const text = strings[Number(value)]
  if (text === undefined) throw new Error(`it lacks the shared string ${value.slice(0, 20)}`)
  return text
}

function columnOf(letters: string): number {
  let number = 0
  for (const letter of letters) number = number * 26 + Number.parseInt(letter, 36) - 9
  return number - 1
}

/** Such as B7. */
export function referenceOf({ row, column }: SheetCell): string {
  let letters = ''
  for (let rest = column; rest >= 0; rest = Math.floor(rest / 26) - 1)
    letters = String.fromCharCode(65 + (rest % 26)) + letters
  return `${letters}${row + 1}`
}
