import { subtle } from 'node:crypto'
import type { FileHandle } from 'node:fs/promises'
import { availableParallelism } from 'node:os'
import { PIECE_BYTES } from '../../model/asset.ts'
import { inParallel } from '../../util/in-parallel.ts'
import { pieceCount, pieceSize } from './listing.ts'

/** Leaves a thread of libuv's four for other work. */
export const HASH_CONCURRENCY = Math.min(3, availableParallelism())
const MAX_SPARE_BUFFERS = 4

const spareBuffers: Buffer<ArrayBuffer>[] = []

/** Lends a buffer of `size` bytes. Mapping a new one for each piece would cost a third as much as hashing it. */
export async function withPieceBuffer<T>(size: number, work: (buffer: Buffer<ArrayBuffer>) => Promise<T>): Promise<T> {
  if (size < PIECE_BYTES / 4) return await work(Buffer.allocUnsafeSlow(size))
  const buffer = spareBuffers.pop() ?? Buffer.allocUnsafeSlow(PIECE_BYTES)
  // after a failure, a read may still be filling it
  const result = await work(buffer.subarray(0, size))
  if (spareBuffers.length < MAX_SPARE_BUFFERS) spareBuffers.push(buffer)
  return result
}

/** Hashes in the thread pool. */
export async function pieceHash(bytes: Uint8Array<ArrayBuffer>): Promise<string> {
  return new Uint8Array(await subtle.digest('SHA-256', bytes)).toHex()
}

/** Fills `buffer` from `position`, and returns the part that the file has. */
export async function readFully(
  file: FileHandle,
  buffer: Buffer<ArrayBuffer>,
  position: number
): Promise<Buffer<ArrayBuffer>> {
  let length = 0
  while (length < buffer.length) {
    const { bytesRead } = await file.read(buffer, length, buffer.length - length, position + length)
    if (bytesRead === 0) break
    length += bytesRead
  }
  return buffer.subarray(0, length)
}

interface HashOptions {
  /** default: 0 */
  readonly start?: number | undefined
  readonly signal: AbortSignal
  readonly onBytes?: ((count: number) => void) | undefined
}

/** The hashes of the pieces of `size` bytes of a file. */
export async function hashPieces(
  file: FileHandle,
  size: number,
  { start = 0, signal, onBytes }: HashOptions
): Promise<string[]> {
  const indexes = Array.from({ length: pieceCount(size) }, (_, index) => index)
  return await inParallel(indexes, Math.min(HASH_CONCURRENCY, indexes.length), signal, async index => {
    return await withPieceBuffer(pieceSize(size, index), async buffer => {
      const sha256 = await pieceHash(await readFully(file, buffer, start + index * PIECE_BYTES))
      onBytes?.(buffer.length)
      return sha256
    })
  })
}
