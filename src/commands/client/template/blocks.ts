import { createHash } from 'node:crypto'
import { closeSync, createWriteStream, fstatSync, openSync, readSync, statSync } from 'node:fs'
import { appendFile, unlink, statfs, writeFile } from 'node:fs/promises'
import { join } from 'node:path'
import { pipeline } from 'node:stream/promises'
import { readRange } from '../../../fs/operations.ts'
import { errorMessage, NightshiftError } from '../../../model/errors.ts'
import type { CommandStdin } from '../types.ts'
import { MAX_INPUTS, tooManyInputs } from './limits.ts'

/** How `--pipe` and `--pipepart` split data into the standard input of commands. */
export interface BlockOptions {
  /** bytes per block, default 1 MiB; negative: that many blocks per slot */
  readonly block?: number | undefined
  /** records per block, instead of a size */
  readonly records?: number | undefined
  readonly linesPerRecord?: number | undefined
  /** a boundary is `recend` followed by `recstart`; without either, a newline */
  readonly recstart?: string | undefined
  readonly recend?: string | undefined
  /** repeat the first line in every block */
  readonly header?: boolean | undefined
  readonly skipFirstLine?: boolean | undefined
  readonly slots: number
}

type Block = readonly CommandStdin[]

interface Data {
  readonly size: number
  readonly read: (start: number, end: number) => Buffer
  readonly part: (start: number, end: number) => CommandStdin
}

/** As in GNU parallel, blocks of a stream end before the block size, and those of a file after it. */
type Rounding = 'down' | 'up'

const SCAN_BYTES = 64 * 1024
const DEFAULT_BLOCK_BYTES = 1024 ** 2
/** A larger stream is kept on disk. */
export const MAX_BUFFERED_BYTES = 16 * 1024 ** 2

/**
 * Splits a file without copying it.
 * @param isSpool it holds a stream for this run only, so a resumed run recognises its blocks by their hashes
 */
export function splitFile(hostPath: string, options: BlockOptions, isSpool = false): readonly Block[] {
  const fd = openRegularFile(hostPath)
  try {
    const read = (start: number, end: number): Buffer => {
      const buffer = Buffer.allocUnsafe(end - start)
      return buffer.subarray(0, readSync(fd, buffer, 0, buffer.length, start))
    }
    const part = (start: number, end: number): CommandStdin => {
      if (!isSpool) return { hostPath, start, end }
      const hash = createHash('sha256')
      for (let at = start; at < end; at += SCAN_BYTES) hash.update(read(at, Math.min(end, at + SCAN_BYTES)))
      return { hostPath, start, end, sha256: hash.digest('hex') }
    }
    return split({ size: fstatSync(fd).size, read, part }, options, isSpool ? 'down' : 'up')
  } finally {
    closeSync(fd)
  }
}

function openRegularFile(path: string): number {
  try {
    if (!statSync(path).isFile()) throw new Error('not a regular file')
    return openSync(path, 'r')
  } catch (cause) {
    throw new NightshiftError('NS_E_INPUT_UNREADABLE', `cannot split ${path}: ${errorMessage(cause)}`, {
      remedy: 'name a readable file, or send the data to standard input with --pipe',
      cause
    })
  }
}

/**
 * Reads a stream to its end, because a retry needs its block again, and splits it.
 * @param spoolDirectory provides a directory for a large stream; the caller removes it after the run
 */
export async function splitStream(
  stream: AsyncIterable<Uint8Array>,
  options: BlockOptions,
  spoolDirectory: () => Promise<string>
): Promise<readonly Block[]> {
  const iterator = stream[Symbol.asyncIterator]()
  const buffered: Uint8Array[] = []
  let size = 0
  while (size <= MAX_BUFFERED_BYTES) {
    const next = await iterator.next()
    if (next.done === true) {
      const bytes = Buffer.concat(buffered)
      const read = (start: number, end: number): Buffer => bytes.subarray(start, end)
      return split({ size, read, part: read }, options, 'down')
    }
    buffered.push(next.value)
    size += next.value.length
  }
  const directory = await spoolDirectory()
  const checkSize = await spoolLimit(directory)
  const path = join(directory, 'stdin')
  await pipeline(async function* () {
    yield* buffered
    for await (const part of { [Symbol.asyncIterator]: () => iterator }) {
      size += part.length
      checkSize(size)
      yield part
    }
  }, createWriteStream(path))
  return splitFile(path, options, true)
}

/**
 * Like `splitStream`, but yields blocks as soon as they are complete, and returns the last ones. A file of the spool
 * must not change once commands read it, so the incomplete block moves on to a new file.
 * @param given the block size is not negative
 */
