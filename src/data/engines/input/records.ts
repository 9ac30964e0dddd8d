import { LIMITS } from '../../../model/limits.ts'
import { asBuffer, BadInput, badInput, type Bytes } from './streams.ts'
import { bomLength, decodeUtf8, openText, type Text, type TextOptions } from './text.ts'

// Finds record boundaries without parsing fields, which would take ten times as long.

export const MAX_RECORD_BYTES = LIMITS.recordBytes
export const [LF, CR] = [0x0a, 0x0d]
const QUOTE = 0x22
const TAB = 0x09

/** One or more whole records, and the offsets at which they end. */
export interface RecordBlock {
  readonly bytes: Buffer
  readonly ends: readonly number[]
  /** how many rows each record counts as; one if not given */
  readonly counts?: readonly number[]
  /** true if the block is more of the last record of the block before */
  readonly isContinued?: boolean
}

interface Syntax {
  /** set for tables, where a line ending inside quotes does not end a record */
  readonly delimiter?: string
  /** whether a CR without LF ends a record */
  readonly splitsAtCr: boolean
  readonly maxRecords?: number
  /** if given, a quote that may or may not span lines is refused instead of read as text */
  readonly file?: string
}

/** Finds its ends on demand: cutting by size needs them only at chunk boundaries. */
class LazyBlock implements RecordBlock {
  readonly bytes: Buffer
  readonly #syntax: Syntax
  #ends: readonly number[] | undefined

  constructor(bytes: Buffer, syntax: Syntax) {
    this.bytes = bytes
    this.#syntax = syntax
  }

