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
import { Listing } from './listing.ts'
import { changedObject } from './places.ts'
import { Staging } from './staging.ts'
import { type WindowFile, WindowFiles } from './window-files.ts'

/** Above this, inputs that no worker is about to fetch are evicted. */
const CACHED_INPUT_BYTES = 96 * MIB
const LOW_DISK_BYTES = 32 * MIB
const DOWNLOADS_PER_USER = 16
const SPACE_POLL_MS = 250
const POLL_MS = { min: 20, max: 1000 } as const

type Input = BlobRef & { readonly content: FileContent }

/** The results of one chunk that are in the window. */
export interface ResultSlot {
  readonly files: Map<string, WindowFile>
  /** those that are staged or not needed */
  readonly obsolete: Set<string>
  /** steps that use them */
  users: number
  /** the decision that its files were last staged for */
  settledAs?: string
}

/** The data of a direct job that is on the coordinator's disk: a cache of inputs, and results on their way out. */
export class JobWindow {
  readonly job: Job
  readonly listing: Listing
  readonly staging: Staging
  /** by chunk */
  readonly results = new Map<number, ResultSlot>()
  /** resolves once `results` has what an earlier process left */
  readonly recovered: Promise<void>
  /** chunks whose results are being staged */
  readonly settling = new Map<number, Promise<void>>()
  /** total size of the inputs that are being downloaded */
  loadingBytes = 0
  readonly #io: CoordinatorIo
  readonly #files: WindowFiles
  readonly #inputs = new Map<number, Input>()
  readonly #loads = new Map<number, Promise<Input>>()
  #waitingForSpace = 0
  #change: Promise<void> | undefined
  #onChange: (() => void) | undefined
  #run = newRun()

  constructor(io: CoordinatorIo, job: Job) {
    this.#io = io
    this.job = job
    this.listing = new Listing(io, job.record)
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

  slotOf(chunk: number): ResultSlot {
    const slot = this.results.get(chunk) ?? { files: new Map(), obsolete: new Set(), users: 0 }
    this.results.set(chunk, slot)
    return slot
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
      while (bytes >= MIB && (await reserve.spareBytes()) < bytes + this.loadingBytes) {
        this.#waitingForSpace++
        await delay(SPACE_POLL_MS, undefined, { signal }).finally(() => this.#waitingForSpace--)
      }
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
    if (this.#inputs.size === 0) return
    const isDiskLow = (await this.#io.reserve.spareBytes()) < LOW_DISK_BYTES
    // a download that a lease needs must not wait for later chunks
    const isBlocked = this.#waitingForSpace > 0 && this.loadingBytes === 0
    const { chunks, freshFrom, active, needsAttempt } = this.job
    let bytes = 0
    const evicted: Input[] = []
    for (const [index, input] of [...this.#inputs].reverse()) {
      const chunk = chunks[index]
      const isAhead = index === freshFrom || (index > freshFrom && !isBlocked)
      const isWanted = isAhead || (chunk !== undefined && isBeingFetched(chunk)) || this.#isInUse(index)
      const mayRunAgain = chunk?.state !== 'VERIFIED' && (active.has(index) || needsAttempt.has(index))
      if (isWanted || (mayRunAgain && !isDiskLow && !isBlocked && bytes + input.size <= CACHED_INPUT_BYTES))
        bytes += input.size
      else if (this.#inputs.delete(index)) evicted.push(input)
    }
    await Promise.all(evicted.map(discard))
  }

  #isInUse(chunk: number): boolean {
    return (this.results.get(chunk)?.users ?? 0) > 0
  }

  async putResult(chunk: number, data: AsyncIterable<Uint8Array>, options: PutOptions): Promise<WindowFile> {
    await this.recovered
    const file = await this.#files.putResult(chunk, data, options)
    const slot = this.slotOf(chunk)
    const known = slot.files.get(file.sha256)
    delete slot.settledAs
    slot.obsolete.delete(file.sha256)
    if (known === undefined) slot.files.set(file.sha256, file)
    else await removeFile(file.hostPath)
    return known ?? file
  }

  /** Deletes the obsolete results of a chunk, unless a step is using them. */
  async dropObsolete(chunk: number): Promise<void> {
    const slot = this.results.get(chunk)
    if (slot === undefined || slot.users > 0) return
    const dropped = [...slot.obsolete].flatMap(sha256 => slot.files.get(sha256) ?? [])
    slot.obsolete.clear()
    for (const { sha256 } of dropped) {
      slot.files.delete(sha256)
      this.#io.locks.unaccepted.forget(sha256)
    }
    if (slot.files.size === 0) this.results.delete(chunk)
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