export async function* splitOpenStream(
  stream: AsyncIterable<Uint8Array>,
  given: BlockOptions,
  spoolDirectory: () => Promise<string>
): AsyncGenerator<readonly Block[], readonly Block[]> {
  const directory = await spoolDirectory()
  const checkSize = await spoolLimit(directory)
  const minBytes = given.records === undefined ? (given.block ?? DEFAULT_BLOCK_BYTES) : 0
  let options = given
  let blockCount = 0
  let totalBytes = 0
  let path = join(directory, 'stdin')
  let splitAtBytes = minBytes
  const stored = (blocks: readonly Block[]): readonly Block[] =>
    totalBytes > MAX_BUFFERED_BYTES
      ? blocks
      : blocks.map(block => block.map(part => Buffer.concat([...bytesOf([part])])))
  for await (const piece of stream) {
    totalBytes += piece.length
    checkSize(totalBytes)
    await appendFile(path, piece)
    const { size } = statSync(path)
    if (size <= splitAtBytes) continue
    const blocks = splitFile(path, options, true)
    if (blocks.length < 2) {
      // Looking again only after it has doubled keeps a very long block linear.
      if (size > DEFAULT_BLOCK_BYTES) splitAtBytes = 2 * size
      continue
    }
    blockCount += blocks.length - 1
    if (blockCount >= MAX_INPUTS) throw tooManyInputs('the input has too many blocks')
    const complete = stored(blocks.slice(0, -1))
    const next = join(directory, `stdin-${blockCount}`)
    await writeFile(next, bytesOf(blocks.at(-1) ?? []))
    if (totalBytes <= MAX_BUFFERED_BYTES) await unlink(path)
    path = next
    options = { ...given, skipFirstLine: false }
    splitAtBytes = minBytes
    yield complete
  }
  return stored(splitFile(path, options, true))
}

function* bytesOf(block: Block): Generator<Uint8Array> {
  for (const part of block)
    if (part instanceof Uint8Array) yield part
    else yield* readRange({ file: part.hostPath, start: part.start, size: part.end - part.start })
}

/** Returns a check that throws NS_E_TOO_LARGE for more bytes than a directory should take. */
async function spoolLimit(directory: string): Promise<(bytes: number) => void> {
  const { bavail, bsize } = await statfs(directory)
  return bytes => {
    if (bytes > (bavail * bsize) / 2)
      throw new NightshiftError('NS_E_TOO_LARGE', `standard input exceeds half of the free space in ${directory}`, {
        remedy: 'save it to a file on a larger disk, and use --pipepart -a FILE'
      })
  }
}

function split(data: Data, options: BlockOptions, rounding: Rounding): readonly Block[] {
  const lineEnd = (from: number): number => boundaries(data, from, {}).next().value ?? data.size
  const first = options.skipFirstLine === true ? lineEnd(0) : 0
  let start = options.header === true ? lineEnd(first) : first
  const header = start > first ? [data.part(first, start)] : []
  const { block = DEFAULT_BLOCK_BYTES, slots } = options
  const bytes = block > 0 ? block : Math.ceil((data.size - start) / (-block * slots))
  const blocks: Block[] = []
  while (start < data.size) {
    if (blocks.length === MAX_INPUTS) throw tooManyInputs('the input has too many blocks')
    const end = blockEnd(data, start, start + bytes, options, block > 0 ? rounding : 'up')
    blocks.push([...header, data.part(start, end)])
    start = end
  }
  return blocks
}

function blockEnd(data: Data, start: number, target: number, options: BlockOptions, rounding: Rounding): number {
  const { records, linesPerRecord = 1 } = options
  if (records === undefined && target >= data.size) return data.size
  const mustCount = records !== undefined || linesPerRecord > 1
  let count = 0
  let previous: number | undefined
  for (const end of boundaries(data, mustCount ? start : Math.max(start, target - SCAN_BYTES / 2), options)) {
    if (++count % linesPerRecord !== 0) continue
    if (count / linesPerRecord === records) return end
    if (records === undefined && end > target) return rounding === 'up' ? end : (previous ?? end)
    previous = end
  }
  return records === undefined && rounding === 'down' ? (previous ?? data.size) : data.size
}

/** The offsets after `from` at which a record starts. */
function* boundaries(
  data: Data,
  from: number,
  { recstart, recend = recstart === undefined ? '\n' : '' }: Pick<BlockOptions, 'recstart' | 'recend'>
): Generator<number, undefined> {
  const separator = Buffer.from(recend + (recstart ?? ''))
  const endBytes = Buffer.byteLength(recend)
  for (let offset = from; offset < data.size;) {
    const window = data.read(offset, Math.min(data.size, offset + SCAN_BYTES + separator.length))
    let next = 0
    while (next < Math.min(SCAN_BYTES, window.length)) {
      const at = window.indexOf(separator, next)
      if (at === -1) break
      if (offset + at + endBytes > from) yield offset + at + endBytes
      next = at + Math.max(1, separator.length)
    }
    offset += Math.max(SCAN_BYTES, next)
  }
}
