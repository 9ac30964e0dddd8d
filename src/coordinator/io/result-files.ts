import { asNightshiftError, errorMessage, NightshiftError } from '../../model/errors.ts'
import type { FileRef } from '../../model/files.ts'
import type { BlobRef, BlobStore, Store } from '../../model/services.ts'
import { Watchdog } from '../../util/deadline.ts'
import type { Chunk } from '../job-state.ts'
import { isNamed } from '../../verification/trust.ts'
import { CHUNKS } from '../tables.ts'
import type { CoordinatorIo } from './coordinator-io.ts'
import type { StepContent } from './content/job-locks.ts'

interface ResultFiles {
  readonly files: readonly FileRef[]
  /** workers that committed to them */
  readonly from: readonly string[]
  /** see the effect `fetch-results` */
  readonly unacceptedOf?: string
  /** is told when they begin to wait for room in the share of that host, and when that ends */
  readonly onHeld?: (isHeld: boolean) => void
  /** a job for which a file counts as here only once a worker has sent it for this job */
  readonly onlyGivenFor?: string
}

/** Reads chunks that are paid, and so no longer in memory. */
export async function readPaidChunks(
  store: Pick<Store, 'get'>,
  { jobId, chunks }: { readonly jobId: string; readonly chunks: readonly number[] }
): Promise<readonly Chunk[]> {
  const read: Chunk[] = []
  for (const index of chunks) {
    const chunk = await CHUNKS.get(store, [jobId, index])
    if (chunk === undefined) throw new NightshiftError('NS_E_DATA_CORRUPT', `chunk ${index} of job ${jobId} is gone`)
    read.push(chunk)
  }
  return read
}

/** Fetches the files of a result, and posts whether they are all stored. */
export async function fetchResultFiles(
  io: CoordinatorIo,
  result: ResultFiles & { readonly jobId: string; readonly chunk: number; readonly value: string },
  signal: AbortSignal
): Promise<void> {
  const { jobId, chunk, value, from } = result
  const job = io.state.jobs.get(jobId)
  // now, as its job forgets the value once it is paid
  const itsChunk = job?.chunks[chunk]
  const content = io.locks.openStep(jobId, io.blobs)
  try {
    const unavailableAt = new Set<string>()
    const onHeld = (isHeld: boolean): void => {
      if (!signal.aborted) io.post({ kind: 'results-held', jobId, chunk, from, isHeld })
    }
    const user = job?.record.user ?? io.state.config.user
    // A member's own worker could name the content of others as its result: to have it put into their output, or read
    // by a result checker of theirs, whose verdicts the worker is told.
    const isHarmless = io.hasAllContent(user) && result.unacceptedOf === undefined
    const isBelieved = isHarmless || from.some(peer => isNamed(io.state, peer))
    const wanted = { ...result, onHeld, ...(isBelieved ? {} : { onlyGivenFor: jobId }) }
    const stored = await fetchFiles(io, content, wanted, unavailableAt, signal)
    if (stored) await io.blobs.sync()
    // they were accepted meanwhile, from a worker that was quicker
    if (itsChunk?.value === value && job?.active.has(chunk) === false)
      for (const { sha256 } of result.files) io.locks.unaccepted.forget(sha256)
    if (!signal.aborted)
      io.post({ kind: 'results-stored', jobId, chunk, value, stored, unavailableAt: [...unavailableAt] })
  } finally {
    content.close()
  }
}

/**
 * Fetches the files that are not here yet from the first worker, and from the next as well when that fails or takes
 * long. Each file is verified by its hash.
 * @param unavailableAt gets the workers that did not deliver
 * @returns false when a file could not be fetched
 */
export async function fetchFiles(
  io: CoordinatorIo,
  content: StepContent,
  { files, from, unacceptedOf, onHeld, onlyGivenFor }: ResultFiles,
  unavailableAt: Set<string>,
  signal: AbortSignal
): Promise<boolean> {
  const missing: FileRef[] = []
  const isGiven = (sha256: string): boolean => onlyGivenFor === undefined || io.locks.given.has(onlyGivenFor, sha256)
  for (const file of files)
    if ((await content.size(file.sha256)) !== file.size || !isGiven(file.sha256)) missing.push(file)
  if (missing.length === 0) return !signal.aborted
  const into = onlyGivenFor === undefined ? io.blobs : givenFor(io, onlyGivenFor)
  const fetch = async (): Promise<boolean> => await fetchFromAny(io, from, missing, into, unavailableAt, signal)
  if (unacceptedOf === undefined) return await fetch()
  return await inShareOf(io, { host: unacceptedOf, files: missing, onHeld }, fetch, signal)
}

type Into = Pick<BlobStore, 'has' | 'put'>

/** The store as if it had nothing but what workers have sent for this job. */
function givenFor({ blobs, locks: { given } }: CoordinatorIo, jobId: string): Into {
  return {
    has: async sha256 => given.has(jobId, sha256) && (await blobs.has(sha256)),
    put: async (data, options) => {
      const ref = await blobs.put(data, options)
      given.add(jobId, ref.sha256)
      return ref
    }
  }
}

