import { readdirSync, renameSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { joinFields } from '../../input/fields.ts'
import { type Chunks, ReportedFailure } from '../program.ts'
import { copyParquet } from './parquet/write.ts'
import { type Label, PartFiles } from './part-files.ts'
import { copyOptions, JSON_DELIMITER, type Table } from './table.ts'
import { type Duckdb, scratchFile } from './database.ts'
import { sqlText } from './sql.ts'

// Writes the parts of a table as chunks. DuckDB's partitioned COPY is of no use here: it reorders the rows of a part,
// and its memory grows with the table.

/**
 * Writes one chunk for each part, in order. Rows keep their order.
 * @param part SQL for the integer that numbers a row's part; rows with NULL come last
 * @returns how many parts have a number
 */
export async function cut(db: Duckdb, table: Table, part: string, chunks: Chunks): Promise<number> {
  const labels = await (table.format === 'parquet' ? cutParquet : cutText)(db, table, part, chunks)
  if (labels.length === 0) throw noRows()
  return labels.filter(label => label !== '').length
}

export const noRows = (): ReportedFailure =>
  new ReportedFailure('the input has no rows', 'name at least one table with rows')

function inOrder(labels: Iterable<Label>): readonly Label[] {
  const rank = (label: Label): bigint | number => (label === '' ? Infinity : BigInt(label))
  return [...labels].sort((a, b) => (rank(a) < rank(b) ? -1 : 1))
}

async function cutParquet(db: Duckdb, table: Table, part: string, chunks: Chunks): Promise<readonly Label[]> {
  const numbered = `select *, ${part} as nightshift_part, row_number() over () as nightshift_row from ${table.from}`
  await db.query(
    `create or replace table nightshift_parts as from (${numbered}) order by nightshift_part, nightshift_row`
  )
  const found = await db.query(`select distinct coalesce(nightshift_part::varchar, '') from nightshift_parts`)
  const labels = inOrder(found.map(([label]) => String(label)))
  const columns = table.columns.map(({ sql }) => sql).join(', ')
  for (const label of labels) {
    const isOwn = label === '' ? 'nightshift_part is null' : `nightshift_part = ${sqlText(label)}`
    await copyParquet(db, { ...table, from: `(select ${columns} from nightshift_parts where ${isOwn})` }, chunks.next())
  }
  return labels
}

/** DuckDB's output comes in files of this size, so that each can be deleted as soon as its rows are in their parts. */
const SPOOL_FILE_SIZE = '8MB'

/** DuckDB writes all rows as they come, each behind its label. They are then appended to their parts one by one. */
async function cutText(db: Duckdb, table: Table, part: string, chunks: Chunks): Promise<readonly Label[]> {
  const spool = scratchFile()
  const rotation = `file_size_bytes '${SPOOL_FILE_SIZE}', filename_pattern '{i}'`
  const options = `${copyOptions(table, { header: false })}, ${rotation}`
  await db.query(`copy (select ${part}, * from ${table.from}) to ${sqlText(spool)} (${options})`)
  const { format, columns, delimiter = JSON_DELIMITER } = table
  const names = columns.map(({ name }) => name)
  const paths = new Map<Label, string>()
  const files = new PartFiles({ delimiter, hasQuotes: format === 'csv' }, label => {
    const path = chunks.work(`part-${paths.size}`)
    writeFileSync(path, format === 'csv' ? `${joinFields(names, delimiter)}\n` : '')
    paths.set(label, path)
    return path
  })
  for (const name of readdirSync(spool).sort((a, b) => Number.parseInt(a) - Number.parseInt(b)))
    files.distribute(join(spool, name))
  files.finish()
  const labels = inOrder(paths.keys())
  for (const label of labels) renameSync(paths.get(label) as string, chunks.next())
  return labels
}
