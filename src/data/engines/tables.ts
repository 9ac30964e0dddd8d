import type { ChunkData, Partitioner, SourceFile } from '../../model/block.ts'
import { dataFiles, formatOf, type RowFormat } from './input/file-names.ts'
import { inputOptions, TABLE_INPUT, TEXT_INPUT } from './input/parameters.ts'
import { checkDirectoryColumns } from './input/partition-directories.ts'
import { isBlank, lineBlocks, type RecordBlock } from './input/records.ts'
import { hasRecordStart, sequenceBlocks, type SequenceFormat, sequenceFormatOf } from './input/sequences.ts'
import { badInput } from './input/streams.ts'
import { openTextTable, splitFirst } from './input/table.ts'
import { openText, type Text } from './input/text.ts'
import { type Lose, lossHandler, LOSSY } from './losses.ts'
import { describe } from './parameters.ts'
import { parseSize, SIZE } from './quantities.ts'
import { type BlankTest, RecordReader } from './record-reader.ts'

const DEFAULT_BYTES = 1024 * 1024
const FASTQ_LINES = 4

/** Per-chunk limits. */
export interface Cut {
  readonly records: number
  readonly bytes: number
}

export const PARQUET = /\.parquet$/i

const ABOUT = `Cuts files into chunks of whole rows, in order. Rows keep every byte they have.
A chunk never spans two files. gzip and zstd are decompressed, and UTF-16 with a BOM becomes UTF-8.`

const COUNT_OR_SIZE = {
  count: { type: 'integer', minimum: 1, maximum: 1e12, description: 'Rows per chunk; a header does not count' },
  size: {
    ...SIZE,
    description:
      'Bytes per chunk at most, such as 65536 or "64 KiB"; a chunk has at least one row. ' +
      'Without count and size it is 1 to 64 MiB, so that each machine gets several'
  }
} as const

const ROW_FORMAT = {
  header: {
    type: 'boolean',
    description:
      'Repeat the first row of a file in each of its chunks; ' +
      'if not given, true for csv and tsv, unless that row has numbers'
  },
  format: {
    enum: ['auto', 'lines', 'csv', 'tsv', 'jsonl', 'fasta', 'fastq'],
    default: 'auto',
    description: "What a row is: lines, csv, tsv, jsonl, fasta, fastq, or auto by the file's extension, else lines"
  }
} as const

export const rowsPartitioner: Partitioner = {
  kind: 'partitioner',
  ...describe({
    name: 'rows',
    data: 'tables',
    summary: 'Whole rows of CSV, TSV, xlsx, JSON Lines, Parquet, FASTA/FASTQ or lines',
    about: `${ABOUT}
A workbook becomes CSV. A file without rows but with a header is one chunk.
FASTA and FASTQ are cut between records; count is in lines unless format is fasta or fastq.
Parquet needs DuckDB: "nightshift engine install tables" installs it.`,
    params: { ...COUNT_OR_SIZE, ...ROW_FORMAT, ...TABLE_INPUT },
    alternatives: ['count', 'size'],
    example: '--partitioner rows --param partitioner.count=1000 --input data.csv'
  }),
  partition: cutFiles
}

export const linesPartitioner: Partitioner = {
  kind: 'partitioner',
  ...describe({
    name: 'lines',
    data: 'text',
    summary: 'Whole lines of text',
    about: ABOUT,
    params: {
      ...COUNT_OR_SIZE,
      ...ROW_FORMAT,
      format: { ...ROW_FORMAT.format, default: 'lines' },
      ...TEXT_INPUT,
      ...LOSSY
    },
    alternatives: ['count', 'size'],
    example: '--partitioner lines --param partitioner.count=1000 --input words.txt'
  }),
  partition: cutFiles
}

export function cutOf({ count, size }: Readonly<Record<string, unknown>>, usualBytes = DEFAULT_BYTES): Cut {
  return {
    records: count === undefined ? Infinity : Number(count),
    bytes: size !== undefined ? parseSize(size) : count === undefined ? usualBytes : Infinity
  }
}

type Format = RowFormat | SequenceFormat
type Params = Readonly<Record<string, unknown>>
type Context = Parameters<Partitioner['partition']>[2]

async function* cutFiles(source: readonly SourceFile[], params: Params, context: Context): AsyncIterable<ChunkData> {
  for (const file of dataFiles(source)) {
    const { format: wanted = 'lines' } = params as { format?: Format | 'auto' }
    const detected = params['header'] === true ? undefined : sequenceFormatOf(file.path)
    const format = wanted === 'auto' ? (detected ?? formatOf(file.path)) : wanted
    if (PARQUET.test(file.path))
      throw badInput(
        `${file.path} is Parquet, which has no lines to cut at`,
        'cut it with the partitioner "rows", "range" or "key" of a coordinator'
      )
    yield* (format === 'csv' || format === 'tsv' ? cutTable : cutLines)(file, format, params, context)
  }
}

