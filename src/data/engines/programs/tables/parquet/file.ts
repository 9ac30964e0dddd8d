import { chmodSync, constants, copyFileSync, unlinkSync } from 'node:fs'
import { lose } from '../../lose.ts'
import { type ProgramFile } from '../../program.ts'
import { schemaOf } from '../table.ts'
import {
  ELEMENT,
  leavesOf,
  LOGICAL,
  PHYSICAL_TYPES,
  readFooter,
  replaceFooter,
  type StoredColumn,
  TIME,
  typeOf
} from './footer.ts'
import { type Metadata, metadataOf } from './metadata.ts'
import { type Duckdb, scratchFile } from '../database.ts'
import { sqlFiles } from '../sql.ts'

export interface FileColumn {
  /** as in the file, where it may differ from another only in case */
  readonly name: string
  /** SQL for its exact value */
  readonly value: string
  readonly type: string
  readonly stored: StoredColumn
}

/** A Parquet file in the form from which DuckDB reads its values exactly. */
export interface ParquetFile extends ProgramFile {
  readonly columns: readonly FileColumn[]
  readonly metadata: Metadata
}

/** DuckDB reads this type in microseconds. Without the zone it keeps the nanoseconds. */
export const UTC_NANOS = 'timestamp[ns, UTC]'
const INT96_BYTES = 12
const MAX_DECIMAL_DIGITS = 38

export const readParquet = (paths: readonly string[], options = ''): string =>
  `read_parquet(${sqlFiles(paths)}, hive_partitioning = false${options})`

export async function openParquetFile(db: Duckdb, file: ProgramFile): Promise<ParquetFile> {
  const footer = readFooter(file)
  const nameOf = ([top]: StoredColumn): string => top.text(ELEMENT.name)
  for (const column of footer.columns) {
    if (column.some(element => (element.number(ELEMENT.precision) ?? 0) > MAX_DECIMAL_DIGITS))
      lose(
        `the decimals of the column "${nameOf(column)}" have over ${MAX_DECIMAL_DIGITS} digits, and become doubles`,
        'store them as text'
      )
    if (column.length > 1 && leavesOf(column).map(typeOf).includes('int96'))
      lose(
        `the nested INT96 timestamps of the column "${nameOf(column)}" keep only microseconds`,
        'store them as INT64'
      )
  }
  const exact = await int96WithNanos(db, file, footer.columns)
  const isRelabelled = exact.length > 0 || footer.columns.flatMap(leavesOf).map(typeOf).includes(UTC_NANOS)
  const path = isRelabelled ? relabelled(file, exact) : file.path
  const columns = (await schemaOf(db, readParquet([path]))).map(({ sql, type }, i): FileColumn => {
    const stored = footer.columns[i] as StoredColumn
    const column = { name: nameOf(stored), stored }
    if (!exact.includes(i)) return { ...column, value: sql, type }
    return { ...column, value: `make_timestamp_ns((${int96Nanos(sql)})::bigint)`, type: 'TIMESTAMP_NS' }
  })
  return { name: file.name, path, columns, metadata: metadataOf(footer) }
}

/**
 * A copy in which nanosecond timestamps have no zone.
 * @param asBytes positions of INT96 columns, which become their twelve bytes
 */
function relabelled(file: ProgramFile, asBytes: readonly number[]): string {
  const footer = readFooter(file)
  for (const [i, column] of footer.columns.entries()) {
    if (asBytes.includes(i))
      column[0].set(ELEMENT.type, PHYSICAL_TYPES.indexOf('fixed binary')).set(ELEMENT.length, INT96_BYTES)
    for (const leaf of leavesOf(column))
      if (typeOf(leaf) === UTC_NANOS) leaf.struct(ELEMENT.logical)?.struct(LOGICAL.timestamp)?.set(TIME.isUtc, false)
  }
  const path = scratchFile()
  copyFileSync(file.path, path, constants.COPYFILE_FICLONE)
  chmodSync(path, 0o600)
  replaceFooter(path, footer)
  return path
}

/**
 * The positions of the INT96 columns that need nanoseconds. The others stay in microseconds, which Spark can read and
 * which reach to the year 9999.
 */
async function int96WithNanos(db: Duckdb, file: ProgramFile, columns: readonly StoredColumn[]): Promise<number[]> {
  const candidates = columns.flatMap(([top], i) => (typeOf(top) === 'int96' ? [i] : []))
  if (candidates.length === 0) return []
  const path = relabelled(file, candidates)
  const found: number[] = []
  for (const [i, { name, sql }] of (await schemaOf(db, readParquet([path]))).entries()) {
    if (!candidates.includes(i)) continue
    const [[hasNanos, fits] = []] = await db.query(
      `select bool_or(n % 1000 <> 0), bool_and(abs(n) < ${2n ** 63n - 1n}) ` +
        `from (select ${int96Nanos(sql)} as n from ${readParquet([path])})`
    )
    if (hasNanos === true && fits === true) found.push(i)
    else if (hasNanos === true)
      lose(`the column "${name}" keeps only microseconds, as it spans too many centuries`, 'store it as text')
  }
  unlinkSync(path)
  return found
}

const JULIAN_DAY_OF_EPOCH = 2_440_588
const NANOS_PER_DAY = 86_400n * 10n ** 9n

/** SQL for the nanoseconds since 1970 of an INT96: those of the day, then the Julian day, both little-endian. */
function int96Nanos(bytes: string): string {
  const integer = (offset: number, length: number): string => {
    const digits = Array.from({ length }, (_, i) => `substr(hex(${bytes}), ${2 * (offset + length - i) - 1}, 2)`)
    return `('0x' || ${digits.join(' || ')})::ubigint::hugeint`
  }
  return `(${integer(8, 4)} - ${JULIAN_DAY_OF_EPOCH}) * ${NANOS_PER_DAY} + ${integer(0, 8)}`
}
