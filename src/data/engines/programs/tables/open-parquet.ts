import { type ProgramFile, warn } from '../program.ts'
import { type Duckdb, sqlFiles, sqlName } from './database.ts'
import { type OpenOptions, warnOfMissing } from './open-text.ts'
import type { SqlColumn, Table } from './table.ts'

/** Consecutive files with one schema. */
interface Run {
  readonly files: [ProgramFile, ...ProgramFile[]]
  readonly columns: readonly SqlColumn[]
}

const MAX_DECIMAL_DIGITS = 38

/** Unites Parquet files by column name. A column whose types have no lossless common one becomes text. */
export async function openParquet(
  db: Duckdb,
  files: readonly ProgramFile[],
  { isMerge }: OpenOptions = {}
): Promise<Table> {
  // directories such as year=2026 are columns; zip=01234 must stay text
  const hive =
    isMerge === true
      ? ', hive_partitioning = false'
      : files.some(({ path }) => /=0\d[^/]*\//.test(path))
        ? ', hive_types_autocast = false'
        : ''
  const read = (some: readonly ProgramFile[]): string =>
    `read_parquet(${sqlFiles(some.map(({ path }) => path))}${hive})`
  const runs: Run[] = []
  for (const file of files) {
    const columns = await schemaOf(db, read([file]))
    if (JSON.stringify(columns) === JSON.stringify(runs.at(-1)?.columns)) runs.at(-1)?.files.push(file)
    else runs.push({ files: [file], columns })
  }
  const asText = new Set<string>()
  const selected = (column: SqlColumn): string =>
    asText.has(idOf(column)) ? `${column.sql}::varchar as ${column.sql}` : column.sql
  const select = (run: Run): string => `select ${run.columns.map(selected).join(', ')} from ${read(run.files)}`
  const union = (): string => `(${runs.map(select).join(' union all by name ')})`
  const united = await schemaOf(db, union())
  for (const run of runs) {
    const own = new Map(run.columns.map(column => [idOf(column), column.type]))
    const missing = united.filter(column => !own.has(idOf(column))).map(({ name }) => name)
    if (missing.length > 0 && isMerge !== true) warnOfMissing(run.files[0], missing)
    for (const column of united) {
      const { name, sql, type } = column
      const ownType = own.get(idOf(column)) ?? type
      if (ownType === type) continue
      const changes =
        type === 'VARCHAR'
          ? `${sql} is not null`
          : `try_cast(try_cast(${sql} as ${type}) as ${ownType}) is distinct from ${sql}`
      if ((await db.value(`select 1 from ${read(run.files)} where ${changes} limit 1`)) === undefined) continue
      asText.add(idOf(column))
      warn(`the column "${name}" is ${ownType} in some files and ${type} in others; it becomes text to keep all values`)
    }
  }
  const schemas = `parquet_schema(${sqlFiles(runs.map(run => run.files[0].path))})`
  for (const [name] of await db.query(`select distinct name from ${schemas} where precision > ${MAX_DECIMAL_DIGITS}`))
    warn(`the decimals of the column "${String(name)}" have over ${MAX_DECIMAL_DIGITS} digits, and become doubles`)
  return { format: 'parquet', from: union(), columns: asText.size === 0 ? united : await schemaOf(db, union()) }
}

const idOf = ({ name }: SqlColumn): string => name.toLowerCase()

export async function schemaOf(db: Duckdb, from: string): Promise<readonly SqlColumn[]> {
  const rows = await db.query(`describe select * from ${from}`)
  return rows.map(([name, type]) => ({ name: String(name), sql: sqlName(String(name)), type: String(type) }))
}
