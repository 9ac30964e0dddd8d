import { appendFileSync, createReadStream, readdirSync, renameSync, rmSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { joinFields } from '../../input/fields.ts'
import { lineBlocks, type RecordBlock, tableBlocks } from '../../input/records.ts'
import { type Chunks, ReportedFailure } from '../program.ts'
import { type Duckdb, scratchFile, sqlText } from './database.ts'
import { copyParquet } from './parquet/write.ts'
import { copyOptions, JSON_DELIMITER, type Table } from './table.ts'

// Writes the parts of a table as chunks. DuckDB's partitioned COPY is of no use here: it reorders the rows of a part,
// and its memory grows with the table.

export const MAX_PARTS = 100_000

/** The integer that numbers a part, as text. It is empty for the rows without one. */
type Label = string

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

const tooManyParts = (): ReportedFailure =>
  new ReportedFailure(`the table would have more than ${MAX_PARTS} chunks`, 'choose larger chunks')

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
  const files = new PartFiles(table, chunks)
  for (const name of readdirSync(spool).sort((a, b) => Number.parseInt(a) - Number.parseInt(b)))
    await files.distribute(join(spool, name))
  return await files.finish()
}

/** Each block of rows costs a write for every file that it touches. */
const PARTS_PER_PASS = 256
const BLOCK_BYTES = 512 * 1024

/** Where the rows of a part go. A bucket holds the rows of several parts with their labels, for a second pass. */
interface Target {
  readonly path: string
  readonly isBucket: boolean
  readonly pending: string[]
}

/** Appends labelled rows to the files of their parts, in constant memory. */
class PartFiles {
  readonly #table: Table
  readonly #chunks: Chunks
  readonly #targets = new Map<Label, Target>()
  readonly #buckets: Target[] = []
  readonly #paths = new Map<Label, string>()

  constructor(table: Table, chunks: Chunks) {
    this.#table = table
    this.#chunks = chunks
  }

  /** Moves the rows of a file to their targets, and deletes it. */
  async distribute(path: string): Promise<void> {
    const { format, delimiter = JSON_DELIMITER } = this.#table
    const data = createReadStream(path, { highWaterMark: BLOCK_BYTES })
    const file = 'the table'
    const blocks = format === 'csv' ? tableBlocks(data, delimiter, file) : lineBlocks({ data, file, head: Buffer.of() })
    for await (const block of blocks) this.#append(block, delimiter)
    rmSync(path)
  }

  /** Turns the parts into chunks, and returns their labels. */
  async finish(): Promise<readonly Label[]> {
    for (const { path } of this.#buckets.splice(0)) {
      this.#targets.clear()
      await this.distribute(path)
    }
    const labels = inOrder(this.#paths.keys())
    for (const label of labels) renameSync(this.#paths.get(label) as string, this.#chunks.next())
    return labels
  }

  #append({ bytes, ends }: RecordBlock, delimiter: string): void {
    // Latin-1 keeps every byte, and slicing a string is cheaper than slicing a buffer
    const text = bytes.toString('latin1')
    const touched: Target[] = []
    let start = 0
    for (const end of ends) {
      // a label is quoted if the delimiter is a minus sign or a digit
      const labelEnd = text[start] === '"' ? text.indexOf('"', start + 1) + 1 : text.indexOf(delimiter, start)
      const label = text.slice(start, labelEnd)
      const target = this.#targets.get(label) ?? this.#addTarget(bytes.toString('latin1', start, labelEnd))
      if (target.pending.push(text.slice(target.isBucket ? start : labelEnd + 1, end)) === 1) touched.push(target)
      start = end
    }
    for (const { path, pending } of touched) appendFileSync(path, pending.splice(0).join(''), 'latin1')
  }

  #addTarget(written: string): Target {
    if (this.#targets.size > MAX_PARTS) throw tooManyParts()
    const pass = Math.floor(this.#targets.size / PARTS_PER_PASS)
    const target =
      pass === 0
        ? { path: this.#createPart(written.replaceAll('"', '')), isBucket: false, pending: [] }
        : (this.#buckets[pass - 1] ??= { path: scratchFile(), isBucket: true, pending: [] })
    this.#targets.set(written, target)
    return target
  }

  #createPart(label: Label): string {
    const { format, columns, delimiter = ',' } = this.#table
    const path = this.#chunks.work(`part-${this.#paths.size}`)
    const names = columns.map(({ name }) => name)
    writeFileSync(path, format === 'csv' ? `${joinFields(names, delimiter)}\n` : '')
    this.#paths.set(label, path)
    return path
  }
}
