import { closeSync, openSync, readSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { extname, join } from 'node:path'
import { type DuckDBConnection, DuckDBInstance } from '@duckdb/node-api'
import Papa from 'papaparse'
import { checkUtf8, delimiterOf, HEAD_BYTES, tableHead } from '../heads.ts'
import { explainDuckdbError } from './duckdb-errors.ts'
import { type ProgramFile, ReportedFailure } from './program.ts'

// Opens files of CSV, JSON Lines and Parquet as tables of DuckDB, and names their values in SQL.

const MEMORY = '800MB'

type Format = 'csv' | 'jsonl' | 'parquet'

export const FORMATS: Readonly<Record<string, Format>> = {
  '.csv': 'csv',
  '.tsv': 'csv',
  '.tab': 'csv',
  '.txt': 'csv',
  '.jsonl': 'jsonl',
  '.ndjson': 'jsonl',
  '.parquet': 'parquet'
}

/** Files of one format as DuckDB reads them. */
export interface Table {
  readonly format: Format
  /** of CSV */
  readonly delimiter: string
  /** what SELECT takes FROM; rows of JSON Lines are one column, `row`, with the text of the line */
  readonly from: string
  /** names of the columns; empty where rows are whole lines of JSON */
  readonly columns: readonly string[]
  /** of CSV, where some columns have no name: the first row as it was */
  readonly header?: string
}

export async function openDuckdb(): Promise<DuckDBConnection> {
  const options = {
    threads: process.env['OMP_NUM_THREADS'] ?? '1',
    memory_limit: MEMORY,
    temp_directory: join(tmpdir(), 'duckdb')
  }
  return await (await DuckDBInstance.create(':memory:', options)).connect()
}

export async function query(db: DuckDBConnection, sql: string): Promise<readonly (readonly unknown[])[]> {
  try {
    return (await db.runAndReadAll(sql)).getRowsJson()
  } catch (error) {
    throw explainDuckdbError(error as Error)
  }
}

export const sqlText = (text: string): string => `'${text.replaceAll("'", "''")}'`
/** Files as DuckDB names them: a name such as `a*.csv` would be a pattern, which other files match too. */
const listOf = (files: readonly ProgramFile[]): string =>
  `[${files.map(({ path }) => sqlText(path.replaceAll(/[*?[]/g, '[$&]'))).join(',')}]`
export const sqlName = (column: string): string => `"${column.replaceAll('"', '""')}"`

export function tableFormatOf({ name, path }: ProgramFile): Format {
  const format = FORMATS[extname(path).toLowerCase()]
  if (format !== undefined) return format
  throw new ReportedFailure(
    `${name} is no table that is known by its name`,
    'give it the extension .csv, .tsv, .jsonl or .parquet, or leave it out of the input'
  )
}

/**
 * Reads all files as one table.
 * @param isLoose whether each may have columns of its own, otherwise all need the same, in any order. Then rows of JSON
 * Lines have columns too.
 */
export async function openTable(db: DuckDBConnection, files: readonly ProgramFile[], isLoose = false): Promise<Table> {
  const [first] = files
  if (first === undefined) throw new ReportedFailure('there is no table', 'name at least one file with rows')
  const format = tableFormatOf(first)
  const other = files.find(file => tableFormatOf(file) !== format)
  if (other !== undefined)
    throw new ReportedFailure(
      `${first.name} and ${other.name} are tables of different kinds`,
      'convert them to one kind first'
    )
  const paths = listOf(files)
  if (format === 'jsonl' && !isLoose)
    return {
      format,
      delimiter: '',
      columns: [],
      from:
        `(select json::varchar as row from read_json_objects(${paths}, ` +
        `format = 'newline_delimited', maximum_object_size = ${MOST_ROW_BYTES}))`
    }
  if (format === 'csv') return openCsv(files, isLoose)
  const from =
    `${format === 'parquet' ? 'read_parquet' : 'read_json_auto'}(${paths}` +
    `${isLoose ? ', union_by_name = true, hive_partitioning = false' : ''})`
  const columns = await query(db, `describe select * from ${from}`)
  return { format, delimiter: '', from, columns: columns.map(([name]) => String(name)) }
}

const MOST_ROW_BYTES = 16 * 1024 * 1024

function openCsv(files: readonly ProgramFile[], isLoose: boolean): Table {
  const groups = new Map<string, { head: Head; files: ProgramFile[] }>()
  for (const file of files) {
    const head = headOf(file)
    if (head === undefined) continue
    const key = JSON.stringify(head)
    const group = groups.get(key)
    if (group === undefined) groups.set(key, { head, files: [file] })
    else group.files.push(file)
  }
  const [first, ...others] = groups.values()
  if (first === undefined)
    throw new ReportedFailure('all tables are empty', 'look at what the tasks wrote, or at the input')
  const { columns, delimiter } = first.head
  for (const { head, files } of isLoose ? [] : others) {
    const missing = columns.find(column => !head.columns.includes(column))
    if (missing !== undefined || head.columns.length !== columns.length)
      throw new ReportedFailure(
        `${files[0]?.name} has the columns ${head.columns.join(', ')}, ` +
          `but ${first.files[0]?.name} has ${columns.join(', ')}`,
        'give all tables the same columns, or join them by a key with the assembler "merge"'
      )
  }
  const from = [...groups.values()].map(group => `select * from ${readCsv(group.head, group.files)}`)
  const all = [...new Set([...groups.values()].flatMap(({ head }) => head.columns))]
  const table = { format: 'csv', delimiter, from: `(${from.join(' union all by name ')})` } as const
  if (isLoose) return { ...table, columns: all }
  return { ...table, columns, ...(first.head.header === undefined ? {} : { header: first.head.header }) }
}

function readCsv({ columns, delimiter, skipped }: Head, files: readonly ProgramFile[]): string {
  const types = columns.map(column => `${sqlText(column)}: 'VARCHAR'`).join(', ')
  return (
    `read_csv(${listOf(files)}, columns = {${types}}, auto_detect = false, hive_partitioning = false, ` +
    `header = true, skip = ${skipped}, delim = ${sqlText(delimiter)}, quote = '"', escape = '"', ` +
    `max_line_size = ${MOST_ROW_BYTES}, buffer_size = ${2 * MOST_ROW_BYTES})`
  )
}

interface Head {
  readonly delimiter: string
  /** lines above the names */
  readonly skipped: number
  readonly columns: readonly string[]
  readonly header?: string
}

/** The columns of a CSV file by its first row; undefined for an empty file. */
function headOf({ name, path }: ProgramFile): Head | undefined {
  const file = openSync(path, 'r')
  const buffer = Buffer.alloc(HEAD_BYTES)
  const start = buffer.subarray(0, readSync(file, buffer))
  closeSync(file)
  if (start.length === 0) return undefined
  checkUtf8(start, name)
  const { delimiter, names, skipped } = tableHead(start, name, { delimiter: delimiterOf(path) })
  // the first column of a data frame has no name, and the last one where each row ends with a delimiter
  const columns = names.map((name, i) => (name === '' ? `column ${i + 1}` : name))
  const twice = columns.find((column, i) => columns.indexOf(column) !== i)
  if (twice !== undefined)
    throw new ReportedFailure(
      `two columns of ${name} are called "${twice}"`,
      'give every column a name of its own in the first row'
    )
  const header = names.includes('') ? { header: Papa.unparse([names], { delimiter }) } : {}
  return { delimiter, skipped, columns, ...header }
}

/** The text of a column's value in each row. */
export function sqlValue(table: Table, column: string): string {
  if (table.format === 'jsonl' && table.columns.length === 0)
    return `(row::json ->> ${sqlText(`$.${column.split('.').map(sqlName).join('.')}`)})`
  const name = sqlName(columnOf(table, column))
  return table.format === 'csv' ? name : `${name}::varchar`
}

/** The name of a column as the table has it: capitals and spaces around it make no difference. */
export function columnOf({ columns }: Table, wanted: string): string {
  if (columns.includes(wanted)) return wanted
  const plain = (name: string): string => name.trim().toLowerCase()
  const [found, ...others] = columns.filter(column => plain(column) === plain(wanted))
  if (found !== undefined && others.length === 0) return found
  throw new ReportedFailure(
    `there is no column "${wanted}"; there are ${columns.slice(0, 30).join(', ')}`,
    'name one of them'
  )
}

/** A number, or null. Programs that put semicolons between fields write decimals with a comma. */
export function sqlNumber({ format, delimiter }: Table, value: string): string {
  const text = format === 'csv' && delimiter === ';' ? `replace(${value}, ',', '.')` : value
  return `try_cast(${text} as double)`
}

export function copyOptions({ format, delimiter, header, columns }: Table): string {
  if (format === 'parquet') return 'format parquet'
  if (format === 'jsonl' && columns.length > 0) return 'format json'
  // no text of JSON holds these characters: so every line comes out as it went in
  if (format === 'jsonl') return `format csv, header false, quote e'\\x02', escape e'\\x02', delimiter e'\\x01'`
  const names = header === undefined ? 'header' : `header false, prefix ${sqlText(`${header}\n`)}, suffix e'\\n'`
  return `format csv, ${names}, delimiter ${sqlText(delimiter)}`
}
