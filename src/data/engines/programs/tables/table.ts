import { findColumn, joinFields } from '../../input/fields.ts'
import { ReportedFailure } from '../program.ts'
import { sqlName, sqlText } from './database.ts'

export interface SqlColumn {
  /** as in the file */
  readonly name: string
  /** its quoted identifier */
  readonly sql: string
  readonly type: string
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

/** COPY options that write the rows of a table in its own format. */
export function copyOptions({ format, columns, delimiter = ',' }: Omit<Table, 'from'>): string {
  if (format === 'parquet') return 'format parquet'
  // without quoting, every line comes out as it went in
  if (format !== 'csv') return `format csv, header false, quote '', escape '', delimiter e'\\x01'`
  const names = sqlText(
    `${joinFields(
      columns.map(({ name }) => name),
      delimiter
    )}\n`
  )
  const header = columns.every(({ name, sql }) => sql === sqlName(name))
    ? 'header'
    : `header false, prefix ${names}, suffix e'\\n'`
  return `format csv, ${header}, delimiter ${sqlText(delimiter)}`
}
