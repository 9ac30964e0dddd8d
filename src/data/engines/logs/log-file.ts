import { isAscii } from 'node:buffer'
import { skipBytes } from '../../../util/skip-bytes.ts'
import { CR, hasCrEndings, LF, lineBlocks, type RecordBlock } from '../input/records.ts'
import { type Bytes } from '../input/streams.ts'
import { bomLength, openText, type TextOptions } from '../input/text.ts'

export interface LogFile {
  /** for messages */
  readonly path: string
  readonly open: () => Bytes
}

interface OpenLog {
  readonly blocks: AsyncIterable<RecordBlock>
  /** where in the file the blocks start; undefined if they are not its bytes */
  readonly offset: number | undefined
}

const HEAD_BYTES = 64 * 1024

/** Lines of several logs are interleaved, so byte order marks are dropped and CR endings become LF. */
export async function openLog({ path, open }: LogFile, options: TextOptions): Promise<OpenLog> {
  const text = await openText(open(), path, options, HEAD_BYTES)
  const offset = bomLength(text.head)
  const blocks = lineBlocks({ ...text, data: skipBytes(text.data, offset) })
  if (hasCrEndings(text.head)) return { blocks: withLf(blocks), offset: undefined }
  return { blocks, offset: text.isVerbatim ? offset : undefined }
}

async function* withLf(blocks: AsyncIterable<RecordBlock>): AsyncIterable<RecordBlock> {
  for await (const block of blocks) {
    const bytes = Buffer.from(block.bytes)
    for (const end of block.ends) if (bytes[end - 1] === CR) bytes[end - 1] = LF
    yield { bytes, ends: block.ends }
  }
}

/** The lines of a log that are not blank, in batches. */
export async function* logLines(file: LogFile, options: TextOptions): AsyncIterable<readonly string[]> {
  for await (const { bytes } of (await openLog(file, options)).blocks)
    yield bytes
      .toString('utf8')
      .split(/\r?\n/)
      .filter(line => /\S/.test(line))
}

/** V8 maps fresh pages for each string above 128 KiB. */
const DECODED_BYTES = 32 * 1024

/** Visits the lines of a block without their endings. `end` is the offset of the next line. */
export function forEachLine(bytes: Buffer, visit: (line: string, end: number) => void): void {
  for (let at = 0; at < bytes.length;) {
    const piece = bytes.subarray(at, bytes.indexOf(LF, at + DECODED_BYTES) + 1 || bytes.length)
    const [text, isDecoded] = [piece.toString('latin1'), isAscii(piece)]
    for (let start = 0; start < text.length;) {
      const end = text.indexOf('\n', start) + 1 || text.length
      let stop = piece[end - 1] === LF ? end - 1 : end
      if (piece[stop - 1] === CR) stop--
      visit(isDecoded ? text.slice(start, stop) : piece.toString('utf8', start, stop), at + end)
      start = end
    }
    at += piece.length
  }
}
