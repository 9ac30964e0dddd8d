import { copyFileSync, statSync } from 'node:fs'
import { directoryColumns } from '../../input/partition-directories.ts'
import { parseSize } from '../../quantities.ts'
import { cited } from '../../values/column.ts'
import { type Decimal, floorDivide, parseDecimal, unitsAt } from '../../values/decimal.ts'
import { type Period, periodOf } from '../../values/times.ts'
import { Chunks, paramsOf, ReportedFailure, sourceFiles, warn } from '../program.ts'
import { cut, noRows } from './cut.ts'
import { isoTimestamp, plainFraction, sortedRows } from './ordering.ts'
import { FILE, readFooter } from './parquet/footer.ts'
import { directoryTypes, openParquet } from './parquet/open.ts'
import { type Field, type TableSession, tableFiles, inputFormatOf, withTable } from './session.ts'
import { type Duckdb, DUCKDB_MEMORY_MB, withDatabase } from './database.ts'
import { sqlMatches } from './sql.ts'

const MAX_PARTS = 100_000

async function withColumn(work: (session: TableSession, field: Field) => Promise<void>): Promise<void> {
  const params = paramsOf('PARTITIONER')
  const run = async (session: TableSession): Promise<void> =>
    await work(session, await session.field(params['column'] as string))
  const files = sourceFiles()
  const isParquet = files.some(({ path }) => inputFormatOf(path) === 'parquet')
  if (!(await withTable(files, params, { memoryMB: DUCKDB_MEMORY_MB[isParquet ? 'group' : 'scan'] }, run)))
    throw noRows()
}

export async function key(): Promise<void> {
  const { parts } = paramsOf('PARTITIONER') as { parts?: number }
  await withColumn(async (session, field) => {
    const { db, table } = session
    const part = parts === undefined ? await partPerValue(session, field) : `hash(${field.text}) % ${parts}`
    await cut(db, table, part, new Chunks())
  })
}

/** SQL for the rank of a row's value. An enum looks it up without a join, which could reorder the rows. */
async function partPerValue(session: TableSession, { name, text }: Field): Promise<string> {
  const { db, table } = session
  const [value, from] = ['nightshift_value', 'nightshift_values']
  await db.query(
    `create table ${from} as select distinct ${text} as ${value} from ${table.from} limit ${MAX_PARTS + 1}`
  )
  const count = Number(await db.value(`select count(*) from ${from}`))
  if (count > MAX_PARTS)
    throw new ReportedFailure(
      `the column "${name}" has more than ${MAX_PARTS} values, and each would be a chunk`,
      'say how many chunks you want with "parts"'
    )
  await db.query(`delete from ${from} where ${value} is null`)
  if ((await db.value(`from ${from} limit 1`)) === undefined) return 'null::integer'
  await session.over(from).run(async values => {
    const keys = [{ field: { name, text: value }, isIncidental: true }]
    const ordered = await sortedRows(values, { columns: value, from, ties: [value] }, keys)
    await db.query(`create type nightshift_rank as enum (${ordered})`)
  })
  return `enum_code((${text})::nightshift_rank)`
}

/** There are few of these, so the table need not be read once more to count them. */
const LONG_PERIODS: readonly unknown[] = ['month', 'quarter', 'year']

export async function range(): Promise<void> {
  const { every } = paramsOf('PARTITIONER') as { every: Period | number }
  const step = typeof every === 'number' ? (parseDecimal(String(every)) as Decimal) : every
  await withColumn(async (session, field) => {
    const { db, table } = session
    const part = fastRange(session, field, step) ?? (await exactRange(session, field, step))
    const count = LONG_PERIODS.includes(step)
      ? 0
      : Number(await db.value(`select count(distinct ${part}) from ${table.from}`))
    if (count > MAX_PARTS) throw new ReportedFailure(`"every" would make ${count} chunks`, 'make it larger')
    if ((await cut(db, table, part, new Chunks())) === 0)
      throw new ReportedFailure(`the column "${field.name}" is empty in every row`, 'name another column')
  })
}

/** The fast path counts in millionths, which stay below this. */
const MAX_MILLIONTHS = 10n ** 18n

