import { skipBytes } from '../../../util/skip-bytes.ts'
import { splitFields } from './fields.ts'
import { delimiterOf } from './file-names.ts'
import { detectLayout, type Layout } from './header.ts'
import { isBlank, type RecordBlock, recordsOf, tableBlocks } from './records.ts'
import { type Bytes, peek, badInput } from './streams.ts'
import type { Warn } from '../warnings.ts'
import { bomLength, decodeUtf8, openText } from './text.ts'
import type { TableOptions } from './table-options.ts'

/** An open CSV, TSV or xlsx file. Either iterate over `blocks` or call `close`. */
export interface TextTable extends Layout {
  readonly file: string
  readonly isVerbatim: boolean
  readonly isWorkbook: boolean
  /** the bytes above the header */
  readonly preamble: Buffer
  /** the header record as written; empty for an empty file or a table without header */
  readonly header: Buffer
  /** the records below the header */
  readonly blocks: AsyncIterable<RecordBlock>
  readonly close: () => Promise<void>
}

export async function openTextTable(source: Bytes, file: string, options: TableOptions = {}): Promise<TextTable> {
  const raw = await peek(source, 4)
  const isWorkbook = raw.head.toString('hex') === '504b0304'
  const text = isWorkbook
    ? await openText((await import('./workbook/csv.ts')).workbookAsCsv(raw.data, file, options), file)
    : await openText(raw.data, file, options)
  try {
    const delimiter = isWorkbook ? ',' : (options.delimiter ?? delimiterOf(file))
    const layout = detectLayout(text.head, file, { ...options, delimiter })
    const blocks = tableBlocks(skipBytes(text.data, layout.offset), layout.delimiter, file)
    // pandas writes an empty data frame as ""
    const isEmpty = text.head.length < 1024 && /^\s*(""\s*)?$/.test(text.head.toString('utf8'))
    return {
      ...layout,
      ...(options.header === false || isEmpty ? { header: Buffer.alloc(0), blocks } : await splitFirst(blocks)),
      file,
      isWorkbook,
      isVerbatim: text.isVerbatim && !isWorkbook,
      preamble: text.head.subarray(0, layout.offset),
      close: text.close
    }
  } catch (error) {
    await text.close()
    throw error
  }
}

/** Takes the first record off a stream of blocks. */
export async function splitFirst(all: AsyncIterable<RecordBlock>): Promise<Pick<TextTable, 'header' | 'blocks'>> {
  const iterator = all[Symbol.asyncIterator]()
  const first = await iterator.next()
  const { bytes, ends }: RecordBlock = first.done === true ? { bytes: Buffer.alloc(0), ends: [] } : first.value
  const [length = 0] = ends
  async function* blocks(): AsyncIterable<RecordBlock> {
    try {
      if (ends.length > 1) yield { bytes: bytes.subarray(length), ends: ends.slice(1).map(end => end - length) }
      yield* { [Symbol.asyncIterator]: () => iterator }
    } finally {
      await iterator.return?.()
    }
  }
  return { header: bytes.subarray(0, length), blocks: blocks() }
}

type Decode = (bytes: Buffer, file: string) => string

export function columnNames({ header, delimiter, file }: TextTable, decode: Decode = decodeUtf8): string[] {
  return header.length === 0 ? [] : splitFields(decode(header.subarray(bomLength(header)), file), delimiter)
}

/**
 * The rows of a table in batches, each as wide as the header, or else the first row. Blank lines are skipped.
 * @param warn if given, short rows are padded with a warning instead of refused
 */
export async function* tableRows(
  table: TextTable,
  warn?: Warn,
  decode: Decode = decodeUtf8
): AsyncIterable<string[][]> {
  const { delimiter, file } = table
  let width = columnNames(table, decode).length
  let number = table.skippedLines + Math.min(width, 1)
  let hasWarned = false
  const fit = (fields: readonly string[]): string[] => {
    const problem = `record ${number} of ${file} has ${fields.length} columns, and the first has ${width}`
    const isShort = fields.length < width
    if (isShort ? warn === undefined : fields.slice(width).some(field => field.trim() !== ''))
      throw badInput(problem, 'correct that record: a missing quote or an extra delimiter is the usual cause')
    if (isShort && !hasWarned) warn?.(`${problem}; missing fields are left empty`)
    hasWarned ||= isShort
    return Array.from({ length: width }, (_, i) => fields[i] ?? '')
  }
  for await (const block of table.blocks) {
    const rows: string[][] = []
    for (const found of recordsOf(block)) {
      const record = ++number === 1 ? found.subarray(bomLength(found)) : found
      if (isBlank(record, delimiter)) continue
      const fields = splitFields(decode(record, file), delimiter)
      width ||= fields.length
      rows.push(fields.length === width ? fields : fit(fields))
    }
    yield rows
  }
}
