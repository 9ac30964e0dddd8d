import { hash } from 'node:crypto'
import { readdir } from 'node:fs/promises'
import { join } from 'node:path'
import { buffer } from 'node:stream/consumers'
import { setTimeout as delay } from 'node:timers/promises'
import { readRemoteFile } from '../../../data/sources/remote-stores.ts'
import { removeFile, removeTree } from '../../../fs/remove-tree.ts'
import { asNightshiftError, errorView, NightshiftError } from '../../../model/errors.ts'
import { LIMITS } from '../../../model/limits.ts'
import { awaitsIngest } from '../../../model/pending-hash.ts'
import type { BlobRef, FileContent, PutOptions } from '../../../model/services.ts'
import { jobEnded, jobFinal } from '../../../model/states.ts'
import { MIB } from '../../../model/units.ts'
import { expectManyListeners } from '#timers'
import { ignoreMissing } from '../../../util/fallible.ts'
import { attemptsIn } from '../../attempt.ts'
import type { Chunk, Job } from '../../job-state.ts'
import type { CoordinatorIo } from '../coordinator-io.ts'
import { acquireUserPermit } from '../user-permits.ts'
import { BucketListing } from './listing.ts'
import { changedObject } from './places.ts'
import { Staging } from './staging.ts'
import { type WindowFile, WindowFiles } from './window-files.ts'

/** Above this, inputs that no worker is about to fetch are evicted. */
const CACHED_INPUT_BYTES = 96 * MIB
/** With less space than either, the window keeps only what is in use. Comparing results takes several objects. */
export const LOW_DISK = { bytes: 32 * MIB, objects: 8 } as const
const DOWNLOADS_PER_USER = 16
const SPACE_POLL_MS = 250
const POLL_MS = { min: 20, max: 1000 } as const

type Input = BlobRef & { readonly content: FileContent }

/** The results of one chunk that are in the window. */
export interface ResultSlot {
  readonly files: Map<string, WindowFile>
  /** those that only a worker has sent, which keeps them until the chunk is decided */
  readonly fetched: Set<string>
  /** content that steps are using, with their number */
  readonly pins: Map<string, number>
  /** counts the changes of `pins` */
  version: number
  /** the decision that its files were last staged for */
  settledAs?: string
}

/** The data of a direct job that is on the coordinator's disk: a cache of inputs, and results on their way out. */
export class JobWindow {
  readonly job: Job
  readonly listing: BucketListing
  readonly staging: Staging
  /** by chunk */
  readonly results = new Map<number, ResultSlot>()
  /** resolves once `results` has what an earlier process left */
  readonly recovered: Promise<void>
  /** chunks whose results are being staged */
  readonly settling = new Map<number, Promise<void>>()
  /** total size of the inputs and accepted results that are being downloaded */
  loadingBytes = 0
  isDiskLow = false
  readonly #io: CoordinatorIo
  readonly #files: WindowFiles
  readonly #inputs = new Map<number, Input>()
  readonly #loads = new Map<number, Promise<Input>>()
  #largestBytes: number | undefined
  #change: Promise<void> | undefined
  #onChange: (() => void) | undefined
  #run = newRun()

