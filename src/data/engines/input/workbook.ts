import { once } from 'node:events'
import type { Readable } from 'node:stream'
import { promisify } from 'node:util'
import readWorkbook from 'read-excel-file/node'
import yauzl from 'yauzl'
import { errorMessage, NightshiftError } from '../../../model/errors.ts'
import { LIMITS } from '../../../model/limits.ts'
import { findColumn, joinFields } from './fields.ts'
import { type Bytes, peek, badInput } from './streams.ts'
import type { TableOptions } from './table-options.ts'

/** A workbook is read into memory, so its size is limited, packed and unpacked. */
const MAX_WORKBOOK_MIB = LIMITS.workbookMiB
const ROWS_PER_PIECE = 1000

type Cell = string | boolean | Date | null

interface Sheet {
  readonly sheet: string
  readonly data: readonly (readonly Cell[])[]
}

/** One sheet of an xlsx file as CSV: stored values rather than their display formats, and dates in ISO 8601. */
export async function* workbookAsCsv(source: Bytes, file: string, options: TableOptions): Bytes {
  const { head, close } = await peek(source, MAX_WORKBOOK_MIB * 1024 ** 2 + 1)
  await close()
  const rows = selectSheet(await readSheets(head, file, options), file, options)?.data ?? []
  for (let at = 0; at < rows.length; at += ROWS_PER_PIECE)
    yield Buffer.from(
      rows
        .slice(at, at + ROWS_PER_PIECE)
        .map(lineOf)
        .join('')
    )
}

async function readSheets(bytes: Buffer, file: string, { warn }: TableOptions): Promise<readonly Sheet[]> {
  const limit = MAX_WORKBOOK_MIB * 1024 ** 2
  try {
    const archive = bytes.length <= limit ? await openArchive(bytes) : undefined
    if (archive !== undefined && archive.entries.reduce((sum, entry) => sum + entry.uncompressedSize, 0) <= limit) {
      if (await hasCellsWithoutValue(archive))
        warn?.(`${file} has cells with an error such as #N/A or with an uncalculated formula; they are read as empty`)
      return (await readWorkbook(bytes, { trim: false, parseNumber })) as Sheet[]
    }
  } catch (error) {
    throw badInput(
      `${file} is a zip file, but no readable xlsx workbook: ${errorMessage(error)}`,
      'save a spreadsheet as xlsx or CSV, and unpack any other zip file first'
    )
  }
  throw new NightshiftError('NS_E_TOO_LARGE', `the workbook ${file} unpacks to more than ${MAX_WORKBOOK_MIB} MiB`, {
    remedy: 'save the sheet as CSV'
  })
}

interface Archive {
  readonly zip: yauzl.ZipFile
  readonly entries: readonly yauzl.Entry[]
}

async function openArchive(bytes: Buffer): Promise<Archive> {
  const zip = await promisify<Buffer, yauzl.ZipFile>(yauzl.fromBuffer)(bytes)
  const entries: yauzl.Entry[] = []
  zip.on('entry', (entry: yauzl.Entry) => entries.push(entry))
  await once(zip, 'end')
  return { zip, entries }
}

/** The library reads such cells as empty without saying so. */
async function hasCellsWithoutValue({ zip, entries }: Archive): Promise<boolean> {
  const open = promisify<yauzl.Entry, Readable>(zip.openReadStream.bind(zip))
  for (const entry of entries.filter(({ fileName }) => fileName.includes('worksheets/'))) {
    let xml = ''
    for await (const piece of await open(entry)) {
      xml = xml.slice(-16) + (piece as Buffer).toString('latin1')
      if (/ t="e"|<\/f>(<v ?\/>|<v><\/v>|<\/c>)/.test(xml)) return true
    }
  }
  return false
}

function selectSheet(sheets: readonly Sheet[], file: string, { sheet, warn }: TableOptions): Sheet | undefined {
  const names = sheets.map(({ sheet: name }) => name)
  if (sheet === undefined) {
    const [first, ...others] = sheets.filter(({ data }) => data.length > 0)
    if (others.length > 0)
      warn?.(`${file} has the sheets ${names.join(', ')}; only ${first?.sheet} was read ("sheet" selects another)`)
    return first
  }
  const found = sheets[findColumn(names, String(sheet))] ?? sheets[Number(sheet) - 1]
  if (found !== undefined) return found
  throw badInput(`${file} has no sheet "${sheet}"`, `set "sheet" to one of ${names.join(', ')}`)
}

/** Excel stores the double 2.2 as 2.2000000000000002. */
const parseNumber = (text: string): string => (/^-?\d+$/.test(text) ? text : String(Number(text)))

const lineOf = (row: readonly Cell[]): string =>
  row.every(cell => cell === null) ? '\n' : `${joinFields(row.map(textOf), ',')}\n`

function textOf(cell: Cell): string {
  if (!(cell instanceof Date)) return String(cell ?? '')
  // the library rounds fractions of a day down, which can turn 10:00:00 into 09:59:59.999
  const exact = new Date(cell.getTime() + (cell.getUTCMilliseconds() === 999 ? 1 : 0))
  const [day = '', time = ''] = exact
    .toISOString()
    .replace(/(\.000)?Z$/, '')
    .split('T')
  // a time of day is stored as day zero
  if (day === '1899-12-30') return time
  return time === '00:00:00' ? day : `${day} ${time}`
}
