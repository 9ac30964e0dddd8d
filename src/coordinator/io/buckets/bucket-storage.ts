import { open } from 'node:fs/promises'
import { Readable } from 'node:stream'
import { MIN_SIGNED_BYTES } from '../../../model/direct.ts'
import { asNightshiftError, errorMessage, errorView } from '../../../model/errors.ts'
import { LIMITS } from '../../../model/limits.ts'
import type { ChunkStore, FileContent } from '../../../model/services.ts'
import { MIB } from '../../../model/units.ts'
import { ignoreMissing } from '../../../util/fallible.ts'
import { inParallel } from '../../../util/in-parallel.ts'
import type { Job } from '../../job-state.ts'
import { isTrusted } from '../../verification/trust.ts'
import { type AcceptedResult, type JobFile, type JobStorage, readIntact } from '../job-storage.ts'
import type { StorageIo } from '../storage-io.ts'
import { DirectInput } from './direct-input.ts'
import { BucketListing } from './listing.ts'
import { changedObject, isSameVersion, readUnchanged } from './places.ts'
import { Staging } from './staging.ts'
import { WindowFiles } from './window-files.ts'
import { stagedAmong, WindowResults } from './window-results.ts'
import { JobWindow } from './window.ts'

const TIDY_CONCURRENCY = 8

/** For a reader that stops by closing the stream. */
const never = (): AbortSignal => new AbortController().signal

/** The data of a direct job: in its buckets, apart from a window on the coordinator's disk. */
export class BucketStorage implements JobStorage {
  readonly staging: Staging
  readonly input: DirectInput
  readonly #io: StorageIo
  readonly #job: Job
  readonly #listing: BucketListing
  readonly #results: WindowResults
  readonly #window: JobWindow
  /** by chunk */
  readonly #tidying = new Map<number, Promise<void>>()

