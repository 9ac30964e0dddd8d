import { hash } from 'node:crypto'
import { buffer } from 'node:stream/consumers'
import { setTimeout as delay } from 'node:timers/promises'
import { removeFile } from '../../../fs/remove-tree.ts'
import { asNightshiftError, errorView, NightshiftError } from '../../../model/errors.ts'
import { LIMITS } from '../../../model/limits.ts'
import { awaitsIngest } from '../../../model/pending-hash.ts'
import type { BlobRef, FileContent } from '../../../model/services.ts'
import { jobEnded } from '../../../model/states.ts'
import { MIB } from '../../../model/units.ts'
import { expectManyListeners } from '#timers'
import { attemptsIn } from '../../attempt.ts'
import type { Chunk, Job } from '../../job-state.ts'
import type { StorageIo } from '../storage-io.ts'
import { acquireUserPermit } from '../user-permits.ts'
import type { BucketListing } from './listing.ts'
import { changedObject, readVersion } from './places.ts'
import type { WindowFiles } from './window-files.ts'
import type { WindowResults } from './window-results.ts'

/** Above this, inputs that no worker is about to fetch are evicted. */
const CACHED_INPUT_BYTES = 96 * MIB
/** With less space than either, the window keeps only what is in use. Comparing results takes several objects. */
const LOW_DISK = { bytes: 32 * MIB, objects: 8 } as const
const DOWNLOADS_PER_USER = 16
const SPACE_POLL_MS = 250
const SPACE_WAIT_MS = 60_000
const POLL_MS = { min: 20, max: 1000 } as const

type Input = BlobRef & { readonly content: FileContent }

/** The space that a direct job takes on the coordinator's disk, and its cache of inputs there. */
export class JobWindow {
  readonly #io: StorageIo
  readonly #job: Job
  readonly #files: WindowFiles
  readonly #listing: BucketListing
  readonly #results: WindowResults
  readonly #inputs = new Map<number, Input>()
  readonly #loads = new Map<number, Promise<Input>>()
  /** total size of the inputs and accepted results that are being downloaded */
  #loadingBytes = 0
  #isDiskLow = false
  #largestBytes: number | undefined
  #change: Promise<void> | undefined
  #onChange: (() => void) | undefined
  #run = newRun()

  constructor(io: StorageIo, job: Job, files: WindowFiles, listing: BucketListing, results: WindowResults) {
    this.#io = io
    this.#job = job
    this.#files = files
    this.#listing = listing
    this.#results = results
  }

  /** Aborts when the job ends or the coordinator stops. */
  get signal(): AbortSignal {
    return this.#run.signal
  }

  get #largest(): number {
    return (this.#largestBytes ??= this.#job.record.spec.source.reduce((max, { size }) => Math.max(max, size), 0))
  }

  get isDiskLow(): boolean {
    return this.#isDiskLow
  }

  /** Total size of the results that wait to be staged. */
  get backlogBytes(): number {
    return this.#results.due(false).reduce((sum, { bytes }) => sum + bytes, 0)
  }

  async #spareBytes(): Promise<number> {
    return (await this.#io.reserve.spareBytes()) - this.#loadingBytes
  }

