import { errorMessage, NightshiftError } from '../../../../model/errors.ts'
import { LIMITS } from '../../../../model/limits.ts'
import { findColumn, joinFields } from '../fields.ts'
import { MAX_RECORD_BYTES } from '../records.ts'
import { type Bytes, peek, badInput } from '../streams.ts'
import type { TableOptions } from '../table-options.ts'
import { Archive } from './archive.ts'
import { CellSpelling, headerRecord } from './spelling.ts'
import { type SheetCell, cellsOfSheet, openWorkbook, referenceOf, type Sheet, type Workbook } from './workbook.ts'
import { lossHandler } from '../../losses.ts'

/** The packed file and its shared strings are held in memory, so its size is limited, packed and unpacked. */
const MAX_WORKBOOK_BYTES = LIMITS.workbookMiB * 1024 ** 2
/** CSV has a field for every empty cell, so a sheet of more fields than this must have a value in one of a hundred. */
const MAX_SPARSE_FIELDS = 100_000_000
const MAX_FIELDS_PER_VALUE = 100
/** One shared string can fill any number of cells. */
const MAX_TEXT_CHARS = 16 * MAX_WORKBOOK_BYTES
const PIECE_CHARS = 64 * 1024
const RECALCULATE = 'recalculate and save it in a spreadsheet program'

/** One sheet of an xlsx file as CSV: stored values rather than their display formats, and dates in ISO 8601. */
export async function* workbookAsCsv(source: Bytes, file: string, options: TableOptions): Bytes {
  const { head, close } = await peek(source, MAX_WORKBOOK_BYTES + 1)
  await close()
  try {
    const archive = head.length <= MAX_WORKBOOK_BYTES ? await Archive.open(head) : undefined
    if (archive === undefined || archive.unpackedBytes > MAX_WORKBOOK_BYTES)
      throw new NightshiftError(
        'NS_E_TOO_LARGE',
        `the workbook ${file} unpacks to more than ${LIMITS.workbookMiB} MiB`,
        { remedy: 'save the sheet as CSV' }
      )
    const workbook = await openWorkbook(archive)
    const sheet = await selectSheet(workbook, file, options)
    if (sheet === undefined) return
    const spelling = new CellSpelling()
    const width = await widthOf(cellsOfSheet(workbook, sheet), spelling, file, options)
    if (spelling.placeholder !== undefined)
      lossHandler(options, options.warn)(
        `${file} has formulas that seem uncalculated, first ${referenceOf(spelling.placeholder)}; they read as 0`,
        RECALCULATE
      )
    for (const doubt of spelling.doubts()) options.warn?.(`${file} ${doubt}`)
    yield* linesOf(cellsOfSheet(workbook, sheet), width, spelling)
  } catch (error) {
    if (error instanceof NightshiftError) throw error
    throw badInput(
      `${file} is a zip file, but no readable xlsx workbook: ${errorMessage(error)}`,
      'save a spreadsheet as xlsx or CSV, and unpack any other zip file first'
    )
  }
}

async function selectSheet(workbook: Workbook, file: string, options: TableOptions): Promise<Sheet | undefined> {
  const { sheet } = options
  const { sheets } = workbook
  const names = sheets.map(({ name }) => name)
  if (sheet !== undefined) {
    const found = sheets[findColumn(names, String(sheet))] ?? sheets[Number(sheet) - 1]
    if (found !== undefined) return found
    throw badInput(`${file} has no sheet "${sheet}"`, `set "sheet" to one of ${names.join(', ')}`)
  }
  let first: Sheet | undefined
  const seen = new Set<string | undefined>()
  for (const each of sheets.toSorted((a, b) => Number(a.isHidden) - Number(b.isHidden))) {
    const isNew = !seen.has(each.part)
    seen.add(each.part)
    if (!isNew || !(await hasValues(cellsOfSheet(workbook, each)))) continue
    if (first === undefined && each.isHidden)
      throw badInput(`${file} has values only in hidden sheets`, `to read one, set "sheet" to ${each.name}`)
    if (first !== undefined) {
      lossHandler(options, options.warn)(
        `${file} has values in several sheets, so reading ${first.name} leaves out ${each.name}`,
        'save the one to read as a file of its own',
        `set "sheet" to one of ${names.join(', ')}`
      )
      break
    }
    first = each
  }
  return first
}

type Cells = AsyncIterable<readonly SheetCell[]>

async function hasValues(batches: Cells): Promise<boolean> {
  for await (const cells of batches) if (cells.some(({ text }) => text !== '')) return true
  return false
}

/** A first pass over a sheet, since writers state its size wrongly or not at all. It also bounds the CSV's size. */
async function widthOf(batches: Cells, spelling: CellSpelling, file: string, options: TableOptions): Promise<number> {
  let rightmost: SheetCell | undefined
  let unread: SheetCell | undefined
  let [values, chars, height] = [0, 0, 0]
  for await (const cells of batches)
    for (const cell of cells) {
      if (cell.text === '') {
        unread ??= cell
        continue
      }
      if (cell.column > (rightmost?.column ?? -1)) rightmost = cell
      spelling.learn(cell)
      values++
      chars += cell.text.length
      height = cell.row + 1
    }
  if (unread !== undefined)
    lossHandler(options, options.warn)(
      `${file} has cells with an error such as #N/A or with an uncalculated formula, ` +
        `first ${referenceOf(unread)}; they read as empty`,
      `correct them, then ${RECALCULATE}`
    )
  if (rightmost === undefined) return 0
  const width = rightmost.column + 1
  if (width * height > Math.max(MAX_SPARSE_FIELDS, MAX_FIELDS_PER_VALUE * values))
    throw badInput(
      `${file} has only ${values} values, but the cell ${referenceOf(rightmost)} makes it ` +
        `a table of ${width} columns and ${height} rows`,
      'delete that cell if it is a stray one, or save the cells that matter as CSV'
    )
  if (chars > MAX_TEXT_CHARS)
    throw new NightshiftError('NS_E_TOO_LARGE', `the cells of ${file} have ${chars} characters`, {
      remedy: 'save the sheet as CSV'
    })
  return width
}

/** A row without values is a blank line. */
async function* linesOf(batches: Cells, width: number, spelling: CellSpelling): Bytes {
  let [row, rowChars, text] = [0, 0, '']
  let fields: string[] | undefined
  let records = 0
  const recordOf = (all: readonly string[]): string => (records++ === 0 ? headerRecord(all) : joinFields(all, ','))
  for await (const cells of batches)
    for (const cell of cells) {
      if (cell.text === '') continue
      if (cell.row > row) {
        text += (fields === undefined ? '' : recordOf(fields)) + '\n'.repeat(cell.row - row)
        row = cell.row
        rowChars = 0
        fields = undefined
      }
      rowChars += cell.text.length
      if (rowChars > MAX_RECORD_BYTES) throw new Error(`row ${row + 1} has more than ${MAX_RECORD_BYTES} characters`)
      fields ??= Array<string>(width).fill('')
      fields[cell.column] = spelling.of(cell)
      if (text.length < PIECE_CHARS) continue
      yield Buffer.from(text)
      text = ''
    }
  if (fields !== undefined) yield Buffer.from(`${text}${recordOf(fields)}\n`)
}