/** Waits until a host has room for files that are not accepted yet, and counts those that come against it. */
async function inShareOf(
  { locks, reserve, blobs, log }: CoordinatorIo,
  { host, files, onHeld }: { host: string; files: readonly FileRef[]; onHeld: ResultFiles['onHeld'] },
  fetch: () => Promise<boolean>,
  signal: AbortSignal
): Promise<boolean> {
  const claim = async () => locks.unaccepted.claim(host, files, await reserve.spareBytes())
  let end = await claim()
  if (end === undefined) {
    log.warn({ host }, 'results wait for room on the disk: a host gets half of it at most')
    onHeld?.(true)
  }
  while (end === undefined) {
    await reserve.room(signal)
    if (signal.aborted) return false
    end = await claim()
    if (end !== undefined) onHeld?.(false)
  }
  const came: BlobRef[] = []
  try {
    const stored = await fetch()
    for (const file of files) {
      const size = stored ? file.size : await blobs.size(file.sha256)
      if (size !== undefined && size <= file.size) came.push({ sha256: file.sha256, size })
    }
    return stored
  } finally {
    end(came)
  }
}

async function fetchFromAny(
  io: CoordinatorIo,
  from: readonly string[],
  missing: readonly FileRef[],
  into: Into,
  unavailableAt: Set<string>,
  signal: AbortSignal
): Promise<boolean> {
  const allCame = new AbortController()
  const over = AbortSignal.any([signal, allCame.signal])
  const asked: Promise<boolean>[] = []
  for (const peer of from) {
    if (over.aborted) break
    if (unavailableAt.has(peer)) continue
    const coming = fetchFrom(io, peer, [...missing], into, over).then(came => {
      if (came) allCame.abort()
      else unavailableAt.add(peer)
      return came
    })
    asked.push(coming)
    await endOrDeadline(coming, mostMsFor(missing) * HEAD_START)
  }
  return (await Promise.all(asked)).includes(true) && !signal.aborted
}

/** Resolves when the work is done, or after so many milliseconds. */
async function endOrDeadline(work: Promise<unknown>, ms: number): Promise<void> {
  await new Promise<void>(resolve => {
    const late = new Watchdog(ms, () => new Error('it takes long'))
    late.signal.addEventListener('abort', () => resolve(), { once: true })
    void work.finally(() => {
      late.close()
      resolve()
    })
  })
}

// A worker that sends a byte now and then must not keep a chunk from its end: even a slow line is faster than this.
const LEAST_BYTES_PER_MS = 16
const MOST_MS_PER_FILE = 500
const MOST_MS_TO_BEGIN = 60_000
/** The part of its time after which the next worker is asked too: one could be as slow as it may, to keep the chunk. */
const HEAD_START = 1 / 16

/** A result may have many small files, each of which would take a way there and back. */
const FILES_AT_ONCE = 4

function mostMsFor(files: readonly FileRef[]): number {
  return files.reduce((ms, { size }) => ms + MOST_MS_PER_FILE + size / LEAST_BYTES_PER_MS, MOST_MS_TO_BEGIN)
}

/**
 * Takes the files that came from the list.
 * @returns false when the worker did not deliver one
 */
async function fetchFrom(
  io: CoordinatorIo,
  peer: string,
  missing: FileRef[],
  into: Into,
  signal: AbortSignal
): Promise<boolean> {
  const inTime = new Watchdog(mostMsFor(missing), () => new Error('it sends too slowly'), signal)
  try {
    while (missing.length > 0) {
      const next = missing.slice(-FILES_AT_ONCE)
      const fetched = await Promise.allSettled(
        next.map(async ({ sha256, size }) => {
          await io.transport.fetch(peer, { sha256, size }, into, inTime.signal)
          // what is here already is not fetched, and the bounds of a result hold for the sizes that it names
          if ((await io.blobs.size(sha256)) !== size) throw new Error(`it has not the ${size} bytes that were said`)
        })
      )
      for (const result of fetched) if (result.status === 'rejected') throw result.reason
      missing.length -= next.length
    }
    return true
  } catch (error) {
    if (!signal.aborted && asNightshiftError(error).code === 'NS_E_DISK' && !(await hasFalseSize(io, missing))) {
      io.log.warn({ why: errorMessage(error) }, 'results wait until the disk has room')
      // its worker has done its part, and is to be paid
      await io.reserve.room(signal)
      return await fetchFrom(io, peer, missing, into, signal)
    }
    if (!signal.aborted) {
      const why = errorMessage(inTime.signal.aborted ? inTime.signal.reason : error)
      io.log.warn({ peer, sha256: missing.at(-1)?.sha256, why }, 'a result file could not be fetched')
    }
    return signal.aborted
  } finally {
    inTime.close()
  }
}

/** All that a result names stays while it waits for room. With false sizes that could be all that fills the disk. */
async function hasFalseSize({ blobs }: CoordinatorIo, files: readonly FileRef[]): Promise<boolean> {
  for (const { sha256, size } of files) if (((await blobs.size(sha256).catch(() => size)) ?? size) !== size) return true
  return false
}
