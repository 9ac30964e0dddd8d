import MarkdownIt from 'markdown-it'
import { NightshiftError } from '../../model/errors.ts'
import { MAX_RECORD_BYTES } from './input/records.ts'
import { badInput } from './input/streams.ts'

/** A block of a document. Concatenating all parts reproduces it. */
export interface DocumentPart {
  readonly text: Buffer
  /** heading level, 1 to 6; Infinity for other blocks */
  readonly level: number
}

/** Inline parsing is disabled, which is thirty times faster. */
const MARKDOWN = new MarkdownIt({ html: true })
MARKDOWN.core.ruler.enableOnly(['normalize', 'block'])

/** Keeps only top-level tokens. Nested ones can take a thousand times the text's memory. */
MARKDOWN.block.State = class extends MARKDOWN.block.State {
  override push(...about: Parameters<InstanceType<typeof MARKDOWN.block.State>['push']>) {
    const token = super.push(...about)
    if (token.level > 0) this.tokens.pop()
    return token
  }
}

const parseBlocks = MARKDOWN.block.tokenize.bind(MARKDOWN.block)
/** Skips blockquote content, which may nest deeply. The quote's end is already known. */
MARKDOWN.block.tokenize = (state, start, end) => {
  if (state.parentType === 'blockquote') state.line = end
  else parseBlocks(state, start, end)
}

/** Sized so that a synchronous parse takes milliseconds. */
const WINDOW_BYTES = 64 * 1024
/** Limit for a table, list or code block. The parse window grows to twice this. */
const MAX_BLOCK_BYTES = 1024 * 1024

/** Yields Markdown blocks, each with its trailing blank lines. */
export async function* markdownParts(data: AsyncIterable<Uint8Array>, file: string): AsyncIterable<DocumentPart> {
  let rest: Buffer = Buffer.alloc(0)
  let wanted = WINDOW_BYTES
  let isStart = true
  for await (const piece of data) {
    rest = Buffer.concat([rest, piece])
    if (rest.length > MAX_RECORD_BYTES) throw tooLong(file)
    // avoid reparsing in the middle of a long line
    if (rest.length < wanted || endOfLines(piece) === 0) continue
    const parts = partsOf(rest.subarray(0, endOfLines(rest)), isStart)
    // the last block may be incomplete
    const last = parts.pop()
    yield* parts
    if (parts.length > 0) isStart = false
    rest = rest.subarray(parts.reduce((sum, { text }) => sum + text.length, 0))
    // doubling keeps the time linear for a very long one
    wanted = Math.max(WINDOW_BYTES, 2 * (last?.text.length ?? rest.length))
    if (wanted > 2 * MAX_BLOCK_BYTES) throw tooLong(file)
  }
  yield* partsOf(rest, isStart)
}

/**
 * Offset after the last complete line. A lone CR counts, or CR-only files would be parsed all at once; a final CR does
 * not, as an LF may follow.
 */
function endOfLines(bytes: Uint8Array): number {
  return Math.max(bytes.lastIndexOf(0x0a), bytes.lastIndexOf(0x0d, -2)) + 1
}

/** Splits complete lines into parts. Decodes as Latin-1, so character offsets are byte offsets. */
function partsOf(bytes: Buffer, isStart: boolean): DocumentPart[] {
  // 0xA0 is a common UTF-8 continuation byte. Read as a space, it causes catastrophic backtracking in HTML tags.
  const text = bytes.toString('latin1').replaceAll('\xa0', '\xa1')
  const skipped = isStart
    ? (/^(?:\xef\xbb\xbf)?---\r?\n[^]{0,65536}?\n(?:---|\.\.\.)[ \t]*(?:\r?\n|$)/.exec(text)?.[0].length ?? 0)
    : 0
  const lines = [skipped]
  for (const { index, 0: lineEnding } of text.slice(skipped).matchAll(/\r\n?|\n/g))
    lines.push(skipped + index + lineEnding.length)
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

function tooLong(file: string): NightshiftError {
  return badInput(`${file} has a table, list or piece of code of more than ${MAX_BLOCK_BYTES} bytes`, AS_TEXT)
}

/** Longest paragraph that stays whole. */
const MAX_PARAGRAPH_BYTES = 1024 * 1024

/** Yields plain-text paragraphs, each with its trailing blank lines. */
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
    // the last paragraph may be incomplete
    rest = paragraphs.pop() ?? Buffer.alloc(0)
    for (const text of paragraphs) yield { text, level: Infinity }
    while (rest.length > MAX_PARAGRAPH_BYTES) {
      const end = endOfPiece(rest, MAX_PARAGRAPH_BYTES)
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
/** How far back to search for a sentence or word boundary. */
const LOOKBACK_BYTES = 2048

/** Finds a line, sentence or word boundary within the first `maxBytes` bytes. */
export function endOfPiece(text: Buffer, maxBytes: number): number {
  const line = text.lastIndexOf('\n', maxBytes - 1) + 1
  if (line > maxBytes / 2) return line
  const from = startOfCharacter(text, Math.max(0, maxBytes - LOOKBACK_BYTES))
  // look past the limit to see whether a word ends there
  const around = text.toString('utf8', from, startOfCharacter(text, Math.min(text.length, maxBytes + 256)))
  for (const segmenter of [SEGMENTS, WORDS]) {
    let best = 0
    let at = from
    for (const { segment } of segmenter.segment(around)) {
      at += Buffer.byteLength(segment)
      if (at > maxBytes) break
      best = at
    }
    if (best > (segmenter === SEGMENTS ? maxBytes / 2 : 0)) return best
  }
  return line > 0 ? line : wordLongerThan(text, maxBytes)
}

/** A word is never cut, however long it is: the piece is then as long as the word. */
function wordLongerThan(text: Buffer, maxBytes: number): number {
  for (let at = maxBytes; at < text.length; at++) if ((text[at] as number) <= 0x20) return at + 1
  return text.length
}

/** Backs up at most three bytes, as UTF-8 allows. More could give the segmenters minutes of work. */
function startOfCharacter(text: Buffer, at: number): number {
  const min = Math.max(0, at - 3)
  while (at > min && at < text.length && ((text[at] as number) & 0xc0) === 0x80) at--
  return at
}