  /** The input of a chunk that is not next must not make the disk low, or it would be evicted again. */
  async hasSpaceFor(chunk: number): Promise<boolean> {
    const size = this.#job.chunks[chunk]?.input.size ?? 0
    if (size < MIB || chunk <= this.#job.freshFrom) return true
    return (await this.#spareBytes()) - size >= Math.max(LOW_DISK.bytes, LOW_DISK.objects * size)
  }

  /** Gives up after a minute, or once the window has nothing more to give. */
  async awaitSpace(bytes: number, signal: AbortSignal): Promise<void> {
    const end = this.#io.clock.now() + SPACE_WAIT_MS
    while (!signal.aborted && this.#io.clock.now() < end && (await this.#spareBytes()) < bytes) {
      await this.evictInputs({ keepsNext: false })
      if (this.#loadingBytes === 0 && this.#results.isEmpty) return
      await this.nextChange()
    }
  }

  /** Counts the space for a download as taken while it runs. */
  async whileLoading<T>(bytes: number, download: () => Promise<T>): Promise<T> {
    this.#loadingBytes += bytes
    return await download().finally(() => (this.#loadingBytes -= bytes))
  }

  /** The input of a chunk, if it is here and in memory. */
  inlineInput(chunk: number): Uint8Array | undefined {
    const content = this.#inputs.get(chunk)?.content
    return content instanceof Uint8Array ? content : undefined
  }

  /**
   * The input of a chunk, which is downloaded on a miss. The download outlasts its caller, who may ask again. If it
   * fails the job does, since no worker is at fault.
   */
  async input(chunk: number): Promise<Input> {
    const cached = this.#inputs.get(chunk)
    if (cached !== undefined) return cached
    const { signal } = this
    const load = this.#loads.getOrInsertComputed(chunk, () =>
      this.#load(chunk, signal)
        .catch((error: unknown) => {
          const failure = errorView(asNightshiftError(error))
          if (!signal.aborted) this.#io.post({ kind: 'step-failed', jobId: this.#job.record.id, error: failure })
          throw error
        })
        .finally(() => {
          if (this.#loads.get(chunk) === load) this.#loads.delete(chunk)
        })
    )
    return await load
  }

  async #load(chunk: number, signal: AbortSignal): Promise<Input> {
    const ref = this.#job.chunks[chunk]?.input
    if (ref === undefined || jobEnded(this.#job.record.state))
      throw new NightshiftError('NS_E_ABORTED', 'the job has ended')
    const listed = await this.#listing.find(chunk)
    if (listed === undefined) return { ...ref, content: await this.#io.blobs.content(ref.sha256) }
    const { bucket, object } = listed
    const keep = async (data: AsyncIterable<Uint8Array>, size: number) => await this.#keep(data, size, signal)
    const input = await this.#whenSpaceAllows(ref.size, signal, async () =>
      awaitsIngest(ref)
        ? await this.#listing.readNew(chunk, keep, signal)
        : await keep(readVersion(this.#job.record, bucket, object, signal), object.size)
    )
    if (!signal.aborted && (awaitsIngest(ref) || input.sha256 === ref.sha256)) {
      this.#inputs.set(chunk, input)
      return input
    }
    await discard(input)
    throw changedObject(this.#job.record, bucket, object)
  }

  async #whenSpaceAllows(bytes: number, signal: AbortSignal, download: () => Promise<Input>): Promise<Input> {
    for (;;) {
      while (bytes >= MIB && (await this.#spareBytes()) < bytes) await delay(SPACE_POLL_MS, undefined, { signal })
      try {
        return await this.whileLoading(bytes, async () => {
          const release = await acquireUserPermit(this.#io, `load ${this.#job.record.user}`, DOWNLOADS_PER_USER, signal)
          return await download().finally(release)
        })
      } catch (error) {
        if (asNightshiftError(error).code !== 'NS_E_DISK') throw error
      }
      await this.#io.reserve.waitForSpace(signal)
    }
  }

  async #keep(data: AsyncIterable<Uint8Array>, size: number, signal: AbortSignal): Promise<Input> {
    await this.#results.recovered
    if (size > LIMITS.inlineBytes) {
      const { hostPath, ...ref } = await this.#files.put(data, { signal })
      return { ...ref, content: { hostPath, isStored: true } }
    }
    const content = await buffer(data)
    return { sha256: hash('sha256', content), size: content.length, content }
  }

  /** Evicts the inputs of finished chunks and, if space is short, all that no lease needs now. */
  async evictInputs({ keepsNext } = { keepsNext: true }): Promise<void> {
    if (this.#inputs.size === 0 && this.#results.isEmpty) return
    const spare = await this.#io.reserve.spareBytes()
    this.#isDiskLow = spare < Math.max(LOW_DISK.bytes, LOW_DISK.objects * this.#largest)
    const { chunks, freshFrom, active, needsAttempt } = this.#job
    let bytes = 0
    const evicted: Input[] = []
    for (const [index, input] of [...this.#inputs].reverse()) {
      const chunk = chunks[index]
      const isAhead =
        (keepsNext && index === freshFrom) || (index > freshFrom && (!this.#isDiskLow || input.size < MIB))
      const isPinned = this.#results.isPinned(index, input.sha256)
      const isWanted = isAhead || isPinned || (chunk !== undefined && isBeingFetched(chunk))
      const mayRunAgain = chunk?.state !== 'VERIFIED' && (active.has(index) || needsAttempt.has(index))
      if (isWanted || (mayRunAgain && !this.#isDiskLow && bytes + input.size <= CACHED_INPUT_BYTES)) bytes += input.size
      else if (this.#inputs.delete(index)) evicted.push(input)
    }
    await Promise.all(evicted.map(discard))
  }

  /** Resolves soon after the job has changed or a result has been staged, and at the latest after a second. */
  async nextChange(): Promise<void> {
    await (this.#change ??= this.#awaitChange().finally(() => (this.#change = undefined)))
  }

  async #awaitChange(): Promise<void> {
    const changed = Promise.withResolvers<void>()
    const stop = this.#io.changes.add(this.#job.record.id, changed.resolve)
    const timer = setTimeout(changed.resolve, POLL_MS.max)
    this.#onChange = changed.resolve
    await Promise.all([delay(POLL_MS.min), changed.promise])
    clearTimeout(timer)
    stop()
  }

  noteChange(): void {
    this.#onChange?.()
  }

  /** Ends the downloads, and deletes the inputs. */
  async stop(): Promise<void> {
    this.#run.abort(new NightshiftError('NS_E_ABORTED', 'the job has ended'))
    this.#run = newRun()
    this.noteChange()
    const [inputs, loads] = [[...this.#inputs.values()], [...this.#loads.values()]]
    this.#inputs.clear()
    this.#loads.clear()
    await Promise.allSettled([...loads, ...inputs.map(discard)])
  }
}

function newRun(): AbortController {
  const run = new AbortController()
  expectManyListeners(run.signal)
  return run
}

/** A worker gives up on a large input that is still being downloaded here, and the chunk's next attempt needs it. */
function isBeingFetched(chunk: Chunk): boolean {
  if (attemptsIn(chunk, 'LEASED', 'RUNNING').length > 0) return true
  const last = chunk.attempts.at(-1)
  return chunk.state !== 'VERIFIED' && last?.state === 'FAILED' && last.reason.code === 'INPUT_UNAVAILABLE'
}

async function discard({ content }: Input): Promise<void> {
  if ('hostPath' in content) await removeFile(content.hostPath)
}
