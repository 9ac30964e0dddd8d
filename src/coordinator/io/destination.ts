// What a job's destination holds besides its output: its own input, an earlier run's results, the user's objects.
import { readRemoteFile, withRemoteRetries } from '../../data/sources/remote-stores.ts'
import type { BucketObjects, RemoteFile, StoredObject } from '../../data/sources/store-types.ts'
import { sha256Of } from '../../fs/file-hash.ts'
import { isBucket } from '../../model/direct.ts'
import { NightshiftError } from '../../model/errors.ts'
import type { FileRef } from '../../model/files.ts'
import { counted, someOf } from '../../model/labels.ts'
import { defuseGitPath } from '../../model/paths.ts'
import { inParallel } from '../../util/in-parallel.ts'
import type { JobRecord } from '../job-state.ts'
import { reuseCommand } from '../remedies.ts'
import { DESTINATION_OBJECTS, type DestinationObject } from '../tables.ts'
import { deleteRecords } from './content/job-content.ts'
import { FILES_PER_RECORD } from './content/output-list.ts'
import type { CoordinatorIo } from './coordinator-io.ts'

/** How many objects that are not the job's are listed before it starts, and before it delivers. */
const MAX_LISTED = { start: 1000, delivery: 100_000 } as const
const CONCURRENCY = 8

/** Runs a request. A plan does not retry. */
export type RequestRunner = typeof withRemoteRetries

/** A job's destination in a bucket. Paths are relative to it. */
export class Destination {
  readonly #io: CoordinatorIo
  readonly #record: JobRecord
  readonly #objects: BucketObjects
  readonly #name: string
  readonly #signal: AbortSignal
  readonly #attempt: RequestRunner
  /** the job's input and output there */
  readonly #known = new Map<string, DestinationObject>()
  /** the other objects, as far as they were listed */
  #others = new Set<string>()
  #isListingCut = false

  private constructor(
    io: CoordinatorIo,
    record: JobRecord,
    objects: BucketObjects,
    name: string,
    signal: AbortSignal,
    attempt: RequestRunner
  ) {
    this.#attempt = attempt
    this.#io = io
    this.#record = record
    this.#objects = objects
    this.#name = `the destination ${name}`
    this.#signal = signal
  }

  /** Undefined unless the job writes to a bucket. */
  static async open(
    io: CoordinatorIo,
    record: JobRecord,
    signal: AbortSignal,
    attempt = withRemoteRetries
  ): Promise<Destination | undefined> {
    const { dataDestination } = record.spec
    if (!isBucket(dataDestination)) return undefined
    const { store, name } = await io.openPlace(record, dataDestination)
    return store.objects && new Destination(io, record, store.objects, name, signal, attempt)
  }

