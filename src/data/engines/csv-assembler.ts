import type { Assembler, ResultSet } from '../../model/block.ts'
import { NightshiftError } from '../../model/errors.ts'
import { ColumnUnion, joinFields } from './input/fields.ts'
import { delimiterOf } from './input/file-names.ts'
import { inputOptions, TABLE_INPUT } from './input/parameters.ts'
import { CR, isBlank, LF } from './input/records.ts'
import type { Bytes } from './input/streams.ts'
import type { Warn } from './warnings.ts'
import { columnNames, openTextTable, tableRows, type TextTable } from './input/table.ts'
import { bomLength } from './input/text.ts'
import { describe, SELECTION } from './parameters.ts'
import { textOutputName, textResults } from './text-results.ts'

type Params = Readonly<Record<string, unknown>>

export const csvAssembler: Assembler = {
  kind: 'assembler',
  ...describe({
    name: 'csv',
    data: 'tables',
    summary: 'Tables one below the other, with one header',
    about: `Joins CSV result files into one table, in chunk order, with one header. Columns are matched
by name. Rows keep every byte unless their columns must be moved. Empty files are skipped.`,
    params: {
      ...SELECTION,
      header: {
        type: 'boolean',
        description: 'Files start with a header; true if not given, unless that row has numbers'
      },
      columns: {
        enum: ['same', 'union'],
        default: 'same',
        description: 'same: all files must have the same columns; union: missing ones are left empty'
      },
      ...TABLE_INPUT,
      delimiter: { ...TABLE_INPUT.delimiter, pattern: '^[^"\\r\\n]$' }
    },
    example: '--partitioner rows --assembler csv --param assembler.extension=.csv --input data.csv'
  }),
  async assemble(results, out, params, { signal, warn }) {
    await out.write(await textOutputName(results, params), joined(results, params, signal, warn))
  }
}

/** The results that are not empty, each open until the next is asked for. */
async function* tablesOf(results: ResultSet, params: Params, warn?: Warn): AsyncIterable<TextTable> {
  const { header } = params
  const options = { ...inputOptions(params, warn), header: header !== false, isHeaderAssumed: header === undefined }
  let usual: TextTable | undefined
  for await (const { path, extension, open } of textResults(results, params)) {
    const delimiter = options.delimiter ?? delimiterOf(`result${extension}`)
    const table = await openTextTable(open(), path, { ...options, delimiter, usual, isLenient: true })
    try {
      if (options.header && table.header.length === 0) continue
      usual ??= table
      yield table
    } finally {
      await table.close()
    }
  }
}

/** Latin-1 maps bytes to characters one to one, so fields in any encoding can be moved. */
const asLatin1 = (bytes: Buffer): string => bytes.toString('latin1')
const namesOf = (table: TextTable): readonly string[] => columnNames(table, String)

async function* joined(results: ResultSet, params: Params, signal: AbortSignal, warn?: Warn): Bytes {
  const columns = new ColumnUnion()
  const isUnion = params['columns'] === 'union'
  if (isUnion) for await (const table of tablesOf(results, params)) columns.add(columnNames(table))
  let first: TextTable | undefined
  let lastByte: number | undefined
  for await (const table of tablesOf(results, params, warn)) {
    first ??= table
    const { delimiter } = first
    const lineEnding = /\r?\n$|\r$/.exec(asLatin1(first.header.subarray(-2)))?.[0] ?? '\n'
    const positions = isUnion ? columns.add(namesOf(table)) : matchColumns(columns, first, table)
    const isAligned =
      positions === undefined ||
      (columns.isInOrder(positions) && (table.delimiter === delimiter || positions.length < 2))
    const pieces = async function* (): AsyncIterable<Buffer> {
      if (table === first && table.hasOnlyHint) yield table.preamble
      if (table === first)
        yield isAligned ? table.header : Buffer.from(joinFields(columns.names, delimiter) + lineEnding)
      if (isAligned) {
        yield* bodyOf(table, table === first)
        return
      }
      for await (const rows of tableRows(table, warn, asLatin1)) {
        const lines = rows.map(row => joinFields(columns.arrange(row, positions), delimiter) + lineEnding)
        yield Buffer.from(lines.join(''), 'latin1')
      }
    }
    for await (const piece of pieces()) {
      signal.throwIfAborted()
      if (piece.length === 0) continue
      if (lastByte !== undefined && lastByte !== LF && lastByte !== CR) yield Buffer.from(lineEnding)
      yield piece
      lastByte = piece.at(-1)
    }
  }
}

/** The records as written. Without a header, a file's byte order mark or emptiness shows only here. */
async function* bodyOf({ blocks, header, delimiter }: TextTable, keepsBom: boolean): AsyncIterable<Buffer> {
  let isStart = header.length === 0
  for await (const { bytes } of blocks) {
    if (isStart && isBlank(bytes, delimiter, bomLength(bytes))) continue
    yield isStart && !keepsBom ? bytes.subarray(bomLength(bytes)) : bytes
    isStart = false
  }
}

/** Where the columns of a table go; undefined if it has the very header of the first. */
function matchColumns(columns: ColumnUnion, first: TextTable, table: TextTable): readonly number[] | undefined {
  if (table.header.equals(first.header)) return undefined
  const [expected, found] = [namesOf(first), namesOf(table)]
  columns.add(expected)
  const positions = columns.add(found)
  if (found.length === expected.length && columns.names.length === expected.length) return positions
  const list = (names: readonly string[]): string => JSON.stringify(names).slice(0, 500)
  throw new NightshiftError(
    'NS_E_ENGINE_FAILED',
    `${table.file} has the header ${list(found)}, but earlier chunks have ${list(expected)}`,
    { remedy: 'set "columns" to union to keep all columns, or "header" to false if the first row is data' }
  )
}
