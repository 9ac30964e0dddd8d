import { crc32 } from 'node:zlib'
import { NightshiftError } from '../../model/errors.ts'
import type { FileRef } from '../../model/files.ts'
import { LIMITS } from '../../model/limits.ts'
import { awaitsIngest, type ChunkOrigin, type ChunkRef, hasProvisionalKey } from '../../model/pending-hash.ts'
import type { BlobStore } from '../../model/services.ts'
import type { Job } from '../job-state.ts'
import { LOOSE } from '../tables.ts'
import { inParallel } from '../../util/in-parallel.ts'
import { isListed, BucketListing, postListedSource } from './buckets/listing.ts'
import type { StepContent } from './content/job-locks.ts'
import { markUploadsUsed } from './content/user-content.ts'
import type { CoordinatorIo } from './coordinator-io.ts'
import { sha256Of } from '../../fs/file-hash.ts'

/** One chunk is read while the one before waits for the disk. */
const COPY_CONCURRENCY = 2

/**
 * Copies the scanned or listed chunks of a running job into the store. Each can be leased as soon as it is there.
 * @throws NS_E_INPUT_UNREADABLE when an input file has changed since the scan
 */
export async function ingestJob(io: CoordinatorIo, job: Job, signal: AbortSignal): Promise<void> {
  const { id: jobId, spec } = job.record
  await io.locks.withStep(jobId, io.blobs, async content => {
    content.waitForSpace = await io.waits.spaceWaiter(jobId, signal)
    if (isListed(job.record)) return await downloadListed(io, job, content, signal)
    await inParallel(job.chunks, COPY_CONCURRENCY, signal, async ({ index, input }, stop) => {
      const { origin } = input
      if (origin === undefined || !awaitsIngest(input)) return
      const bytes = readOrigin(io.blobs, spec.source[origin.file] as FileRef, origin)
      const stored = await content.put(bytes, { signal: stop })
      await io.blobs.sync()
      stop.throwIfAborted()
      io.post({ kind: 'chunk-ingested', jobId, index, sha256: stored.sha256 })
      content.handOff([stored])
    })
    await io.caughtUp()
    await hashJobSource(io, job, content, signal)
  })
}

/** Concurrent downloads; small objects are latency-bound. */
const DOWNLOAD_CONCURRENCY = 8

async function downloadListed(io: CoordinatorIo, job: Job, content: StepContent, signal: AbortSignal): Promise<void> {
  const listing = new BucketListing(io, job.record)
  const left = job.chunks.flatMap(({ index, input }) => (awaitsIngest(input) ? index : []))
  await inParallel(left, DOWNLOAD_CONCURRENCY, signal, async (index, stop) => {
    const options = { signal: stop, maxBytes: LIMITS.inputBytes }
    const stored = await listing.readNew(index, async data => await content.put(data, options), stop)
    await io.blobs.sync()
    stop.throwIfAborted()
    io.post({ kind: 'chunk-ingested', jobId: job.record.id, index, ...stored })
    content.handOff([stored])
  })
  await postListedSource(io, job, signal)
}

/** Copies the first chunk while the scan goes on. If that fails it stays as it is, and `ingestJob` reports why. */
export async function ingestEarly(
  { blobs }: CoordinatorIo,
  { record }: Job,
  content: StepContent,
  chunk: ChunkRef,
  signal: AbortSignal
): Promise<ChunkRef> {
  const { origin } = chunk
  if (origin === undefined) return chunk
  const bytes = readOrigin(blobs, record.spec.source[origin.file] as FileRef, origin)
  const stored = await content.put(bytes, { signal }).catch(() => undefined)
  return stored === undefined ? chunk : { ...chunk, sha256: stored.sha256 }
}

async function* readOrigin(blobs: BlobStore, file: FileRef, origin: ChunkOrigin): AsyncGenerator<Uint8Array> {
  let checksum = 0
  for (const part of origin.parts)
    for await (const bytes of blobs.open(file.sha256, part)) {
      checksum = crc32(bytes, checksum)
      yield bytes
    }
  if (checksum === origin.crc32) return
  throw new NightshiftError('NS_E_INPUT_UNREADABLE', `${file.path} was changed while the job was reading it`, {
    remedy: 'run the job again, with --reuse to keep its results, and do not write to its input while it runs'
  })
}

/** Replaces the provisional keys in a job's source by hashes. Resolves once the job's record has them. */
export async function hashJobSource(
  io: CoordinatorIo,
  { record, chunks }: Job,
  content: StepContent,
  signal: AbortSignal
): Promise<void> {
  const provisional = record.spec.source.filter(hasProvisionalKey)
  if (provisional.length === 0) return
  const inputs = chunks.map(({ input }) => input)
  const files = await hashedSource(io, record.spec.source, content, signal, inputs)
  // the clean-up after the job will no longer see these keys
  await markUploadsUsed(io, record.user, provisional, record.createdAt)
  await io.store.batch(provisional.map(({ sha256 }) => LOOSE.put(sha256, 0)))
  signal.throwIfAborted()
  io.post({ kind: 'source-hashed', jobId: record.id, files })
  await io.caughtUp()
  signal.throwIfAborted()
}

/**
 * The same files, each named and readable by its hash.
 * @param chunks those that were ingested from them
 */
export async function hashedSource(
  { blobs }: CoordinatorIo,
  source: readonly FileRef[],
  content: StepContent,
  signal: AbortSignal,
  chunks: readonly ChunkRef[] = []
): Promise<FileRef[]> {
  const files = [...source]
  for (const [index, file] of source.entries()) {
    if (!hasProvisionalKey(file)) continue
    const ofFile = chunks.filter(({ origin }) => origin?.file === index)
    const sha256 = await sha256Of(rebuildFile(blobs, file, ofFile), signal)
    if (!(await content.has(sha256))) await blobs.alias(file.sha256, sha256)
    files[index] = { ...file, sha256 }
  }
  return files
}

/**
 * Reads a file from its stored chunks, so that the receipt names the bytes that the job ran on, whatever has become of
 * the file. Only what is in no chunk, such as a title above the header, comes from the file itself.
 */
async function* rebuildFile(blobs: BlobStore, file: FileRef, chunks: readonly ChunkRef[]): AsyncGenerator<Uint8Array> {
  let position = 0
  for (const { sha256, origin } of chunks) {
    let offset = 0
    for (const { start, end } of origin?.parts ?? []) {
      if (start > position) yield* blobs.open(file.sha256, { start: position, end: start })
      // a repeated header lies before the position
      if (start >= position) {
        yield* blobs.open(sha256, { start: offset, end: offset + end - start })
        position = end
      }
      offset += end - start
    }
  }
  if (position < file.size) yield* blobs.open(file.sha256, { start: position, end: file.size })
}
