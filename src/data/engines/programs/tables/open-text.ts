import { createReadStream } from 'node:fs'
import { writeFile } from 'node:fs/promises'
import { errorMessage } from '../../../../model/errors.ts'
import { ColumnUnion, joinFields } from '../../input/fields.ts'
import { delimiterOf } from '../../input/file-names.ts'
import { checkDirectoryColumns } from '../../input/partition-directories.ts'
import { hasCrEndings, MAX_RECORD_BYTES, readLines } from '../../input/records.ts'
import { columnNames, openTextTable, tableRows, type TextTable } from '../../input/table.ts'
import type { TableOptions } from '../../input/table-options.ts'
import { bomLength, openText } from '../../input/text.ts'
import { compactJson, jsonEntries } from '../../values/json.ts'
import { lose } from '../lose.ts'
import { type ProgramFile, ReportedFailure, warn } from '../program.ts'
import { quotingFaults } from './quoting.ts'
import { maxRowBytes } from './row-length.ts'
import { type SqlColumn, type Table, textColumns } from './table.ts'
import { scratchFile } from './database.ts'
import { sqlFiles, sqlText } from './sql.ts'

// DuckDB reads regular files in place. The input layer rewrites all others into regular ones first.

export interface OpenOptions extends TableOptions {
  /** set once DuckDB has rejected a file that looked regular */
  readonly rewritesAll?: boolean
  /** whether the files are expected to have different columns */
  readonly isMerge?: boolean
}

const bytesOf = ({ path }: ProgramFile) => createReadStream(path, { highWaterMark: 256 * 1024 })

async function rewritten(pieces: AsyncIterable<string | Uint8Array>): Promise<string> {
  const path = scratchFile()
  await writeFile(path, pieces)
  return path
}

interface Head {
  readonly file: ProgramFile
  readonly delimiter: string
  readonly isWorkbook: boolean
  readonly positions: readonly number[]
  readonly isRegular: boolean
  readonly isInPlace: boolean
}

/** Undefined if all files are empty. */
export async function openCsv(files: readonly ProgramFile[], options: OpenOptions): Promise<Table | undefined> {
  const union = new ColumnUnion()
  const heads: Head[] = []
  let usual: TextTable | undefined
  const open = async (file: ProgramFile): Promise<TextTable> =>
    await openTextTable(bytesOf(file), file.name, {
      ...options,
      usual,
      delimiter: options.delimiter ?? delimiterOf(file.path)
    })
  for (const file of files) {
    const table = await open(file)
    await table.close()
    if (table.header.length === 0) continue
    usual ??= table
    if (options.isMerge !== true) checkDirectoryColumns(file.name, table.header, lose)
    // DuckDB takes the first line break that it sees for the line ending, also within quotes
    const isRegular = table.delimiter === usual.delimiter && /^[^\r\n]*\r?\n$/.test(String(table.header))
    heads.push({
      file,
      delimiter: table.delimiter,
      isWorkbook: table.isWorkbook,
      positions: union.add(columnNames(table)),
      isRegular,
      isInPlace: table.isVerbatim && table.offset === 0
    })
  }
  if (usual === undefined) return undefined
  const { delimiter } = usual
  const paths: string[] = []
  let lineBytes = 0
  for (const { file, positions, isRegular, isInPlace } of heads) {
    if (positions.length < union.names.length && options.isMerge !== true)
      warnOfMissing(
        file,
        union.names.filter((_, i) => !positions.includes(i))
      )
    let path: string | undefined
    if (isRegular && union.isInOrder(positions) && options.rewritesAll !== true) {
      path = isInPlace ? file.path : await rewritten(decoded(await open(file)))
      const { hasPadding, hasStrayQuotes } = await quotingFaults({ ...file, path }, delimiter)
      if (hasPadding) warn(`${file.name} has spaces outside the quotes of a field, which are dropped`)
      if (hasStrayQuotes) path = undefined
    }
    path ??= await rewritten(rearranged(await open(file), union, positions, delimiter))
    paths.push(path)
    lineBytes = Math.max(lineBytes, await maxRowBytes({ ...file, path }, delimiter))
  }
  const columns = textColumns(union.names)
  const dialect = `header = true, delim = ${sqlText(delimiter)}, quote = '"', escape = '"'`
  const relation = (some: readonly string[]): string => {
    const rows = readCsv(some, columns, dialect, lineBytes)
    // in a table of one column, DuckDB reads a blank line as a row
    return columns.length > 1 ? rows : `(from ${rows} where ${columns[0]?.sql} is not null)`
  }
  const each = heads.map((head, i) => ({
    name: head.file.name,
    delimiter: head.delimiter,
    isWorkbook: head.isWorkbook,
    // built on demand, since it repeats all column names
    get from(): string {
      return relation(paths.slice(i, i + 1))
    }
  }))
  return { format: 'csv', delimiter, columns, from: relation(paths), files: each }
}

