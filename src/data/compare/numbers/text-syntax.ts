import { IS_WORD_BYTE } from './text-cursor.ts'
import { MAX_COLUMNS } from './tolerance.ts'

/** Follows a text byte by byte, to tell where numbers may stand and which column they belong to. */
export interface TextSyntax {
  /** false inside a string or a cell of prose, whose digits are text */
  readonly allowsNumber: boolean
  /** columns are positions in a line */
  readonly isTable: boolean
  /** called for each byte outside a number */
  readonly onByte: (byte: number) => void
  /** called for each number, and returns its column */
  readonly onNumber: () => number
}

const [NEWLINE, QUOTE, COMMA, COLON, EQUALS, BACKSLASH] = Buffer.from('\n",:=\\')
const [OPEN_BRACKET, CLOSE_BRACKET, OPEN_BRACE, CLOSE_BRACE] = Buffer.from('[]{}')
const hashWith = (hash: number, byte: number): number => (Math.imul(hash, 31) + byte) | 0

/** Numbers the columns in order of appearance. */
class ColumnNames {
  readonly #columns = new Map<number, number>()

  columnOf(hash: number): number {
    const column = this.#columns.get(hash) ?? this.#columns.size
    if (column === this.#columns.size && column < MAX_COLUMNS) this.#columns.set(hash, column)
    return column
  }
}

const MAX_JSON_DEPTH = 64

/** A column is a path of keys. The elements of an array share theirs. */
class JsonSyntax implements TextSyntax {
  allowsNumber = true
  readonly isTable = false
  readonly #names = new ColumnNames()
  readonly #parents = new Int32Array(MAX_JSON_DEPTH)
  #depth = 0
  #path = 0
  #string = 0
  #isEscaped = false

  onByte(byte: number): void {
    if (!this.allowsNumber) {
      this.allowsNumber = byte === QUOTE && !this.#isEscaped
      this.#isEscaped = byte === BACKSLASH && !this.#isEscaped
      this.#string = hashWith(this.#string, byte)
    } else if (byte === QUOTE) {
      this.allowsNumber = false
      this.#string = this.#parents[this.#depth] ?? 0
    } else if (byte === COLON) this.#path = this.#string
    else if (byte === OPEN_BRACE || byte === OPEN_BRACKET) this.#parents[++this.#depth] = this.#path
    else if (byte === CLOSE_BRACE || byte === CLOSE_BRACKET) this.#path = this.#parents[this.#depth--] ?? 0
  }

  onNumber(): number {
    return this.#names.columnOf(this.#path)
  }
}

/** A column is a field. A cell may hold a list of numbers, but after a word it is prose. */
class CsvSyntax implements TextSyntax {
  allowsNumber = true
  readonly isTable = true
  readonly #delimiter: number | undefined
  #field = 0
  #isQuoted = false

  constructor(head: string) {
    const [line = ''] = head.split('\n', 1)
    this.#delimiter = /[\t;|]/.exec(line.replaceAll(/"[^"]*"/g, ''))?.[0].charCodeAt(0) ?? COMMA
  }

  onByte(byte: number): void {
    // tab-separated files do not quote, so a cell may hold a single quotation mark
    if (byte === QUOTE && this.#delimiter !== 0x09) this.#isQuoted = !this.#isQuoted
    else if (!this.#isQuoted && (byte === this.#delimiter || byte === NEWLINE)) {
      this.#field = byte === NEWLINE ? 0 : this.#field + 1
      this.allowsNumber = true
    } else if (IS_WORD_BYTE[byte] === 1 || byte === COLON) this.allowsNumber = false
  }

  onNumber(): number {
    return this.#field
  }
}

/** A column is a label such as "loss:" or "dt =", or else a position among the numbers of a line. */
class PlainSyntax implements TextSyntax {
  readonly allowsNumber = true
  isTable = true
  readonly #names = new ColumnNames()
  #position = 0
  #label = 0
  #hasLabel = false

  onByte(byte: number): void {
    if (byte === NEWLINE) {
      this.#position = this.#label = 0
      this.#hasLabel = false
    } else if (byte === COLON || byte === EQUALS) this.#hasLabel = this.#label !== 0
    else if (IS_WORD_BYTE[byte] === 1) this.#label = hashWith(this.#label, byte)
  }

  onNumber(): number {
    const column = this.#names.columnOf(this.#hasLabel ? this.#label : ~this.#position)
    this.#position++
    this.#label = 0
    this.#hasLabel = false
    return column
  }
}

export function syntaxOf(name: string, head: string): TextSyntax {
  if (/\.[ct]sv$/i.test(name)) return new CsvSyntax(head)
  const isJson = /\.(nd|geo)?jsonl?$/i.test(name) || /^\s*[[{][\s[{]*"/.test(head)
  return isJson ? new JsonSyntax() : new PlainSyntax()
}
