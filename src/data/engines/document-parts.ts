import MarkdownIt from 'markdown-it'
import { NightshiftError } from '../../model/errors.ts'
import { MAX_RECORD_BYTES } from './input/records.ts'

/** A piece of a document that belongs together. All parts, one after the other, are the document. */
export interface DocumentPart {
  readonly text: Buffer
  /** of the heading that the part is, 1 to 6; Infinity for others */
  readonly level: number
}

/** Only the blocks of a document are parsed, not what is within a line: that is thirty times as fast. */
const MARKDOWN = new MarkdownIt({ html: true })
MARKDOWN.core.ruler.enableOnly(['normalize', 'block'])

/** Text gives three tokens for a byte at most, but the parser makes up the cells that rows of a table leave out. */
const TOKENS_PER_BYTE = 4
const SPARE_TOKENS = 250_000

/** Only the outermost blocks are of use. Others would take a thousand times the memory of the text. */
MARKDOWN.block.State = class extends MARKDOWN.block.State {
  #left = SPARE_TOKENS + TOKENS_PER_BYTE * this.src.length

  override push(...about: Parameters<InstanceType<typeof MARKDOWN.block.State>['push']>) {
    if (--this.#left < 0) throw tooSparse()
    const token = super.push(...about)
    if (token.level > 0) this.tokens.pop()
    return token
  }
}

const parseBlocks = MARKDOWN.block.tokenize.bind(MARKDOWN.block)
/** Where a quote ends is known before its text is read, which may be a hundred quotes within each other. */
MARKDOWN.block.tokenize = (state, start, end) => {
  if (state.parentType === 'blockquote') state.line = end
  else parseBlocks(state, start, end)
}

/** Bytes parsed at once. The node waits for it, so it is a matter of milliseconds. */
const WINDOW_BYTES = 64 * 1024
/** Longest table, list or piece of code: twice as much is parsed at once then. */
const MOST_BLOCK_BYTES = 1024 * 1024

/** The headings, paragraphs, lists, tables … of Markdown, each with the blank lines behind it. */
export async function* markdownParts(data: AsyncIterable<Uint8Array>, file: string): AsyncIterable<DocumentPart> {
  let rest: Buffer = Buffer.alloc(0)
  let wanted = WINDOW_BYTES
  let isStart = true
  for await (const piece of data) {
    rest = Buffer.concat([rest, piece])
    if (rest.length > MAX_RECORD_BYTES) throw tooLong(file)
    // in the middle of a long line the same text would be parsed again and again
    if (rest.length < wanted || endOfLines(piece) === 0) continue
    const parts = partsOf(rest.subarray(0, endOfLines(rest)), isStart)
    // the last one may go on
    const last = parts.pop()
    yield* parts
    if (parts.length > 0) isStart = false
    rest = rest.subarray(parts.reduce((sum, { text }) => sum + text.length, 0))
    // doubling keeps the time linear for a very long one
    wanted = Math.max(WINDOW_BYTES, 2 * (last?.text.length ?? rest.length))
    if (wanted > 2 * MOST_BLOCK_BYTES) throw tooLong(file)
  }
  yield* partsOf(rest, isStart)
}

/**
 * Where the last whole line ends. Markdown ends lines at a carriage return too: a file of such lines would otherwise be
 * parsed all at once. One at the very end may still get its newline.
 */
function endOfLines(bytes: Uint8Array): number {
  return Math.max(bytes.lastIndexOf(0x0a), bytes.lastIndexOf(0x0d, -2)) + 1
}

/** Parts of a text of whole lines. Its bytes are taken for characters: so offsets are the same, and headings too. */
function partsOf(bytes: Buffer, isStart: boolean): DocumentPart[] {
  // A0 is a part of many letters. Taken for a space too, it lets the parser try for years where a short tag ends.
  const text = bytes.toString('latin1').replaceAll('\xa0', '\xa1')
  const skipped = isStart
    ? (/^(?:\xef\xbb\xbf)?---\r?\n[^]{0,65536}?\n(?:---|\.\.\.)[ \t]*(?:\r?\n|$)/.exec(text)?.[0].length ?? 0)
    : 0
  const lines = [skipped]
  for (const { index, 0: ending } of text.slice(skipped).matchAll(/\r\n?|\n/g))
    lines.push(skipped + index + ending.length)
  const parts: DocumentPart[] = []
  let start = 0
  let level = Infinity
  const endAt = (end: number): void => {
    if (end > start) parts.push({ text: bytes.subarray(start, end), level })
    start = end
  }
  for (const token of MARKDOWN.parse(text.slice(skipped), {})) {
    if (token.level !== 0 || token.nesting === -1 || token.map === null) continue
    endAt(lines[token.map[0]] ?? bytes.length)
    level = token.type === 'heading_open' ? Number(token.tag.slice(1)) : Infinity
  }
  endAt(bytes.length)
  return parts
}

const AS_TEXT = 'cut it as plain text: set "format" to text, and a "size"'

function tooSparse(): NightshiftError {
  return new NightshiftError('NS_E_INPUT_UNREADABLE', 'the rows of tables in the Markdown lack too many cells', {
    remedy: AS_TEXT
  })
}

function tooLong(file: string): NightshiftError {
  return new NightshiftError(
    'NS_E_INPUT_UNREADABLE',
    `${file} has a table, list or piece of code of more than ${MOST_BLOCK_BYTES} bytes`,
    { remedy: AS_TEXT }
  )
}

/** Longest paragraph that stays whole. */
const MOST_PARAGRAPH_BYTES = 1024 * 1024

/** The paragraphs of plain text, each with the blank lines behind it. */
export async function* textParts(data: AsyncIterable<Uint8Array>): AsyncIterable<DocumentPart> {
  let rest: Buffer = Buffer.alloc(0)
  let fresh: Uint8Array[] = []
  let freshBytes = 0
  for await (const piece of data) {
    fresh.push(piece)
    freshBytes += piece.length
    // Searching only after the text has doubled keeps the time linear for a very long paragraph.
    if (freshBytes < Math.max(rest.length, WINDOW_BYTES)) continue
    const paragraphs = paragraphsOf(Buffer.concat([rest, ...fresh]))
    fresh = []
    freshBytes = 0
    // the last one may go on
    rest = paragraphs.pop() ?? Buffer.alloc(0)
    for (const text of paragraphs) yield { text, level: Infinity }
    while (rest.length > MOST_PARAGRAPH_BYTES) {
      const end = endOfPiece(rest, MOST_PARAGRAPH_BYTES)
      yield { text: rest.subarray(0, end), level: Infinity }
      rest = rest.subarray(end)
    }
  }
  for (const text of paragraphsOf(Buffer.concat([rest, ...fresh]))) yield { text, level: Infinity }
}

function paragraphsOf(bytes: Buffer): Buffer[] {
  const found: Buffer[] = []
  let start = 0
  for (const { index, 0: gap } of bytes.toString('latin1').matchAll(/\n[ \t\r]*\n[ \t\r\n]*(?<=\n)/g)) {
    found.push(bytes.subarray(start, index + gap.length))
    start = index + gap.length
  }
  return start < bytes.length ? [...found, bytes.subarray(start)] : found
}

const SEGMENTS = new Intl.Segmenter(undefined, { granularity: 'sentence' })
const WORDS = new Intl.Segmenter(undefined, { granularity: 'word' })
/** Bytes before the end of a piece in which the end of a sentence or word is looked for. */
const LOOKED_AT = 2048

/** Where to cut `text` so that at most `most` bytes come before: behind a line, a sentence or a word. */
export function endOfPiece(text: Buffer, most: number): number {
  const line = text.lastIndexOf('\n', most - 1) + 1
  if (line > most / 2) return line
  const from = startOfCharacter(text, Math.max(0, most - LOOKED_AT))
  // some text behind the limit shows whether a word ends there
  const around = text.toString('utf8', from, startOfCharacter(text, Math.min(text.length, most + 256)))
  for (const segmenter of [SEGMENTS, WORDS]) {
    let best = 0
    let at = from
    for (const { segment } of segmenter.segment(around)) {
      at += Buffer.byteLength(segment)
      if (at > most) break
      best = at
    }
    if (best > (segmenter === SEGMENTS ? most / 2 : 0)) return best
  }
  return line > 0 ? line : wordLongerThan(text, most)
}

/** A word is never cut, however long it is: the piece is then as long as the word. */
function wordLongerThan(text: Buffer, most: number): number {
  for (let at = most; at < text.length; at++) if ((text[at] as number) <= 0x20) return at + 1
  return text.length
}

/** No character has more than four bytes. Going back further would give the segmenters text that takes them minutes. */
function startOfCharacter(text: Buffer, at: number): number {
  const least = Math.max(0, at - 3)
  while (at > least && at < text.length && ((text[at] as number) & 0xc0) === 0x80) at--
  return at
}
