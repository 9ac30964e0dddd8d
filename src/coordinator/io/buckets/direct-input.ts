import { expectManyListeners } from '#timers'
import { sha256Of } from '../../../fs/file-hash.ts'
import { MIN_SIGNED_BYTES } from '../../../model/direct.ts'
import { type FileRef, totalSize } from '../../../model/files.ts'
import { awaitsIngest } from '../../../model/pending-hash.ts'
import type { BlobRef } from '../../../model/services.ts'
import { MIB } from '../../../model/units.ts'
import type { BlobSource } from '../../../network/blob-server.ts'
import type { Grant } from '../../../network/signed-transfers.ts'
import type { Lease } from '../../../protocol/control.ts'
import { inParallel } from '../../../util/in-parallel.ts'
import type { Chunk, Job } from '../../job-state.ts'
import { isDistrusted, isTrusted } from '../../verification/trust.ts'
import { slotsOf } from '../../workers.ts'
import type { StorageIo } from '../storage-io.ts'
import { type BucketListing, isListed, type ListedObject, postListedSource } from './listing.ts'
import type { JobWindow } from './window.ts'

/** Ingest runs ahead of the leases by this many bytes, within a range of chunks. */
const AHEAD = { bytes: 48 * MIB, minChunks: 4, maxChunks: 512 } as const
/** No further chunk is ingested while this much waits to be staged. */
const MAX_BACKLOG_BYTES = 48 * MIB
const CONCURRENCY = 32

/** A worker gets its input from the window, or reads the bucket with a signed request. */
export interface LeasedInput extends BlobSource {
  readonly grant: () => Promise<Grant | undefined>
}

/** How the input of a direct job gets its hashes, and reaches the workers. */
export class DirectInput {
  readonly #io: StorageIo
  readonly #job: Job
  readonly #listing: BucketListing
  readonly #window: JobWindow

  constructor(io: StorageIo, job: Job, listing: BucketListing, window: JobWindow) {
    this.#io = io
    this.#job = job
    this.#listing = listing
    this.#window = window
  }

