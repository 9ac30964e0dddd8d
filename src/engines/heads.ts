import { NightshiftError } from '../model/errors.ts'

// What the beginning of a file says about the rest, for all that reads lines or tables: people save them in many ways.

/** Bytes that are enough to know a table. */
export const HEAD_BYTES = 256 * 1024

const toUtf8 = (from: string): string => `save it as UTF-8: iconv -f ${from} -t UTF-8 FILE > NEW`

export const NOT_UTF8 = {
  what: 'has text that is not in UTF-8',
  remedy: `${toUtf8('WINDOWS-1252')}, where that is what the program that wrote it uses`
} as const

/** What is no text in UTF-8, by the bytes it begins with: cut at newlines it would be destroyed. */
const OTHERS: readonly (readonly [start: string, what: string, remedy: string])[] = [
  ['fffe', 'text in UTF-16', toUtf8('UTF-16')],
  ['feff', 'text in UTF-16', toUtf8('UTF-16')],
  ['1f8b', 'packed with gzip', 'unpack it first: gunzip FILE'],
  ['28b52ffd', 'packed with zstd', 'unpack it first: unzstd FILE'],
  ['fd377a585a', 'packed with xz', 'unpack it first: unxz FILE'],
  ['504b0304', 'a spreadsheet or another zip', 'save a spreadsheet as CSV, and unpack a zip first'],
  ['d0cf11e0', 'a document of an office program', 'save it as CSV or text']
]

/** @throws NS_E_INPUT_UNREADABLE where the first bytes are not those of text */
function checkText(start: Uint8Array, file: string): void {
  const bytes = Buffer.from(start.subarray(0, 8)).toString('hex')
  const [, what, remedy] = OTHERS.find(([mark]) => bytes.startsWith(mark)) ?? []
  if (what !== undefined && remedy !== undefined)
    throw new NightshiftError('NS_E_INPUT_UNREADABLE', `${file} is ${what}, which cannot be read line by line`, {
      remedy
    })
}

/** @throws NS_E_INPUT_UNREADABLE where bytes are no characters; the last one may be cut off */
export function checkUtf8(start: Uint8Array, file: string): void {
  checkText(start, file)
  try {
    new TextDecoder('utf-8', { fatal: true }).decode(start, { stream: true })
  } catch {
    throw new NightshiftError('NS_E_INPUT_UNREADABLE', `${file} ${NOT_UTF8.what}`, { remedy: NOT_UTF8.remedy })
  }
}

/** The same bytes, if they are those of text. */
export async function* textOf(data: AsyncIterable<Uint8Array>, file: string): AsyncIterable<Uint8Array> {
  let isStart = true
  for await (const piece of data) {
    if (isStart) checkText(piece, file)
    isStart = false
    yield piece
  }
}

/** The first bytes of a stream, `HEAD_BYTES` at most if its pieces are small. */
export async function firstBytesOf(data: AsyncIterable<Uint8Array>): Promise<Uint8Array> {
  const pieces: Uint8Array[] = []
  let bytes = 0
  for await (const piece of data) {
    pieces.push(piece)
    bytes += piece.length
    if (bytes >= HEAD_BYTES) break
  }
  return Buffer.concat(pieces).subarray(0, HEAD_BYTES)
}

/** What the name of a file says about its delimiter. */
export const delimiterOf = (path: string): string | undefined => (/\.(tsv|tab)$/i.test(path) ? '\t' : undefined)

export interface TableHead {
  readonly delimiter: string
  /** of the columns; some programs leave the first or the last one without */
  readonly names: readonly string[]
  /** lines above the names: one such as "sep=;" tells spreadsheets the delimiter */
  readonly skipped: 0 | 1
}

/** Rows in which the names of columns are looked for. */
const LOOKED_AT = 20

/**
 * Finds the delimiter and the names of a table's columns.
 * @param start bytes from the beginning of the file
 * @param options.delimiter where it is known
 * @param options.hasNames whether the first row should hold names
 * @throws NS_E_INPUT_UNREADABLE where a title stands above the names
 */
