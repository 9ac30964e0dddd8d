import { posix } from 'node:path'
import { NightshiftError } from '../model/errors.ts'
import { textOf } from './heads.ts'

interface RecordRun {
  readonly bytes: Buffer
  /** counted only where their number is limited */
  readonly records: number
}

/** Reads records from a stream of blocks. */
export class RecordReader {
  readonly #blocks: AsyncIterator<RecordBlock>
  #block: RecordBlock | undefined
  #index = 0
  #offset = 0

  constructor(blocks: AsyncIterable<RecordBlock>) {
    this.#blocks = blocks[Symbol.asyncIterator]()
  }

  /** Bytes of all records that were taken. */
  get offset(): number {
    return this.#offset
  }

  async hasMore(): Promise<boolean> {
    if (this.#block !== undefined) return true
    const next = await this.#blocks.next()
    if (next.done === true) return false
    this.#block = next.value
    this.#index = 0
    return true
  }

  /**
   * The next records, up to both limits. Undefined when there are no more, or when the next one is too large.
   *
   * @param atLeastOne return the next record however large it is
   */
  async take(limit: { records: number; bytes: number }, atLeastOne: boolean): Promise<RecordRun | undefined> {
    if (!(await this.hasMore())) return undefined
    const block = this.#block as RecordBlock
    const { bytes } = block
    // where all fits, it does not matter where each record ends
    if (this.#index === 0 && limit.records === Infinity && bytes.length <= limit.bytes)
      return this.#taken(bytes, bytes.length, 0)
    const { ends } = block
    const start = this.#index === 0 ? 0 : (ends[this.#index - 1] as number)
    const first = this.#index
    const last = Math.min(ends.length, first + limit.records)
    while (this.#index < last && (ends[this.#index] as number) - start <= limit.bytes) this.#index++
    if (this.#index === first && atLeastOne) this.#index++
    if (this.#index === first) return undefined
    const end = ends[this.#index - 1] as number
    return this.#taken(bytes.subarray(start, end), end, this.#index - first)
  }

  async close(): Promise<void> {
    await this.#blocks.return?.()
  }

  #taken(bytes: Buffer, end: number, records: number): RecordRun {
    this.#offset += bytes.length
    if (end === this.#block?.bytes.length) this.#block = undefined
    return { bytes, records }
  }
}

/** One whole record or more, and the offsets at which they end. */
export interface RecordBlock {
  readonly bytes: Buffer
  readonly ends: readonly number[]
}

/** Finds the ends of records. `bytes` starts with a record and may end in the middle of one. */
type FindEnds = (bytes: Buffer) => number[]

/** Whole records whose ends are looked for when somebody asks: in a large file that takes most of the time. */
class LazyBlock implements RecordBlock {
  readonly bytes: Buffer
  readonly #findEnds: FindEnds
  #ends: readonly number[] | undefined

  constructor(bytes: Buffer, findEnds: FindEnds) {
    this.bytes = bytes
    this.#findEnds = findEnds
  }

  get ends(): readonly number[] {
    return (this.#ends ??= this.#findEnds(this.bytes))
  }
}

export const MAX_RECORD_BYTES = 16 * 1024 * 1024

const NEWLINE = 0x0a
const QUOTE = 0x22
export const BOM = Buffer.from([0xef, 0xbb, 0xbf])

/** Lines with their newline, which the last may lack. */
export function lineBlocks(data: AsyncIterable<Uint8Array>, file: string): AsyncIterable<RecordBlock> {
  return blocks(data, file, lineEnds, 'a line')
}

/** Records of a table, with their quotes and line endings. A newline inside quotes does not end a record. */
export function tableBlocks(
  data: AsyncIterable<Uint8Array>,
  delimiter: string,
  file: string
): AsyncIterable<RecordBlock> {
  return blocks(data, file, bytes => tableEnds(bytes, delimiter), 'a record')
}

async function* blocks(
  data: AsyncIterable<Uint8Array>,
  file: string,
  findEnds: FindEnds,
  what: string
): AsyncIterable<RecordBlock> {
  let rest: Buffer = Buffer.alloc(0)
  let fresh: Uint8Array[] = []
  let freshBytes = 0
  for await (const bytes of textOf(data, file)) {
    fresh.push(bytes)
    freshBytes += bytes.length
    // Searching only after the text has doubled keeps the time linear for a very long record. A line does not wait for
    // that: millions of short ones could follow it, and the ends of a block are all in memory.
    if (freshBytes < rest.length && !(findEnds === lineEnds && bytes.includes(NEWLINE))) continue
    const next = fresh.length === 1 ? Buffer.from(bytes.buffer, bytes.byteOffset, bytes.length) : Buffer.concat(fresh)
    fresh = []
    freshBytes = 0
    if (findEnds === lineEnds || !(rest.includes(QUOTE) || next.includes(QUOTE))) {
      // every newline ends a record: only the one that began earlier is copied
      const first = rest.length === 0 ? 0 : next.indexOf(NEWLINE) + 1
      const last = next.lastIndexOf(NEWLINE) + 1
      if (first > 0) yield new LazyBlock(Buffer.concat([rest, next.subarray(0, first)]), findEnds)
      if (last > first) yield new LazyBlock(next.subarray(first, last), findEnds)
      rest = last > 0 ? next.subarray(last) : Buffer.concat([rest, next])
    } else {
      const all = Buffer.concat([rest, next])
      const ends = findEnds(all)
      const last = ends.at(-1) ?? 0
      if (last > 0) yield { bytes: all.subarray(0, last), ends }
      rest = all.subarray(last)
    }
    if (rest.length > MAX_RECORD_BYTES) throw endless(file, what)
  }
  const tail = Buffer.concat([rest, ...fresh])
  if (tail.length === 0) return
  const ends = findEnds(tail)
  const last = ends.at(-1) ?? 0
  if (last < tail.length) {
    checkClosed(tail.subarray(last), findEnds, file)
    ends.push(tail.length)
  }
  yield { bytes: tail, ends }
}

function lineEnds(bytes: Buffer): number[] {
  const ends: number[] = []
  for (let at = bytes.indexOf(NEWLINE); at !== -1; at = bytes.indexOf(NEWLINE, at + 1)) ends.push(at + 1)
  return ends
}

/**
 * Looks only for newlines outside quotes: parsing the fields would take ten times as long. A quote opens a field
 * where it is its first character, as for the parser of the assemblers.
 */
function tableEnds(bytes: Buffer, delimiter: string): number[] {
  const separator = delimiter.charCodeAt(0)
  const ends: number[] = []
  // an opening quote may stand behind a byte order mark
  const start = bytes.subarray(0, BOM.length).equals(BOM) ? BOM.length : 0
  let at = start
  let quote = bytes.indexOf(QUOTE, at)
  let newline = bytes.indexOf(NEWLINE, at)
  while (newline !== -1) {
    if (quote === -1 || quote > newline) {
      at = newline + 1
      ends.push(at)
    } else {
      const before = quote === start ? NEWLINE : bytes[quote - 1]
      at = before === separator || before === NEWLINE ? endOfQuoted(bytes, quote, separator) : quote + 1
    }
    // each search begins where the last one ended: the time is linear
    if (quote !== -1 && quote < at) quote = bytes.indexOf(QUOTE, at)
    if (newline < at) newline = bytes.indexOf(NEWLINE, at)
  }
  return ends
}

/** Where the separator or newline behind a quoted field is. Two quotes are one that belongs to the field. */
function endOfQuoted(bytes: Buffer, opening: number, separator: number): number {
  for (let quote = bytes.indexOf(QUOTE, opening + 1); quote !== -1; quote = bytes.indexOf(QUOTE, quote + 1)) {
    let next = quote + 1
    if (bytes[next] === QUOTE) {
      quote = next
      continue
    }
    while (bytes[next] !== separator && bytes[next] !== NEWLINE && isSpace(bytes[next])) next++
    // a quote before other text does not close the field
    if (bytes[next] === separator || bytes[next] === NEWLINE) return next
  }
  return bytes.length
}

/** White space of Latin-1: a carriage return is some too. */
function isSpace(byte: number | undefined): boolean {
  return byte === 0x20 || byte === 0xa0 || (byte !== undefined && byte >= 0x09 && byte <= 0x0d)
}

/** The last record must end when a newline is added. If not, a quote was never closed. */
function checkClosed(record: Buffer, findEnds: FindEnds, file: string): void {
  if (findEnds(Buffer.concat([record, Buffer.from('\n')])).length > 0) return
  throw new NightshiftError(
    'NS_E_INPUT_UNREADABLE',
    `${file} ends inside a quoted field that starts within its last ${record.length} bytes`,
    { remedy: 'close the quote, or cut the file by plain lines instead (format "lines")' }
  )
}

function endless(file: string, what: string): NightshiftError {
  return new NightshiftError('NS_E_INPUT_UNREADABLE', `${file} has ${what} of more than ${MAX_RECORD_BYTES} bytes`, {
    remedy: 'a quote that is never closed is the usual cause; cut the file by "bytes" when it has no records'
  })
}

/** The format of a file's records. */
export type RowFormat = 'lines' | 'csv' | 'tsv' | 'jsonl'

const BY_EXTENSION: Readonly<Record<string, RowFormat>> = {
  '.csv': 'csv',
  '.tsv': 'tsv',
  '.tab': 'tsv',
  '.json': 'jsonl',
  '.jsonl': 'jsonl',
  '.ndjson': 'jsonl'
}

/** The format by the file's extension; `lines` for others. */
export function formatOf(path: string): RowFormat {
  return BY_EXTENSION[posix.extname(path).toLowerCase()] ?? 'lines'
}
