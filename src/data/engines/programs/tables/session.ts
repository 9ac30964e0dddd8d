import { statSync } from 'node:fs'
import { findColumn } from '../../input/fields.ts'
import { dataFiles, extensionOf, formatOf, PARQUET_START } from '../../input/file-names.ts'
import { inputOptions } from '../../input/parameters.ts'
import { ColumnProfile } from '../../values/column.ts'
import { jsonAt, jsonFields } from '../../values/json.ts'
import { TimeZone } from '../../values/zones.ts'
import { lose } from '../lose.ts'
import { type ProgramFile, ReportedFailure, warn } from '../program.ts'
import { withRandomAccess } from '../../../../fs/read-at.ts'
import { openCsv, openJsonCells, openJsonLines, type OpenOptions } from './open-text.ts'
import { openParquet } from './parquet/open.ts'
import { zonedValue } from './parquet/write.ts'
import { sqlStrptime } from './strptime.ts'
import { cellText, type SqlColumn, columnOf, noColumn, type Table } from './table.ts'
import { type Duckdb, QueryFailure, withDatabase } from './database.ts'
import { sqlText } from './sql.ts'

type Params = Readonly<Record<string, unknown>>

/** A column, or a field of JSON Lines, whose values an engine interprets. */
export interface Field {
  readonly name: string
  /** SQL for its value as text; NULL where it is empty */
  readonly text: string
  /** SQL for its value, if the file gives it a type other than text */
  readonly typed?: string
  /** of JSON: SQL for whether its value is not a string */
  readonly isLiteral?: string
}

const BAILOUT = 'nightshift-bailout'
const SAMPLE_RECORDS = 1000

/**
 * One engine run over a table.
 *
 * Values in program notation or the given format are interpreted in SQL. At the first other value the query bails out,
 * and is run again with that field read by the value layer, which looks at the whole column first.
 */
export class TableSession {
  readonly db: Duckdb
  readonly table: Table
  readonly zone: TimeZone
  /** Programs that separate fields with semicolons write 1.200 for twelve hundred. */
  readonly mayGroupWithPoints: boolean
  readonly #params: Params
  readonly #fields: string[] = []
  readonly #irregular = new Set<string | undefined>()
  readonly #profiles = new Map<string, ColumnProfile>()

  constructor(db: Duckdb, table: Table, params: Params) {
    this.db = db
    this.table = table
    this.zone = new TimeZone(params['timezone'] as string | undefined, lose)
    this.#params = params
    this.mayGroupWithPoints = [table, ...(table.files ?? [])].some(({ delimiter }) => delimiter === ';')
  }

