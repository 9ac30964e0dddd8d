import { Value } from '@sinclair/typebox/value'
import { blobInputs } from '../data/blocks/task-inputs.ts'
import { Limiter } from '../util/limits/limiter.ts'
import { NightshiftError } from '../model/errors.ts'
import { allBytes, bundleKey, totalSize } from '../model/files.ts'
import type { BlobRef, BlobStore } from '../model/services.ts'
import {
  type InputFile,
  type ProvenanceHashes,
  provenanceHashesOf,
  type TaskSpec,
  TaskSpecSchema
} from '../model/task.ts'
import { MIB } from '../model/units.ts'
import { SMALL_BLOB_BYTES } from '../model/services.ts'
import { DocumentRates } from '../util/document-rates.ts'
import { isObject } from '../util/json.ts'
import { SharedLoad } from '../util/shared-load.ts'
import type { LeasedTask } from './attempts.ts'
import { specExcess, type TaskBounds } from './leases.ts'
import { imageArchitecture, imageFor } from '../model/machine.ts'
import { createSha256 } from '#crypto'
import { BoundedMap } from '../util/bounded-map.ts'

/** The spec and app files shared by all tasks of a job. */
export interface JobBundle {
  readonly spec: TaskSpec
  readonly files: readonly InputFile[]
  /** what the worker attests that it ran */
  readonly ran: ProvenanceHashes
  /** the number of its coordinator's last report of a wrong result, among those of all coordinators */
  readonly doubt?: number | undefined
}

/** Calls `fetch`, which gets a task's app or its input. */
export type ContentDownload = (
  task: Pick<LeasedTask, 'app'>,
  content: readonly BlobRef[],
  signal: AbortSignal,
  fetch: () => Promise<void>
) => Promise<void>

export const downloadAtOnce: ContentDownload = async (_task, _content, _signal, fetch) => await fetch()

/** Fetches content and pins it for `owner` until released. */
interface SharedContent {
  readonly fetch: (owner: string, coordinator: string, ref: BlobRef, signal: AbortSignal) => Promise<void>
  readonly release: (owner: string) => void
  readonly download?: ContentDownload | undefined
}

/** Few jobs are active at a time. */
const MAX_BUNDLES = 64
const MAX_DOUBTERS = 1024
/** Total memory limit. A 1 MB spec can list the same small file 10,000 times. */
const MAX_MEMORY_BYTES = 256 * MIB
/** Ratio of a parsed spec's memory size to its length. */
const SPEC_FACTOR = 3
/**
 * Fraction of the disk for one host's apps. Its transfers may stall forever and its inputs can take half, so this
 * leaves a quarter for others.
 */
const HOST_DISK_FRACTION = 1 / 4

type BundleTask = Pick<LeasedTask, 'coordinator' | 'member' | 'charged' | 'spec' | 'app'>

function userOf({ coordinator, member = '' }: BundleTask): string {
  return `${coordinator}/${member}`
}

