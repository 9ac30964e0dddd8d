import type { ProgramEngine } from '../../model/block.ts'
import { TABLE_INPUT, TIMEZONE } from './input/parameters.ts'
import { describe, FORMAT_SELECTION, SELECTION } from './parameters.ts'
import { rowsPartitioner } from './tables.ts'
import { PERIODS } from './values/times.ts'

// Engines for tables larger than memory. What they do is in programs/tables.ts and programs/records.ts.

const DUCKDB = { name: 'tables', programs: [], part: 'tables' } as const
const NAME = { type: 'string', minLength: 1, maxLength: 256 } as const
const COLUMN = {
  ...NAME,
  description: 'Name of the column; in JSON Lines with dots for nested fields: user.age'
} as const
const COLUMNS = { anyOf: [NAME, { type: 'array', items: NAME, minItems: 1, maxItems: 64 }] } as const
const COMBINE = { enum: ['same', 'first', 'last', 'sum', 'min', 'max'] } as const

const VALUES = {
  format: {
    anyOf: [NAME, { type: 'object', maxProperties: 256, additionalProperties: NAME }],
    description:
      'How values are written, where the column leaves it open: "%d/%m/%Y" as for strptime, "1,234.5", "1.234,5" ' +
      'or "text"; or by column: {"date": "%m/%d/%y"}'
  },
  timezone: TIMEZONE
} as const

const KINDS = `CSV, TSV, JSON Lines and Parquet are known by their extensions; a chunk is of the same kind, CSV with
its header. gzip, zstd and xlsx are read too. Rows keep their order and their values, and Parquet its
types and metadata.`

const WITH_DUCKDB = 'Needs DuckDB: "nightshift engine install tables" installs it.'

/** The partitioner "rows" for Parquet, which is not cut by lines. */
export const parquetRows: ProgramEngine = { ...rowsPartitioner, program: DUCKDB }

export const databaseEngines: readonly ProgramEngine[] = [
  {
    kind: 'partitioner',
    ...describe({
      name: 'range',
      data: 'tables',
      summary: 'Rows of a table by date or number: one chunk a month, or every 1000',
      about: `Puts rows into one chunk for each range of a column's values, in order. Rows without a date
or number there come last.
${KINDS}
${WITH_DUCKDB}`,
      params: {
        column: COLUMN,
        every: {
          anyOf: [{ enum: PERIODS }, { type: 'number', exclusiveMinimum: 0 }],
          description: 'Width of a range: minute, hour, day, week, month, quarter, year, or a number'
        },
        ...VALUES,
        ...TABLE_INPUT
      },
      rules: { required: ['column', 'every'] },
      example: `--partitioner range --param partitioner.column=date \\
    --param partitioner.every=month --input sales.csv`
    }),
    program: DUCKDB
  },
  {
    kind: 'partitioner',
    ...describe({
      name: 'key',
      data: 'tables',
      summary: 'Rows of a table by the value of a column: equal values come together',
      about: `Makes one chunk for each value of a column, in order of the values; or with parts, a number of
chunks in which rows of equal value are together.
${KINDS}
${WITH_DUCKDB}`,
      params: {
        column: COLUMN,
        parts: {
          type: 'integer',
          minimum: 1,
          maximum: 100_000,
          description: 'Number of chunks; one for each value if not given'
        },
        ...TABLE_INPUT
      },
      rules: { required: ['column'] },
      example: `--partitioner key --param partitioner.column=customer \\
    --param partitioner.parts=20 --input orders.csv`
    }),
    program: DUCKDB
  },
  {
    kind: 'assembler',
    ...describe({
      name: 'sorted',
      data: 'tables',
      summary: 'Tables of all results in one, in order of some columns',
      about: `Joins result tables and sorts their rows, however many there are. Numbers come first, by their
size, then dates, then texts. Rows with equal values stay in chunk order.
Columns are united by name. ${WITH_DUCKDB}`,
      params: {
        by: { ...COLUMNS, description: 'Column, or list of columns; "price desc" begins with the largest' },
        ...FORMAT_SELECTION,
        ...VALUES,
        ...TABLE_INPUT
      },
      rules: { required: ['by'] },
      example: '--partitioner rows --assembler sorted --param assembler.by=date --input data.csv'
    }),
    program: DUCKDB
  },
  {
    kind: 'assembler',
    ...describe({
      name: 'merge',
      data: 'tables',
      summary: 'One row for each key, with the columns of all results',
      about: `Joins result tables by a key: rows with the same key become one row. Where several of them have
a value in the same column, it must be the same, or "combine" says what becomes of them.
${WITH_DUCKDB}`,
      params: {
        key: { ...COLUMNS, description: 'Column, or list of columns, that tells which rows belong together' },
        combine: {
          anyOf: [COMBINE, { type: 'object', maxProperties: 256, additionalProperties: COMBINE }],
          default: 'same',
          description: 'same, first, last, sum, min or max for all columns, or for some: {"count": "sum"}'
        },
        ...FORMAT_SELECTION,
        ...VALUES,
        ...TABLE_INPUT
      },
      rules: { required: ['key'] },
      example: `--partitioner rows --assembler merge --param assembler.key=word \\
    --param assembler.combine.count=sum --input texts.csv`
    }),
    program: DUCKDB
  },
  {
    kind: 'assembler',
    ...describe({
      name: 'schema',
      data: 'tables',
      summary: 'Records of all results in one file, each checked against a JSON Schema',
      about: `Joins JSON Lines, lists of JSON or CSV in chunk order, and checks every record. The first one that
is invalid fails the job with its position, or goes where "invalid" says.`,
      params: {
        schema: {
          type: 'object',
          description: 'JSON Schema of a record. In CSV, write numbers as 1234.5 and dates in ISO 8601'
        },
        invalid: {
          enum: ['fail', 'drop', 'separate'],
          default: 'fail',
          description: 'Action for invalid records: fail, drop, or separate, into invalid.jsonl with the reason'
        },
        ...SELECTION,
        ...TABLE_INPUT
      },
      rules: { required: ['schema'] },
      example: `--assembler schema --input pages/ \\
    --param 'assembler.schema={"required": ["title"], "properties": {"price": {"type": "number"}}}'`
    }),
    program: { name: 'records', programs: [] }
  }
]
