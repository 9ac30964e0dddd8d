// What a job's destination holds besides its output: its own input, another job's results, the user's objects.
// Without --overwrite, a job replaces only what it has written itself.
import { readRemoteFile, withRemoteRetries } from '../../data/sources/remote-stores.ts'
import type { BucketObjects, RemoteFile, StoredObject } from '../../data/sources/store-types.ts'
import { sha256Of } from '../../fs/file-hash.ts'
import { addressOf } from '../../model/address.ts'
import type { DataLocation } from '../../model/block.ts'
import { isBucket } from '../../model/direct.ts'
import { NightshiftError } from '../../model/errors.ts'
import type { FileRef } from '../../model/files.ts'
import { counted, someOf } from '../../model/labels.ts'
import { defuseGitPath } from '../../model/paths.ts'
import { jobEnded } from '../../model/states.ts'
import { inParallel } from '../../util/in-parallel.ts'
import type { JobRecord } from '../job-state.ts'
import { reuseCommand } from '../remedies.ts'
import { DESTINATION_OBJECTS, type DestinationObject } from '../tables.ts'
import { deleteRecords } from './content/job-content.ts'
import { FILES_PER_RECORD, readOutputs } from './content/output-list.ts'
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
  /** the job's own objects that the listing has shown */
  #present = new Set<string>()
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
    if (!this.#mayOverwrite) await this.#requireNoOtherJob()
    const warnings: string[] = []
    if (!isAllowed)
      warnings.push(
        `${this.#name} denied a test write; unless its policy allows the names of the results, ` +
          'the job will fail when it writes them'
      )
    if (inputs.length > 0 && !this.#mayOverwriteInput)
      warnings.push(
        `${this.#name} holds the job's input (${someOf(inputs)}); ` +
          'if a result has the name of an input, the job fails unless it has --overwrite-input'
      )
    return warnings
  }

  get #mayOverwrite(): boolean {
    return this.#record.spec.config.overwrite === true
  }

  get #mayOverwriteInput(): boolean {
    return this.#mayOverwrite || this.#record.spec.config.overwriteInput === true
  }

  /** Refuses a destination that another job of the user is about to write to, or where its output still is. */
  async #requireNoOtherJob(): Promise<void> {
    const { id, user, createdAt, spec } = this.#record
    const refusal = (why: string): NightshiftError =>
      new NightshiftError('NS_E_OUTPUT_UNWRITABLE', `${this.#name} ${why}`, {
        remedy: 'choose another --out, or add --overwrite, which replaces objects of the same name'
      })
    const others = [...this.#io.state.jobs.values()]
      .map(({ record }) => record)
      .filter(other => other.id !== id && other.user === user)
      .filter(other => isSameDirectory(other.spec.dataDestination, spec.dataDestination))
    for (const other of others) {
      if (!jobEnded(other.state) && other.createdAt <= createdAt) throw refusal(`is also that of job ${other.id}`)
      if (this.#others.size === 0) continue
      const outputs = await readOutputs(this.#io.store, other)
      const left = outputs.map(({ path }) => defuseGitPath(path)).filter(path => this.#others.has(path))
      if (left.length > 0) throw refusal(`holds the output of job ${other.id}: ${someOf(left)}`)
    }
  }

  /**
   * Records what the job is about to write, so that it knows its own objects after a restart or a retry.
   * @throws NS_E_OUTPUT_UNWRITABLE if an output would replace an input, or another object that is not the job's
   */
  async claim(outputs: readonly FileRef[]): Promise<void> {
    for await (const page of DESTINATION_OBJECTS.values(this.#io.store, this.#record.id))
      for (const object of page) this.#known.set(object.path, object)
    const inputs = outputs.filter(({ path }) => this.#known.get(path)?.isInput === true).map(({ path }) => path)
    if (inputs.length > 0 && !this.#mayOverwriteInput)
      throw this.#wouldReplace("the job's input", inputs, '--overwrite-input')
    await this.#list(MAX_LISTED.delivery + outputs.length)
    const claims = await inParallel(outputs, CONCURRENCY, this.#signal, async file => await this.#claimOf(file))
    const foreign = claims.filter(({ isReplaced }) => isReplaced).map(({ path }) => path)
    if (foreign.length > 0 && !this.#mayOverwrite)
      throw this.#wouldReplace('objects that this job did not write', foreign, '--overwrite')
    for (const claim of claims) {
      const wasReplaced = this.#known.get(claim.path)?.isReplaced
      this.#others.delete(claim.path)
      this.#known.set(claim.path, { ...claim, ...(wasReplaced && { isReplaced: true }) })
    }
    await this.#save()
  }

  /** Finds out whose object an output would replace. */
  async #claimOf({ path, sha256 }: FileRef): Promise<DestinationObject> {
    const known = this.#known.get(path)
    if (known?.isInput === true) return { path, sha256 }
    if (known?.sha256 === undefined) {
      const isTaken = this.#others.has(path) || (this.#isListingCut && (await this.#find(path)) !== undefined)
      return { path, sha256, ...(isTaken && { isReplaced: true }) }
    }
    if (!this.#present.has(path) && !this.#isListingCut) return { path, sha256 }
    // Somebody may have written there since the job claimed the name. If the secret may not read, the claim decides.
    const held = await this.#ifAllowed(async () => await this.#sha256At(path))
    if (held === undefined || held === sha256) return { path, sha256 }
    if (held === known.sha256 || held === known.earlierSha256) return { path, sha256, earlierSha256: held }
    return { path, sha256, isReplaced: true }
  }

  #wouldReplace(what: string, paths: readonly string[], option: string): NightshiftError {
    return new NightshiftError(
      'NS_E_OUTPUT_UNWRITABLE',
      `nothing was written, because results would replace ${what} in ${this.#name}: ${someOf(paths)}`,
      {
        remedy:
          `the results are kept; to replace it, run "nightshift job retry ${this.#record.id} ${option}", ` +
          `or write them elsewhere: ${reuseCommand(this.#record, 'ADDRESS')}`
      }
    )
  }

  /** Deletes what an earlier delivery of this job wrote under other names, and returns the warnings for the user. */
  async finish(outputs: readonly FileRef[]): Promise<readonly string[]> {
    const current = new Set(outputs.map(({ path }) => path))
    const known = [...this.#known.values()]
    const superseded = known.filter(({ path, sha256 }) => sha256 !== undefined && !current.has(path))
    const stuck = await inParallel(superseded, CONCURRENCY, this.#signal, async object =>
      (await this.#removeOwn(object)) ? [] : [object.path]
    )
    // with --overwrite, the others may be what is left of an earlier output
    const remaining = [...stuck.flat(), ...(this.#mayOverwrite ? this.#others : [])]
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
    const removed = await this.#ifAllowed(async () => {
      const held = await this.#sha256At(path)
      if (held === undefined) return true
      if (held !== sha256) return false
      await this.#objects.remove(this.#objects.keyOf(path), this.#signal)
      return true
    })
    return removed === true
  }

  /** Undefined if there is no such object. Reads it, unless its server has verified a hash. */
  async #sha256At(path: string): Promise<string | undefined> {
    const [{ keyOf, find, file, signer }, signal] = [this.#objects, this.#signal]
    const found = await find(keyOf(path), signal)
    if (found === undefined) return undefined
    const verified = (await signer?.inspect(found.key, signal))?.sha256 ?? ''
    return verified === '' ? await sha256Of(readRemoteFile(file(found), signal)) : verified
  }

  async #find(path: string): Promise<StoredObject | undefined> {
    const [{ keyOf, find }, signal] = [this.#objects, this.#signal]
    const context = { code: 'NS_E_OUTPUT_UNWRITABLE', what: `${this.#name} could not be read`, signal } as const
    return this.#mayOverwrite ? undefined : await this.#attempt(async () => await find(keyOf(path), signal), context)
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
    const listed = await this.#ifAllowed(async () => await this.#objects.paths(limit, this.#signal))
    if (listed === undefined && !this.#mayOverwrite)
      throw new NightshiftError(
        'NS_E_OUTPUT_UNWRITABLE',
        `${this.#name} may not be listed, so the job cannot tell whether it would replace anything`,
        { remedy: 'give the secret the right to list there, or add --overwrite' }
      )
    const paths = listed ?? []
    this.#present = new Set(paths.filter(path => this.#known.has(path)))
    this.#others = new Set(paths.filter(path => !this.#known.has(path)))
    this.#isListingCut = paths.length >= limit
  }

  #count(paths: readonly string[]): string {
    return `${this.#isListingCut ? 'at least ' : ''}${counted(paths.length, 'object')}`
  }

  /** Undefined if the server refuses, since with --overwrite a secret need only be allowed to write. */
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

function isSameDirectory(a: DataLocation | undefined, b: DataLocation | undefined): boolean {
  if (a === undefined || b === undefined || a.params?.['endpoint'] !== b.params?.['endpoint']) return false
  return addressOf(a)?.replace(/\/$/, '') === addressOf(b)?.replace(/\/$/, '')
}
