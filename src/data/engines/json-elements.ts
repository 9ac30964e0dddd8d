import { Tokenizer, TokenType } from '@streamparser/json'
import type { Partitioner } from '../../model/block.ts'
import { errorMessage, NightshiftError } from '../../model/errors.ts'
import { MAX_JSON_KEY_LENGTH } from '../../util/json-memory.ts'
import { dataFiles, extensionOf } from './input/file-names.ts'
import { inputOptions, TEXT_INPUT } from './input/parameters.ts'
import { MAX_RECORD_BYTES, type RecordBlock } from './input/records.ts'
import { badInput, peek } from './input/streams.ts'
import { decodeUtf8, HEAD_BYTES, readText } from './input/text.ts'
import { describe } from './parameters.ts'
import { SIZE } from './quantities.ts'
import { cutOf, cutRecords } from './tables.ts'

export const extractPartitioner: Partitioner = {
  kind: 'partitioner',
  ...describe({
    name: 'extract',
    data: 'text',
    summary: 'The objects within a JSON file, one a line',
    about: `Takes the elements of a list out of JSON files of any size, and cuts them into
chunks. A chunk is JSON Lines: an element a line, its numbers and texts as they
were written. Of an object the members are taken, each as {"name": value}.
In JSON Lines each record is an element, unless "path" leads into the records.`,
    params: {
      path: {
        type: 'string',
        maxLength: 4096,
        pattern: '^(/([^~]|~[01])*)?$',
        description: 'Where the list is, as a JSON Pointer such as /data/items; the whole file if not given'
      },
      count: { type: 'integer', minimum: 1, maximum: 1e12, description: 'Elements per chunk' },
      size: { ...SIZE, description: 'Bytes per chunk at most; 1 MiB without count and size' },
      ...TEXT_INPUT
    },
    alternatives: ['count', 'size'],
    example: '--partitioner extract --param partitioner.path=/items --input export.json'
  }),
  async *partition(source, params, { signal }) {
    const pointer = (params['path'] ?? '') as string
    for (const file of dataFiles(source)) {
      const { head, data } = await peek(readText(file.open(), file.path, inputOptions(params)), HEAD_BYTES)
      // within one JSON value, a comma would stand between two objects
      const isSequence =
        /^\.(jsonl|ndjson)$/.test(extensionOf(file.path)) || /\}[ \t]*[\r\n]\s{0,99}\{/.test(String(head))
      const finder = new ElementFinder(pointer, isSequence && pointer === '')
      yield* cutRecords(elements(data, finder, file.path), cutOf(params), signal, { file: file.path })
    }
  }
}

/**
 * Limit on objects and arrays per element: parsing is synchronous, and each takes a hundred times its text in memory.
 */
const MAX_NESTED_CONTAINERS = 1_000_000

/** Yields the elements as JSON Lines. */
async function* elements(
  data: AsyncIterable<Uint8Array>,
  finder: ElementFinder,
  file: string
): AsyncIterable<RecordBlock> {
  let start = 0
  let rest: Buffer = Buffer.alloc(0)
  for await (const piece of withFinalNewline(data)) {
    const spans = finder.write(piece, file).concat(piece === FINAL_NEWLINE ? finder.end(file) : [])
    if (finder.maxKeyLength > MAX_JSON_KEY_LENGTH)
      throw badInput(
        `${file} has a name of more than ${MAX_JSON_KEY_LENGTH} characters`,
        'cut the file by "lines" or "bytes"'
      )
    const all = Buffer.concat([rest, piece])
    const lines: Buffer[] = []
    const ends: number[] = []
    let size = 0
    for (const span of spans) {
      if (span.inner > MAX_NESTED_CONTAINERS) throw tooLarge(file, `${MAX_NESTED_CONTAINERS} objects and lists`)
      const line = lineOf(all.subarray(span.start - start, span.end - start), span.isMember, file)
      if (line === undefined) continue
      lines.push(line)
      ends.push((size += line.length))
    }
    if (size > 0) yield { bytes: Buffer.concat(lines), ends }
    rest = all.subarray(Math.min(finder.neededFrom - start, all.length))
    start += all.length - rest.length
    if (rest.length > MAX_RECORD_BYTES || finder.sinceToken > MAX_RECORD_BYTES)
      throw tooLarge(file, `${MAX_RECORD_BYTES} bytes`)
  }
}

