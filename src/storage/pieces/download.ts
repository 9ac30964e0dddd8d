// The one way in which a large file reaches a machine: in verified pieces, from its public origin where it has one.
import { hash } from 'node:crypto'
import { setTimeout as sleep } from 'node:timers/promises'
import { PIECE_BYTES } from '../../model/asset.ts'
import { asNightshiftError, type ErrorCode, NightshiftError } from '../../model/errors.ts'
import type { BlobRef, BlobSink } from '../../model/services.ts'
import type { RangeReader } from '../../model/task.ts'
import { type Backoff, backoff } from '../../util/backoff.ts'
import { Watchdog } from '../../util/deadline.ts'
import { inParallel } from '../../util/in-parallel.ts'
import { checkHash } from '../blob-checks.ts'
import { pieceSize } from './listing.ts'
import { withPieceBuffer } from './piece-hashes.ts'
import type { PiecedFile } from './pieced-file.ts'
import type { TreeStore } from './tree-store.ts'
import type { Tree } from './tree.ts'

export interface PieceSources {
  /** fetches a listing or a piece; the sink verifies it */
  readonly fetch: (ref: BlobRef, into: BlobSink, signal: AbortSignal) => Promise<void>
  /** tried first, if the file with this path has one */
  readonly origin?: ((path: string) => RangeReader | undefined) | undefined
  readonly onOriginFailure?: (error: unknown) => void
  /** how long to wait for a source that is away; default: not at all */
  readonly patienceMs?: number
  /** @param inFlight the bytes of pieces that have arrived in part */
  readonly onProgress?: (inFlight?: number) => void
}

/** A kill loses the pieces in flight. Small ones are bound by latency, and cost little. */
const LARGE_PIECES_IN_FLIGHT = 3
const SMALL_PIECES_IN_FLIGHT = 6
const MAX_DAMAGED_COPIES = 4
const RETRY: Backoff = { firstMs: 250, maxMs: 4000 }
/** A coordinator that has just restarted may not know the lease yet. */
const OUTAGES: readonly ErrorCode[] = ['NS_E_UNREACHABLE', 'NS_E_UNAUTHORIZED', 'NS_E_NO_COORDINATOR']
const ORIGIN_STALL_MS = 15_000

export async function fetchListing(ref: BlobRef, sources: PieceSources, signal: AbortSignal): Promise<Uint8Array> {
  const text = Buffer.alloc(ref.size)
  const verify = async (): Promise<void> => checkHash(hash('sha256', text), { expect: ref.sha256 })
  const sink = sinkInto(text, ref, verify)
  await withFetchRetries(async () => await sources.fetch(ref, sink, signal), signal, sources.patienceMs)
  return text
}

/**
 * Completes a tree. After any interruption, the next call goes on from the pieces that have arrived.
 * @throws NS_E_BLOB_CORRUPT if a piece keeps arriving damaged, NS_E_DISK, and what `sources.fetch` throws
 */
export async function downloadTree(
  store: TreeStore,
  tree: Tree,
  sources: PieceSources,
  signal: AbortSignal
): Promise<void> {
  await store.gather(tree, signal, sources.onProgress)
  try {
    for (const { path, file } of tree.entries) {
      const read = file.isReady ? undefined : sources.origin?.(path)
      if (read !== undefined) await readOrigin(tree, file, read, sources, signal)
    }
  } catch (error) {
    signal.throwIfAborted()
    sources.onOriginFailure?.(error)
  }
  const missing = tree.missing()
  const areSmall = missing.filter(({ size }) => size < PIECE_BYTES / 4).length > missing.length / 2
  const inFlight = new Map<string, number>()
  const report = (): void => sources.onProgress?.(inFlight.values().reduce((sum, length) => sum + length, 0))
  await inParallel(missing, areSmall ? SMALL_PIECES_IN_FLIGHT : LARGE_PIECES_IN_FLIGHT, signal, async (ref, stop) => {
    // another tree with the same file may have brought it
    if (!tree.lacks(ref.sha256)) return
    await withPieceBuffer(ref.size, async buffer => {
      const keep = async (): Promise<void> => await tree.put(ref.sha256, buffer)
      const sink = sinkInto(buffer, ref, keep, length => {
        inFlight.set(ref.sha256, length)
        report()
      })
      await withFetchRetries(async () => await sources.fetch(ref, sink, stop), stop, sources.patienceMs)
    })
    inFlight.delete(ref.sha256)
    report()
  })
}

