import type { Assembler, ChunkData, Partitioner, ResultSet, SourceFile } from '../../model/block.ts'
import type { DocumentPart } from './document-parts.ts'
import { dataFiles, uncompressedName } from './input/file-names.ts'
import { inputOptions, TEXT_INPUT } from './input/parameters.ts'
import { readText } from './input/text.ts'
import { describe, SELECTION } from './parameters.ts'
import { parseSize, SIZE } from './quantities.ts'
import { textOutputName, textResults } from './text-results.ts'

export const documentPartitioner: Partitioner = {
  kind: 'partitioner',
  ...describe({
    name: 'document',
    data: 'text',
    summary: 'Sections of a document, or pieces of a size that end where a paragraph ends',
    about: `Cuts Markdown at its headings and any text at the ends of paragraphs. Code, tables and
lists of Markdown stay whole where they fit. A longer paragraph is cut between sentences, else
between words, where there may be no space. Every byte stays.
Without level and size, Markdown is cut at level 2, and text into pieces of 64 KiB.`,
    params: {
      level: {
        type: 'integer',
        minimum: 1,
        maximum: 6,
        description: 'Cut before headings of this level and higher: 1 for "#", 2 for "##" too'
      },
      size: {
        ...SIZE,
        description: 'Bytes per chunk at most, such as 4000 or "64 KiB". With level, only longer sections are cut'
      },
      format: {
        enum: ['auto', 'markdown', 'text'],
        default: 'auto',
        description: "How sections are marked: markdown, text, or auto by the file's extension"
      },
      ...TEXT_INPUT
    },
    example: '--partitioner document --param partitioner.size=8KiB --input book.md'
  }),
  async *partition(source, params, { signal, note }) {
    const seams: number[] = []
    let index = 0
    for (const file of dataFiles(source)) {
      for await (const chunk of cutDocument(file, params, signal, () => seams.push(index))) {
        index++
        yield Object.assign(chunk, { file: file.path })
      }
    }
    if (seams.length > 0) await note?.({ seams } satisfies DocumentNotes)
  }
}

/** Stored with the job. */
interface DocumentNotes {
  /** the chunks that start where the input has no white space */
  readonly seams?: readonly number[]
}

const MARKDOWN = /\.(md|markdown|mdown|mkd|rmd|qmd)$/i
const DEFAULT_LEVEL = 2
const DEFAULT_BYTES = 64 * 1024

/** @param onSeam called when the next chunk starts without white space on either side */
async function* cutDocument(
  file: SourceFile,
  { level, size, format, ...params }: Readonly<Record<string, unknown>>,
  signal: AbortSignal,
  onSeam: () => void
): AsyncIterable<ChunkData> {
  const isMarkdown = format === 'markdown' || (format === 'auto' && MARKDOWN.test(uncompressedName(file.path)))
  const isDefault = level === undefined && size === undefined
  const maxBytes = size !== undefined ? parseSize(size) : isDefault && !isMarkdown ? DEFAULT_BYTES : Infinity
  const maxLevel = level !== undefined ? Number(level) : isDefault ? DEFAULT_LEVEL : 0
  // imported lazily because it loads the Markdown parser
  const { endOfPiece, markdownParts, textParts } = await import('./document-parts.ts')
  const data = readText(file.open(), file.path, { ...inputOptions(params), keepsBom: true })
  const parts = isMarkdown ? markdownParts(data, file.path) : textParts(data)
  const pieces = (async function* (): AsyncGenerator<DocumentPart, void> {
    for await (const part of parts) {
      signal.throwIfAborted()
      yield* splitToFit(part, maxBytes, endOfPiece)
    }
  })()
  let next = await pieces.next()
  let last: number | undefined
  // streamed: sections are unbounded, and buffering short paragraphs takes forty times their size
  async function* chunk(): ChunkData {
    for (let bytes = 0; next.done !== true; next = await pieces.next()) {
      const { text, level: heading } = next.value
      if (bytes > 0 && (heading <= maxLevel || bytes + text.length > maxBytes)) return
      yield text
      bytes += text.length
      last = text.at(-1)
    }
  }
  try {
    while (next.done !== true) {
      if (runsTogether(last, next.value.text[0])) onSeam()
      const piece = chunk()
      yield piece
      for await (const _ of piece) continue
    }
  } finally {
    await pieces.return()
  }
}

/** Splits an oversized part, such as a long table, at line or word boundaries. */
function* splitToFit(
  part: DocumentPart,
  maxBytes: number,
  endOfPiece: (text: Buffer, max: number) => number
): Iterable<DocumentPart> {
  let { text, level } = part
  while (text.length > maxBytes) {
    const end = endOfPiece(text, maxBytes)
    yield { text: text.subarray(0, end), level }
    text = text.subarray(end)
    level = Infinity
  }
  if (text.length > 0) yield { text, level }
}

export const documentAssembler: Assembler = {
  kind: 'assembler',
  ...describe({
    name: 'document',
    data: 'text',
    summary: 'Texts of all results in one document, in chunk order',
    about: `Joins texts in chunk order. Where neither side has white space at the joint, a line
break is put there, so that no heading or word runs into the text before it. Where the
partitioner "document" cut between such characters, nothing is put.`,
    params: SELECTION,
    example: '--partitioner document --assembler document --input book.md --out translated'
  }),
  async assemble(results, out, params, { signal, notes }) {
    const { seams } = (notes ?? {}) as DocumentNotes
    await out.write(await textOutputName(results, params), stitched(results, params, new Set(seams), signal))
  }
}

async function* stitched(
  results: ResultSet,
  params: Readonly<Record<string, unknown>>,
  seams: ReadonlySet<number>,
  signal: AbortSignal
): AsyncIterable<Uint8Array> {
  let last: number | undefined
  let lastChunk = -1
  for await (const { chunk, path, open } of textResults(results, params)) {
    signal.throwIfAborted()
    const isSeam = seams.has(chunk) && lastChunk === chunk - 1
    let isFirst = true
    for await (const bytes of readText(open(), path, { keepsBom: last === undefined })) {
      if (bytes.length === 0) continue
      if (isFirst && !isSeam && runsTogether(last, bytes[0])) yield Buffer.from('\n')
      isFirst = false
      yield bytes
      last = bytes.at(-1)
      lastChunk = chunk
    }
  }
}

const SPACE = 0x20

const runsTogether = (before = SPACE, after = SPACE): boolean => before > SPACE && after > SPACE