  /** A session over a relation derived from this table. */
  over(from: string): TableSession {
    return new TableSession(this.db, { ...this.table, from, files: [] }, this.#params)
  }

  async run(work: (session: TableSession) => Promise<void>): Promise<void> {
    try {
      await work(this)
    } catch (error) {
      if (!(error instanceof QueryFailure && error.message.startsWith(BAILOUT))) throw error
      this.#irregular.add(this.#fields[Number(error.message.slice(BAILOUT.length))])
      await this.run(work)
    }
  }

  /** SQL that abandons the fast path for a field; undefined if the field must take the slow one. */
  bailout({ name }: Field): string | undefined {
    return this.#formatOf(name) === undefined ? this.#bailout(name) : undefined
  }

  /** SQL for the timestamp of a field with a date `format`, which bails out at a value in any other. */
  formattedTime({ name, text }: Field): string | undefined {
    const time = sqlStrptime(text, this.#formatOf(name) ?? '')
    const bailout = time && this.#bailout(name)
    return bailout && `coalesce(${time}, case when ${text} is not null then ${bailout} end)`
  }

  /**
   * SQL for a field's value by the first case that holds for a whole sample. It bails out at a value of another kind,
   * and is undefined from then on.
   */
  async speculate(
    { name, text }: Field,
    cases: readonly { when: string; value: string }[]
  ): Promise<string | undefined> {
    const bailout = this.#bailout(`${name}\0speculation`)
    if (bailout === undefined) return undefined
    const checks = cases.map(({ when }) => `bool_and((${when}) is true)`).join(', ')
    const sample = `(from ${this.table.from} limit ${SAMPLE_RECORDS})`
    const [holds = []] = await this.db.query(`select ${checks} from ${sample} where ${text} is not null`)
    const found = cases[holds.indexOf(true)]
    return found && `case when ${found.when} then ${found.value} when ${text} is not null then ${bailout} end`
  }

  #bailout(name: string): string | undefined {
    if (this.#irregular.has(name) || this.#params['timezone'] !== undefined) return undefined
    return `error('${BAILOUT} ${this.#fields.push(name) - 1}')`
  }

  async profile({ name, text, typed, isLiteral }: Field, isOnlyCompared: boolean): Promise<ColumnProfile> {
    const known = this.#profiles.get(name)
    if (known !== undefined) return known
    const { zone, mayGroupWithPoints } = this
    const format =
      typed !== undefined && this.#formatOf(name)?.includes('%') !== true ? undefined : this.#formatOf(name)
    const options = { name, format, zone, warn, lose, isOnlyCompared, mayGroupWithPoints }
    const read = async (from: string): Promise<ColumnProfile> => {
      const found = new ColumnProfile(options)
      await this.db.visit(text, from, value => found.add(value))
      return found
    }
    const profile = await read(this.table.from)
    if (isLiteral !== undefined && profile.examples.either !== undefined) {
      const isFraction = `${isLiteral} and contains(${text}, '.')`
      const found = await this.db.value(`select ${text} from ${this.table.from} where ${isFraction} limit 1`)
      if (typeof found === 'string') profile.addTyped(found)
    }
    const { files = [] } = this.table
    // only a number such as 1.250 can depend on the file that it is in
    if (files.length > 1 && profile.examples.either !== undefined)
      for (const file of files) profile.addFile({ ...file, examples: (await read(file.from)).examples })
    this.#profiles.set(name, profile)
    return profile
  }

  async field(wanted: string): Promise<Field> {
    return this.table.format === 'jsonl' ? await this.#jsonField(wanted) : this.fieldOf(columnOf(this.table, wanted))
  }

  fieldOf(column: SqlColumn): Field {
    const { name, sql, type } = column
    if (type !== 'VARCHAR') return { name, text: `${zonedValue(column)}::varchar`, typed: sql }
    if (this.table.format !== 'json-cells') return { name, text: `nullif(${sql}, '')` }
    return { name, text: `nullif(${cellText(sql)}, '')`, isLiteral: `${sql}[1] <> '"'` }
  }

  async #jsonField(name: string): Promise<Field> {
    const { db, table } = this
    const pointerTo = (path: readonly string[]): string =>
      sqlText(path.map(part => `/${part.replaceAll('~', '~0').replaceAll('/', '~1')}`).join(''))
    let path = name.split('.')
    if (
      (await db.value(`select 1 from ${table.from} where json_exists(row, ${pointerTo(path)}) limit 1`)) === undefined
    ) {
      const sample = await db.query(`select left(row, 65536) from ${table.from} limit ${SAMPLE_RECORDS}`)
      const paths = new Map(
        sample.flatMap(([row]) => jsonFields(String(row)).map(({ path }) => [path.join('.'), path]))
      )
      const found = [...paths.values()][findColumn([...paths.keys()], name)]
      if (found === undefined) throw noColumn(name, [...paths.keys()])
      path = found
    }
    // DuckDB would round a long decimal to a double
    const isLong = `regexp_matches(row, '[0-9.]{17}') and json_type(row, ${pointerTo(path)}) = 'DOUBLE'`
    const exact = db.call(row => jsonAt(row, path), 'row')
    return {
      name,
      text: `(case when ${isLong} then ${exact} else row ->> ${pointerTo(path)} end)`,
      isLiteral: `json_type(row, ${pointerTo(path)}) <> 'VARCHAR'`
    }
  }

  #formatOf(name: string): string | undefined {
    const format = this.#params['format'] as string | Readonly<Record<string, string>> | undefined
    return typeof format === 'object' ? Object.values(format)[findColumn(Object.keys(format), name)] : format
  }
}

export const tableFiles = (files: readonly ProgramFile[]): readonly ProgramFile[] =>
  dataFiles(files).filter(({ path }) => statSync(path).size > 0)

export function tableFormatOf(path: string): 'csv' | 'jsonl' | 'parquet' | undefined {
  const format = formatOf(path)
  if (format === 'tsv' || extensionOf(path) === '.txt') return 'csv'
  return format === 'lines' ? undefined : format
}

/** The format of an existing file. Parquet is known by its content. */
export function inputFormatOf(path: string): ReturnType<typeof tableFormatOf> {
  const start = withRandomAccess(path, read => read(0, PARQUET_START.length))
  return start.equals(PARQUET_START) ? 'parquet' : tableFormatOf(path)
}

async function openTable(db: Duckdb, files: readonly ProgramFile[], options: OpenOptions): Promise<Table | undefined> {
  const [first] = files
  if (first === undefined) return undefined
  const format = inputFormatOf(first.path)
  for (const { name, path } of files) {
    if (inputFormatOf(path) === undefined)
      throw new ReportedFailure(
        `${name} does not have the extension of a table`,
        'name it .csv, .tsv, .jsonl (each also with .gz or .zst), .xlsx or .parquet, or leave it out of the input'
      )
    if (inputFormatOf(path) !== format)
      throw new ReportedFailure(
        `${first.name} and ${name} are tables of different kinds`,
        'convert them to one kind first'
      )
  }
  if (format === 'parquet') return await openParquet(db, files, options)
  if (format === 'csv') return await openCsv(files, options)
  return await (options.isMerge === true ? openJsonCells : openJsonLines)(files, options)
}

/**
 * Opens files as one table, and runs `work` on it, again from its start if a fast path fails.
 * @returns false if all files are empty
 */
export async function withTable(
  files: readonly ProgramFile[],
  params: Params,
  options: OpenOptions & { readonly memoryMB: number },
  work: (session: TableSession) => Promise<void>
): Promise<boolean> {
  try {
    return await withDatabase(options.memoryMB, async db => {
      const table = await openTable(db, tableFiles(files), { ...inputOptions(params, warn), ...options })
      if (table !== undefined) await new TableSession(db, table, params).run(work)
      return table !== undefined
    })
  } catch (error) {
    if (!(error instanceof QueryFailure && error.isSyntax) || options.rewritesAll === true) throw error
    return await withTable(files, params, { ...options, rewritesAll: true }, work)
  }
}
