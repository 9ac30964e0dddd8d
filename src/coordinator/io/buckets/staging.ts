// Accepted results of a direct job wait below its destination, until all of them are known and can be named.
import { randomBytes } from 'node:crypto'
import { withRemoteRetries } from '../../../data/sources/remote-stores.ts'
import { AccessDenied, type StoredObject, UnsupportedRequest } from '../../../data/sources/store-types.ts'
import type { DataLocation } from '../../../model/block.ts'
import { SIGNATURE_TTL_MS, type SignedWriters, STAGING_DIR } from '../../../model/direct.ts'
import { errorMessage } from '../../../model/errors.ts'
import type { BlobRef, Write } from '../../../model/services.ts'
import { jobFinal } from '../../../model/states.ts'
import { DAY_MS } from '../../../model/units.ts'
import { deadline, Watchdog } from '../../../util/deadline.ts'
import type { JobRecord } from '../../job-state.ts'
import { STAGED, STAGING_AREAS } from '../../tables.ts'
import type { StorageIo } from '../storage-io.ts'
import { BucketClient, changedObject, isSameVersion, type OpenedBucket, readUnchanged } from './places.ts'

/** A worker's result must not expire while the bucket is slow. */
const CONFIRM_MS = 20_000
/** One destination must not hold up the others. The next pass continues. */
const SWEEP_MS = 300_000

const areaOf = (jobId: string): string => `${STAGING_DIR}/${jobId}`

/** The results of a direct job in its destination: under staging keys, and after delivery under their final ones. */
export class Staging {
  readonly #io: StorageIo
  readonly #record: JobRecord
  readonly #client: BucketClient

  constructor(io: StorageIo, record: JobRecord) {
    this.#io = io
    this.#record = record
    this.#client = new BucketClient(io, record)
  }

  async open(): Promise<OpenedBucket> {
    return await this.#client.open(this.#location)
  }