  /** Leaves the destination out of an input that surrounds it. If the input lies in the destination, protects it. */
  async separateFrom(
    source: BucketObjects | undefined,
    files: readonly RemoteFile[]
  ): Promise<{ readonly files: readonly RemoteFile[]; readonly warnings?: readonly string[] }> {
    if (source === undefined) return { files }
    const objects = files.flatMap(({ object }) => object ?? [])
    if (source.prefix.startsWith(this.#objects.prefix)) {
      await this.#protect(source, objects)
      return { files }
    }
    const inside = new Set(await this.#among(source, objects))
    if (inside.size === 0) return { files }
    if (inside.size === files.length)
      throw new NightshiftError('NS_E_INPUT_UNREADABLE', `all of the input is in ${this.#name}, which is left out`, {
        remedy: 'choose another --out, or name that directory itself as --input'
      })
    return {
      files: files.filter(({ object }) => !inside.has(object as StoredObject)),
      warnings: [`${this.#name} is no part of the input, which leaves out ${counted(inside.size, 'object')}`]
    }
  }

  /** Protects what an earlier job has delivered, which is the input of this one. */
  async protectOutputOf(earlier: JobRecord, outputs: readonly FileRef[]): Promise<void> {
    // its secret may be gone, which matters only if its output is nowhere else
    const other = await Destination.open(this.#io, earlier, this.#signal).catch(() => undefined)
    if (other === undefined) return
    const { keyOf } = other.#objects
    const delivered = outputs.map(({ path, size }) => ({ key: keyOf(defuseGitPath(path)), size, version: undefined }))
    await this.#protect(other.#objects, delivered)
  }

  async #protect(source: BucketObjects, objects: readonly StoredObject[]): Promise<void> {
    for (const { key } of await this.#among(source, objects)) {
      const path = key.slice(this.#objects.prefix.length)
      this.#known.set(path, { path, isInput: true })
    }
  }

  /** Those objects of another location that are in the destination. */
  async #among(source: BucketObjects, objects: readonly StoredObject[]): Promise<readonly StoredObject[]> {
    const { bucket, service, prefix, find } = this.#objects
    const inside = source.bucket === bucket ? objects.filter(({ key }) => key.startsWith(prefix)) : []
    const [first] = inside
    if (first === undefined || source.service === service) return inside
    // One server can have several addresses. If the secret may not look, assume that it is the same.
    const found = await find(first.key, this.#signal).catch(() => first)
    return found !== undefined && found.size === first.size ? inside : []
  }

  /**
   * Returns what the user should know before the job runs. The names of its results are not known yet.
   * @throws NS_E_OUTPUT_UNWRITABLE
   */
  async check(): Promise<readonly string[]> {
    const [signal, what] = [this.#signal, `${this.#name} could not be written`]
    const isAllowed = await this.#attempt(async () => await this.#objects.checkWrite(signal), {
      code: 'NS_E_OUTPUT_UNWRITABLE',
      what,
      signal
    })
    const inputs = [...this.#known.keys()]
    await this.#list(MAX_LISTED.start)
    const others = [...this.#others]
    const warnings: string[] = []
    if (!isAllowed)
      warnings.push(
        `${this.#name} denied a test write; unless its policy allows the names of the results, ` +
          'the job will fail when it writes them'
      )
    if (inputs.length > 0 && this.#record.spec.config.overwriteInput !== true)
      warnings.push(
        `${this.#name} holds the job's input (${someOf(inputs)}); ` +
          'if a result has the name of an input, the job fails unless it has --overwrite-input'
      )
    if (others.length > 0)
      warnings.push(
        `${this.#name} already holds ${this.#count(others)} (${someOf(others)}); ` +
          'a result of the same name replaces one, and the others remain'
      )
    return warnings
  }

  /**
   * Records what the job is about to write, so that it knows its own objects after a restart or a retry.
   * @throws NS_E_OUTPUT_UNWRITABLE if an output would replace an input
   */
  async claim(outputs: readonly FileRef[]): Promise<void> {
    for await (const page of DESTINATION_OBJECTS.values(this.#io.store, this.#record.id))
      for (const object of page) this.#known.set(object.path, object)
    const inputs = outputs.filter(({ path }) => this.#known.get(path)?.isInput === true).map(({ path }) => path)
    if (inputs.length > 0 && this.#record.spec.config.overwriteInput !== true)
      throw new NightshiftError(
        'NS_E_OUTPUT_UNWRITABLE',
        `nothing was written, because results would replace the job's input in ${this.#name}: ${someOf(inputs)}`,
        {
          remedy:
            `the results are kept; to replace it, run "nightshift job retry ${this.#record.id} --overwrite-input", ` +
            `or write them elsewhere: ${reuseCommand(this.#record, 'ADDRESS')}`
        }
      )
    await this.#list(MAX_LISTED.delivery + outputs.length)
    for (const { path, sha256 } of outputs) {
      const isReplaced = this.#others.delete(path) || this.#known.get(path)?.isReplaced === true
      this.#known.set(path, { path, sha256, ...(isReplaced && { isReplaced }) })
    }
    await this.#save()
  }

  /** Deletes what an earlier delivery of this job wrote under other names, and returns the warnings for the user. */
  async finish(outputs: readonly FileRef[]): Promise<readonly string[]> {
    const current = new Set(outputs.map(({ path }) => path))
    const known = [...this.#known.values()]
    const superseded = known.filter(({ path, sha256 }) => sha256 !== undefined && !current.has(path))
    const stuck = await inParallel(superseded, CONCURRENCY, this.#signal, async object =>
      (await this.#removeOwn(object)) ? [] : [object.path]
    )
    const remaining = [...stuck.flat(), ...this.#others]
    const replaced = known.filter(({ isReplaced }) => isReplaced).map(({ path }) => path)
    const warnings: string[] = []
    if (replaced.length > 0)
      warnings.push(`${this.#name} held ${this.#count(replaced)} that the job has replaced: ${someOf(replaced)}`)
    if (remaining.length > 0)
      warnings.push(`${this.#name} also holds ${this.#count(remaining)} beside this output: ${someOf(remaining)}`)
    return warnings
  }

  /** Deletes an object only if it has the bytes that the job wrote. Returns false if it remains. */
  async #removeOwn({ path, sha256 }: DestinationObject): Promise<boolean> {
    const [{ keyOf, find, file, remove }, signal] = [this.#objects, this.#signal]
    const removed = await this.#ifAllowed(async () => {
      const found = await find(keyOf(path), signal)
      if (found === undefined) return true
      if ((await sha256Of(readRemoteFile(file(found), signal))) !== sha256) return false
      await remove(found.key, signal)
      return true
    })
    return removed === true
  }

  /** Stores which objects are input, and gives the job its warnings. */
  async checkAtStart(): Promise<void> {
    const { id: jobId } = this.#record
    const warnings = await this.check()
    await deleteRecords(this.#io, DESTINATION_OBJECTS, jobId, this.#signal)
    await this.#save()
    this.#io.post({ kind: 'destination-checked', jobId, warnings })
  }

  async #save(): Promise<void> {
    const { store, reserve } = this.#io
    const objects = [...this.#known.values()]
    for (let at = 0; at < objects.length; at += FILES_PER_RECORD) {
      const write = DESTINATION_OBJECTS.put([this.#record.id, at], objects.slice(at, at + FILES_PER_RECORD))
      await reserve.record(write.value?.length ?? 0, async () => {
        this.#signal.throwIfAborted()
        await store.batch([write])
      })
    }
  }

  async #list(max: number): Promise<void> {
    const limit = max + this.#known.size
    const paths = (await this.#ifAllowed(async () => await this.#objects.paths(limit, this.#signal))) ?? []
    this.#others = new Set(paths.filter(path => !this.#known.has(path)))
    this.#isListingCut = paths.length >= limit
  }

  #count(paths: readonly string[]): string {
    return `${this.#isListingCut ? 'at least ' : ''}${counted(paths.length, 'object')}`
  }

  /** Undefined if the server refuses, since a secret need only be allowed to write. */
  async #ifAllowed<T>(work: () => Promise<T>): Promise<T | undefined> {
    const what = `${this.#name} could not be read`
    const refusable = async (): Promise<T | undefined> =>
      await work().catch((error: unknown) => {
        if (!(error instanceof NightshiftError)) throw error
        return undefined
      })
    return await this.#attempt(refusable, { code: 'NS_E_OUTPUT_UNWRITABLE', what, signal: this.#signal })
  }
}
