// How the results of a direct job reach its destination. A result counts as stored once the bucket has confirmed it, or
// once it is durable in the window. So a worker is paid even if the destination is down.
import { createReadStream } from 'node:fs'
import { Readable } from 'node:stream'
import { ignoredFileTest } from '../../../data/compare/rules.ts'
import { asNightshiftError, errorMessage, errorView } from '../../../model/errors.ts'
import { MIN_SIGNED_BYTES } from '../../../model/direct.ts'
import type { FileRef } from '../../../model/files.ts'
import { LIMITS } from '../../../model/limits.ts'
import type { BorrowingStore, FileContent } from '../../../model/services.ts'
import { MIB } from '../../../model/units.ts'
import { inParallel } from '../../../util/in-parallel.ts'
import { attemptsIn } from '../../attempt.ts'
import { type Chunk, isStored, type Job, type JobRecord } from '../../job-state.ts'
import { RESULTS } from '../../tables.ts'
import { isTrusted } from '../../verification/trust.ts'
import type { CoordinatorIo } from '../coordinator-io.ts'
import { acquireUploadPermit } from '../user-permits.ts'
import type { WindowFile } from './window-files.ts'
import { type JobWindow, windowOf } from './window.ts'

/** Small results stay on the coordinator until delivery, which takes fewer requests, but only this much of them. */
const KEPT_BYTES = 48 * MIB
const CONCURRENCY = 8
const SPACE_WAIT_MS = 60_000
const READ_BYTES = 256 * 1024

/** The files of a chunk's result that go to the bucket. Files that are not verified are never delivered. */
export function stagedAmong({ spec, chunkCount }: JobRecord, files: readonly FileRef[]): readonly FileRef[] {
  const share = KEPT_BYTES / chunkCount / files.length
  const minBytes = Math.max(LIMITS.inlineBytes + 1, Math.min(MIN_SIGNED_BYTES, share))
  const large = files.filter(({ size }) => size >= minBytes)
  if (large.length === 0) return large
  const isIgnored = ignoredFileTest(spec)
  return large.filter(({ path }) => !isIgnored(path))
}

/** Runs a step of a chunk. In a direct job, it gets a store that keeps what it writes in the window. */
export async function withChunkContent<T>(
  io: CoordinatorIo,
  job: Job,
  chunk: number,
  step: (io: CoordinatorIo) => Promise<T>
): Promise<T> {
  const window = windowOf(io, job)
  if (window === undefined) return await step(io)
  await window.recovered
  const pinned = new Set<string>()
  const pin = (sha256: string): void => {
    if (!pinned.has(sha256)) window.pin(chunk, sha256, 1)
    pinned.add(sha256)
  }
  try {
    return await step({ ...io, blobs: chunkStore(io.blobs, window, chunk, pin) })
  } finally {
    for (const sha256 of pinned) window.pin(chunk, sha256, -1)
  }
}

/** A reference run that finds no space counts against its chunk, and the window makes space within seconds. */
export async function awaitSpaceForRun(io: CoordinatorIo, job: Job, chunk: number, signal: AbortSignal): Promise<void> {
  const window = windowOf(io, job)
  // its input, its result, and the sandbox's copy of that
  const bytes = 3 * (job.chunks[chunk]?.input.size ?? 0)
  for (const end = io.clock.now() + SPACE_WAIT_MS; window !== undefined && io.clock.now() < end;) {
    if (signal.aborted || (await io.reserve.spareBytes()) - window.loadingBytes >= bytes) return
    await window.nextChange()
  }
}

/**
 * Fetches an accepted result when the window has space for it. A batch is accepted at once, and its transfers would
 * each fill a part of a small disk, fail and start over.
 */
export async function whenResultFits<T>(
  io: CoordinatorIo,
  job: Job,
  { chunk, files }: { readonly chunk: number; readonly files: readonly FileRef[] },
  fetch: () => Promise<T>,
  signal: AbortSignal
): Promise<T> {
  const window = windowOf(io, job)
  if (window === undefined) return await fetch()
  let bytes = 0
  for (const { sha256, size } of files) if (size >= MIN_SIGNED_BYTES && !(await io.blobs.has(sha256))) bytes += size
  // sizes are self-reported, and must not block the inputs
  bytes = Math.min(bytes, 2 * Math.max(MIB, job.chunks[chunk]?.input.size ?? 0))
  for (const end = io.clock.now() + SPACE_WAIT_MS; bytes > 0 && !signal.aborted && io.clock.now() < end;) {
    if ((await io.reserve.spareBytes()) - window.loadingBytes >= bytes) break
    await window.nextChange()
  }
  window.loadingBytes += bytes
  return await fetch().finally(() => (window.loadingBytes -= bytes))
}

