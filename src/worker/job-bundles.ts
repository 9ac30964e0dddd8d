import { Value } from '@sinclair/typebox/value'
import { blobInputs } from '../data/blocks/task-files.ts'
import { NightshiftError } from '../model/errors.ts'
import { bundleKey } from '../model/files.ts'
import type { BlobRef, BlobStore } from '../model/services.ts'
import { type InputFile, type Ran, ranOf, type TaskSpec, TaskSpecSchema } from '../model/task.ts'
import { SMALL_BLOB_BYTES } from '../storage/blob-store.ts'
import { DocumentRates } from '../util/document-rates.ts'
import { SharedLoad } from '../util/shared-load.ts'
import type { LeasedTask } from './attempts.ts'
import { Shares, specExcess, type TaskBounds } from './leases.ts'

/** The spec and app files shared by all tasks of a job. */
export interface JobBundle {
  readonly spec: TaskSpec
  readonly files: readonly InputFile[]
  /** what the worker attests that it ran */
  readonly ran: Ran
}

/** Fetches content and pins it for `owner` until released. */
interface SharedContent {
  readonly fetch: (owner: string, coordinator: string, ref: BlobRef, signal: AbortSignal) => Promise<void>
  readonly release: (owner: string) => void
}

/** Few jobs are active at a time. */
const MOST_BUNDLES = 64
const MIB = 1024 ** 2
/** Total memory limit. A 1 MB spec can list the same small file 10,000 times. */
const MEMORY_BYTES = 256 * MIB
/** Ratio of a parsed spec's memory size to its length. */
const SPEC_FACTOR = 3
/**
 * Fraction of the disk for one host's apps. Its transfers may stall forever and its inputs can take half, so this
 * leaves a quarter for others.
 */
const PART_OF_HOST = 1 / 4

/** The task fields that identify its bundle. */
type BundleTask = Pick<LeasedTask, 'coordinator' | 'member' | 'charged' | 'spec'>

function userOf({ coordinator, member = '' }: BundleTask): string {
  return `${coordinator}/${member}`
}

interface Kept {
  readonly load: SharedLoad<JobBundle>
  /** pin owner, unique per load: an abandoned load may still store a file after its successor has finished */
  readonly owner: string
  /** fair-share key that its disk usage is charged to */
  readonly charged: string
  /** tasks waiting for or using it */
  users: number
  /** total file size; 0 until the spec arrives */
  bytes: number
  /** estimated memory size; 0 until the spec arrives */
  memoryBytes: number
}

/** Fetches and reads each job's bundle once. */
export class JobBundles {
  readonly #blobs: BlobStore
  readonly #bounds: () => TaskBounds
  readonly #content: SharedContent
  readonly #kept = new Map<string, Kept>()
  readonly #rates = new DocumentRates()
  #loads = 0

  constructor(blobs: BlobStore, bounds: () => TaskBounds, content: SharedContent) {
    this.#blobs = blobs
    this.#bounds = bounds
    this.#content = content
  }