  /** Hashes the objects of a running job in order, a bounded distance ahead of its leases. */
  async feed(signal: AbortSignal): Promise<void> {
    const [io, job] = [this.#io, this.#job]
    const throttle = new IngestThrottle(io, job, this.#window)
    expectManyListeners(signal)
    const left = job.chunks.flatMap(({ index }) => (index >= job.freshFrom ? index : []))
    await inParallel(left, CONCURRENCY, signal, async (index, stop) => {
      const { input, state } = job.chunks[index] as Chunk
      const listed = state === 'DECIDED' ? undefined : await this.#listing.find(index)
      if (listed === undefined) return
      let found: BlobRef | undefined
      if (this.#isSignable(listed)) {
        if (!awaitsIngest(input)) return
        await throttle.waitFor(index, false, stop)
        found = await this.#hashOnWorker((await this.#listing.find(index)) as ListedObject, stop)
      }
      if (found === undefined) await throttle.waitFor(index, true, stop)
      if (!awaitsIngest(input) && index < job.freshFrom) return
      const { sha256, size } = found ?? (await this.#window.input(index))
      stop.throwIfAborted()
      if (awaitsIngest(input)) io.post({ kind: 'chunk-ingested', jobId: job.record.id, index, sha256, size })
    })
    if (isListed(job.record)) await postListedSource(io, job, signal)
  }

  /** Hashes the whole input without storing it. A job that reuses results needs all hashes before it starts. */
  async hashAll(signal: AbortSignal): Promise<void> {
    const { id: jobId, spec } = this.#job.record
    const step = this.#io.steps.start(jobId, totalSize(spec.source))
    // a read fails unless it has this size
    const hashHere = async (data: AsyncIterable<Uint8Array>, size: number) => ({ sha256: await sha256Of(data), size })
    const files = await inParallel([...spec.source.entries()], 8, signal, async ([index, { path }], stop) => {
      const listed = (await this.#listing.find(index)) as ListedObject
      const found = this.#isSignable(listed) ? await this.#hashOnWorker(listed, stop) : undefined
      const file: FileRef = { path, ...(found ?? (await this.#listing.readNew(index, hashHere, stop))) }
      step.add(file.size)
      return file
    }).finally(step.end)
    this.#io.post({ kind: 'source-hashed', jobId, files })
    await this.#io.caughtUp()
    signal.throwIfAborted()
  }

  leased(chunk: number): LeasedInput {
    const size = this.#job.chunks[chunk]?.input.size
    return {
      size: async () => size,
      content: async () => (await this.#window.input(chunk)).content,
      grant: async () => {
        const listed = await this.#listing.find(chunk)
        return listed && this.#isSignable(listed) ? await this.#signRead(listed, this.#window.signal) : undefined
      }
    }
  }

  /** Adds a small input to a lease, or tells the worker that it can ask for a signed request. */
  prepareLease(worker: string, lease: Lease): void {
    const { attempt, input } = lease
    if (attempt === undefined || input === undefined) return
    const inline = this.#window.inlineInput(attempt.chunk)
    if (inline !== undefined) input.inline = Uint8Array.from(inline)
    if (input.size >= MIN_SIGNED_BYTES && this.#io.transfers?.isAvailable(worker) === true) lease.isInBucket = true
  }

  /** Without a version, a request would also read whatever replaces the object. */
  #isSignable({ bucket, object }: ListedObject): boolean {
    if (this.#job.record.spec.config.trust === 'local') return false
    return bucket.objects.signer !== undefined && object.version !== undefined && object.size >= MIN_SIGNED_BYTES
  }

  async #signRead({ bucket, object: { key, version = '' } }: ListedObject, signal: AbortSignal): Promise<Grant> {
    const request = await bucket.objects.signer?.signRead({ key, version }, signal)
    return { url: '', headers: {}, ...request, isOwners: this.#job.record.user === this.#io.state.config.user }
  }

  /** Has the least busy own worker hash an object. Undefined if there is none, or it fails. */
  async #hashOnWorker(listed: ListedObject, signal: AbortSignal): Promise<BlobRef | undefined> {
    const [{ state, transfers, clock }, job] = [this.#io, this.#job]
    if (transfers === undefined) return undefined
    const [worker] = [...state.ownMachines]
      .filter(peer => transfers.isAvailable(peer) && isTrusted(state, peer, clock.now(), job.record.user))
      .filter(peer => !state.dismissed.has(peer) && !isDistrusted(job, peer) && !state.workers.get(peer)?.draining)
      .sort((a, b) => transfers.pending(a) - transfers.pending(b))
    if (worker === undefined) return undefined
    const { size } = listed.object
    const sha256 = await transfers.transfer(worker, { size }, async () => await this.#signRead(listed, signal), signal)
    return sha256 === undefined ? undefined : { sha256, size }
  }
}

/** Keeps hashing about 48 MiB ahead of the leases. */
class IngestThrottle {
  readonly #io: StorageIo
  readonly #job: Job
  readonly #window: JobWindow
  /** total size of the chunks before each */
  readonly #offsets: Float64Array
  #slots = { count: 0, at: -Infinity }

  constructor(io: StorageIo, job: Job, window: JobWindow) {
    this.#io = io
    this.#job = job
    this.#window = window
    this.#offsets = new Float64Array(job.chunks.length + 1)
    for (const { index, input } of job.chunks) this.#offsets[index + 1] = (this.#offsets[index] ?? 0) + input.size
  }

  /** @param isStored the object will take space in the window */
  async waitFor(index: number, isStored: boolean, signal: AbortSignal): Promise<void> {
    while (!this.#isDue(index, isStored) || (isStored && !(await this.#window.hasSpaceFor(index)))) {
      await this.#window.nextChange()
      signal.throwIfAborted()
    }
  }

  #isDue(index: number, isStored: boolean): boolean {
    const { freshFrom } = this.#job
    const ahead = index - freshFrom
    const bytes = (this.#offsets[index + 1] ?? 0) - (this.#offsets[freshFrom] ?? 0)
    const isNear = ahead < AHEAD.minChunks || (ahead < AHEAD.maxChunks && bytes <= AHEAD.bytes)
    return (isNear || (!isStored && ahead < 2 * this.#countSlots())) && this.#window.backlogBytes <= MAX_BACKLOG_BYTES
  }

  #countSlots(): number {
    const now = performance.now()
    if (now - this.#slots.at < 1000) return this.#slots.count
    const connected = [...this.#io.state.workers.values()].filter(({ connected }) => connected)
    this.#slots = { count: connected.reduce((sum, worker) => sum + slotsOf(worker), 0), at: now }
    return this.#slots.count
  }
}