/** The blob store, extended by a chunk's input and by its results in the window or the bucket. */
function chunkStore(
  blobs: BorrowingStore,
  window: JobWindow,
  chunk: number,
  pin: (sha256: string) => void
): BorrowingStore {
  const { staging, signal } = window
  const find = (sha256: string): WindowFile | undefined => {
    pin(sha256)
    return window.results.get(chunk)?.files.get(sha256)
  }
  const size: BorrowingStore['size'] = async sha256 =>
    find(sha256)?.size ?? (await blobs.size(sha256)) ?? (await staging.find(sha256))?.size
  const inWindow = async (sha256: string): Promise<FileContent | undefined> => {
    let file = find(sha256)
    if (file === undefined) {
      if (await blobs.has(sha256)) return undefined
      if (window.job.chunks[chunk]?.input.sha256 === sha256) return (await window.input(chunk)).content
      const staged = await staging.find(sha256)
      if (staged === undefined) return undefined
      file = await window.putResult(chunk, staging.read(staged, sha256, signal), { signal }, pin)
    }
    return { hostPath: file.hostPath, isStored: true }
  }
  return {
    size,
    has: async sha256 => (await size(sha256)) !== undefined,
    content: async sha256 => (await inWindow(sha256)) ?? (await blobs.content(sha256)),
    async *open(sha256, { start = 0, end = Infinity } = {}) {
      const content = await inWindow(sha256)
      if (content === undefined) yield* blobs.open(sha256, { start, end })
      else if (content instanceof Uint8Array) yield content.subarray(start, end)
      else if (start < end) yield* createReadStream(content.hostPath, { start, end: end - 1 })
    },
    put: async (data, options = {}) => {
      if ((options.maxBytes ?? Infinity) <= LIMITS.inlineBytes) return await blobs.put(data, options)
      const stream = data instanceof Uint8Array ? Readable.from([data]) : data
      const { sha256, size } = await window.putResult(chunk, stream, options, pin)
      return { sha256, size }
    },
    sync: async () => await blobs.sync(),
    delete: blobs.delete.bind(blobs),
    hashes: blobs.hashes.bind(blobs),
    lend: blobs.lend.bind(blobs),
    alias: blobs.alias.bind(blobs),
    pathOf: blobs.pathOf.bind(blobs),
    copy: blobs.copy.bind(blobs),
    copyParts: blobs.copyParts.bind(blobs)
  }
}

/**
 * Has a worker write the files of an accepted result to the bucket. What is missing afterwards is fetched as usual.
 * @param io with the chunk's store
 */
export async function stageFromWorker(
  io: CoordinatorIo,
  job: Job,
  { files, from }: { readonly files: readonly FileRef[]; readonly from: readonly string[] },
  signal: AbortSignal
): Promise<void> {
  const { state, transfers, clock, log } = io
  const { id, user, direct } = job.record
  const staging = windowOf(io, job)?.staging
  if (staging === undefined || direct?.writers === 'none') return
  // A member can fake the bucket too, and could then claim another user's blob without having it.
  const allowsAny = direct?.writers === 'any' && io.hasAllContent(user)
  const worker = from.find(
    peer => transfers?.isAvailable(peer) && (allowsAny || isTrusted(state, peer, clock.now(), user))
  )
  if (worker === undefined) return
  const large = stagedAmong(job.record, files).filter(({ size }) => size >= MIN_SIGNED_BYTES)
  await inParallel([...new Map(large.map(file => [file.sha256, file])).values()], 4, signal, async (file, stop) => {
    if (!(await io.blobs.has(file.sha256))) await staging.uploadFrom(worker, file, stop)
  }).catch((error: unknown) => {
    if (!signal.aborted) log.info({ job: id, why: errorMessage(error) }, 'a result goes through the coordinator')
  })
}

const decisionOf = (chunk: Chunk | undefined): string => `${chunk?.state} ${chunk?.epoch} ${chunk?.storedAt}`

/** Chunks whose results in the window can be staged or deleted. */
function unsettled({ results, job }: JobWindow): readonly number[] {
  return [...results].flatMap(([index, { files, settledAs }]) => {
    const chunk = job.chunks[index]
    const isDue = files.size > 0 && (chunk?.state === 'DECIDED' || chunk?.state === 'FAILED' || isStored(chunk))
    return isDue && settledAs !== decisionOf(chunk) ? index : []
  })
}

export function backlogBytes(window: JobWindow): number {
  let bytes = 0
  for (const index of unsettled(window)) for (const { size } of window.slotOf(index).files.values()) bytes += size
  return bytes
}

/** Evicts inputs and stages results until the signal aborts. */
export async function drainWindow(io: CoordinatorIo, window: JobWindow, signal: AbortSignal): Promise<void> {
  await window.recovered
  try {
    for (;;) {
      await window.evictInputs()
      await stageMore(io, window, signal)
    }
  } finally {
    await Promise.all(window.settling.values())
  }
}

