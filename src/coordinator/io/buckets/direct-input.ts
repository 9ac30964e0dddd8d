// How the input of a direct job gets its hashes, and reaches the workers.
import { expectManyListeners } from '#timers'
import { sha256Of } from '../../../fs/file-hash.ts'
import { MIN_SIGNED_BYTES } from '../../../model/direct.ts'
import { type FileRef, totalSize } from '../../../model/files.ts'
import { awaitsIngest } from '../../../model/pending-hash.ts'
import type { BlobRef } from '../../../model/services.ts'
import { parseAttempt } from '../../../model/task.ts'
import { MIB } from '../../../model/units.ts'
import type { BlobSource } from '../../../network/blob-server.ts'
import type { Grant } from '../../../network/signed-transfers.ts'
import type { Lease } from '../../../protocol/control.ts'
import { inParallel } from '../../../util/in-parallel.ts'
import type { Chunk, Job } from '../../job-state.ts'
import { isDistrusted, isTrusted } from '../../verification/trust.ts'
import { slotsOf } from '../../workers.ts'
import type { CoordinatorIo } from '../coordinator-io.ts'
import { backlogBytes } from './direct-results.ts'
import { isListed, type ListedObject, postListedSource } from './listing.ts'
import { type JobWindow, LOW_DISK, windowOf } from './window.ts'

/** Ingest runs ahead of the leases by this many bytes, within a range of chunks. */
const AHEAD = { bytes: 48 * MIB, minChunks: 4, maxChunks: 512 } as const
/** No further chunk is ingested while this much waits to be staged. */
const MAX_BACKLOG_BYTES = 48 * MIB
const CONCURRENCY = 32

/** Hashes the objects of a running job in order, a bounded distance ahead of its leases. */
export async function feedWindow(io: CoordinatorIo, window: JobWindow, signal: AbortSignal): Promise<void> {
  const { job } = window
  const pace = new Pace(io, window)
  expectManyListeners(signal)
  const left = job.chunks.flatMap(({ index }) => (index >= job.freshFrom ? index : []))
  await inParallel(left, CONCURRENCY, signal, async (index, stop) => {
    const { input, state } = job.chunks[index] as Chunk
    const listed = state === 'DECIDED' ? undefined : await window.listing.find(index)
    if (listed === undefined) return
    let found: BlobRef | undefined
    if (isSignable(job, listed)) {
      if (!awaitsIngest(input)) return
      await pace.waitFor(index, false, stop)
      found = await hashOnWorker(io, job, (await window.listing.find(index)) as ListedObject, stop)
    }
    if (found === undefined) await pace.waitFor(index, true, stop)
    if (!awaitsIngest(input) && index < job.freshFrom) return
    const { sha256, size } = found ?? (await window.input(index))
    stop.throwIfAborted()
    if (awaitsIngest(input)) io.post({ kind: 'chunk-ingested', jobId: job.record.id, index, sha256, size })
  })
  if (isListed(job.record)) await postListedSource(io, job, signal)
}

/** Holds ingest back. */
class Pace {
  readonly #io: CoordinatorIo
  readonly #window: JobWindow
  /** total size of the chunks before each */
  readonly #offsets: Float64Array
  #slots = { count: 0, at: -Infinity }

  constructor(io: CoordinatorIo, window: JobWindow) {
    this.#io = io
    this.#window = window
    const { chunks } = window.job
    this.#offsets = new Float64Array(chunks.length + 1)
    for (const { index, input } of chunks) this.#offsets[index + 1] = (this.#offsets[index] ?? 0) + input.size
  }

  /** @param isStored the object will take space in the window */
  async waitFor(index: number, isStored: boolean, signal: AbortSignal): Promise<void> {
    while (!this.#isDue(index, isStored) || (isStored && !(await this.#hasSpace(index)))) {
      await this.#window.nextChange()
      signal.throwIfAborted()
    }
  }

