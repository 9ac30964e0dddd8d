import { crc32 } from 'node:zlib'
import type { ChunkData, SourceFile } from '../../../model/block.ts'
import { type ChunkRef, UNKNOWN_HASH } from '../../../model/pending-hash.ts'

/** Below this average size, reading each chunk separately costs more than streaming all of them. */
export const MIN_SCANNED_CHUNK_BYTES = 256 * 1024
/** All of them travel in one message. */
const MAX_SCANNED_CHUNKS = 100_000
const PROGRESS_BYTES = 32 * 1024 ** 2

/**
 * Finds the byte ranges of all chunks without keeping or hashing their data.
 * @param onFirst gets the first chunk at once, unless it is small
 * @returns undefined as soon as chunks prove too small, too many, or not to be verbatim parts of the input
 */
export async function scanChunks(
  chunks: AsyncIterable<ChunkData>,
  source: readonly Pick<SourceFile, 'path'>[],
  onProgress: (bytes: number) => void,
  onFirst: (chunk: ChunkRef) => void
): Promise<ChunkRef[] | undefined> {
  const indexes = new Map(source.map(({ path }, i) => [path, i]))
  const found: ChunkRef[] = []
  let [total, reported] = [0, 0]
  for await (const chunk of chunks) {
    const maxChunks = Math.min(MAX_SCANNED_CHUNKS, source.length + total / MIN_SCANNED_CHUNK_BYTES)
    if (chunk.place === undefined || found.length > maxChunks) return undefined
    let [size, checksum] = [0, 0]
    for await (const bytes of chunk) {
      size += bytes.length
      checksum = crc32(bytes, checksum)
    }
    const { file, parts } = chunk.place()
    const ref = { sha256: UNKNOWN_HASH, size, origin: { file: indexes.get(file) as number, parts, crc32: checksum } }
    found.push(ref)
    if (found.length === 1 && size >= MIN_SCANNED_CHUNK_BYTES) onFirst(ref)
    total += size
    if (total - reported < PROGRESS_BYTES) continue
    onProgress(total - reported)
    reported = total
  }
  return found
}
