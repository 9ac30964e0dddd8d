import { asNightshiftError, errorMessage, NightshiftError } from '../../model/errors.ts'
import type { FileRef } from '../../model/files.ts'
import type { BlobRef, ChunkStore, Store } from '../../model/services.ts'
import { Watchdog } from '../../util/deadline.ts'
import type { Chunk } from '../job-state.ts'
import { isOwnOrAllowlisted } from '../verification/trust.ts'
import { CHUNKS } from '../tables.ts'
import type { CoordinatorIo } from './coordinator-io.ts'
import type { StepContent } from './content/job-locks.ts'

interface ResultFiles {
  readonly files: readonly FileRef[]
  /** workers that committed to them */
  readonly from: readonly string[]
  /** see the effect `fetch-results` */
  readonly unacceptedOf?: string
  /** called when the fetch blocks on that host's quota, and when it resumes */
  readonly onHeld?: (isHeld: boolean) => void
  /** requires proof of possession: a stored file counts only if a worker transferred it for this job */
  readonly onlyGivenFor?: string
}

/** Reads paid chunks, which are no longer in memory. */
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
  store: ChunkStore,
  result: ResultFiles & { readonly jobId: string; readonly chunk: number; readonly value: string },
  signal: AbortSignal
): Promise<void> {
  const { jobId, chunk, value, from } = result
  const job = io.state.jobs.get(jobId)
  // capture it now: the job drops the value after payment
  const itsChunk = job?.chunks[chunk]
  await io.locks.withStep(jobId, store, async content => {
    const unavailableAt = new Set<string>()
    const onHeld = (isHeld: boolean): void => {
      if (!signal.aborted) io.post({ kind: 'results-held', jobId, chunk, from, isHeld })
    }
    const user = job?.record.user ?? io.state.config.user
    // A member's worker could claim another user's blob as its result, to exfiltrate it through the job's output or
    // the verdicts of a result checker.
    const isHarmless = io.hasAllContent(user) && result.unacceptedOf === undefined
    const skipsProof = isHarmless || from.some(peer => isOwnOrAllowlisted(io.state, peer))
    const wanted = { ...result, onHeld, ...(skipsProof ? {} : { onlyGivenFor: jobId }) }
    const isAccepted = job !== undefined && itsChunk?.state === 'VERIFIED' && itsChunk.value === value
    const fetch = async (): Promise<boolean> => await fetchFiles(io, content, wanted, unavailableAt, signal)
    const stored = await (isAccepted ? io.storage.of(job).receive(result, fetch, signal) : fetch())
    if (stored) await io.blobs.sync()
    // a faster worker's copy was accepted in the meantime
    if (itsChunk?.value === value && job?.active.has(chunk) === false)
      for (const { sha256 } of result.files) io.locks.unaccepted.forget(sha256)
    if (!signal.aborted)
      io.post({ kind: 'results-stored', jobId, chunk, value, stored, unavailableAt: [...unavailableAt] })
  })
}

/**
 * Fetches missing files from the first worker, hedging to the next on failure or delay. Verifies each file's hash.
 * @param unavailableAt collects the workers that failed to deliver
 * @returns false if a file could not be fetched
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
  const into = onlyGivenFor === undefined ? content.store : jobScopedStore(io, content.store, onlyGivenFor)
  const fetch = async (): Promise<boolean> => await fetchFromAny(io, from, missing, into, unavailableAt, signal)
  if (unacceptedOf === undefined) return await fetch()
  return await withHostQuota(io, content.store, { host: unacceptedOf, files: missing, onHeld }, fetch, signal)
}

type FetchTarget = Pick<ChunkStore, 'has' | 'put' | 'size'>

/** A view of the store with only the blobs that workers transferred for this job. */
function jobScopedStore({ locks: { given } }: CoordinatorIo, blobs: ChunkStore, jobId: string): FetchTarget {
  return {
    has: async sha256 => given.has(jobId, sha256) && (await blobs.has(sha256)),
    size: async sha256 => await blobs.size(sha256),
    put: async (data, options) => {
      const ref = await blobs.put(data, options)
      given.add(jobId, ref.sha256)
      return ref
    }
  }
}