function tooLarge(file: string, limit: string): NightshiftError {
  return badInput(
    `${file} has a value of more than ${limit}`,
    'name the list within it with "path", or cut the file by "bytes"'
  )
}

/** The tokenizer reports a number only when something follows it. */
const FINAL_NEWLINE = Buffer.from('\n')

async function* withFinalNewline(data: AsyncIterable<Uint8Array>): AsyncIterable<Uint8Array> {
  yield* data
  yield FINAL_NEWLINE
}

/** Puts an element on one line, which is safe as JSON strings have no raw newlines. Undefined for an empty array. */
function lineOf(bytes: Buffer, isMember: boolean, file: string): Buffer | undefined {
  const text = decodeUtf8(bytes, file)
    .trim()
    .replace(/[\r\n][ \t\r\n]*/g, '')
  if (text === '') return undefined
  const line = isMember ? `{${text}}` : text
  try {
    JSON.parse(line)
  } catch (error) {
    throw notJson(file, `${errorMessage(error)} in ${line.slice(0, 80)}`)
  }
  return Buffer.from(`${line}\n`)
}

function notJson(file: string, why: string): NightshiftError {
  return badInput(
    `${file} is not JSON: ${why}`,
    'fix the file at that place; a program such as jq shows where it breaks'
  )
}

/** Python writes NaN and Infinity by default. The tokenizer names only their first letter. */
function nonFiniteNumber(file: string, tokenizerMessage: string): NightshiftError | undefined {
  const [, letter, position] = /^Unexpected "([NI])".*absolute position "(\d+)"/.exec(tokenizerMessage) ?? []
  if (letter === undefined) return undefined
  const word = letter === 'N' ? 'NaN' : 'Infinity'
  return badInput(
    `${file} is not JSON: at byte ${position} it has a word such as ${word}, which Python writes`,
    'write null instead; "jq . FILE" replaces NaN with null, and Infinity with the largest number'
  )
}

interface Span {
  readonly start: number
  readonly end: number
  readonly isMember: boolean
  /** number of nested objects and arrays */
  readonly inner: number
}

/** An object or array on the path to the target. */
interface Level {
  readonly isList: boolean
  /** the member or element that is being read */
  key: string
  index: number
}

/** Tokenizes JSON and finds the byte spans of the target's elements. */
class ElementFinder {
  readonly #pointer: string
  readonly #targetPath: readonly string[]
  readonly #tokens = new Tokenizer()
  /** open containers from the root down to the target */
  readonly #stack: Level[] = []
  /** nesting depth off that path, or within an element */
  #depth = 0
  #found = false
  /** sibling keys, suggested if the path is not found */
  readonly #seen = new Set<string>()
  #spans: Span[] = []
  #elementStart = 0
  #inner = 0
  #written = 0
  #tokenAt = 0
  #textLength = 0
  maxKeyLength = 0

  readonly #takesRecords: boolean
  #isEmpty = true

  /** @param takesRecords whether the top-level values themselves are the elements */
  constructor(pointer: string, takesRecords: boolean) {
    this.#takesRecords = takesRecords
    this.#pointer = pointer
    this.#targetPath = pointer
      .split('/')
      .slice(1)
      .map(part => part.replaceAll('~1', '/').replaceAll('~0', '~'))
    this.#tokens.onToken = ({ token, value, offset }) => {
      this.#tokenAt = offset
      if (token === TokenType.STRING) this.#textLength = (value as string).length
      else if (token === TokenType.COLON) this.maxKeyLength = Math.max(this.maxKeyLength, this.#textLength)
      this.#isEmpty = false
      if (takesRecords) this.#nextOfRecord(token, offset)
      else this.#next(token, value, offset)
    }
  }