interface CachedBundle {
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
  readonly #cache = new Map<string, CachedBundle>()
  readonly #rates = new DocumentRates()
  readonly #lastDoubts = new BoundedMap<string, number>(MAX_DOUBTERS)
  #doubts = 0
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
    const key = `${userOf(task)}/${task.spec.sha256}${this.#generationOf(task)}`
    const known = this.#cache.get(key)
    const cached = known === undefined || known.load.abandoned ? this.#startLoad(key, task) : known
    if (cached === known && cached.charged !== task.coordinator) {
      // a lone bundle is not rechecked: it fit once, and free space now excludes its own size
      const needsRecheck = cached.users === 0 && this.#otherBytesOfHost(cached) > 0
      if ((needsRecheck && this.#exceedsHostQuota(cached)) || this.#isOversubscribed(cached)) throw diskFullError()
    }
    cached.users++
    try {
      return await run(await this.#loaded(key, cached, signal))
    } finally {
      cached.users--
      if (cached.load.abandoned) this.#drop(key, cached)
      this.evictUnused()
    }
  }

  /** Has the coordinator's bundles read and verified again before their next use. */
  doubt(coordinator: string): void {
    this.#lastDoubts.set(coordinator, ++this.#doubts)
  }

  /** Part of every key of a bundle, so that no copy, compiled module or warm process from before a doubt is used. */
  #generationOf({ coordinator }: BundleTask): string {
    const doubt = this.#lastDoubts.get(coordinator)
    return doubt === undefined ? '' : `/${doubt}`
  }

  /** Evicts the oldest unused bundles until the count, disk and memory limits are met. */
  evictUnused(): void {
    const capacity = this.#bounds().diskMiB * MIB
    let [bytes, memoryBytes] = [0, 0]
    for (const cached of this.#cache.values()) {
      bytes += cached.bytes
      memoryBytes += cached.memoryBytes
    }
    for (const [key, cached] of this.#cache) {
      if (this.#cache.size <= MAX_BUNDLES && bytes <= capacity && memoryBytes <= MAX_MEMORY_BYTES) return
      if (cached.users > 0) continue
      bytes -= cached.bytes
      memoryBytes -= cached.memoryBytes
      this.#drop(key, cached)
    }
  }

  async #loaded(key: string, cached: CachedBundle, signal: AbortSignal): Promise<JobBundle> {
    try {
      return await cached.load.wait(signal)
    } catch (error) {
      if (!signal.aborted) this.#drop(key, cached)
      throw error
    }
  }

  #startLoad(key: string, task: BundleTask): CachedBundle {
    const owner = `${key}/${++this.#loads}`
    const load = new SharedLoad(async signal => await this.#load(key, owner, task, signal))
    const cached = { load, owner, charged: task.charged, users: 0, bytes: 0, memoryBytes: 0 }
    this.#cache.delete(key)
    this.#cache.set(key, cached)
    return cached
  }

  #drop(key: string, cached: CachedBundle): void {
    if (this.#cache.get(key) === cached) this.#cache.delete(key)
    // wait for the load, so that a fetch in progress is released too
    void cached.load.ended.then(() => this.#content.release(cached.owner))
  }

  /** Reserves disk and memory before fetching an app's files. Untrusted peers are limited to their fair share. */
  #reserve(key: string, { coordinator, charged, spec }: BundleTask, files: TaskSpec['files']): void {
    const cached = this.#cache.get(key)
    // the load was abandoned
    if (cached === undefined) return
    cached.bytes = totalSize(files)
    const inMemory = files.reduce((sum, { size }) => sum + (size <= SMALL_BLOB_BYTES ? size : 0), 0)
    cached.memoryBytes = inMemory + SPEC_FACTOR * spec.size
    this.evictUnused()
    if (charged === coordinator) return
    const [disk, memory] = [new Limiter(), new Limiter()]
    for (const other of this.#cache.values()) {
      if (other === cached) continue
      disk.add(other.charged, other.bytes)
      memory.add(other.charged, other.memoryBytes)
    }
    const capacity = this.#bounds().diskMiB * MIB
    if (this.#exceedsHostQuota(cached) || !disk.fitsFairly(charged, cached.bytes, capacity)) throw diskFullError()
    if (!memory.fitsFairly(charged, cached.memoryBytes, MAX_MEMORY_BYTES))
      throw new NightshiftError('NS_E_TOO_LARGE', 'not enough memory for this app alongside the running ones')
  }

  #exceedsHostQuota(cached: CachedBundle): boolean {
    return cached.bytes + this.#otherBytesOfHost(cached) > this.#bounds().diskMiB * MIB * HOST_DISK_FRACTION
  }

  /**
   * Four hosts' shares fill the disk, and overlapping tasks could pin their apps indefinitely. Other hosts' usage
   * counts only up to this host's own, so that small apps still run.
   */
  #isOversubscribed(cached: CachedBundle): boolean {
    const own = cached.bytes + this.#otherBytesOfHost(cached)
    const others = new Map<string, number>()
    for (const { charged, bytes, users } of this.#cache.values())
      if (users > 0 && charged !== cached.charged)
        others.set(charged, Math.min(own, (others.get(charged) ?? 0) + bytes))
    return [...others.values()].reduce((sum, bytes) => sum + bytes, 0) > this.#bounds().diskMiB * MIB
  }

  /** Size of the same host's other bundles in use. */
  #otherBytesOfHost(cached: CachedBundle): number {
    const others = [...this.#cache.values()].filter(
      it => it !== cached && it.charged === cached.charged && it.users > 0
    )
    return others.reduce((sum, { bytes }) => sum + bytes, 0)
  }

  async #load(key: string, owner: string, task: BundleTask, signal: AbortSignal): Promise<JobBundle> {
    const { coordinator, charged, spec: ref } = task
    if (charged !== coordinator) await this.#rates.admit(charged, ref.size, signal)
    const [doubt, generation] = [this.#lastDoubts.get(coordinator), this.#generationOf(task)]
    const fetch = async (content: BlobRef): Promise<void> => {
      if (doubt !== undefined) await this.#deleteIfDamaged(content, signal)
      await this.#content.fetch(owner, coordinator, content, signal)
    }
    await fetch(ref)
    const spec = parseSpec((await allBytes(this.#blobs.open(ref.sha256))).toString('utf8'))
    const excess = specExcess(spec, this.#bounds())
    if (excess !== undefined) throw malformed(excess)
    this.#reserve(key, task, spec.files)
    const { download = downloadAtOnce } = this.#content
    await download(task, spec.files, signal, async () => {
      for (const file of spec.files) await fetch(file)
    })
    return {
      // tasks with one key share a runner, which a recall kills, so derive the key here and scope it to the user
      spec: { ...forThisMachine(spec), bundleKey: `${userOf(task)}/${bundleKey(spec.files)}${generation}` },
      files: await blobInputs(spec.files, this.#blobs),
      ran: provenanceHashesOf(spec),
      doubt
    }
  }

  async #deleteIfDamaged({ sha256 }: BlobRef, signal: AbortSignal): Promise<void> {
    if ((await this.#blobs.size(sha256)) === undefined) return
    const hash = createSha256()
    for await (const bytes of this.#blobs.open(sha256)) {
      signal.throwIfAborted()
      hash.update(bytes)
    }
    if (hash.digest('hex') !== sha256) await this.#blobs.delete(sha256)
  }
}

function parseSpec(text: string): TaskSpec {
  const spec = parseJson(text)
  if (!Value.Check(TaskSpecSchema, spec))
    throw malformed(Value.Errors(TaskSpecSchema, spec).First()?.message ?? 'unknown')
  if (!isObject(parseJson(spec.params))) throw malformed('its parameters are not an object')
  return spec
}

function parseJson(text: string): unknown {
  try {
    return JSON.parse(text)
  } catch {
    throw malformed('it is not JSON')
  }
}

function diskFullError(): NightshiftError {
  return new NightshiftError('NS_E_TOO_LARGE', 'not enough disk space for this app alongside the running ones')
}

function malformed(why: string): NightshiftError {
  return new NightshiftError('NS_E_PROTOCOL', `the task specification cannot be used here: ${why}`)
}

/** Chooses the image's variant. The worker still attests to the whole spec, whose hash pins every variant. */
function forThisMachine(spec: TaskSpec): TaskSpec {
  const { container } = spec
  if (container === undefined) return spec
  return { ...spec, container: { ...container, image: imageFor(container.image, imageArchitecture()) } }
}