/** Waits for the host's quota of unaccepted files, and charges it for those received. */
async function withHostQuota(
  { locks, reserve, log }: CoordinatorIo,
  blobs: ChunkStore,
  { host, files, onHeld }: { host: string; files: readonly FileRef[]; onHeld: ResultFiles['onHeld'] },
  fetch: () => Promise<boolean>,
  signal: AbortSignal
): Promise<boolean> {
  const claim = async () => locks.unaccepted.claim(host, files, await reserve.spareBytes())
  let end = await claim()
  if (end === undefined) {
    log.warn({ host }, 'results are waiting for disk quota: a host may use at most half the free space')
    onHeld?.(true)
  }
  while (end === undefined) {
    await reserve.waitForSpace(signal)
    if (signal.aborted) return false
    end = await claim()
    if (end !== undefined) onHeld?.(false)
  }
  const received: BlobRef[] = []
  try {
    const stored = await fetch()
    for (const file of files) {
      const size = stored ? file.size : await blobs.size(file.sha256)
      if (size !== undefined && size <= file.size) received.push({ sha256: file.sha256, size })
    }
    return stored
  } finally {
    end(received)
  }
}

async function fetchFromAny(
  io: CoordinatorIo,
  from: readonly string[],
  missing: readonly FileRef[],
  into: FetchTarget,
  unavailableAt: Set<string>,
  signal: AbortSignal
): Promise<boolean> {
  const completed = new AbortController()
  const over = AbortSignal.any([signal, completed.signal])
  const asked: Promise<boolean>[] = []
  for (const peer of from) {
    if (over.aborted) break
    if (unavailableAt.has(peer)) continue
    const coming = fetchFrom(io, peer, [...missing], into, over).then(received => {
      if (received) completed.abort()
      else unavailableAt.add(peer)
      return received
    })
    asked.push(coming)
    await waitAtMost(coming, fetchTimeoutMs(missing) * HEDGE_FRACTION)
  }
  return (await Promise.all(asked)).includes(true) && !signal.aborted
}

/** Resolves when the work settles, or after `ms`. */
async function waitAtMost(work: Promise<unknown>, ms: number): Promise<void> {
  await new Promise<void>(resolve => {
    const late = new Watchdog(ms, () => new Error('timed out'))
    late.signal.addEventListener('abort', () => resolve(), { once: true })
    void work.finally(() => {
      late.close()
      resolve()
    })
  })
}

// Slowloris protection: a minimum transfer rate that even a slow link exceeds.
const MIN_BYTES_PER_MS = 16
const TIMEOUT_PER_FILE_MS = 500
const BASE_TIMEOUT_MS = 60_000
/** Fraction of the timeout after which the next worker is asked too, so that one cannot stall up to the limit. */
const HEDGE_FRACTION = 1 / 16

/** Hides the round trips of many small files. */
const FETCH_CONCURRENCY = 4

function fetchTimeoutMs(files: readonly FileRef[]): number {
  return files.reduce((ms, { size }) => ms + TIMEOUT_PER_FILE_MS + size / MIN_BYTES_PER_MS, BASE_TIMEOUT_MS)
}

/**
 * Removes fetched files from `missing`.
 * @returns false if the worker failed to deliver one
 */
async function fetchFrom(
  io: CoordinatorIo,
  peer: string,
  missing: FileRef[],
  into: FetchTarget,
  signal: AbortSignal
): Promise<boolean> {
  const watchdog = new Watchdog(fetchTimeoutMs(missing), () => new Error('the transfer is too slow'), signal)
  try {
    while (missing.length > 0) {
      const next = missing.slice(-FETCH_CONCURRENCY)
      const fetched = await Promise.allSettled(
        next.map(async ({ sha256, size }) => {
          await io.transport.fetch(peer, { sha256, size }, into, watchdog.signal)
          // existing blobs are not fetched, and result limits were checked only against the declared sizes
          if ((await into.size(sha256)) !== size) throw new Error(`size differs from the declared ${size} bytes`)
        })
      )
      for (const result of fetched) if (result.status === 'rejected') throw result.reason
      missing.length -= next.length
    }
    return true
  } catch (error) {
    if (!signal.aborted && asNightshiftError(error).code === 'NS_E_DISK' && !(await hasFalseSize(into, missing))) {
      io.log.warn({ why: errorMessage(error) }, 'results are waiting for disk space')
      // retry: the worker is not at fault and must be paid
      await io.reserve.waitForSpace(signal)
      return await fetchFrom(io, peer, missing, into, signal)
    }
    if (!signal.aborted) {
      const why = errorMessage(watchdog.signal.aborted ? watchdog.signal.reason : error)
      io.log.warn({ peer, sha256: missing.at(-1)?.sha256, why }, 'a result file could not be fetched')
    }
    return signal.aborted
  } finally {
    watchdog.close()
  }
}

/** A result pins its blobs while it waits for space. With false sizes, it could pin everything that fills the disk. */
async function hasFalseSize(blobs: FetchTarget, files: readonly FileRef[]): Promise<boolean> {
  for (const { sha256, size } of files) if (((await blobs.size(sha256).catch(() => size)) ?? size) !== size) return true
  return false
}