  get #location(): DataLocation {
    return this.#record.spec.dataDestination as DataLocation
  }

  /**
   * Tries everything that staging needs of the destination.
   * @returns `isRetained` if deleted keys stay in the bucket
   * @throws AccessDenied, UnsupportedRequest, or NS_E_OUTPUT_UNWRITABLE for another cause
   */
  async probe(signal: AbortSignal): Promise<{ readonly writers: SignedWriters; readonly isRetained: boolean }> {
    const { id, user } = this.#record
    await this.#io.store.batch([STAGING_AREAS.put(id, { user, location: this.#location })])
    const path = `${areaOf(id)}/probe`
    return await this.#retrying(signal, async ({ store, objects }) => {
      // first, so that a secret which may only write leaves nothing behind
      await objects.removeDirectory(areaOf(id), signal)
      await objects.remove(objects.keyOf(path), signal)
      await store.write(path, oneByte(), 1, signal)
      try {
        const found = await objects.find(objects.keyOf(path), signal)
        if (found === undefined) throw new Error('an object that was written is not there')
        await objects.copy(found, objects.keyOf(`${path}-copy`), signal)
        return { writers: await objects.probeWriters(areaOf(id), signal), isRetained: found.isRetained === true }
      } finally {
        await objects.removeDirectory(areaOf(id), signal)
      }
    }).catch(async (error: unknown) => {
      if (error instanceof AccessDenied || error instanceof UnsupportedRequest)
        await this.#io.store.batch([STAGING_AREAS.delete(id)])
      throw error
    })
  }

  async find(sha256: string): Promise<StoredObject | undefined> {
    const staged = await STAGED.get(this.#io.store, [this.#record.id, sha256])
    if (staged === undefined) return undefined
    const { key, version } = (this.#record.state === 'COMPLETED' ? staged.delivered : undefined) ?? staged
    return { key, size: staged.size, version }
  }

  /** Whether the bucket still has that object. */
  async isIntact(object: StoredObject, signal: AbortSignal): Promise<boolean> {
    const found = await this.#retrying(signal, async ({ objects }) => await objects.find(object.key, signal))
    return isSameVersion(object, found)
  }

  async *read(object: StoredObject, sha256: string, signal: AbortSignal): AsyncGenerator<Uint8Array> {
    yield* readUnchanged(this.#record, await this.open(), object, sha256, signal)
  }

  /** Stages a result that passes through the coordinator. */
  async upload({ sha256, size }: BlobRef, open: () => AsyncIterable<Uint8Array>, signal: AbortSignal): Promise<void> {
    const path = this.#newPath(sha256)
    const object = await this.#retrying(signal, async ({ store, objects }) => {
      await store.write(path, open(), size, signal, sha256)
      const found = await objects.find(objects.keyOf(path), signal)
      if (found?.size !== size) throw new Error('an object that was written is not there')
      return found
    })
    await this.#note(sha256, object, signal)
  }

  /** Has a worker stage a result. Returns false unless the bucket confirms its length and hash. */
  async uploadFrom(worker: string, content: BlobRef, signal: AbortSignal): Promise<boolean> {
    const { transfers, state } = this.#io
    const { objects } = await this.open()
    const { signer } = objects
    if (signer === undefined || transfers === undefined) return false
    const key = objects.keyOf(this.#newPath(content.sha256))
    const isOwners = this.#record.user === state.config.user
    const sign = async () => ({ ...(await signer.signWrite(key, content, signal)), isOwners })
    if ((await transfers.transfer(worker, content, sign, signal)) === undefined) return false
    const timeout = new Watchdog(CONFIRM_MS, () => new Error('the bucket does not answer'), signal)
    const found = await signer.inspect(key, timeout.signal).finally(timeout.close)
    if (found?.sha256 !== content.sha256 || found.size !== content.size) {
      transfers.noteFailure(worker, 'the bucket does not have the result that it reports to have written')
      return false
    }
    await this.#note(content.sha256, found, signal)
    return true
  }

  /** Stages a result of another direct job, if possible without reading it. */
  async copyFrom(other: Staging, object: StoredObject, content: BlobRef, signal: AbortSignal): Promise<void> {
    const bucketOf = ({ params, ...rest }: DataLocation): string => JSON.stringify([rest, { ...params, name: '' }])
    if (bucketOf(this.#location) !== bucketOf(other.#location))
      return await this.upload(content, () => other.read(object, content.sha256, signal), signal)
    await this.#note(content.sha256, await this.copy(object, this.#newPath(content.sha256), signal), signal)
  }

  /** Copies a staged result to a path below the destination. */
  async copy(object: StoredObject, path: string, signal: AbortSignal): Promise<StoredObject> {
    try {
      return await this.#retrying(signal, async ({ objects }) => {
        const key = objects.keyOf(path)
        const version = key === object.key ? object.version : await objects.copy(object, key, signal)
        return { ...object, key, version }
      })
    } catch (error) {
      if (await this.isIntact(object, signal).catch(() => true)) throw error
      throw changedObject(this.#record, await this.open(), object, 'NS_E_OUTPUT_UNWRITABLE')
    }
  }

  /**
   * Refers to the delivered copies from now on, and deletes the staging keys; a later pass repeats that if it fails.
   * The keys stay for a retry of missing chunks, which may rename the outputs.
   */
  async release(copies: ReadonlyMap<string, StoredObject>, signal: AbortSignal): Promise<void> {
    const { id, verified, chunkCount } = this.#record
    const isPartial = verified < chunkCount
    const { store } = this.#io
    const writes: Write[] = []
    for (const [sha256, { key, size = 0, version }] of copies) {
      const staged = isPartial ? await STAGED.get(store, [id, sha256]) : undefined
      const delivered = { key, version }
      writes.push(STAGED.put([id, sha256], staged === undefined ? { ...delivered, size } : { ...staged, delivered }))
      signal.throwIfAborted()
      if (writes.length >= RECORDS_PER_WRITE) await store.batch(writes.splice(0))
    }
    await store.batch(writes)
    if (isPartial) return
    await this.#retrying(signal, async ({ objects }) => await objects.removeDirectory(areaOf(id), signal)).catch(
      (error: unknown) => {
        signal.throwIfAborted()
        this.#io.log.warn({ job: id, why: errorMessage(error) }, 'staging keys could not be deleted yet')
      }
    )
  }

  /** Each upload has its own key, so that the holder of an earlier request cannot touch it. */
  #newPath(sha256: string): string {
    return `${areaOf(this.#record.id)}/${sha256.slice(0, 32)}-${randomBytes(8).toString('hex')}`
  }

  async #note(sha256: string, { key, size = 0, version }: StoredObject, signal: AbortSignal): Promise<void> {
    signal.throwIfAborted()
    await this.#io.store.batch([STAGED.put([this.#record.id, sha256], { key, size, version })])
  }

  async #retrying<T>(signal: AbortSignal, work: (bucket: OpenedBucket) => Promise<T>): Promise<T> {
    const bucket = await this.open()
    const what = `${bucket.name} could not be used for results`
    return await withRemoteRetries(async () => await work(bucket), { code: 'NS_E_OUTPUT_UNWRITABLE', what, signal })
  }
}

const RECORDS_PER_WRITE = 1000

async function* oneByte(): AsyncGenerator<Uint8Array> {
  yield Buffer.from('\n')
}

/** A destination that has refused for this long is given up. */
const GIVE_UP_MS = 7 * DAY_MS

/**
 * Deletes the staging keys of jobs that are removed or can no longer be retried. An area is swept once more after its
 * signed requests have expired, since their holders can write until then.
 */
export async function removeStagingAreas(io: StorageIo, signal: AbortSignal): Promise<void> {
  const { store, state, clock, log } = io
  const areas = []
  for await (const entry of STAGING_AREAS.entries(store)) areas.push(entry)
  for (const [id, area] of areas) {
    const record = state.jobs.get(id)?.record
    if (record !== undefined && !jobFinal(record)) continue
    const dueAt = area.dueAt ?? clock.now()
    const ageMs = Math.abs(clock.now() - dueAt)
    if (area.isSwept === true && ageMs <= SIGNATURE_TTL_MS) continue
    const isSwept = await new BucketClient(io, { id, user: area.user })
      .open(area.location)
      .then(async ({ objects }) => await objects.removeDirectory(areaOf(id), deadline(SWEEP_MS, signal)))
      .then(
        () => true,
        (error: unknown) => {
          signal.throwIfAborted()
          log.warn({ job: id, directory: areaOf(id), why: errorMessage(error) }, 'staging keys could not be deleted')
          return false
        }
      )
    const isDone = ageMs > (isSwept ? SIGNATURE_TTL_MS : GIVE_UP_MS)
    const next = { ...area, dueAt, ...(isSwept && { isSwept }) }
    await store.batch([isDone ? STAGING_AREAS.delete(id) : STAGING_AREAS.put(id, next)])
  }
}