  #isDue(index: number, isStored: boolean): boolean {
    const { freshFrom } = this.#window.job
    const ahead = index - freshFrom
    const bytes = (this.#offsets[index + 1] ?? 0) - (this.#offsets[freshFrom] ?? 0)
    const isNear = ahead < AHEAD.minChunks || (ahead < AHEAD.maxChunks && bytes <= AHEAD.bytes)
    return (isNear || (!isStored && ahead < 2 * this.#countSlots())) && backlogBytes(this.#window) <= MAX_BACKLOG_BYTES
  }

  /** A chunk that is not next must not make the disk low, or it would be evicted again. */
  async #hasSpace(index: number): Promise<boolean> {
    const { chunks, freshFrom } = this.#window.job
    const size = chunks[index]?.input.size ?? 0
    if (size < MIN_SIGNED_BYTES || index <= freshFrom) return true
    return (
      (await this.#io.reserve.spareBytes()) - this.#window.loadingBytes - size >=
      Math.max(LOW_DISK.bytes, LOW_DISK.objects * size)
    )
  }

  #countSlots(): number {
    const now = performance.now()
    if (now - this.#slots.at < 1000) return this.#slots.count
    const connected = [...this.#io.state.workers.values()].filter(({ connected }) => connected)
    this.#slots = { count: connected.reduce((sum, worker) => sum + slotsOf(worker), 0), at: now }
    return this.#slots.count
  }
}

/** Hashes the whole input without storing it. A job that reuses results needs all hashes before it starts. */
export async function hashListedSource(io: CoordinatorIo, window: JobWindow, signal: AbortSignal): Promise<void> {
  const { job, listing } = window
  const { id: jobId, spec } = job.record
  const step = io.steps.start(jobId, totalSize(spec.source))
  const hashHere = async (data: AsyncIterable<Uint8Array>): Promise<BlobRef> => {
    let size = 0
    async function* counted(): AsyncGenerator<Uint8Array> {
      for await (const part of data) {
        size += part.length
        yield part
      }
    }
    return { sha256: await sha256Of(counted()), size }
  }
  const files = await inParallel([...spec.source.entries()], 8, signal, async ([index, { path }], stop) => {
    const listed = (await listing.find(index)) as ListedObject
    const found = isSignable(job, listed) ? await hashOnWorker(io, job, listed, stop) : undefined
    const file: FileRef = { path, ...(found ?? (await listing.readNew(index, hashHere, stop))) }
    step.add(file.size)
    return file
  }).finally(step.end)
  io.post({ kind: 'source-hashed', jobId, files })
  await io.caughtUp()
  signal.throwIfAborted()
}

/** Without a version, a request would also read whatever replaces the object. */
function isSignable({ record }: Job, { bucket, object }: ListedObject): boolean {
  if (record.spec.config.trust === 'local') return false
  return bucket.objects.signer !== undefined && object.version !== undefined && object.size >= MIN_SIGNED_BYTES
}

async function signRead(io: CoordinatorIo, job: Job, listed: ListedObject, signal: AbortSignal): Promise<Grant> {
  const { key, version = '' } = listed.object
  const request = await listed.bucket.objects.signer?.signRead({ key, version }, signal)
  return { url: '', headers: {}, ...request, isOwners: job.record.user === io.state.config.user }
}

/** Has the least busy own worker hash an object. Undefined if there is none, or it fails. */
async function hashOnWorker(
  io: CoordinatorIo,
  job: Job,
  listed: ListedObject,
  signal: AbortSignal
): Promise<BlobRef | undefined> {
  const { state, transfers, clock } = io
  if (transfers === undefined) return undefined
  const [worker] = [...state.ownMachines]
    .filter(peer => transfers.isAvailable(peer) && isTrusted(state, peer, clock.now(), job.record.user))
    .filter(peer => !state.dismissed.has(peer) && !isDistrusted(job, peer) && !state.workers.get(peer)?.draining)
    .sort((a, b) => transfers.pending(a) - transfers.pending(b))
  if (worker === undefined) return undefined
  const { size } = listed.object
  const sha256 = await transfers.transfer(worker, { size }, async () => await signRead(io, job, listed, signal), signal)
  return sha256 === undefined ? undefined : { sha256, size }
}

/** The chunk of a direct job that has this input and is leased to this worker. */
function leasedChunk(io: CoordinatorIo, worker: string, sha256: string): readonly [JobWindow, Chunk] | undefined {
  const inFlight = io.state.workers.get(worker)?.inFlight
  if (inFlight?.hasInput(sha256) !== true) return undefined
  for (const key of inFlight) {
    const { jobId, chunk: index } = parseAttempt(key)
    const job = io.state.jobs.get(jobId)
    const chunk = job?.chunks[index]
    const window = chunk?.input.sha256 === sha256 ? windowOf(io, job) : undefined
    if (window !== undefined && chunk !== undefined) return [window, chunk]
  }
  return undefined
}

/** Signs a request for an input that the worker has leased. */
export async function grantInput(io: CoordinatorIo, worker: string, sha256: string): Promise<Grant | undefined> {
  const [window, chunk] = leasedChunk(io, worker, sha256) ?? []
  const listed = chunk && (await window?.listing.find(chunk.index))
  if (window === undefined || listed === undefined || !isSignable(window.job, listed)) return undefined
  return await signRead(io, window.job, listed, window.signal)
}

/** Serves a leased input from the window, to a worker that does not read the bucket. */
export function windowedInput(io: CoordinatorIo, worker: string, sha256: string): BlobSource | undefined {
  const [window, chunk] = leasedChunk(io, worker, sha256) ?? []
  if (window === undefined || chunk === undefined) return undefined
  return { size: async () => chunk.input.size, content: async () => (await window.input(chunk.index)).content }
}

/** Adds a small input to a lease of a direct job, or tells the worker that it can ask for a signed request. */
export function prepareLease(io: CoordinatorIo, worker: string, lease: Lease): void {
  const { attempt, input } = lease
  const window = windowOf(io, io.state.jobs.get(attempt?.jobId ?? ''))
  if (window === undefined || attempt === undefined || input === undefined) return
  const inline = window.inlineInput(attempt.chunk)
  if (inline !== undefined) input.inline = Uint8Array.from(inline)
  if (input.size >= MIN_SIGNED_BYTES && io.transfers?.isAvailable(worker) === true) lease.isInBucket = true
}
