import { copyFileSync, readdirSync, renameSync, rmSync, statSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { extname, join } from 'node:path'
import type { DuckDBConnection } from '@duckdb/node-api'
import { parseSize } from '../quantities.ts'
import {
  columnOf,
  copyOptions,
  tableFormatOf,
  FORMATS,
  openDuckdb,
  openTable,
  query,
  sqlName,
  sqlNumber,
  sqlText,
  sqlValue,
  type Table
} from './duckdb.ts'
import {
  Chunks,
  listedResults,
  outputPath,
  paramsOf,
  type ProgramFile,
  ReportedFailure,
  engineMain,
  sourceFiles
} from './program.ts'

// Cuts, sorts and merges tables with DuckDB. Values of CSV stay the texts they are: nothing becomes a number or a date
// but for comparing.

/** DuckDB keeps so many files open at a time; with more parts, rows are sorted by them first. */
const MOST_OPEN = 100
const MOST_PARTS = 100_000

/**
 * Writes one chunk for each value of `part`, in order. Rows keep their order.
 * @param joined what the table is joined with to know `part`
 */
async function cut(
  db: DuckDBConnection,
  table: Table,
  part: string,
  parts: number,
  { joined = '', chunks = new Chunks() }: { joined?: string; chunks?: Chunks } = {}
): Promise<void> {
  const dir = chunks.work('parts')
  const row = table.format === 'jsonl' ? 't.row' : 't.*'
  const rows = `from ${table.from} t ${joined}`
  const select =
    parts <= MOST_OPEN
      ? `select ${row}, ${part} as nightshift_part ${rows}`
      : `select * exclude (nightshift_row) from (select ${row}, ${part} as nightshift_part, ` +
        `row_number() over () as nightshift_row ${rows}) order by nightshift_part, nightshift_row`
  await query(db, `copy (${select}) to ${sqlText(dir)} (${copyOptions(table)}, partition_by (nightshift_part))`)
  const found = readdirSync(dir)
    .map(name => ({ name, part: Number(name.slice(name.indexOf('=') + 1)) }))
    .sort((a, b) => a.part - b.part)
  for (const { name } of found) {
    const [file, ...others] = readdirSync(join(dir, name))
    if (file === undefined || others.length > 0) throw new Error(`DuckDB wrote ${others.length + 1} files for ${name}`)
    renameSync(join(dir, name, file), chunks.next())
  }
  rmSync(dir, { recursive: true })
}

async function key(): Promise<void> {
  const { column, parts } = paramsOf('PARTITIONER') as { column: string; parts?: number }
  const db = await openDuckdb()
  const table = await openTable(db, sourceFiles())
  const value = sqlValue(table, column)
  if (parts !== undefined) {
    await cut(db, table, `hash(${value}) % ${parts}`, parts)
    return
  }
  await query(
    db,
    'create table nightshift_values as select nightshift_value, row_number() over (order by ' +
      `${[...orderTerms(table, 'nightshift_value'), 'nightshift_value'].join(', ')}) as nightshift_number from ` +
      `(select distinct ${value} as nightshift_value from ${table.from} limit ${MOST_PARTS + 1})`
  )
  const count = Number((await query(db, 'select count(*) from nightshift_values'))[0]?.[0])
  if (count > MOST_PARTS)
    throw new ReportedFailure(
      `the column "${column}" has more than ${MOST_PARTS} values, and each would be a chunk`,
      'say how many chunks you want with "parts"'
    )
  await cut(db, table, 'nightshift_number', count, {
    joined: `join nightshift_values on ${value} is not distinct from nightshift_value`
  })
}

/**
 * Numbers come first, by their size, then dates, then texts, then what is missing. The texts of equal numbers, such as
 * 1 and 1.0, are not compared: that would take a tenth of the time.
 */
function orderTerms(table: Table, value: string, direction = ''): readonly string[] {
  // both begin with a digit, a sign or a space: trying them with every text would take a third of the time
  const mayBe = `${value} < ':'`
  const number = sqlNumber(table, value)
  return [
    `case when ${mayBe} then ${number} end`,
    `case when ${mayBe} and ${number} is null then try_cast(${value} as timestamp) end`,
    `case when not (${mayBe}) or ${number} is null then ${value} end`
  ].map(term => `${term}${direction} nulls last`)
}

const PERIODS = new Set(['minute', 'hour', 'day', 'week', 'month', 'quarter', 'year'])

/** Day or month first, and points or commas anywhere: such rows must not come last as if they had no value. */
const DATE_OTHERWISE = String.raw`^\s*\d{1,4}[./-]\s?\d{1,2}[./-]\s?\d{1,4}`
const NUMBER_OTHERWISE = String.raw`^\s*[+-]?\d+([.,'' ]\d+)+\s*$`

async function range(): Promise<void> {
  const { column, every } = paramsOf('PARTITIONER') as { column: string; every: string | number }
  const db = await openDuckdb()
  const table = await openTable(db, sourceFiles())
  const value = sqlValue(table, column)
  const isDate = typeof every === 'string' && PERIODS.has(every)
  const bucket = isDate
    ? `epoch(date_trunc(${sqlText(every)}, try_cast(${value} as timestamp)))::bigint`
    : `floor(${sqlNumber(table, value)} / ${Number(every)})::bigint`
  const rows = `(select ${bucket} as bucket, ${value} as value from ${table.from})`
  const [[count, example] = []] = await query(
    db,
    `select count(distinct bucket), any_value(value) filter (where bucket is null) from ${rows}`
  )
  const kind = isDate ? 'date' : 'number'
  if (Number(count) === 0)
    throw new ReportedFailure(
      `no value of the column "${column}" is a ${kind}: one is ${JSON.stringify(example ?? '')}`,
      isDate
        ? 'write dates as 2026-01-31, or set "every" to a number'
        : 'set "every" to day, week, month or year for dates'
    )
  // asked only where some value is neither: the pattern takes as long as all the rest
  const isOtherwise = `bucket is null and regexp_matches(value, '${isDate ? DATE_OTHERWISE : NUMBER_OTHERWISE}')`
  const [[otherwise] = []] =
    typeof example === 'string' ? await query(db, `select any_value(value) from ${rows} where ${isOtherwise}`) : []
  if (typeof otherwise === 'string')
    throw new ReportedFailure(
      `the column "${column}" has a ${kind} that is not understood: ${JSON.stringify(otherwise)}`,
      isDate ? 'write all dates as 2026-01-31' : 'write all numbers as 1234.5'
    )
  if (Number(count) > MOST_PARTS)
    throw new ReportedFailure(`"every" would make ${String(count)} chunks`, 'make it larger')
  // rows without a date or number come last
  await cut(db, table, `coalesce(${bucket}, 9007199254740991)`, Number(count) + 1)
}

/** Size of a chunk of Parquet unless a parameter says it, bytes. */
const USUAL_BYTES = 16 * 1024 * 1024

/** Rows of Parquet by their number. Rows of text are cut without DuckDB, in ../tables.ts. */
async function rows(): Promise<void> {
  const { count, size } = paramsOf('PARTITIONER') as { count?: number; size?: string | number }
  const db = await openDuckdb()
  const chunks = new Chunks()
  for (const file of sourceFiles()) {
    if (tableFormatOf(file) !== 'parquet')
      throw new ReportedFailure(
        `${file.name} is not Parquet, but other files are`,
        'cut them in two jobs, or convert them first'
      )
    const table = await openTable(db, [file])
    const total = Number((await query(db, `select count(*) from ${table.from}`))[0]?.[0])
    const bytes = size === undefined ? (count === undefined ? USUAL_BYTES : Infinity) : parseSize(size)
    const fitting = Math.max(1, Math.floor((total * bytes) / statSync(file.path).size))
    const each = Math.min(count ?? Infinity, fitting)
    if (each >= total) copyFileSync(file.path, chunks.next())
    else await cut(db, table, `(row_number() over () - 1) // ${each}`, Math.ceil(total / each), { chunks })
  }
}

/** Result tables, one below the other, in order of some columns. */
async function sorted(): Promise<void> {
  const params = paramsOf('ASSEMBLER')
  const by = [params['by'] as string | string[]].flat()
  const { db, table, files } = await openResults(params)
  const terms = by.flatMap(term => {
    const [, column = '', direction] = /^(.*?)(?:\s+(asc|desc))?$/i.exec(term.trim()) ?? []
    return orderTerms(table, sqlValue(table, column), direction?.toLowerCase() === 'desc' ? ' desc' : '')
  })
  // for equal keys the earlier chunk and row comes first
  const rows = `select *, row_number() over () as nightshift_row from ${table.from}`
  const select = `select * exclude (nightshift_row) from (${rows}) order by ${[...terms, 'nightshift_row'].join(', ')}`
  await write(db, table, select, params, files)
}

/** How values of one column become one. */
type Combine = 'same' | 'first' | 'last' | 'sum' | 'min' | 'max'

/** One row for each key, with the columns of all results. */
async function merge(): Promise<void> {
  const params = paramsOf('ASSEMBLER')
  const { db, table, files } = await openResults(params, true)
  const keys = [params['key'] as string | string[]].flat().map(key => columnOf(table, key))
  const given = params['combine'] as Combine | Readonly<Record<string, Combine>>
  const combine =
    typeof given === 'string'
      ? given
      : new Map(Object.entries(given).map(([column, how]) => [columnOf(table, column), how]))
  const columns = table.columns.map(column => {
    if (keys.includes(column)) return sqlName(column)
    const how = typeof combine === 'string' ? combine : (combine.get(column) ?? 'same')
    return `${combined(table, column, how, keys)} as ${sqlName(column)}`
  })
  const order = keys.flatMap(key => [...orderTerms(table, sqlValue(table, key)), sqlName(key)])
  const rows = `select *, row_number() over () as nightshift_row from ${table.from}`
  const select =
    `select ${columns.join(', ')} from (${rows}) ` +
    `group by ${keys.map(sqlName).join(', ')} order by ${order.join(', ')}`
  await write(db, table, select, params, files)
}

function combined(table: Table, column: string, how: Combine, keys: readonly string[]): string {
  const value = sqlName(column)
  const number = sqlNumber(table, value)
  const isNumber = `count(${value}) = count(${number})`
  const at = `${keys.map(key => `${sqlName(key)}::varchar`).join(` || ', ' || `)}`
  const problem = (text: string): string => `error(${sqlText(text)} || coalesce(${at}, 'nothing'))`
  if (how === 'first' || how === 'last') return `arg_${how === 'first' ? 'min' : 'max'}(${value}, nightshift_row)`
  if (how === 'same')
    return (
      `case when min(${value}) is distinct from max(${value}) then ` +
      `${problem(`the column "${column}" has different values for the key `)} else min(${value}) end`
    )
  if (table.format !== 'csv') return `${how}(${value})`
  if (how !== 'sum') return `case when ${isNumber} then arg_${how}(${value}, ${number}) else ${how}(${value}) end`
  const sum =
    `case when bool_or(contains(${value}, ',')) then replace(sum(${number})::varchar, '.', ',') ` +
    `else sum(${number})::varchar end`
  const whole = `regexp_full_match(${value}, '[+-]?[0-9]{1,18}')`
  return (
    'case when not ' +
    `(${isNumber}) then ${problem(`the column "${column}" holds text, which cannot be added, for the key `)} ` +
    `when bool_and(${whole}) then sum(try_cast(${value} as bigint))::varchar else ${sum} end`
  )
}

async function openResults(
  params: Readonly<Record<string, unknown>>,
  isLoose = false
): Promise<{ db: DuckDBConnection; table: Table; files: readonly ProgramFile[] }> {
  const files = listedResults(params, /\.(csv|tsv|tab|txt|jsonl|ndjson|parquet)$/i)
  if (files.length === 0)
    throw new ReportedFailure('the results hold no table', 'let the app write files such as .csv, .jsonl or .parquet')
  const db = await openDuckdb()
  return { db, table: await openTable(db, files, isLoose), files }
}

/** Writes the result in the format that the name of the output says. */
async function write(
  db: DuckDBConnection,
  table: Table,
  select: string,
  { output }: Readonly<Record<string, unknown>>,
  [first]: readonly ProgramFile[]
): Promise<void> {
  const own = extname(first?.path ?? '')
  const name = typeof output === 'string' ? output : `result${own}`
  const target = outputPath(name)
  const wanted = FORMATS[extname(name).toLowerCase()] ?? table.format
  if (wanted === table.format) {
    await query(db, `copy (${select}) to ${sqlText(target)} (${copyOptions(table)})`)
    return
  }
  // numbers and dates of a text become what they are only where the other format knows them
  const between = join(tmpdir(), `between${own}`)
  await query(db, `copy (${select}) to ${sqlText(between)} (${copyOptions(table)})`)
  const reader = { csv: 'read_csv_auto', jsonl: 'read_json_auto', parquet: 'read_parquet' }[table.format]
  const options = { csv: 'format csv, header', jsonl: 'format json', parquet: 'format parquet' }[wanted]
  const sample = table.format === 'parquet' ? '' : ', sample_size = -1'
  await query(db, `copy (select * from ${reader}(${sqlText(between)}${sample})) to ${sqlText(target)} (${options})`)
}

await engineMain({ rows, key, range, sorted, merge })