function sinkInto(
  buffer: Buffer,
  ref: BlobRef,
  keep: () => Promise<void>,
  onLength?: (length: number) => void
): BlobSink {
  return {
    target: buffer,
    has: () => Promise.resolve(false),
    put: async data => {
      let length = 0
      for await (const part of data instanceof Uint8Array ? [data] : data) {
        if (length + part.length > buffer.length) throw new NightshiftError('NS_E_BLOB_CORRUPT', 'a piece is too long')
        if (part.buffer !== buffer.buffer) buffer.set(part, length)
        length += part.length
        onLength?.(length)
      }
      if (length < buffer.length) throw new NightshiftError('NS_E_BLOB_CORRUPT', 'a piece is too short')
      await keep()
      return ref
    }
  }
}

/** Fetches again after damage, and while the source is away for up to `patienceMs`. */
export async function withFetchRetries<T>(fetch: () => Promise<T>, signal: AbortSignal, patienceMs = 0): Promise<T> {
  const startedAt = performance.now()
  let damaged = 0
  for (let failures = 1; ; failures++) {
    try {
      return await fetch()
    } catch (error) {
      signal.throwIfAborted()
      const { code } = asNightshiftError(error)
      if (code === 'NS_E_BLOB_CORRUPT' && ++damaged < MAX_DAMAGED_COPIES) continue
      if (!OUTAGES.includes(code) || performance.now() - startedAt >= patienceMs) throw error
      await sleep(backoff(RETRY, failures, Math.random()), undefined, { signal })
    }
  }
}

/** Makes one request for each run of missing pieces, since hubs limit the rate of requests. */
async function readOrigin(
  tree: Tree,
  file: PiecedFile,
  read: RangeReader,
  { onProgress }: PieceSources,
  signal: AbortSignal
): Promise<void> {
  let index = 0
  while (index < file.pieces.length) {
    let end = index
    while (end < file.pieces.length && !file.has(end)) end++
    if (end === index) {
      index++
      continue
    }
    const first = index
    const stall = new Watchdog(ORIGIN_STALL_MS, () => new Error('it has stalled'), signal)
    try {
      const data = read(first * PIECE_BYTES, Math.min(file.size, end * PIECE_BYTES), stall)
      const onLength = (length: number): void => {
        stall.progress()
        onProgress?.(length)
      }
      for await (const bytes of cutIntoPieces(data, file.size, first, end, onLength)) {
        await tree.put(file.pieces[index] ?? '', bytes)
        index++
        onProgress?.()
      }
    } catch (error) {
      // as long as each request brings a piece, the next one goes on from there
      if (index === first || signal.aborted) throw error
    } finally {
      stall.close()
    }
  }
}

/** Yields the pieces [first, end) of a file, all in one buffer. */
async function* cutIntoPieces(
  data: AsyncIterable<Uint8Array>,
  fileSize: number,
  first: number,
  end: number,
  onLength: (length: number) => void
): AsyncGenerator<Uint8Array<ArrayBuffer>> {
  const buffer = Buffer.allocUnsafeSlow(pieceSize(fileSize, first))
  let [index, length] = [first, 0]
  for await (let part of data) {
    onLength(length)
    while (part.length > 0) {
      const size = pieceSize(fileSize, index)
      const taken = part.subarray(0, size - length)
      buffer.set(taken, length)
      length += taken.length
      part = part.subarray(taken.length)
      if (length < size) break
      yield buffer.subarray(0, size)
      length = 0
      if (++index === end) return
    }
  }
  throw new Error('its response broke off')
}