  constructor(io: StorageIo, job: Job, windowDir: string) {
    const files = new WindowFiles(windowDir, io.reserve)
    this.#io = io
    this.#job = job
    this.staging = new Staging(io, job.record)
    this.#listing = new BucketListing(io, job.record)
    this.#results = new WindowResults(io, job, files, this.staging)
    this.#window = new JobWindow(io, job, files, this.#listing, this.#results)
    this.input = new DirectInput(io, job, this.#listing, this.#window)
  }

  /** A file is written to its next place before it leaves the window, so this order cannot miss it. */
  async *read(sha256: string, signal = never()): AsyncGenerator<Uint8Array> {
    const { blobs } = this.#io
    await this.#results.recovered
    const file = this.#results.find(sha256)
    const handle = file && (await open(file.hostPath).catch(ignoreMissing))
    if (handle !== undefined) {
      yield* handle.createReadStream()
      return
    }
    const object = (await blobs.has(sha256)) ? undefined : await this.staging.find(sha256)
    yield* object === undefined ? readIntact(blobs, sha256) : this.staging.read(object, sha256, signal)
  }

  async outsideSize(sha256: string): Promise<number | undefined> {
    await this.#results.recovered
    return (this.#results.find(sha256) ?? (await this.staging.find(sha256)))?.size
  }

  async findOutside(kind: 'result' | 'input', sha256: string): Promise<JobFile | undefined> {
    const { record, chunks } = this.#job
    if (kind === 'result') {
      const size = await this.outsideSize(sha256)
      const object = await this.staging.find(sha256)
      if (object !== undefined && !(await this.staging.isIntact(object, never())))
        throw changedObject(record, await this.staging.open(), object, 'NS_E_BLOB_MISSING')
      return size === undefined ? undefined : { size, read: () => this.read(sha256) }
    }
    const inputs = chunks.length > 0 ? chunks.map(({ input }) => input) : record.spec.source
    const index = inputs.findIndex(input => input.sha256 === sha256)
    const listed = index === -1 ? undefined : await this.#listing.find(index)
    if (listed === undefined) return undefined
    const { bucket, object } = listed
    if (!isSameVersion(object, await bucket.objects.find(object.key, never())))
      throw changedObject(record, bucket, object, 'NS_E_BLOB_MISSING')
    return { size: object.size, read: () => readUnchanged(record, bucket, object, sha256, never()) }
  }

  async withChunk<T>(chunk: number, step: (store: ChunkStore) => Promise<T>): Promise<T> {
    return await this.#results.withPins(chunk, async pin => await step(this.#chunkStore(chunk, pin)))
  }

  /** Reads the window, the blob store and the buckets, in this order. Writes to the window. */
  #chunkStore(chunk: number, pin: (sha256: string) => void): ChunkStore {
    const [{ blobs }, { signal }, results] = [this.#io, this.#window, this.#results]
    const size: ChunkStore['size'] = async sha256 => {
      pin(sha256)
      return results.find(sha256, chunk)?.size ?? (await blobs.size(sha256)) ?? (await this.staging.find(sha256))?.size
    }
    const content = async (sha256: string): Promise<FileContent> => {
      pin(sha256)
      const file = results.find(sha256, chunk)
      if (file !== undefined) return { hostPath: file.hostPath, isStored: true }
      if (await blobs.has(sha256)) return await blobs.content(sha256)
      if (this.#job.chunks[chunk]?.input.sha256 === sha256) return (await this.#window.input(chunk)).content
      const staged = await this.staging.find(sha256)
      if (staged === undefined) return await blobs.content(sha256)
      const { hostPath } = await results.put(chunk, this.staging.read(staged, sha256, signal), { signal }, pin)
      return { hostPath, isStored: true }
    }
    const put: ChunkStore['put'] = async (data, options = {}) => {
      if ((options.maxBytes ?? Infinity) <= LIMITS.inlineBytes) return await blobs.put(data, options)
      const file = await results.put(chunk, data instanceof Uint8Array ? Readable.from([data]) : data, options, pin)
      return { sha256: file.sha256, size: file.size }
    }
    return { size, content, put, has: async sha256 => (await size(sha256)) !== undefined }
  }

  /** A reference run that finds no space counts against its chunk, and the window makes space within seconds. */
  async awaitSpaceForRun(chunk: number, signal: AbortSignal): Promise<void> {
    // its input, its result, and the sandbox's copy of that
    await this.#window.awaitSpace(3 * (this.#job.chunks[chunk]?.input.size ?? 0), signal)
  }

  /** A batch is accepted at once, and its transfers would each fill a part of a small disk, fail and start over. */
  async receive<T>(result: AcceptedResult, fetch: () => Promise<T>, signal: AbortSignal): Promise<T> {
    await this.#stageFromWorker(result, signal)
    let bytes = 0
    for (const { sha256, size } of result.files)
      if (size >= MIN_SIGNED_BYTES && !(await this.#isHereOrStaged(sha256, result.chunk))) bytes += size
    // sizes are self-reported, and must not block the inputs
    bytes = Math.min(bytes, 2 * Math.max(MIB, this.#job.chunks[result.chunk]?.input.size ?? 0))
    if (bytes > 0) await this.#window.awaitSpace(bytes, signal)
    return await this.#window.whileLoading(bytes, fetch)
  }

  async #isHereOrStaged(sha256: string, chunk: number): Promise<boolean> {
    return await this.#chunkStore(chunk, () => undefined).has(sha256)
  }

  /** Has a worker write the files of an accepted result to the bucket. */
  async #stageFromWorker({ chunk, files, from }: AcceptedResult, signal: AbortSignal): Promise<void> {
    const { state, transfers, clock, log, hasAllContent } = this.#io
    const { id, user, direct } = this.#job.record
    // A member can fake the bucket too, and could then claim another user's blob without having it.
    const allowsAny = direct?.writers === 'any' && hasAllContent(user)
    const worker = from.find(
      peer => transfers?.isAvailable(peer) && (allowsAny || isTrusted(state, peer, clock.now(), user))
    )
    if (worker === undefined || direct?.writers === 'none') return
    const large = stagedAmong(this.#job.record, files).filter(({ size }) => size >= MIN_SIGNED_BYTES)
    await inParallel([...new Map(large.map(file => [file.sha256, file])).values()], 4, signal, async (file, stop) => {
      if (!(await this.#isHereOrStaged(file.sha256, chunk))) await this.staging.uploadFrom(worker, file, stop)
    }).catch((error: unknown) => {
      if (!signal.aborted) log.info({ job: id, why: errorMessage(error) }, 'a result goes through the coordinator')
    })
  }

  /** Evicts inputs and stages results until the signal aborts. */
  async drain(signal: AbortSignal): Promise<void> {
    await this.#results.recovered
    try {
      for (;;) {
        await this.#window.evictInputs()
        await this.#tidyMore(signal)
      }
    } finally {
      await Promise.all(this.#tidying.values())
    }
  }

  async flush(signal: AbortSignal): Promise<void> {
    await this.#results.recovered
    while (this.#results.due(false).length > 0) await this.#tidyMore(signal)
  }

  /** Starts what is due, and waits a moment. If staging fails the job does, and its results stay for a retry. */
  async #tidyMore(signal: AbortSignal): Promise<void> {
    const { isDiskLow } = this.#window
    signal.throwIfAborted()
    for (const { chunk } of this.#results.due(isDiskLow)) {
      if (this.#tidying.size >= TIDY_CONCURRENCY || this.#tidying.has(chunk)) continue
      const done = this.#results
        .tidy(chunk, isDiskLow, signal)
        .catch((error: unknown) => {
          const failure = errorView(asNightshiftError(error))
          if (!signal.aborted) this.#io.post({ kind: 'step-failed', jobId: this.#job.record.id, error: failure })
        })
        .finally(() => {
          this.#tidying.delete(chunk)
          this.#window.noteChange()
        })
      this.#tidying.set(chunk, done)
    }
    await this.#window.nextChange()
  }

  async stop(): Promise<void> {
    await this.#window.stop()
  }

  forget(): void {
    this.#results.forget()
  }
}
