import type { Assembler, ChunkData, Partitioner, ResultSet, SourceFile } from '../model/block.ts'
import { NightshiftError } from '../model/errors.ts'
import { checkJsonLines, firstRows, HEAD_BYTES, firstBytesOf, tableHead } from './heads.ts'
import { describe, outputName, selectFiles, SELECTION } from './parameters.ts'
import { parseSize, SIZE } from './quantities.ts'
import { formatOf, lineBlocks, type RecordBlock, RecordReader, type RowFormat, tableBlocks } from './records.ts'

const DEFAULT_BYTES = 1024 * 1024

/** The most that a chunk may have. */
export interface Cut {
  readonly records: number
  readonly bytes: number
}

export const PARQUET = /\.parquet$/i

const ABOUT = `Cuts files into chunks of whole rows, in order. Rows keep every byte they have.
A chunk never spans two files.`

const COUNT_OR_SIZE = {
  count: { type: 'integer', minimum: 1, maximum: 1e12, description: 'Rows per chunk; a header does not count' },
  size: {
    ...SIZE,
    description:
      'Bytes per chunk at most, such as 65536 or "64 KiB"; a chunk has at least one row. ' +
      'Without count and size it is 1 to 64 MiB, so that each machine gets several'
  }
} as const

export const rowsPartitioner: Partitioner = {
  kind: 'partitioner',
  ...describe({
    name: 'rows',
    data: 'tables',
    summary: 'Whole rows of CSV, TSV, JSON Lines, Parquet or plain lines, header kept',
    about: `${ABOUT} A file without rows but with a header is one chunk.
Parquet needs DuckDB: "nightshift engine install tables" brings it.`,
    params: {
      ...COUNT_OR_SIZE,
      header: {
        type: 'boolean',
        description: 'Repeat the first row of a file in each of its chunks; true for csv and tsv if not given'
      },
      format: {
        enum: ['auto', 'lines', 'csv', 'tsv', 'jsonl'],
        default: 'auto',
        description: "What a row is: lines, csv, tsv, jsonl, or auto by the file's extension, else lines"
      }
    },
    alternatives: ['count', 'size'],
    example: '--partitioner rows --param partitioner.count=1000 --input data.csv'
  }),
  async *partition(source, params, { signal, usualBytes }) {
    for (const file of source) yield* cutFile(file, params, cutOf(params, usualBytes), signal)
  }
}

export const linesPartitioner: Partitioner = {
  kind: 'partitioner',
  ...describe({
    name: 'lines',
    data: 'text',
    summary: 'Whole lines of text',
    about: ABOUT,
    params: COUNT_OR_SIZE,
    alternatives: ['count', 'size'],
    example: '--partitioner lines --param partitioner.count=1000 --input words.txt'
  }),
  async *partition(source, params, { signal, usualBytes }) {
    const cut = cutOf(params, usualBytes)
    for (const file of source) yield* cutFile(file, { format: 'lines' }, cut, signal)
  }
}

export function cutOf({ count, size }: Readonly<Record<string, unknown>>, usualBytes = DEFAULT_BYTES): Cut {
  return {
    records: count === undefined ? Infinity : Number(count),
    bytes: size !== undefined ? parseSize(size) : count === undefined ? usualBytes : Infinity
  }
}

async function* cutFile(
  file: SourceFile,
  params: Readonly<Record<string, unknown>>,
  cut: Cut,
  signal: AbortSignal
): AsyncIterable<ChunkData> {
  const wanted = params['format']
  const format = wanted === 'auto' ? formatOf(file.path) : (wanted as RowFormat)
  if (PARQUET.test(file.path))
    throw new NightshiftError('NS_E_INPUT_UNREADABLE', `${file.path} is Parquet, which has no lines to cut at`, {
      remedy: 'cut it with the partitioner "rows", "range" or "key" of a coordinator'
    })
  const isTable = format === 'csv' || format === 'tsv'
  const hasHeader = (params['header'] ?? isTable) === true
  const start = await firstBytesOf(file.open({ start: 0, end: Math.min(HEAD_BYTES, file.size) }))
  if (format === 'jsonl') checkJsonLines(start, file.path)
  const head = isTable
    ? tableHead(start, file.path, { delimiter: format === 'tsv' ? '\t' : undefined, hasNames: hasHeader })
    : undefined
  const blocks =
    head === undefined ? lineBlocks(file.open(), file.path) : tableBlocks(file.open(), head.delimiter, file.path)
  const headerRecords = hasHeader ? 1 + (head?.skipped ?? 0) : 0
  yield* cutRecords(blocks, cut, signal, { headerRecords, file: file.path })
}

/**
 * Chunks of whole records.
 * @param options.headerRecords each begins with so many of the first records
 * @param options.file the input file whose bytes the blocks are, all of them in order
 */