export function warnOfMissing({ name }: ProgramFile, columns: readonly string[]): void {
  warn(`${name} lacks the columns ${columns.join(', ')}; they are left empty in its rows`)
}

async function* decoded({ header, blocks }: TextTable): AsyncIterable<Uint8Array> {
  yield header
  for await (const { bytes } of blocks) yield bytes
}

async function* rearranged(
  table: TextTable,
  union: ColumnUnion,
  positions: readonly number[],
  delimiter: string
): AsyncIterable<string> {
  yield `${union.names.map(() => 'column').join(delimiter)}\n`
  for await (const rows of tableRows(table, warn))
    yield rows.map(row => `${joinFields(union.arrange(row, positions), delimiter)}\n`).join('')
}

function readCsv(
  paths: readonly string[],
  columns: readonly SqlColumn[],
  dialect: string,
  lineBytes = MAX_RECORD_BYTES
): string {
  return (
    `read_csv(${sqlFiles(paths)}, columns = {${columns.map(({ sql }) => `${sql}: 'VARCHAR'`).join(', ')}}, ` +
    `${dialect}, auto_detect = false, hive_partitioning = false, allow_quoted_nulls = false, compression = 'none', ` +
    // the parallel reader guesses where rows start, also with one thread
    `parallel = false, max_line_size = ${lineBytes}, buffer_size = ${2 * lineBytes})`
  )
}

export async function openJsonLines(files: readonly ProgramFile[], options: OpenOptions): Promise<Table | undefined> {
  const paths: string[] = []
  for (const file of files) {
    const { head, isVerbatim, close } = await openText(bytesOf(file), file.name, options)
    await close()
    if (head.length < 1024 && String(head).trim() === '') continue
    checkDirectoryColumns(file.name, head, lose)
    const isInPlace = isVerbatim && bomLength(head) === 0 && !hasCrEndings(head) && options.rewritesAll !== true
    paths.push(isInPlace ? file.path : await rewritten(jsonLines([file], options, line => line)))
  }
  const from =
    `(select json::varchar as row from read_json_objects(${sqlFiles(paths)}, format = 'newline_delimited', ` +
    `compression = 'uncompressed', hive_partitioning = false, maximum_object_size = ${MAX_RECORD_BYTES}))`
  return paths.length === 0 ? undefined : { format: 'jsonl', from, columns: textColumns(['row']) }
}

const MAX_FIELDS = 10_000

/** JSON Lines with a column for each field of any record. DuckDB's own reader would convert the values. */
export async function openJsonCells(files: readonly ProgramFile[], options: OpenOptions): Promise<Table | undefined> {
  const positions = new Map<string, number>()
  const cellsOf = (line: string): string => {
    if (!line.trimStart().startsWith('{')) throw new Error('it is not an object')
    const cells: string[] = []
    for (const [name, value] of jsonEntries(line)) {
      if (!positions.has(name)) positions.set(name, positions.size)
      if (value !== 'null') cells[positions.get(name) ?? 0] = /^[[{]|\\/.test(value) ? compactJson(value) : value
    }
    if (positions.size > MAX_FIELDS) throw new Error(`the records have more than ${MAX_FIELDS} different fields`)
    // JSON has no raw control characters; the first cell keeps an empty record from being a blank line
    return ['-', ...cells].join('\x01')
  }
  const path = await rewritten(jsonLines(files, options, cellsOf))
  if (positions.size === 0) return undefined
  const all = textColumns(['nightshift_record', ...positions.keys()])
  const rows = readCsv([path], all, `header = false, delim = e'\\x01', quote = '', escape = '', null_padding = true`)
  return { format: 'json-cells', columns: all.slice(1), from: `(select * exclude (nightshift_record) from ${rows})` }
}

/** Validates and converts each line that is not blank. */
async function* jsonLines(
  files: readonly ProgramFile[],
  options: OpenOptions,
  convert: (line: string) => string
): AsyncIterable<string> {
  for (const file of files) {
    let number = 0
    const converted = (line: string): string => {
      number++
      if (line.trim() === '') return ''
      try {
        // Python writes these, and DuckDB reads them
        JSON.parse(line.replaceAll(/\b(?:NaN|Infinity)\b/g, '0'))
        return `${convert(line)}\n`
      } catch (error) {
        throw new ReportedFailure(
          `line ${number} of ${file.name} cannot be read as a JSON record: ${errorMessage(error)}`,
          'write one object a line; the partitioner "extract" cuts a list over several lines'
        )
      }
    }
    for await (const lines of readLines(bytesOf(file), file.name, options)) yield lines.map(converted).join('')
  }
}