export function tableHead(
  start: Uint8Array,
  file: string,
  { delimiter, hasNames = true }: { readonly delimiter?: string | undefined; readonly hasNames?: boolean } = {}
): TableHead {
  checkText(start, file)
  const text = Buffer.from(start.buffer, start.byteOffset, start.length)
    .toString('utf8')
    .replace(/^\uFEFF/, '')
    .replaceAll(/\r\n?/g, '\n')
  const [line = '', told] = /^"?sep=([^\n])"?\n/i.exec(text) ?? []
  const known = told ?? delimiter
  const marks = known === undefined ? [',', ';', '\t', '|'] : [known]
  const tables = marks.map(mark => ({ mark, rows: firstRows(text.slice(line.length), mark) }))
  if (hasNames && tables.every(({ rows }) => filled(rows[0]) <= 1))
    for (const { rows } of tables) checkTitle(rows, file)
  const width = ({ rows }: { rows: readonly (readonly string[])[] }): number => rows[0]?.length ?? 0
  const best = tables.reduce((best, table) => (width(table) > width(best) ? table : best))
  if (hasNames) checkNames(best.rows[0] ?? [], file)
  return { delimiter: best.mark, names: best.rows[0] ?? [], skipped: told === undefined ? 0 : 1 }
}

/**
 * The fields of the first rows. Its time grows with their length alone: Papa Parse would need hours for a long header
 * with many quotes and spaces, and the node waits for it.
 */
export function firstRows(text: string, delimiter: string, most = LOOKED_AT): readonly (readonly string[])[] {
  const rows: string[][] = []
  let row: string[] = []
  const isEnd = (at: number): boolean => at >= text.length || text[at] === delimiter || text[at] === '\n'
  for (let at = 0; at < text.length && rows.length < most;) {
    const quote = text[at] === '"' ? closingQuote(text, at, isEnd) : undefined
    let end = quote ?? at
    while (!isEnd(end)) end++
    row.push(quote === undefined ? text.slice(at, end) : text.slice(at + 1, quote).replaceAll('""', '"'))
    at = end + 1
    if (text[end] === delimiter && at < text.length) continue
    rows.push(text[end] === delimiter ? [...row, ''] : row)
    row = []
  }
  return rows
}

/** Where the quoted field ends that begins at `opening`. A quote before other text than spaces belongs to it. */
function closingQuote(text: string, opening: number, isEnd: (at: number) => boolean): number {
  for (let quote = text.indexOf('"', opening + 1); quote !== -1; quote = text.indexOf('"', quote + 1)) {
    if (text[quote + 1] === '"') {
      quote++
      continue
    }
    let next = quote + 1
    while (!isEnd(next) && text[next]?.trim() === '') next++
    if (isEnd(next)) return quote
  }
  return text.length
}

/** A title is one text above rows of several: taken for the names, it would give each chunk a wrong header. */
function checkTitle(rows: readonly (readonly string[])[], file: string): void {
  const [title = ''] = rows[0] ?? []
  const names = rows.findIndex(
    (row, i) => filled(row) > 1 && filled(rows[i + 1]) > 1 && row.length === rows[i + 1]?.length
  )
  if (title.trim() === '' || names === -1) return
  throw new NightshiftError(
    'NS_E_INPUT_UNREADABLE',
    `${file} begins with ${JSON.stringify(title.slice(0, 100))}, ` +
      `and the names of its columns seem to be in row ${names + 1}`,
    { remedy: 'remove the rows above the names; if it has one column only, put quotes around its texts' }
  )
}

const filled = (row: readonly string[] = []): number => row.filter(field => field.trim() !== '').length

/** Names of groups stand above the names of columns, with gaps. One gap may be a column that got no name. */
function checkNames(names: readonly string[], file: string): void {
  const last = names.findLastIndex(name => name !== '')
  const unnamed = names.flatMap((name, i) => (name === '' && i > 0 && i < last ? [i + 1] : []))
  if (unnamed.length < 2) return
  throw new NightshiftError(
    'NS_E_INPUT_UNREADABLE',
    `columns ${unnamed.slice(0, 10).join(', ')} of ${file} have no name in its first row`,
    { remedy: 'name them; if the names are in the second row, remove the first' }
  )
}

/** @throws NS_E_INPUT_UNREADABLE where the first line is no record: a list or an object over several lines */
export function checkJsonLines(start: Uint8Array, file: string): void {
  const text = Buffer.from(start)
    .toString('utf8')
    .replace(/^\uFEFF/, '')
    .trimStart()
  const end = text.indexOf('\n')
  const line = text.slice(0, end).trim()
  // its values are not looked at: some programs write NaN
  if (end === -1 || !/^[[{]/.test(line) || /[\]}]$/.test(line)) return
  throw new NightshiftError(
    'NS_E_INPUT_UNREADABLE',
    `the first line of ${file} is no whole record: ${JSON.stringify(line.slice(0, 100))}`,
    { remedy: 'cut a list over several lines with the partitioner "extract"' }
  )
}