function fastRange(session: TableSession, field: Field, step: Period | Decimal): string | undefined {
  const { text } = field
  const time = session.formattedTime(field)
  if (time !== undefined && typeof step === 'string') return periodNumber(step, type => `${time}::${type}`)
  const bailout = session.bailout(field)
  if (bailout === undefined) return undefined
  const otherwise = `case when ${text} is not null then ${bailout} end`
  if (typeof step === 'string') return `coalesce(${periodNumber(step, type => isoTimestamp(text, type))}, ${otherwise})`
  const width = unitsAt(step, 6)
  if (step.scale > 6 || width > MAX_MILLIONTHS) return undefined
  const millionths =
    `case when ${sqlMatches(text, '-?[0-9]{1,12}')} then ${text}::bigint * 1000000 ` +
    `when ${sqlMatches(text, `-?[0-9]{1,9}${plainFraction(session, 6)}`)} then round(${text}::double * 1e6)::bigint ` +
    `else ${otherwise} end`
  // division truncates towards zero, so negative values are first shifted by whole steps
  return `((${millionths}) + ${(MAX_MILLIONTHS / width + 1n) * width}) // ${width}`
}

function periodNumber(period: Period, timeAs: (type: 'date' | 'timestamp') => string): string {
  return period === 'month' || period === 'year'
    ? `date_diff('${period}', date '0001-01-01', ${timeAs('date')})`
    : `epoch_ms(date_trunc('${period}', ${timeAs('timestamp')}))`
}

async function exactRange(session: TableSession, field: Field, step: Period | Decimal): Promise<string> {
  const profile = await session.profile(field, false)
  const { examples } = profile
  const [kind, otherKind] = typeof step === 'string' ? (['date', 'number'] as const) : (['number', 'date'] as const)
  const remedy =
    kind === 'date'
      ? 'say how dates are written with "format", such as "%d/%m/%Y", "%Y%m%d" or "%s"; or set "every" to a number'
      : 'write numbers as 1234.5, or set "every" to day, week, month or year for dates'
  const doubtful = examples[otherKind] ?? examples.unread
  if (examples[kind] === undefined && (doubtful ?? examples.text) !== undefined)
    throw new ReportedFailure(
      `no value of the column "${field.name}" is a ${kind}: one is ${cited(doubtful ?? examples.text)}`,
      remedy
    )
  if (doubtful !== undefined && /^\P{L}*\d[-/.,' ]+\d/u.test(doubtful))
    throw new ReportedFailure(
      `the column "${field.name}" has a ${kind} that is not understood: ${cited(doubtful)}`,
      remedy
    )
  if ((doubtful ?? examples.text) !== undefined)
    warn(`rows whose "${field.name}" is no ${kind}, such as ${cited(doubtful ?? examples.text)}, are in the last chunk`)
  const reader = profile.decide()
  return session.db.call(text => {
    if (typeof step === 'string') {
      const instant = reader.instant(text)
      return instant && String(periodOf(instant, step, session.zone))
    }
    const number = reader.number(text)
    return number && String(floorDivide(number, step))
  }, field.text)
}

const DEFAULT_PARQUET_BYTES = 16 * 1024 * 1024

/** Rows of Parquet by count or size. Rows of text are cut without DuckDB. */
export async function rows(): Promise<void> {
  await withDatabase(DUCKDB_MEMORY_MB.group, cutRows)
}

async function cutRows(db: Duckdb): Promise<void> {
  const { count, size } = paramsOf('PARTITIONER') as { count?: number; size?: string | number }
  const chunks = new Chunks()
  const files = tableFiles(sourceFiles())
  const types = await directoryTypes(db, files)
  for (const file of files) {
    if (inputFormatOf(file.path) !== 'parquet')
      throw new ReportedFailure(
        `${file.name} is not Parquet, but other files are`,
        'cut them in two jobs, or convert them first'
      )
    const total = readFooter(file).struct.number(FILE.rows) ?? 0
    const bytes = size === undefined ? (count === undefined ? DEFAULT_PARQUET_BYTES : Infinity) : parseSize(size)
    const fitting = Math.max(1, Math.floor((total * bytes) / statSync(file.path).size))
    const each = Math.min(count ?? Infinity, fitting)
    // a copy would lose the columns that directories such as year=2026 stand for
    if (total === 0 || (each >= total && directoryColumns(file.name).size === 0)) copyFileSync(file.path, chunks.next())
    else await cut(db, await openParquet(db, [file], {}, types), `(row_number() over () - 1) // ${each}`, chunks)
  }
}