  /** bytes of the text that were read since its last token began */
  get sinceToken(): number {
    return this.#written - this.#tokenAt
  }

  /** start offset of the current element */
  get neededFrom(): number {
    return this.#takesRecords || this.#isInside() ? this.#elementStart : this.#written
  }

  write(piece: Uint8Array, file: string): readonly Span[] {
    this.#spans = []
    try {
      this.#tokens.write(piece)
    } catch (error) {
      if (error instanceof NightshiftError) throw error
      throw nonFiniteNumber(file, errorMessage(error)) ?? notJson(file, errorMessage(error))
    }
    this.#written += piece.length
    return this.#spans
  }

  /** @returns the last record, if records are taken */
  end(file: string): readonly Span[] {
    if (this.#isEmpty) return []
    if (this.#stack.length > 0 || this.#depth > 0) throw notJson(file, 'it ends in the middle of a value')
    this.#spans = []
    if (this.#takesRecords) this.#takeRecord(this.#written)
    if (this.#found || this.#takesRecords) return this.#spans
    const there = [...this.#seen].slice(0, 10).join(', ')
    throw badInput(
      `${file} has no list or object at "${this.#pointer}"${there === '' ? '' : `; beside it there are ${there}`}`,
      'set "path" to the JSON Pointer of a list, such as /data/items'
    )
  }

  #isInside(): boolean {
    return this.#stack.length === this.#targetPath.length + 1
  }

  /** A record ends where the next begins. */
  #nextOfRecord(token: TokenType, offset: number): void {
    if (this.#depth === 0) this.#takeRecord(offset)
    if (token === TokenType.RIGHT_BRACE || token === TokenType.RIGHT_BRACKET) this.#depth--
    else if (token === TokenType.LEFT_BRACE || token === TokenType.LEFT_BRACKET) {
      this.#depth++
      this.#inner++
    }
  }

  #takeRecord(end: number): void {
    this.#take(end)
    this.#elementStart = end
  }

  #next(token: TokenType, value: unknown, offset: number): void {
    const level = this.#stack.at(-1)
    if (token === TokenType.LEFT_BRACE || token === TokenType.LEFT_BRACKET) {
      this.#inner++
      if (this.#depth > 0 || this.#isInside() || !this.#isOnPath(level)) this.#depth++
      else this.#enter(token === TokenType.LEFT_BRACKET, offset)
    } else if (token === TokenType.RIGHT_BRACE || token === TokenType.RIGHT_BRACKET) {
      if (this.#depth > 0) this.#depth--
      else this.#leave(offset)
    } else if (this.#depth === 0 && level !== undefined) {
      if (token === TokenType.COMMA) this.#separate(level, offset)
      else if (token === TokenType.STRING && !level.isList && level.key === '') this.#name(level, value as string)
    }
  }

  /** Whether the next value is the target or its ancestor. */
  #isOnPath(level: Level | undefined): boolean {
    if (level === undefined) return true
    const wanted = this.#targetPath[this.#stack.length - 1]
    return wanted === (level.isList ? String(level.index) : level.key.slice(1))
  }

  #enter(isList: boolean, offset: number): void {
    this.#stack.push({ isList, key: '', index: 0 })
    if (!this.#isInside()) return
    this.#found = true
    this.#elementStart = offset + 1
    this.#inner = 0
  }

  #leave(offset: number): void {
    if (this.#isInside()) this.#take(offset)
    this.#stack.pop()
  }

  #separate(level: Level, offset: number): void {
    if (this.#isInside()) this.#take(offset)
    level.key = ''
    level.index++
  }

  #take(end: number): void {
    const isMember = this.#stack.at(-1)?.isList === false
    this.#spans.push({ start: this.#elementStart, end, isMember, inner: this.#inner })
    this.#elementStart = end + 1
    this.#inner = 0
  }

  /** Keys are stored with a prefix, since they may be empty. */
  #name(level: Level, name: string): void {
    level.key = `:${name}`
    if (!this.#isInside() && this.#stack.length === this.#targetPath.length && this.#seen.size < 10)
      this.#seen.add(name.slice(0, 40))
  }
}
