import { warn } from '../../program.ts'
import type { SqlColumn, Table } from '../table.ts'
import { UTC_NANOS } from './file.ts'
import {
  childCount,
  ELEMENT,
  FILE,
  type Footer,
  leavesOf,
  physicalType,
  readFooter,
  replaceFooter,
  type StoredColumn,
  typeOf,
  typesOf
} from './footer.ts'
import { metadataOf, withoutTypes } from './metadata.ts'
import type { Struct } from './thrift.ts'
import type { Duckdb } from '../database.ts'
import { sqlText } from '../sql.ts'

/** Field ids from parquet.thrift. */
const CHUNK = { list: 1, metadata: 3, path: 3 } as const

/** Writes a table that was read from Parquet, with the names, types and metadata that it had there. */
export async function copyParquet(db: Duckdb, table: Table, path: string): Promise<void> {
  const values = table.columns.map(column => `${storedValue(column)} as ${column.sql}`)
  await db.query(`copy (select ${values.join(', ')} from ${table.from}) to ${sqlText(path)} (format parquet)`)
  const footer = readFooter({ name: 'the output', path })
  for (const [i, column] of table.columns.entries()) restore(column, footer.columns[i] as StoredColumn)
  updatePaths(footer)
  const { metadata = new Map<string, Struct>() } = table
  const isAsStored = table.columns.every(({ stored }) => stored !== undefined)
  const entries = new Map([...(isAsStored ? metadata : withoutTypes(metadata)), ...metadataOf(footer)])
  if (entries.size > 0) footer.struct.set(FILE.metadata, [...entries.values()])
  replaceFooter(path, footer)
}

/** DuckDB would write milliseconds as microseconds. They go out as plain integers, and get their type back. */
function storedValue({ sql, stored }: SqlColumn): string {
  const type = stored?.length === 1 ? typeOf(stored[0]) : ''
  if (type.startsWith('timestamp[ms')) return `epoch_ms(${sql})`
  return type.startsWith('time[ms') ? `epoch_ms(${sql}::time)::integer` : sql
}

/** Whether DuckDB wrote the very bytes of the stored values, under another type. */
function hasSameBytes(stored: Struct, written: Struct): boolean {
  const [before, after] = [typeOf(stored), typeOf(written)]
  if (physicalType(stored) !== physicalType(written) || before.startsWith('decimal')) return false
  if (after.startsWith('time')) return after.replace(', UTC', '') === before.replace(', UTC', '')
  return after === physicalType(written) || (before === 'enum' && after === 'string')
}

function restore({ name, stored }: SqlColumn, written: StoredColumn): void {
  written[0].set(ELEMENT.name, name)
  if (stored === undefined) return
  // DuckDB renames nested fields too if they differ only in case
  if (stored.map(childCount).join() === written.map(childCount).join())
    for (const [i, element] of written.entries())
      element.copy(stored[i] as Struct, ELEMENT.id, ...(i > 0 ? [ELEMENT.name] : []))
  const [before, after] = [leavesOf(stored), leavesOf(written)]
  if (before.length === after.length)
    for (const [i, leaf] of after.entries())
      if (hasSameBytes(before[i] as Struct, leaf)) leaf.copy(before[i] as Struct, ELEMENT.converted, ELEMENT.logical)
  // INT96 is an obsolete encoding of timestamps rather than a type
  const isKept = (leaf: Struct, i: number): boolean => [typeOf(after[i] as Struct), 'int96'].includes(typeOf(leaf))
  if (before.length !== after.length || !before.every(isKept))
    warn(`the column "${name}" changes its type from ${typesOf(stored)} to ${typesOf(written)}`)
}

/** Each row group repeats the names on the way to each leaf. */
function updatePaths({ struct, columns }: Footer): void {
  const paths: string[][] = []
  const parents: { readonly name: string; left: number }[] = []
  for (const element of columns.flat()) {
    while (parents.at(-1)?.left === 0) parents.pop()
    const parent = parents.at(-1)
    if (parent !== undefined) parent.left--
    parents.push({ name: element.text(ELEMENT.name), left: childCount(element) })
    if (childCount(element) === 0) paths.push(parents.map(({ name }) => name))
  }
  for (const group of struct.structs(FILE.rowGroups))
    for (const [i, chunk] of group.structs(CHUNK.list).entries())
      chunk.struct(CHUNK.metadata)?.set(CHUNK.path, paths[i] ?? [])
}

/** SQL for a column's value outside of Parquet, where a timestamp must show its zone. */
export function zonedValue({ sql, stored }: SqlColumn): string {
  return stored !== undefined && typeOf(stored[0]) === UTC_NANOS ? `(${sql}::varchar || '+00')` : sql
}

/** Names what text cannot show of a column. */
export function warnOfNestedZones({ name, stored }: SqlColumn): void {
  if (stored !== undefined && stored.length > 1 && typesOf(stored).includes(UTC_NANOS))
    warn(`the nested timestamps of the column "${name}" are written in UTC without their zone`)
}
