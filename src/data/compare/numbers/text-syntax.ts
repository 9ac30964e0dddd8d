import { type CsvLayout, csvLayout } from './csv-layout.ts'
import { MAX_COLUMNS } from './survey.ts'
import { IS_WORD_BYTE } from './text-cursor.ts'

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
  /** the name by which a rule selects a column that has been seen */
  readonly nameOf: (column: number) => string | undefined
}

const [NEWLINE, QUOTE, COLON, EQUALS, BACKSLASH] = Buffer.from('\n":=\\')
const [OPEN_BRACKET, CLOSE_BRACKET, OPEN_BRACE, CLOSE_BRACE] = Buffer.from('[]{}')
const hashWith = (hash: number, byte: number): number => (Math.imul(hash, 31) + byte) | 0

const MAX_NAME_BYTES = 128

/** The start of the key or label that is being read. */
class NameBuffer {
  readonly #bytes = Buffer.alloc(MAX_NAME_BYTES)
  length = 0

  add(byte: number): void {
    if (this.length < MAX_NAME_BYTES) this.#bytes[this.length++] = byte
  }

  text(): string {
    return this.#bytes.toString('utf8', 0, this.length)
  }
}

/** Numbers the columns in order of appearance. */
class ColumnNames {
  readonly #columns = new Map<number, number>()
  readonly names: (string | undefined)[] = []

  columnOf(hash: number, nameOf: () => string | undefined): number {
    const column = this.#columns.get(hash) ?? this.#columns.size
    if (column === this.#columns.size && column < MAX_COLUMNS) {
      this.#columns.set(hash, column)
      this.names.push(nameOf())
    }
    return column
  }
}

const MAX_JSON_KEYS = 8 * MAX_COLUMNS
const MAX_JSON_DEPTH = 64

/** A column is a path of keys. The elements of an array share theirs. Its name is the innermost key. */
class JsonSyntax implements TextSyntax {
  allowsNumber = true
  readonly isTable = false
  readonly #names = new ColumnNames()
  readonly #parents = new Int32Array(MAX_JSON_DEPTH)
  /** the innermost key of each path */
  readonly #keys = new Map<number, string>()
  readonly #text = new NameBuffer()
  #depth = 0
  #path = 0
  #string = 0
  #isEscaped = false

  onByte(byte: number): void {
    if (!this.allowsNumber) {
      this.allowsNumber = byte === QUOTE && !this.#isEscaped
      this.#isEscaped = byte === BACKSLASH && !this.#isEscaped
      this.#string = hashWith(this.#string, byte)
      if (!this.allowsNumber) this.#text.add(byte)
    } else if (byte === QUOTE) {
      this.allowsNumber = false
      this.#string = this.#parents[this.#depth] ?? 0
      this.#text.length = 0
    } else if (byte === COLON) {
      this.#path = this.#string
      if (!this.#keys.has(this.#path) && this.#keys.size < MAX_JSON_KEYS) this.#keys.set(this.#path, this.#text.text())
    } else if (byte === OPEN_BRACE || byte === OPEN_BRACKET) this.#parents[++this.#depth] = this.#path
    else if (byte === CLOSE_BRACE || byte === CLOSE_BRACKET) this.#path = this.#parents[this.#depth--] ?? 0
  }

  readonly #currentKey = (): string | undefined =>
    this.#keys
      .get(this.#path)
      ?.replaceAll(
        /\\u([\da-f]{4})|\\(["\\/])/gi,
        (_, code: string, plain?: string) => plain ?? String.fromCharCode(Number.parseInt(code, 16))
      )

  onNumber(): number {
    return this.#names.columnOf(this.#path, this.#currentKey)
  }

  nameOf(column: number): string | undefined {
    return this.#names.names[column]
  }
}

/** A column is a field. A cell may hold a list of numbers, but after a word it is prose. */
class CsvSyntax implements TextSyntax {
  allowsNumber = true
  readonly isTable = true
  readonly #delimiter: number
  readonly #header: readonly string[]
  #field = 0
  #isQuoted = false

  constructor({ delimiter, names }: CsvLayout) {
    this.#delimiter = delimiter.charCodeAt(0)
    this.#header = names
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

  nameOf(column: number): string {
    return this.#header[column] || String(column + 1)
  }
}

/** A column is a label such as "loss:" or "dt =", or else a position among the numbers of a line. */
class PlainSyntax implements TextSyntax {
  readonly allowsNumber = true
  isTable = true
  readonly #names = new ColumnNames()
  readonly #text = new NameBuffer()
  #position = 0
  #label = 0
  #hasLabel = false

  onByte(byte: number): void {
    if (byte === NEWLINE) {
      this.#position = this.#label = this.#text.length = 0
      this.#hasLabel = false
      return
    }
    this.#text.add(byte)
    if (byte === COLON || byte === EQUALS) this.#hasLabel = this.#label !== 0
    else if (IS_WORD_BYTE[byte] === 1) this.#label = hashWith(this.#label, byte)
  }

  readonly #currentName = (): string | undefined =>
    this.#hasLabel
      ? /([\p{L}\p{N}_][^:=,;]*?)["'\s]*[:=][^:=]*$/u.exec(this.#text.text())?.[1]
      : String(this.#position + 1)

  onNumber(): number {
    const column = this.#names.columnOf(this.#hasLabel ? this.#label : ~this.#position, this.#currentName)
    this.#position++
    this.#label = this.#text.length = 0
    this.#hasLabel = false
    return column
  }

  nameOf(column: number): string | undefined {
    return this.#names.names[column]
  }
}

/** The output of h5dump and ncdump. A column is a dataset, a variable or an attribute, whatever its lines. */
class DumpSyntax implements TextSyntax {
  allowsNumber = true
  readonly isTable = false
  readonly #names = new ColumnNames()
  readonly #line = new NameBuffer()
  #section = 0
  #name: string | undefined
  #isEscaped = false

  onByte(byte: number): void {
    if (byte === QUOTE && !this.#isEscaped) this.allowsNumber = !this.allowsNumber
    this.#isEscaped = byte === BACKSLASH && !this.#isEscaped
    if (byte === NEWLINE) {
      this.#line.length = 0
      this.allowsNumber = true
    } else if (this.allowsNumber && (byte === OPEN_BRACE || byte === EQUALS)) {
      const pattern = byte === EQUALS ? /^\s*(\S+) $/ : /^\s*(?:DATASET|ATTRIBUTE) "(.*)" $/
      const name = pattern.exec(this.#line.text())?.[1]
      if (name === undefined) return
      this.#name = name
      this.#section++
    } else this.#line.add(byte)
  }

  readonly #currentName = (): string | undefined => this.#name

  onNumber(): number {
    return this.#names.columnOf(this.#section, this.#currentName)
  }

  nameOf(column: number): string | undefined {
    return this.#names.names[column]
  }
}

/** Returns a constructor, since each walk needs a fresh state. */
export function syntaxOf(path: string, head: string): () => TextSyntax {
  // a command may have decompressed the file
  const name = path.replace(/\.(gz|xz|zst|bz2)$/i, '')
  if (/\.[ct]sv$/i.test(name)) {
    const layout = csvLayout(name, head)
    return () => new CsvSyntax(layout)
  }
  if (/^(HDF5 "|netcdf ).* \{\n/.test(head)) return () => new DumpSyntax()
  const isJson = /\.(nd|geo)?jsonl?$/i.test(name) || /^\s*[[{][\s[{]*"/.test(head)
  return () => (isJson ? new JsonSyntax() : new PlainSyntax())
}