export async function* cutRecords(
  blocks: AsyncIterable<RecordBlock>,
  cut: Cut,
  signal: AbortSignal,
  { headerRecords = 0, file }: { readonly headerRecords?: number; readonly file?: string } = {}
): AsyncIterable<ChunkData> {
  const reader = new RecordReader(blocks)
  try {
    const header = await first(reader, headerRecords)
    const headerPart = { start: 0, end: header?.length ?? 0 }
    let isFirst = true
    let repeated = 0
    while ((await reader.hasMore()) || (isFirst && header !== undefined)) {
      signal.throwIfAborted()
      isFirst = false
      const start = reader.offset
      repeated += headerPart.end
      if (repeated > SPARE_HEADER_BYTES + HEADERS_PER_BYTE * start) throw longHeader(headerPart.end, file)
      const data = chunk(reader, header, cut)
      yield file === undefined
        ? data
        : Object.assign(data, { place: () => ({ file, parts: [headerPart, { start, end: reader.offset }] }) })
      for await (const _ of data) signal.throwIfAborted()
    }
  } finally {
    await reader.close()
  }
}

/** What all copies of a header may take: a long one above short rows would make terabytes of a small file. */
const SPARE_HEADER_BYTES = 256 * 1024 * 1024
const HEADERS_PER_BYTE = 100

function longHeader(bytes: number, file = 'a file'): NightshiftError {
  return new NightshiftError(
    'NS_E_INPUT_UNREADABLE',
    `the header of ${file} has ${bytes} bytes, far more than its rows`,
    { remedy: 'choose larger chunks, or set "header" to false' }
  )
}

/** So many records from the start; undefined when there are none. */
async function first(reader: RecordReader, count: number): Promise<Uint8Array | undefined> {
  const runs: Uint8Array[] = []
  for (let left = count; left > 0;) {
    const run = await reader.take({ records: left, bytes: Infinity }, true)
    if (run === undefined) break
    runs.push(run.bytes)
    left -= run.records
  }
  return runs.length > 1 ? Buffer.concat(runs) : runs[0]
}

async function* chunk(reader: RecordReader, header: Uint8Array | undefined, cut: Cut): AsyncGenerator<Uint8Array> {
  if (header !== undefined) yield header
  let records = cut.records
  let bytes = cut.bytes - (header?.length ?? 0)
  for (let empty = true; records > 0; empty = false) {
    const run = await reader.take({ records, bytes }, empty)
    if (run === undefined) return
    records -= run.records
    bytes -= run.bytes.length
    yield run.bytes
  }
}

export const csvAssembler: Assembler = {
  kind: 'assembler',
  ...describe({
    name: 'csv',
    data: 'tables',
    summary: 'Tables one below the other, with one header',
    about: `Joins CSV result files into one table, in chunk order. The header is written once;
every file must have the same. Rows keep every byte they have. Empty files are skipped.`,
    params: {
      ...SELECTION,
      header: { type: 'boolean', default: true, description: 'Files start with a header' },
      delimiter: {
        type: 'string',
        minLength: 1,
        maxLength: 1,
        default: ',',
        pattern: '^[^"\\r\\n]$',
        description: 'What separates two fields; "\\t" for TSV'
      }
    },
    example: '--partitioner rows --assembler csv --param assembler.extension=.csv --input data.csv'
  }),
  async assemble(results, out, params, { signal }) {
    await out.write(await outputName(results, params), table(results, params, signal))
  }
}

const NEWLINE = 0x0a

async function* table(
  results: ResultSet,
  params: Readonly<Record<string, unknown>>,
  signal: AbortSignal
): AsyncIterable<Uint8Array> {
  const delimiter = params['delimiter'] as string
  let header: string | undefined
  let ending: Uint8Array = Buffer.from('\n')
  let last: Uint8Array | undefined
  for await (const { chunk, file } of selectFiles(results, params)) {
    const reader = new RecordReader(tableBlocks(results.open(file), delimiter, `${file.path} of chunk ${chunk}`))
    try {
      if (params['header'] === true) {
        const first = (await reader.take({ records: 1, bytes: Infinity }, true))?.bytes
        if (first === undefined) continue
        const fields = fieldsOf(first, delimiter)
        if (header === undefined) {
          header = fields
          if (first.at(-2) === 0x0d) ending = Buffer.from('\r\n')
          yield first
          last = first
        } else if (header !== fields) {
          throw mismatch(chunk, file.path, header, fields)
        }
      }
      for (let run = await all(reader); run !== undefined; run = await all(reader)) {
        signal.throwIfAborted()
        if (last !== undefined && last.at(-1) !== NEWLINE) yield ending
        yield run
        last = run
      }
    } finally {
      await reader.close()
    }
  }
}

async function all(reader: RecordReader): Promise<Uint8Array | undefined> {
  return (await reader.take({ records: Infinity, bytes: Infinity }, true))?.bytes
}

/** The fields of a header as JSON, so that quotes and line endings make no difference. */
function fieldsOf(record: Uint8Array, delimiter: string): string {
  const text = new TextDecoder().decode(record).replace(/\r?\n$/, '')
  // millions of fields would keep the node waiting for seconds, with each file
  if (text.length > HEAD_BYTES) return text
  return JSON.stringify(firstRows(text, delimiter, 1)[0] ?? [])
}

function mismatch(chunk: number, path: string, expected: string, found: string): NightshiftError {
  return new NightshiftError(
    'NS_E_ENGINE_FAILED',
    `${path} of chunk ${chunk} has the header ${found.slice(0, 500)}, ` +
      `but earlier chunks have ${expected.slice(0, 500)}`,
    { remedy: 'make the app write the same columns in every chunk, or set header to false' }
  )
}
