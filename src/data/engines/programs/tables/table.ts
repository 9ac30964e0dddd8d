import { findColumn, joinFields } from '../../input/fields.ts'
import { ReportedFailure } from '../program.ts'
import type { StoredColumn } from './parquet/footer.ts'
import type { Metadata } from './parquet/metadata.ts'
import type { Duckdb } from './database.ts'
import { sqlName, sqlText } from './sql.ts'

export interface SqlColumn {
  /** as in the file */
  readonly name: string
  /** its quoted identifier */
  readonly sql: string
  readonly type: string
  /** its schema in Parquet, as long as its values have that type */
  readonly stored?: StoredColumn | undefined
}

/** Files of one format as one relation. */
export interface Table {
  /** `jsonl` has one column, `row`, with the whole line; `json-cells` one per field, with its JSON as written */
  readonly format: 'csv' | 'jsonl' | 'json-cells' | 'parquet'
  /** what SELECT takes FROM */
  readonly from: string
  readonly columns: readonly SqlColumn[]
  /** of CSV */
  readonly delimiter?: string
  /** of CSV: each file as a relation, with the delimiter that it was written with */
  readonly files?: readonly {
    readonly name: string
    readonly delimiter: string
    readonly isWorkbook: boolean
    readonly from: string
  }[]
  /** of Parquet */
  readonly metadata?: Metadata
}

export async function schemaOf(db: Duckdb, from: string): Promise<readonly SqlColumn[]> {
  const rows = await db.query(`describe select * from ${from}`)
  return rows.map(([name, type]) => ({ name: String(name), sql: sqlName(String(name)), type: String(type) }))
}

/** SQL identifiers cannot be empty, and must differ in more than case. */
export function textColumns(names: readonly string[]): readonly SqlColumn[] {
  const taken = new Set([''])
  return names.map((name, i) => {
    let id = name
    while (taken.has(id.toLowerCase())) id = `${id || 'column'} ${i + 1}`
    taken.add(id.toLowerCase())
    return { name, sql: sqlName(id), type: 'VARCHAR' }
  })
}

export function columnOf({ columns }: Table, wanted: string): SqlColumn {
  const names = columns.map(({ name }) => name)
  const column = columns[findColumn(names, wanted)] ?? columns.find(({ sql }) => sql === sqlName(wanted))
  if (column === undefined) throw noColumn(wanted, names)
  if (column.name !== '' && names.indexOf(column.name) !== names.lastIndexOf(column.name))
    throw new ReportedFailure(`two columns are called "${column.name}"`, 'give each a name of its own')
  return column
}

export const noColumn = (wanted: string, names: readonly string[]): ReportedFailure =>
  new ReportedFailure(`there is no column "${wanted}"; there are ${names.slice(0, 30).join(', ')}`, 'name one of them')

/** The content of a JSON string, or any other JSON as written. */
export const cellText = (sql: string): string =>
  `case when starts_with(${sql}, '"') then ${sql}::json ->> '$' else ${sql} end`

/** JSON has no raw control characters. */
export const JSON_DELIMITER = '\x01'

/** COPY options that write the rows of a table in its own format. */
export function copyOptions({ format, columns, delimiter = ',' }: Omit<Table, 'from'>, { header = true } = {}): string {
  if (format === 'parquet') return 'format parquet'
  // without quoting, every line comes out as it went in
  if (format !== 'csv') return `format csv, header false, quote '', escape '', delimiter ${sqlText(JSON_DELIMITER)}`
  if (!header) return `format csv, header false, delimiter ${sqlText(delimiter)}`
  const names = columns.map(({ name }) => name)
  const prefix = sqlText(`${joinFields(names, delimiter)}\n`)
  const heading = columns.every(({ name, sql }) => sql === sqlName(name))
    ? 'header'
    : `header false, prefix ${prefix}, suffix e'\\n'`
  return `format csv, ${heading}, delimiter ${sqlText(delimiter)}`
}
