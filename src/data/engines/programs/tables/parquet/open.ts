import { ColumnUnion, findColumn } from '../../../input/fields.ts'
import { directoryColumns } from '../../../input/partition-directories.ts'
import { lose } from '../../lose.ts'
import { type ProgramFile, warn } from '../../program.ts'
import { type OpenOptions, warnOfMissing } from '../open-text.ts'
import { schemaOf, type SqlColumn, type Table, textColumns } from '../table.ts'
import { type FileColumn, openParquetFile, type ParquetFile, readParquet, UTC_NANOS } from './file.ts'
import { typeOf, typesOf } from './footer.ts'
import { unitedMetadata } from './metadata.ts'
import type { Duckdb } from '../database.ts'
import { sqlText } from '../sql.ts'

/** Consecutive files with one schema. */
interface Run {
  readonly files: [ParquetFile, ...ParquetFile[]]
  /** by their positions in the table; those of directories are not stored */
  readonly columns: Map<number, Omit<FileColumn, 'stored'> & Partial<FileColumn>>
}

/** The SQL type of each column that directories stand for. */
export type DirectoryTypes = ReadonlyMap<string, string>

const FILE_COLUMN = 'nightshift_file'

const fromOf = ({ files }: Run): string =>
  readParquet(
    files.map(({ path }) => path),
    `, filename = '${FILE_COLUMN}'`
  )

/**
 * Unites Parquet files by column name. A column whose types have no lossless common one becomes text.
 * @param types given if the files are only a part of the table
 */
export async function openParquet(
  db: Duckdb,
  files: readonly ProgramFile[],
  { isMerge = false }: OpenOptions = {},
  types?: DirectoryTypes
): Promise<Table> {
  // a timestamp that gains or loses its zone must not move
  await db.query(`set TimeZone = 'UTC'`)
  const union = new ColumnUnion()
  const runs = await runsOf(db, files, union)
  if (!isMerge) {
    const directories = types ?? (await directoryTypes(db, files))
    for (const run of runs) await addDirectoryColumns(db, run, directories, union)
  }
  const names = textColumns(union.names)
  const asText = new Set<number>()
  const select = (run: Run): string => {
    const values = names.map(({ sql }, i) => {
      const column = run.columns.get(i)
      const zone = column?.stored !== undefined && typeOf(column.stored[0]) === UTC_NANOS ? ` || '+00'` : ''
      return `${column?.value ?? 'null'}${asText.has(i) ? `::varchar${zone}` : ''} as ${sql}`
    })
    return `select ${values.join(', ')} from ${fromOf(run)}`
  }
  const from = (): string => `(${runs.map(select).join(' union all ')})`
  const united = await schemaOf(db, from())
  for (const run of runs) {
    const missing = union.names.filter((_, i) => !run.columns.has(i))
    if (missing.length > 0 && !isMerge) warnOfMissing(run.files[0], missing)
    for (const [i, { name, value, type: ownType }] of run.columns) {
      const type = united[i]?.type ?? ownType
      if (ownType === type) continue
      const changes =
        type === 'VARCHAR'
          ? `${value} is not null`
          : `try_cast(try_cast(${value} as ${type}) as ${ownType}) is distinct from ${value}`
      if ((await db.value(`select 1 from ${fromOf(run)} where ${changes} limit 1`)) === undefined) continue
      asText.add(i)
      warn(`the column "${name}" is ${ownType} in some files and ${type} in others; it becomes text to keep all values`)
    }
  }
  const columns = (await schemaOf(db, from())).map((column, i) => ({
    ...column,
    name: union.names[i] ?? '',
    stored: commonStorage(runs, i, column)
  }))
  const isUniform = runs.every(
    run => run.files[0].columns.length === columns.length && union.isInOrder([...run.columns.keys()])
  )
  const metadata = runs.flatMap(run => run.files.map(file => file.metadata))
  return { format: 'parquet', from: from(), columns, metadata: unitedMetadata(metadata, isUniform) }
}

async function runsOf(db: Duckdb, files: readonly ProgramFile[], union: ColumnUnion): Promise<readonly Run[]> {
  const runs: Run[] = []
  let lastSchema = ''
  for (const given of files) {
    const file = await openParquetFile(db, given)
    const schema = JSON.stringify(file.columns.map(column => ({ ...column, stored: typesOf(column.stored) })))
    if (schema === lastSchema) runs.at(-1)?.files.push(file)
    else {
      const positions = union.add(file.columns.map(({ name }) => name))
      runs.push({ files: [file], columns: new Map(file.columns.map((column, i) => [positions[i] ?? i, column])) })
    }
    lastSchema = schema
  }
  return runs
}

/** How a column is stored, if all files agree. A file in which it has no values, and so no type, does not count. */
function commonStorage(runs: readonly Run[], position: number, { name, type }: SqlColumn): SqlColumn['stored'] {
  const all = runs.flatMap(run => run.columns.get(position) ?? [])
  const storedType = ({ stored }: (typeof all)[number]): string => (stored === undefined ? '' : typesOf(stored))
  const typed = all.filter(column => storedType(column) !== 'null')
  const types = [...new Set(typed.map(storedType))]
  if (types.length > 1 && types.some(each => each.includes(UTC_NANOS)) && type.includes('TIMESTAMP_NS'))
    warn(`the column "${name}" has a zone in only some files; their times are written in UTC without one`)
  const first = typed[0] ?? all[0]
  return types.length <= 1 && first?.type === type ? first.stored : undefined
}

/** A directory's value gets a type only if all values of its column survive that, so zip=01234 stays text. */
export async function directoryTypes(db: Duckdb, files: readonly ProgramFile[]): Promise<DirectoryTypes> {
  const all = files.map(({ name }) => directoryColumns(name))
  const types = new Map<string, string>()
  for (const name of [...new Set(all.flatMap(columns => [...columns.keys()]))].sort()) {
    const values = [...new Set(all.flatMap(columns => columns.get(name) ?? []))].map(sqlText)
    const candidates = ['BIGINT', 'DATE', 'TIMESTAMP']
    const checks = candidates.map(type => `bool_and(try_cast(v as ${type})::varchar is not distinct from v)`)
    const [holds = []] = await db.query(
      `select ${checks.join(', ')} from unnest([${values.join(', ')}]::varchar[]) t(v)`
    )
    types.set(name, candidates[holds.indexOf(true)] ?? 'VARCHAR')
  }
  return types
}

/** Adds the columns that directories such as year=2026 stand for. A stored column of the same name wins. */
async function addDirectoryColumns(db: Duckdb, run: Run, types: DirectoryTypes, union: ColumnUnion): Promise<void> {
  const { columns } = run.files[0]
  const names = columns.map(column => column.name)
  for (const [name, type] of types) {
    const entries = run.files.flatMap(file => {
      const value = directoryColumns(file.name).get(name)
      return value === undefined ? [] : [`${sqlText(file.path)}: ${value === null ? 'null' : sqlText(value)}`]
    })
    if (entries.length === 0) continue
    const text = `(map {${entries.join(', ')}})[${FILE_COLUMN}]`
    const stored = columns[findColumn(names, name)]
    if (stored === undefined) {
      run.columns.set(union.add([name])[0] ?? 0, { name, value: `${text}::${type}`, type })
      continue
    }
    const differs = `${stored.value}::varchar <> ${text}`
    if ((await db.value(`select 1 from ${fromOf(run)} where ${differs} limit 1`)) !== undefined)
      lose(
        `the column "${stored.name}" keeps its stored values; those of the directories ${name}=… are left out`,
        'rename the directories or the column'
      )
  }
}
