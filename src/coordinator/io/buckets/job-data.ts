// Reads the files of a job, wherever they are.
import { open } from 'node:fs/promises'
import { NightshiftError } from '../../../model/errors.ts'
import type { BlobRef } from '../../../model/services.ts'
import { ignoreMissing } from '../../../util/fallible.ts'
import type { Job } from '../../job-state.ts'
import type { StepContent } from '../content/job-locks.ts'
import type { CoordinatorIo } from '../coordinator-io.ts'
import { BucketListing } from './listing.ts'
import { changedObject, isSameVersion, readUnchanged } from './places.ts'
import { Staging } from './staging.ts'
import type { WindowFile } from './window-files.ts'
import { windowOf } from './window.ts'

export interface JobFile {
  readonly size: number
  readonly read: () => AsyncIterable<Uint8Array>
}

/** For a reader that stops by closing the stream. */
const never = (): AbortSignal => new AbortController().signal

async function findInWindow(io: CoordinatorIo, job: Job, sha256: string): Promise<WindowFile | undefined> {
  const window = windowOf(io, job)
  await window?.recovered
  for (const { files } of window?.results.values() ?? []) if (files.has(sha256)) return files.get(sha256)
  return undefined
}

/**
 * Streams a result or an output. A file of a direct job is written to its next place before it leaves the window, so
 * this order cannot miss it.
 */
export async function* readResult(
  io: CoordinatorIo,
  job: Job,
  sha256: string,
  signal = never()
): AsyncGenerator<Uint8Array> {
  const file = await findInWindow(io, job, sha256)
  const handle = file && (await open(file.hostPath).catch(ignoreMissing))
  const staging = new Staging(io, job.record)
  const isHere = job.record.direct === undefined || handle !== undefined || (await io.blobs.has(sha256))
  const object = isHere ? undefined : await staging.find(sha256)
  yield* handle?.createReadStream() ?? (object ? staging.read(object, sha256, signal) : io.blobs.open(sha256))
}

/** The size of a result of a direct job that is in its window or its bucket. Does not ask the bucket. */
export async function directResultSize(io: CoordinatorIo, job: Job, sha256: string): Promise<number | undefined> {
  if (job.record.direct === undefined) return undefined
  return ((await findInWindow(io, job, sha256)) ?? (await new Staging(io, job.record).find(sha256)))?.size
}

/**
 * Finds a result or an output of a direct job that is not in the blob store.
 * @throws NS_E_BLOB_MISSING if the bucket no longer has it
 */
export async function findDirectResult(
  io: CoordinatorIo,
  job: Job,
  sha256: string,
  signal = never()
): Promise<JobFile | undefined> {
  const size = await directResultSize(io, job, sha256)
  if (size === undefined) return undefined
  const staging = new Staging(io, job.record)
  const object = await staging.find(sha256)
  if (object !== undefined && !(await staging.isIntact(object, signal)))
    throw missing((await staging.open()).name, object.key)
  return { size, read: () => readResult(io, job, sha256, signal) }
}

/** Finds an input of a direct job in its bucket. */
export async function findDirectInput(io: CoordinatorIo, job: Job, sha256: string): Promise<JobFile | undefined> {
  const { record, chunks } = job
  if (record.direct === undefined) return undefined
  const inputs = chunks.length > 0 ? chunks.map(({ input }) => input) : record.spec.source
  const index = inputs.findIndex(input => input.sha256 === sha256)
  const listed = index === -1 ? undefined : await new BucketListing(io, record).find(index)
  if (listed === undefined) return undefined
  const { bucket, object } = listed
  if (!isSameVersion(object, await bucket.objects.find(object.key, never()))) throw missing(bucket.name, object.key)
  return { size: object.size, read: () => readUnchanged(bucket, object, sha256, never()) }
}

function missing(place: string, key: string): NightshiftError {
  const { message, remedy } = changedObject(place, key)
  return new NightshiftError('NS_E_BLOB_MISSING', message, { remedy })
}

/**
 * Gives a job a result file of an earlier, direct one: in its own staging area if it is direct too, and else in the
 * blob store. Returns false if the file is gone.
 */
export async function adoptResult(
  io: CoordinatorIo,
  { job, earlier, content }: { readonly job: Job; readonly earlier: Job; readonly content: StepContent },
  file: BlobRef,
  signal: AbortSignal
): Promise<boolean> {
  const { sha256 } = file
  if ((await directResultSize(io, earlier, sha256)) === undefined) return false
  const [from, to] = [new Staging(io, earlier.record), new Staging(io, job.record)]
  if (job.record.direct !== undefined && (await to.find(sha256)) !== undefined) return true
  const object = await from.find(sha256)
  if (object !== undefined && !(await from.isIntact(object, signal))) return false
  const read = (): AsyncIterable<Uint8Array> => readResult(io, earlier, sha256, signal)
  if (job.record.direct === undefined) await content.put(read(), { expect: sha256, signal })
  else await (object === undefined ? to.upload(file, read, signal) : to.copyFrom(from, object, file, signal))
  return true
}
