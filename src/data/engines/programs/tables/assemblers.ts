import { writeFileSync } from 'node:fs'
import { dataFiles, extensionOf } from '../../input/file-names.ts'
import { listedResults, outputPath, paramsOf, ReportedFailure, requireResultsLike, warn } from '../program.ts'
import { type Combine, combined, identityOf } from './combine.ts'
import { DUCKDB_MEMORY_MB } from './database.ts'
import type { OpenOptions } from './open-text.ts'
import { sortedRows, type SortKey } from './ordering.ts'
import { type TableSession, tableFiles, withTable } from './session.ts'
import { columnOf, type Table } from './table.ts'
import { writeTable } from './write.ts'

const TABLES = /\.((csv|tsv|tab|txt|jsonl|ndjson)(\.gz|\.zst)?|parquet)$/i

/** Opens the results as one table, and writes the rows of the query that `select` builds. */
async function assemble(
  options: OpenOptions & { readonly memoryMB: number },
  select: (session: TableSession) => Promise<string>
): Promise<void> {
  const params = paramsOf('ASSEMBLER')
  const kind = [TABLES, /\.xlsx$/i].find(each => dataFiles(listedResults(params, each)).length > 0) ?? TABLES
  const files = dataFiles(listedResults(params, kind))
  const first = tableFiles(files)[0] ?? files[0]
  if (first === undefined)
    throw new ReportedFailure('the results hold no table', 'let the app write files such as .csv, .jsonl or .parquet')
  requireResultsLike(kind, params)
  const { output = `result${extensionOf(first.path).replace('xlsx', 'csv')}` } = params as { output?: string }
  if (/\.xlsx?$/i.test(output))
    throw new ReportedFailure(
      `${output} cannot be written as a workbook`,
      'let "output" end in .csv, .tsv, .jsonl or .parquet'
    )
  const target = outputPath(output)
  const write = async (session: TableSession): Promise<void> =>
    await writeTable(session.db, { ...session.table, from: `(${await select(session)})` }, target, first.path)
  if (await withTable(files, params, options, write)) return
  warn(`all results are empty, and so is ${output}`)
  writeFileSync(target, '')
}

/** Rows are numbered in chunk order. */
const numbered = ({ from }: Table): string => `(select *, row_number() over () as nightshift_row from ${from})`
const columnList = ({ columns }: Table): string => columns.map(({ sql }) => sql).join(', ')

/** Result tables, one below the other, in order of some columns. */
export async function sorted(): Promise<void> {
  const { by } = paramsOf('ASSEMBLER') as { by: string | string[] }
  const terms = [by].flat().map(term => /^(.*?)(?:\s+(asc|desc))?$/i.exec(term.trim()) ?? [])
  const columns = terms.map(([, column = '']) => column)
  await assemble({ columns, memoryMB: DUCKDB_MEMORY_MB.sort }, async session => {
    const keys: SortKey[] = []
    for (const [, column = '', direction] of terms)
      keys.push({ field: await session.field(column), isDescending: direction?.toLowerCase() === 'desc' })
    const rows = { columns: columnList(session.table), from: numbered(session.table), ties: ['nightshift_row'] }
    return await sortedRows(session, rows, keys)
  })
}

const SAMPLE_ROWS = 50_000
const FEW_KEYS = 5000

/** One row for each key, with the columns of all results. */
export async function merge(): Promise<void> {
  const { key, combine } = paramsOf('ASSEMBLER') as {
    key: string | string[]
    combine: Combine | Record<string, Combine>
  }
  await assemble({ isMerge: true, columns: [key].flat(), memoryMB: DUCKDB_MEMORY_MB.group }, async session => {
    const { table } = session
    const keys = [key].flat().map(name => columnOf(table, name))
    const [fallback, named] = typeof combine === 'string' ? [combine, {}] : ['same' as const, combine]
    const rules = new Map(Object.entries<Combine>(named).map(([name, rule]) => [columnOf(table, name), rule]))
    const values: string[] = []
    for (const column of table.columns) {
      const value = keys.includes(column)
        ? table.format === 'json-cells'
          ? `min(${column.sql})`
          : identityOf(table, column)
        : await combined(session, column, rules.get(column) ?? fallback, keys)
      values.push(value)
    }
    const groups = keys.map(column => identityOf(table, column)).join(', ')
    const sample = `select distinct ${groups} from (from ${table.from} limit ${SAMPLE_ROWS})`
    // spilling many groups would take twice as long
    if (Number(await session.db.value(`select count(*) from (${sample})`)) > FEW_KEYS)
      await session.db.raiseMemoryLimit(DUCKDB_MEMORY_MB.manyKeys)
    const columns = columnList(table)
    const from = `(select ${values.join(', ')} from ${numbered(table)} group by ${groups}) merged(${columns})`
    const order = keys.map(column => ({ field: session.fieldOf(column), isIncidental: true }))
    return await sortedRows(session, { columns, from, ties: keys.map(({ sql }) => sql) }, order)
  })
}