/** Resolves once all accepted results have left the window. */
export async function stageAll(io: CoordinatorIo, window: JobWindow, signal: AbortSignal): Promise<void> {
  await window.recovered
  while (unsettled(window).length > 0) await stageMore(io, window, signal)
}

/** Starts what can be staged, and waits a moment. If staging fails the job does, and its results stay for a retry. */
async function stageMore(io: CoordinatorIo, window: JobWindow, signal: AbortSignal): Promise<void> {
  const { settling, job } = window
  signal.throwIfAborted()
  const steps = [
    ...unsettled(window).map(chunk => [chunk, settle] as const),
    ...(window.isDiskLow ? spillable(window) : []).map(chunk => [chunk, spill] as const)
  ]
  for (const [chunk, step] of steps) {
    if (settling.size >= CONCURRENCY || settling.has(chunk)) continue
    const done = step(io, window, chunk, signal).catch((error: unknown) => {
      if (signal.aborted) return
      io.post({ kind: 'step-failed', jobId: job.record.id, error: errorView(asNightshiftError(error)) })
    })
    settling.set(
      chunk,
      done.finally(() => {
        settling.delete(chunk)
        window.noteChange()
      })
    )
  }
  await window.nextChange()
}

/**
 * Moves a chunk's accepted files to the bucket or the blob store, and deletes rejected ones. Until the chunk is paid,
 * an equivalent result may be compared again, when its worker no longer has it. So its files are staged too.
 */
async function settle(io: CoordinatorIo, window: JobWindow, index: number, signal: AbortSignal): Promise<void> {
  const { job } = window
  const chunk = job.chunks[index]
  const decision = decisionOf(chunk)
  const supporters = isStored(chunk) ? attemptsIn(chunk, 'VERIFIED', 'REVEALED') : []
  const equivalent = hashesOf(supporters.flatMap(({ result }) => result.files ?? []))
  const slot = window.slotOf(index)
  const [seen, { version }] = [new Map(slot.files), slot]
  await io.caughtUp()
  const files = (await RESULTS.get(io.store, [job.record.id, index])) ?? []
  const [accepted, staged] = [hashesOf(files), hashesOf(stagedAmong(job.record, files))]
  const done: string[] = []
  for (const [sha256, file] of seen) {
    if (accepted.has(sha256)) await (staged.has(sha256) ? stage(io, window, file, signal) : keep(io, job, file, signal))
    else if (equivalent.has(sha256)) {
      if (file.size < MIN_SIGNED_BYTES) continue
      await stage(io, window, file, signal)
    }
    done.push(sha256)
  }
  if (slot.version !== version || decision !== decisionOf(job.chunks[index])) return
  slot.settledAs = decision
  await window.dropResults(index, done)
}

/** Undecided chunks with results that no step is using. Disputes could otherwise fill a small disk, and never end. */
function spillable({ results, job }: JobWindow): readonly number[] {
  return [...results].flatMap(([index, { files, pins }]) =>
    isUndecided(job.chunks[index]) && [...files.keys()].some(sha256 => !pins.has(sha256)) ? index : []
  )
}

const isUndecided = (chunk: Chunk | undefined): boolean => chunk?.state === 'ACTIVE' || chunk?.state === 'PENDING'

/** Deletes results that can be fetched from their workers again, and stages those that were computed here. */
async function spill(io: CoordinatorIo, window: JobWindow, index: number, signal: AbortSignal): Promise<void> {
  const slot = window.slotOf(index)
  const { version } = slot
  const idle = [...slot.files.values()].filter(({ sha256 }) => !slot.pins.has(sha256))
  // a step may have reported them as stored
  await io.caughtUp()
  for (const file of idle) if (!slot.fetched.has(file.sha256)) await stage(io, window, file, signal)
  if (slot.version === version && isUndecided(window.job.chunks[index]))
    await window.dropResults(
      index,
      idle.map(({ sha256 }) => sha256)
    )
}

const hashesOf = (files: readonly FileRef[]): ReadonlySet<string> => new Set(files.map(({ sha256 }) => sha256))

async function stage(io: CoordinatorIo, { job, staging }: JobWindow, file: WindowFile, signal: AbortSignal) {
  if ((await staging.find(file.sha256)) !== undefined) return
  const release = await acquireUploadPermit(io, job.record.user, file.size, signal)
  await staging.upload(file, () => lazily(file), signal).finally(release)
}

async function keep(io: CoordinatorIo, { record }: Job, file: WindowFile, signal: AbortSignal): Promise<void> {
  const content = io.locks.openStep(record.id, io.blobs)
  try {
    await content.put(lazily(file), { expect: file.sha256, signal })
    await io.blobs.sync()
  } finally {
    content.close()
  }
}

/** Opens the file only if it is read. */
async function* lazily(file: WindowFile): AsyncGenerator<Uint8Array> {
  yield* createReadStream(file.hostPath, { highWaterMark: READ_BYTES })
}