  constructor(io: CoordinatorIo, job: Job) {
    this.#io = io
    this.job = job
    this.listing = new BucketListing(io, job.record)
    this.staging = new Staging(io, job.record)
    this.#files = new WindowFiles(join(windowsDir(io), job.record.id), io.reserve)
    this.recovered = this.#files.recover().then(found => {
      for (const [chunk, file] of found) this.slotOf(chunk).files.set(file.sha256, file)
    })
    // its users get the error
    this.recovered.catch(() => undefined)
  }

  /** Aborts when the job ends or the coordinator stops. */
  get signal(): AbortSignal {
    return this.#run.signal
  }

  get #largest(): number {
    return (this.#largestBytes ??= this.job.record.spec.source.reduce((max, { size }) => Math.max(max, size), 0))
  }

  slotOf(chunk: number): ResultSlot {
    const slot = this.results.get(chunk) ?? { files: new Map(), fetched: new Set(), pins: new Map(), version: 0 }
    this.results.set(chunk, slot)
    return slot
  }

  /** Protects a chunk's input or result from deletion, or with -1 ends that. */
  pin(chunk: number, sha256: string, by: 1 | -1): void {
    const slot = this.slotOf(chunk)
    const count = (slot.pins.get(sha256) ?? 0) + by
    if (count > 0) slot.pins.set(sha256, count)
    else slot.pins.delete(sha256)
    slot.version++
    delete slot.settledAs
    if (slot.files.size + slot.pins.size === 0) this.results.delete(chunk)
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
    const { signal, job } = this
    const load =
      this.#loads.get(chunk) ??
      this.#load(chunk, signal)
        .catch((error: unknown) => {
          const failure = errorView(asNightshiftError(error))
          if (!signal.aborted) this.#io.post({ kind: 'step-failed', jobId: job.record.id, error: failure })
          throw error
        })
        .finally(() => {
          if (this.#loads.get(chunk) === load) this.#loads.delete(chunk)
        })
    this.#loads.set(chunk, load)
    return await load
  }

  async #load(chunk: number, signal: AbortSignal): Promise<Input> {
    const ref = this.job.chunks[chunk]?.input
    if (ref === undefined || jobEnded(this.job.record.state))
      throw new NightshiftError('NS_E_ABORTED', 'the job has ended')
    const listed = await this.listing.find(chunk)
    if (listed === undefined) return { ...ref, content: await this.#io.blobs.content(ref.sha256) }
    const { bucket, object } = listed
    const keep = async (data: AsyncIterable<Uint8Array>, size: number) => await this.#keep(data, size, signal)
    const input = await this.#whenSpaceAllows(ref.size, signal, async () =>
      awaitsIngest(ref)
        ? await this.listing.readNew(chunk, keep, signal)
        : await keep(readRemoteFile(bucket.objects.file(object), signal), object.size)
    )
    if (!signal.aborted && (awaitsIngest(ref) || input.sha256 === ref.sha256)) {
      this.#inputs.set(chunk, input)
      return input
    }
    await discard(input)
    throw changedObject(bucket.name, object.key)
  }

  async #whenSpaceAllows(bytes: number, signal: AbortSignal, download: () => Promise<Input>): Promise<Input> {
    const { reserve } = this.#io
    for (;;) {
      while (bytes >= MIB && (await reserve.spareBytes()) < bytes + this.loadingBytes)
        await delay(SPACE_POLL_MS, undefined, { signal })
      this.loadingBytes += bytes
      let release: (() => void) | undefined
      try {
        release = await acquireUserPermit(this.#io, `load ${this.job.record.user}`, DOWNLOADS_PER_USER, signal)
        return await download()
      } catch (error) {
        if (asNightshiftError(error).code !== 'NS_E_DISK') throw error
      } finally {
        this.loadingBytes -= bytes
        release?.()
      }
      await reserve.waitForSpace(signal)
    }
  }

  async #keep(data: AsyncIterable<Uint8Array>, size: number, signal: AbortSignal): Promise<Input> {
    await this.recovered
    if (size > LIMITS.inlineBytes) {
      const { hostPath, ...ref } = await this.#files.put(data, { signal })
      return { ...ref, content: { hostPath, isStored: true } }
    }
    const content = await buffer(data)
    return { sha256: hash('sha256', content), size: content.length, content }
  }

  /** Evicts the inputs of finished chunks and, if space is short, all that no lease needs now. */
  async evictInputs(): Promise<void> {
    if (this.#inputs.size + this.results.size === 0) return
    const spare = await this.#io.reserve.spareBytes()
    this.isDiskLow = spare < Math.max(LOW_DISK.bytes, LOW_DISK.objects * this.#largest)
    const { chunks, freshFrom, active, needsAttempt } = this.job
    let bytes = 0
    const evicted: Input[] = []
    for (const [index, input] of [...this.#inputs].reverse()) {
      const chunk = chunks[index]
      const isAhead = index === freshFrom || (index > freshFrom && (!this.isDiskLow || input.size < MIB))
      const isPinned = this.results.get(index)?.pins.has(input.sha256) === true
      const isWanted = isAhead || isPinned || (chunk !== undefined && isBeingFetched(chunk))
      const mayRunAgain = chunk?.state !== 'VERIFIED' && (active.has(index) || needsAttempt.has(index))
      if (isWanted || (mayRunAgain && !this.isDiskLow && bytes + input.size <= CACHED_INPUT_BYTES)) bytes += input.size
      else if (this.#inputs.delete(index)) evicted.push(input)
    }
    await Promise.all(evicted.map(discard))
  }

  /** @param onStored called before anything can delete the file */
  async putResult(
    chunk: number,
    data: AsyncIterable<Uint8Array>,
    options: PutOptions,
    onStored: (sha256: string) => void
  ): Promise<WindowFile> {
    await this.recovered
    const file = await this.#files.putResult(chunk, data, options)
    const { files, fetched } = this.slotOf(chunk)
    const known = files.get(file.sha256)
    if (options.expect === undefined) fetched.delete(file.sha256)
    else if (known === undefined) fetched.add(file.sha256)
    files.set(file.sha256, known ?? file)
    onStored(file.sha256)
    if (known !== undefined) await removeFile(file.hostPath)
    return known ?? file
  }

  /** Deletes results of a chunk, apart from those that a step is using. */
  async dropResults(chunk: number, hashes: readonly string[]): Promise<void> {
    const { files, fetched, pins } = this.slotOf(chunk)
    const dropped = hashes.flatMap(sha256 => (pins.has(sha256) ? [] : (files.get(sha256) ?? [])))
    for (const { sha256 } of dropped) {
      files.delete(sha256)
      fetched.delete(sha256)
      this.#io.locks.unaccepted.forget(sha256)
    }
    if (files.size + pins.size === 0) this.results.delete(chunk)
    await Promise.all(dropped.map(async ({ hostPath }) => await removeFile(hostPath)))
  }

  /** Resolves soon after the job has changed or a result has been staged, and at the latest after a second. */
  async nextChange(): Promise<void> {
    await (this.#change ??= this.#awaitChange().finally(() => (this.#change = undefined)))
  }

  async #awaitChange(): Promise<void> {
    const changed = Promise.withResolvers<void>()
    const stop = this.#io.changes.add(this.job.record.id, changed.resolve)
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

const windowsDir = ({ reserve }: CoordinatorIo): string => join(reserve.dir, 'windows')

const windows = new WeakMap<object, Map<string, JobWindow>>()

/** The window of a direct job; undefined for any other job, and once it can no longer run. */
export function windowOf(io: CoordinatorIo, job: Job | undefined): JobWindow | undefined {
  if (job?.record.direct === undefined || jobFinal(job.record)) return undefined
  const open = windows.get(io.state) ?? new Map<string, JobWindow>()
  const window = open.get(job.record.id) ?? new JobWindow(io, job)
  windows.set(io.state, open.set(job.record.id, window))
  return window
}

/** Stops the window of a job that has ended, or all of them. */
export async function stopWindows(io: CoordinatorIo, jobId?: string): Promise<void> {
  const stopped = [...(windows.get(io.state) ?? [])].filter(([id]) => id === (jobId ?? id))
  await Promise.all(stopped.map(async ([, window]) => await window.stop()))
}

/** Deletes the windows of jobs that are removed or can no longer be retried. */
export async function removeWindows(io: CoordinatorIo): Promise<void> {
  const open = windows.get(io.state)
  const names = (await readdir(windowsDir(io)).catch(ignoreMissing)) ?? []
  for (const id of new Set([...names, ...(open?.keys() ?? [])])) {
    const record = io.state.jobs.get(id)?.record
    if (record !== undefined && !jobFinal(record)) continue
    for (const { files } of open?.get(id)?.results.values() ?? [])
      for (const sha256 of files.keys()) io.locks.unaccepted.forget(sha256)
    open?.delete(id)
    await removeTree(join(windowsDir(io), id))
  }
}