  /**
   * Calls `run` with the job's bundle, which stays pinned until it returns.
   * @throws NS_E_PROTOCOL if the spec is malformed or exceeds this worker's limits
   * @throws NS_E_TOO_LARGE if it does not fit alongside the bundles in use
   */
  async use<T>(task: BundleTask, signal: AbortSignal, run: (bundle: JobBundle) => Promise<T>): Promise<T> {
    const key = `${userOf(task)}/${task.spec.sha256}`
    const known = this.#kept.get(key)
    const kept = known === undefined || known.load.abandoned ? this.#startLoad(key, task) : known
    if (kept === known && kept.charged !== task.coordinator) {
      // a lone bundle is not rechecked: it fit once, and free space now excludes its own size
      const isTakenUp = kept.users === 0 && this.#usedBeside(kept) > 0
      if ((isTakenUp && this.#isBeyondPart(kept)) || this.#isOneOfTooMany(kept)) throw noRoom()
    }
    kept.users++
    try {
      return await run(await this.#loaded(key, kept, signal))
    } finally {
      kept.users--
      if (kept.load.abandoned) this.#drop(key, kept)
      this.forgetUnused()
    }
  }

  /** Evicts the oldest unused bundles until the count, disk and memory limits are met. */
  forgetUnused(): void {
    const room = this.#bounds().diskMiB * MIB
    let [bytes, memoryBytes] = [0, 0]
    for (const kept of this.#kept.values()) {
      bytes += kept.bytes
      memoryBytes += kept.memoryBytes
    }
    for (const [key, kept] of this.#kept) {
      if (this.#kept.size <= MOST_BUNDLES && bytes <= room && memoryBytes <= MEMORY_BYTES) return
      if (kept.users > 0) continue
      bytes -= kept.bytes
      memoryBytes -= kept.memoryBytes
      this.#drop(key, kept)
    }
  }

  async #loaded(key: string, kept: Kept, signal: AbortSignal): Promise<JobBundle> {
    try {
      return await kept.load.wait(signal)
    } catch (error) {
      if (!signal.aborted) this.#drop(key, kept)
      throw error
    }
  }

  #startLoad(key: string, task: BundleTask): Kept {
    const owner = `${key}/${++this.#loads}`
    const load = new SharedLoad(async signal => await this.#load(key, owner, task, signal))
    const kept = { load, owner, charged: task.charged, users: 0, bytes: 0, memoryBytes: 0 }
    this.#kept.delete(key)
    this.#kept.set(key, kept)
    return kept
  }

  #drop(key: string, kept: Kept): void {
    if (this.#kept.get(key) === kept) this.#kept.delete(key)
    // wait for the load, so that a fetch in progress is released too
    void kept.load.ended.then(() => this.#content.release(kept.owner))
  }

  /** Reserves disk and memory before fetching an app's files. Untrusted peers are limited to their fair share. */
  #reserve(key: string, { coordinator, charged, spec }: BundleTask, files: TaskSpec['files']): void {
    const kept = this.#kept.get(key)
    // the load was abandoned
    if (kept === undefined) return
    kept.bytes = files.reduce((sum, { size }) => sum + size, 0)
    const inMemory = files.reduce((sum, { size }) => sum + (size <= SMALL_BLOB_BYTES ? size : 0), 0)
    kept.memoryBytes = inMemory + SPEC_FACTOR * spec.size
    this.forgetUnused()
    if (charged === coordinator) return
    const [disk, memory] = [new Shares(), new Shares()]
    for (const other of this.#kept.values()) {
      if (other === kept) continue
      disk.add(other.charged, other.bytes)
      memory.add(other.charged, other.memoryBytes)
    }
    const room = this.#bounds().diskMiB * MIB
    if (this.#isBeyondPart(kept) || !disk.hasRoom(charged, kept.bytes, room)) throw noRoom()
    if (!memory.hasRoom(charged, kept.memoryBytes, MEMORY_BYTES))
      throw new NightshiftError('NS_E_TOO_LARGE', 'not enough memory for this app alongside the running ones')
  }

  #isBeyondPart(kept: Kept): boolean {
    return kept.bytes + this.#usedBeside(kept) > this.#bounds().diskMiB * MIB * PART_OF_HOST
  }

  /**
   * Four hosts' shares fill the disk, and overlapping tasks could pin their apps indefinitely. Other hosts' usage
   * counts only up to this host's own, so that small apps still run.
   */
  #isOneOfTooMany(kept: Kept): boolean {
    const own = kept.bytes + this.#usedBeside(kept)
    const others = new Map<string, number>()
    for (const { charged, bytes, users } of this.#kept.values())
      if (users > 0 && charged !== kept.charged) others.set(charged, Math.min(own, (others.get(charged) ?? 0) + bytes))
    return [...others.values()].reduce((sum, bytes) => sum + bytes, 0) > this.#bounds().diskMiB * MIB
  }

  /** Size of the same host's other bundles in use. */
  #usedBeside(kept: Kept): number {
    const others = [...this.#kept.values()].filter(it => it !== kept && it.charged === kept.charged && it.users > 0)
    return others.reduce((sum, { bytes }) => sum + bytes, 0)
  }

  async #load(key: string, owner: string, task: BundleTask, signal: AbortSignal): Promise<JobBundle> {
    const { coordinator, charged, spec: ref } = task
    if (charged !== coordinator) await this.#rates.admit(charged, ref.size, signal)
    await this.#content.fetch(owner, coordinator, ref, signal)
    const parts: Uint8Array[] = []
    for await (const part of this.#blobs.open(ref.sha256)) parts.push(part)
    const spec = parseSpec(Buffer.concat(parts).toString('utf8'))
    const excess = specExcess(spec, this.#bounds())
    if (excess !== undefined) throw malformed(excess)
    this.#reserve(key, task, spec.files)
    for (const file of spec.files) await this.#content.fetch(owner, coordinator, file, signal)
    return {
      // tasks with one key share a runner, which a recall kills, so derive the key here and scope it to the user
      spec: { ...spec, bundleKey: `${userOf(task)}/${bundleKey(spec.files)}` },
      files: await blobInputs(spec.files, this.#blobs),
      ran: ranOf(spec)
    }
  }
}

function parseSpec(text: string): TaskSpec {
  const spec = parseJson(text)
  if (!Value.Check(TaskSpecSchema, spec))
    throw malformed(Value.Errors(TaskSpecSchema, spec).First()?.message ?? 'unknown')
  const params = parseJson(spec.params)
  if (params === null || typeof params !== 'object' || Array.isArray(params))
    throw malformed('its parameters are not an object')
  return spec
}

function parseJson(text: string): unknown {
  try {
    return JSON.parse(text)
  } catch {
    throw malformed('it is not JSON')
  }
}

function noRoom(): NightshiftError {
  return new NightshiftError('NS_E_TOO_LARGE', 'not enough disk space for this app alongside the running ones')
}

function malformed(why: string): NightshiftError {
  return new NightshiftError('NS_E_PROTOCOL', `the task specification cannot be used here: ${why}`)
}