async function* cutTable(file: SourceFile, format: Format, params: Params, context: Context): AsyncIterable<ChunkData> {
  const options = inputOptions(params, context.warn)
  const delimiter = options.delimiter ?? (format === 'tsv' ? '\t' : undefined)
  const table = await openTextTable(file.open(), file.path, {
    ...options,
    delimiter,
    header: params['header'] !== false,
    isHeaderAssumed: params['header'] === undefined
  })
  const hint = table.hasOnlyHint ? table.preamble : Buffer.alloc(0)
  try {
    if (params['header'] !== false && table.header.length === 0) return
    checkDirectoryColumns(file.path, table.header, lossHandler(params, context.warn))
    yield* cutRecords(table.blocks, cutOf(params, context.usualBytes), context.signal, {
      file: file.path,
      header: Buffer.concat([hint, table.header]),
      offset: table.isVerbatim ? table.offset - hint.length : undefined,
      isBlank: (bytes, start, end) => isBlank(bytes, table.delimiter, start, end)
    })
  } finally {
    await table.close()
  }
}

const VCF_START = '##fileformat=VCF'

async function* cutLines(file: SourceFile, format: Format, params: Params, context: Context): AsyncIterable<ChunkData> {
  const lose = lossHandler(params, context.warn)
  const text = await openText(file.open(), file.path, inputOptions(params))
  try {
    if (format === 'jsonl') {
      checkJsonLines(text)
      checkDirectoryColumns(file.path, text.head, lose)
    }
    if (format === 'lines') checkSplitRecords(file.path, params, lose)
    if (text.head.toString('latin1', 0, VCF_START.length) === VCF_START)
      lose(
        `${file.path} is a VCF, which is cut as plain lines, so its header is not repeated in each chunk`,
        'split it with "bcftools +scatter" and use the partitioner "passthrough"'
      )
    const lines = lineBlocks(text)
    const isAuto = params['format'] === 'auto'
    const isSequence = (format === 'fasta' || format === 'fastq') && (!isAuto || hasRecordStart(text.head, format))
    const all = isSequence ? sequenceBlocks(lines, format, file.path, isAuto) : lines
    const { header, blocks } = params['header'] === true ? await splitFirst(all) : { header: undefined, blocks: all }
    yield* cutRecords(blocks, cutOf(params, context.usualBytes), context.signal, {
      file: file.path,
      header,
      offset: text.isVerbatim ? 0 : undefined,
      isBlank: format === 'jsonl' ? (bytes, start, end) => isBlank(bytes, '', start, end) : undefined
    })
  } finally {
    await text.close()
  }
}

function checkSplitRecords(path: string, { count, size }: Params, lose: Lose): void {
  const format = sequenceFormatOf(path)
  const isAligned = format === 'fastq' && size === undefined && Number(count) % FASTQ_LINES === 0
  if (format !== undefined && !isAligned)
    lose(`${path} is cut by lines, which may split its records`, `set "format" to ${format}`)
}

/** Refuses an array or object that spans lines. Values are not parsed, since some programs write NaN. */
function checkJsonLines({ head, file }: Text): void {
  const line = /^[[{][^\r\n]*(?=[\r\n])/.exec(head.toString('utf8').trimStart())?.[0].trim()
  if (line === undefined || /[\]}]$/.test(line)) return
  throw badInput(
    `the first line of ${file} is no whole record: ${JSON.stringify(line.slice(0, 100))}`,
    'cut a list over several lines with the partitioner "extract"'
  )
}

interface RecordSource {
  readonly file: string
  /** repeated at the start of each chunk */
  readonly header?: Uint8Array | undefined
  /** where header and blocks start in the file, if they are its bytes */
  readonly offset?: number | undefined
  readonly isBlank?: BlankTest | undefined
}

/** Chunks of whole records. */
export async function* cutRecords(
  blocks: AsyncIterable<RecordBlock>,
  cut: Cut,
  signal: AbortSignal,
  { file, header = new Uint8Array(), offset, isBlank }: RecordSource
): AsyncIterable<ChunkData> {
  const reader = new RecordReader(blocks, isBlank)
  const headerPart = { start: offset ?? 0, end: (offset ?? 0) + header.length }
  try {
    for (let count = 1; (await reader.hasMore()) || (count === 1 && header.length > 0); count++) {
      signal.throwIfAborted()
      const start = headerPart.end + reader.offset
      if (count * header.length > SPARE_HEADER_BYTES + HEADERS_PER_BYTE * start)
        throw badInput(
          `the header of ${file} has ${header.length} bytes, far more than its rows`,
          'choose larger chunks, or set "header" to false'
        )
      const data = chunk(reader, header, cut)
      const place = () => ({ file, parts: [headerPart, { start, end: headerPart.end + reader.offset }] })
      yield Object.assign(data, offset === undefined ? { file } : { file, place })
      for await (const _ of data) signal.throwIfAborted()
    }
  } finally {
    await reader.close()
  }
}

/** Limits header repetition: a long header above short rows could amplify a small file to terabytes. */
const SPARE_HEADER_BYTES = 256 * 1024 * 1024
const HEADERS_PER_BYTE = 100

async function* chunk(reader: RecordReader, header: Uint8Array, cut: Cut): AsyncGenerator<Uint8Array> {
  if (header.length > 0) yield header
  for (let [records, bytes] = [0, header.length]; ;) {
    const run = await reader.take({ records: cut.records - records, bytes: cut.bytes - bytes }, records === 0)
    if (run === undefined) return
    records += run.records
    bytes += run.bytes.length
    yield run.bytes
  }
}