  get ends(): readonly number[] {
    return (this.#ends ??= recordEnds(this.bytes, this.#syntax))
  }
}

/** In text with LF endings a lone CR is content, such as a progress bar in a log. */
export const hasCrEndings = (head: Buffer): boolean =>
  !head.subarray(0, -1).includes(LF) && /\r(?!\n)/.test(head.toString('latin1'))

/** Lines with their endings; the last may have none. */
export function lineBlocks({ data, head, file }: Pick<Text, 'data' | 'head' | 'file'>): AsyncIterable<RecordBlock> {
  return blocks(data, file, { splitsAtCr: hasCrEndings(head) })
}

/** Table records with their quotes and line endings. */
export function tableBlocks(data: Bytes, delimiter: string, file: string): AsyncIterable<RecordBlock> {
  return blocks(data, file, { delimiter, splitsAtCr: true, file })
}

/** The lines of a file in batches, without line endings and byte order mark. Blank lines are included. */
export async function* readLines(source: Bytes, file: string, options?: TextOptions): AsyncIterable<string[]> {
  for await (const block of lineBlocks(await openText(source, file, options)))
    yield recordsOf(block).map(line => chomp(decodeUtf8(line.subarray(bomLength(line)), file)))
}

export const recordsOf = ({ bytes, ends }: RecordBlock): Buffer[] =>
  ends.map((end, i) => bytes.subarray(ends[i - 1] ?? 0, end))

/** Removes the line ending. */
export function chomp(line: string): string {
  const end = line.endsWith('\n') ? line.length - 1 : line.length
  return line.slice(0, line[end - 1] === '\r' ? end - 1 : end)
}

/** Whether a record is only white space. In TSV a line of tabs is a row of empty fields. */
export function isBlank(bytes: Buffer, delimiter = '', start = 0, end = bytes.length): boolean {
  for (let at = start; at < end; at++) if (!isSpace(bytes[at]) || bytes[at] === delimiter.charCodeAt(0)) return false
  return true
}

export function recordTooLong(file: string, isTable: boolean): Error {
  const check = isTable ? 'look for a quote that is never closed; ' : ''
  return new BadInput(
    `${file} has ${isTable ? 'a record' : 'a line'} of more than ${MAX_RECORD_BYTES} bytes`,
    `${check}cut a file without line breaks by "bytes"`,
    `${check}pass large data on standard input with --pipe`
  )
}

async function* blocks(data: Bytes, file: string, syntax: Syntax): AsyncIterable<RecordBlock> {
  const isTable = syntax.delimiter !== undefined
  let rest: Buffer = Buffer.alloc(0)
  let fresh: Uint8Array[] = []
  let freshBytes = 0
  for await (const bytes of data) {
    fresh.push(bytes)
    freshBytes += bytes.length
    // Rescanning only after the text has doubled keeps a very long record linear. Lines do not wait: millions of short
    // ones could follow, and the ends of a block are all in memory.
    if (freshBytes < rest.length && (isTable || !bytes.includes(syntax.splitsAtCr ? CR : LF))) continue
    const next = fresh.length === 1 ? asBuffer(bytes) : Buffer.concat(fresh)
    fresh = []
    freshBytes = 0
    const lastLine = next.lastIndexOf(LF) + 1
    if (lastLine > 0 && !(isTable && (rest.includes(QUOTE) || next.includes(QUOTE)))) {
      // every LF ends a record, so only the record that began earlier is copied
      const first = rest.length === 0 ? 0 : next.indexOf(LF) + 1
      if (first > 0) yield new LazyBlock(Buffer.concat([rest, next.subarray(0, first)]), syntax)
      if (lastLine > first) yield new LazyBlock(next.subarray(first, lastLine), syntax)
      rest = next.subarray(lastLine)
    } else {
      const all = Buffer.concat([rest, next])
      const ends = recordEnds(all, syntax)
      const last = ends.at(-1) ?? 0
      if (last > 0) yield { bytes: all.subarray(0, last), ends }
      rest = all.subarray(last)
    }
    if (rest.length > MAX_RECORD_BYTES) throw recordTooLong(file, isTable)
  }
  const tail = Buffer.concat([rest, ...fresh])
  if (tail.length === 0) return
  const ends = finalEnds(tail, syntax)
  const unclosed = tail.subarray(ends.at(-1) ?? 0)
  if (unclosed.length > 0)
    throw badInput(
      `${file} ends inside a quoted field of the record that starts with the line ${citedLine(unclosed)}`,
      'close the quote',
      'cut the file by plain lines instead (format "lines")'
    )
  yield { bytes: tail, ends }
}

const citedLine = (bytes: Buffer): string => JSON.stringify(/.*/.exec(bytes.toString('utf8', 0, 100))?.[0])

/** Record ends at the end of a file, where the last record needs no line ending. */
export function finalEnds(bytes: Buffer, syntax: Syntax): number[] {
  const terminated = bytes.at(-1) === LF ? bytes : Buffer.concat([bytes, Buffer.of(LF)])
  return recordEnds(terminated, syntax).map(end => Math.min(end, bytes.length))
}

/** `bytes` starts with a record and may end inside one. A quote opens a field only as its first character. */
function recordEnds(bytes: Buffer, { delimiter, splitsAtCr, maxRecords = -1, file }: Syntax): number[] {
  const { length } = bytes
  const separator = delimiter?.charCodeAt(0) ?? 0
  const ends: number[] = []
  const start = bomLength(bytes)
  // String#indexOf has a fraction of the call overhead of Buffer#indexOf
  const text = bytes.toString('latin1')
  const find = (mark: string, from: number): number => (text.indexOf(mark, from) + 1 || length + 1) - 1
  let quote = delimiter === undefined ? length : -1
  let cr = splitsAtCr ? -1 : length
  let lf = -1
  for (let at = start; ;) {
    if (quote < at) quote = find('"', at)
    if (cr < at) cr = find('\r', at)
    if (lf < at) lf = find('\n', at)
    // a CR in the last byte may be half of a CRLF, and is left for later
    const lineEnding = cr + 1 < lf ? cr : lf
    if (lineEnding === length || ends.length === maxRecords) return ends
    if (quote > lineEnding) ends.push((at = lineEnding + 1))
    else if (quote > start && !endsField(bytes[quote - 1], separator)) at = quote + 1
    else {
      const field = quotedField(text, quote, separator)
      if (field.kind === 'open') return ends
      if (field.kind === 'doubtful' && file !== undefined)
        throw badInput(
          `it is unclear where the quoted field in the line ${citedLine(bytes.subarray(ends.at(-1)))} of ${file} ends`,
          'close its quote and double the quotes inside',
          'cut the file by plain lines instead (format "lines")'
        )
      at = 'end' in field ? field.end : quote + 1
    }
  }
}

/** What a field that starts with a quote turns out to be. */
type QuotedField =
  /** by RFC 4180, or `nested`: with inner quotes that were not doubled; `end` is the delimiter or line ending */
  | { readonly kind: 'quoted' | 'nested'; readonly closing: number; readonly end: number }
  /** the quote is plain text; `doubtful` if it may also open a field of several lines; `open` if the text ends first */
  | { readonly kind: 'text' | 'doubtful' | 'open' }

/** A quote that is neither doubled nor at the end of a field breaks the format. No later line is read because of it. */
export function quotedField(text: string, opening: number, separator: number): QuotedField {
  let quote = text.indexOf('"', opening + 1)
  while (quote !== -1 && text.charCodeAt(quote + 1) === QUOTE) quote = text.indexOf('"', quote + 2)
  if (quote === -1) return { kind: 'open' }
  const end = fieldEnd(text, quote, separator)
  if (end !== -1) return { kind: 'quoted', closing: quote, end }
  // the first quote of `"He said "hi" to me"` encloses the field, and that of `"Heroes" single` only a word
  const nested = /[ \\([{=:]/.test(text.charAt(quote - 1)) ? nestedField(text, quote, separator) : undefined
  if (nested !== undefined) return nested
  // in TSV, quotes are commonly plain text
  const isPlain = separator === TAB || endsField(text.charCodeAt(quote - 1), separator)
  return { kind: !isPlain && /[\r\n]/.test(text.slice(opening, quote)) ? 'doubtful' : 'text' }
}

/** Looks for the end of a field on the line of its first stray quote, after an even number of them. */
function nestedField(text: string, stray: number, separator: number): QuotedField | undefined {
  let isInside = true
  for (let at = stray + 1; at < text.length; at++) {
    const code = text.charCodeAt(at)
    if (code === LF || code === CR) return undefined
    if (code !== QUOTE) continue
    const end = fieldEnd(text, at, separator)
    if (end !== -1 && !isInside) return { kind: 'nested', closing: at, end }
    if (text.charCodeAt(at - 1) === separator) return undefined
    isInside = !isInside
  }
  return { kind: 'open' }
}

/** The delimiter or line ending that follows a quote and any white space, else -1. */
function fieldEnd(text: string, quote: number, separator: number): number {
  let end = quote + 1
  while (!endsField(text.charCodeAt(end), separator) && isSpace(text.charCodeAt(end))) end++
  return end === text.length || endsField(text.charCodeAt(end), separator) ? end : -1
}

const endsField = (code: number | undefined, separator: number): boolean =>
  code === separator || code === LF || code === CR

const isSpace = (code = 0): boolean => code === 0x20 || (code >= 0x09 && code <= CR)
