import { posix } from 'node:path'
import type { ChunkResult } from '../../model/block.ts'
import { NightshiftError } from '../../model/errors.ts'
import type { FileRef } from '../../model/files.ts'

const NAME = /^data_(\d{1,9})\.bin$/

/**
 * Sorts the files that a partitioner block wrote to CHUNKS_DIR by chunk number. Numbers may have leading zeros.
 *
 * @throws NS_E_CHUNK_NAME for a file with another name
 * @throws NS_E_CHUNK_HOLE for a number that is missing or there twice
 * @throws NS_E_NO_CHUNKS when there is no file
 */
export function chunkFiles<T extends { readonly path: string }>(outputs: readonly T[]): T[] {
  const chunks = new Map<number, T>()
  for (const output of outputs) {
    const match = NAME.exec(output.path)
    if (match === null) {
      throw new NightshiftError('NS_E_CHUNK_NAME', `the partitioner wrote "${output.path}", which is not a chunk`, {
        remedy: 'write chunks to CHUNKS_DIR as data_0.bin, data_1.bin and so on, and nothing else'
      })
    }
    const number = Number(match[1])
    const duplicate = chunks.get(number)
    if (duplicate !== undefined)
      throw numberingError(`both "${duplicate.path}" and "${output.path}" are chunk ${number}`)
    chunks.set(number, output)
  }
  if (chunks.size === 0) throw noChunks('the partitioner wrote no file to CHUNKS_DIR')
  return Array.from({ length: chunks.size }, (_, number) => {
    const chunk = chunks.get(number)
    if (chunk === undefined)
      throw numberingError(
        `data_${number}.bin is missing among ${chunks.size} chunks, ` +
          `the last of which is data_${[...chunks.keys()].reduce((a, b) => Math.max(a, b))}.bin`
      )
    return chunk
  })
}

export function noChunks(message: string): NightshiftError {
  return new NightshiftError('NS_E_NO_CHUNKS', message, {
    remedy: "check that the input is not empty and that the partitioner's parameters fit it"
  })
}

function numberingError(message: string): NightshiftError {
  return new NightshiftError('NS_E_CHUNK_HOLE', message, {
    remedy: 'number the chunks 0, 1, 2 … without a gap and without a duplicate'
  })
}

/** A result file and its path among those of all chunks. */
interface PlacedFile {
  readonly chunk: number
  readonly file: FileRef
  readonly placedPath: string
}

/** Memory limit for the list of a job's result files, and for that of their directories. */
const MAX_LIST_BYTES = 128 * 1024 * 1024
/** Overhead per list entry. */
export const FILE_BYTES = 64

/**
 * Returns a function that accounts for each path added to an in-memory list and throws NS_E_TOO_LARGE past the limit.
 */
export function listGuard(): (path: string) => void {
  let bytes = 0
  return path => {
    bytes += Buffer.byteLength(path) + FILE_BYTES
    if (bytes > MAX_LIST_BYTES) throw tooManyResults()
  }
}

/**
 * Places the results of all chunks in one directory, in chunk order. A file keeps its path unless another chunk has the
 * same path, or a directory there. Then it becomes `<stem>_<chunk, zero-padded><ext>`, or `<stem>_<chunk>~<n><ext>`
 * when that is taken, too.
 *
 * The result may be iterated any number of times. Only the distinct paths stay in memory.
 *
 * @throws NS_E_TOO_LARGE for more files than the callers can list
 */
export function layoutResults(chunks: () => AsyncIterable<ChunkResult>, chunkCount: number): AsyncIterable<PlacedFile> {
  let names: Promise<Names> | undefined
  return {
    async *[Symbol.asyncIterator]() {
      const taken = await (names ??= countNames(chunks()))
      const width = String(Math.max(0, chunkCount - 1)).length
      for await (const { chunk, files } of chunks()) {
        for (const file of files) {
          yield { chunk, file, placedPath: place(file.path, String(chunk).padStart(width, '0'), taken) }
        }
      }
    }
  }
}

interface Names {
  readonly writers: ReadonlyMap<string, number>
  readonly directories: ReadonlySet<string>
}

async function countNames(chunks: AsyncIterable<ChunkResult>): Promise<Names> {
  const writers = new Map<string, number>()
  const directories = new Set<string>()
  const [countFile, countDir] = [listGuard(), listGuard()]
  for await (const { files } of chunks) {
    for (const { path } of files) {
      countFile(path)
      writers.set(path, (writers.get(path) ?? 0) + 1)
      // a few deep paths can imply millions of directories
      for (let end = path.lastIndexOf('/'); end > 0; end = path.lastIndexOf('/', end - 1)) {
        const dir = path.slice(0, end)
        if (directories.has(dir)) break
        countDir(dir)
        directories.add(dir)
      }
    }
  }
  return { writers, directories }
}

export function tooManyResults(): NightshiftError {
  return new NightshiftError('NS_E_TOO_LARGE', 'the results have more files or directories than can be listed', {
    remedy: 'let the app write fewer files, or join them with an assembler such as "concat" or "sum"'
  })
}

function place(path: string, chunk: string, { writers, directories }: Names): string {
  if ((writers.get(path) ?? 0) <= 1 && !directories.has(path)) return path
  const ext = posix.extname(path)
  const stem = path.slice(0, path.length - ext.length)
  const free = (candidate: string): boolean => !writers.has(candidate) && !directories.has(candidate)
  let placed = `${stem}_${chunk}${ext}`
  for (let n = 1; !free(placed); n++) placed = `${stem}_${chunk}~${n}${ext}`
  return placed
}

/**
 * The content of RESULTS_INDEX as a stream:
 * `{"chunks": {"0": ["a.txt"]}, "files": {"a.txt": {"chunk": 0, "path": "a.txt", "size": 1, "sha256": "…"}}}`. `path`
 * is the name that the task gave the file.
 */
export async function* resultsIndex(layout: AsyncIterable<PlacedFile>): AsyncIterable<Uint8Array> {
  yield Buffer.from('{"chunks":{')
  let current = -1
  for await (const { chunk, placedPath } of layout) {
    const start = chunk === current ? ',' : `${current === -1 ? '' : '],\n'}"${chunk}":[`
    current = chunk
    yield Buffer.from(start + JSON.stringify(placedPath))
  }
  yield Buffer.from(`${current === -1 ? '' : ']'}},\n"files":{`)
  let separator = ''
  for await (const { chunk, placedPath, file } of layout) {
    const { path, size, sha256 } = file
    yield Buffer.from(`${separator}${JSON.stringify(placedPath)}:${JSON.stringify({ chunk, path, size, sha256 })}`)
    separator = ',\n'
  }
  yield Buffer.from('}}\n')
}
