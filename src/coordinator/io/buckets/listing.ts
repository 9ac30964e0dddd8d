import { crc32 } from 'node:zlib'
import { readRemoteFile, withRemoteRetries } from '../../../data/sources/remote-stores.ts'
import type { StoredObject } from '../../../data/sources/store-types.ts'
import type { DataLocation } from '../../../model/block.ts'
import { NightshiftError } from '../../../model/errors.ts'
import type { FileRef } from '../../../model/files.ts'
import { type ChunkRef, hasProvisionalKey, LISTED_KEY, UNKNOWN_HASH } from '../../../model/pending-hash.ts'
import type { Chunk, Job, JobRecord } from '../../job-state.ts'
import { type ListingPage, LISTINGS } from '../../tables.ts'
import type { StorageIo } from '../storage-io.ts'
import { BucketClient, changedObject, isSameVersion, type OpenedBucket } from './places.ts'

const PAGE_OBJECTS = 1000
const CACHED_PAGES = 8

/** Whether the job's input was only listed, and some of it has not been hashed. */
export const isListed = ({ spec }: Pick<JobRecord, 'spec'>): boolean => spec.source[0]?.sha256 === LISTED_KEY

/** @param objects one for each input file; undefined for a file that is stored here */
export async function writeListing(
  { store, reserve }: StorageIo,
  jobId: string,
  location: DataLocation,
  objects: readonly (StoredObject | undefined)[],
  signal: AbortSignal
): Promise<void> {
  for (let at = 0; at < objects.length; at += PAGE_OBJECTS) {
    const page = objects.slice(at, at + PAGE_OBJECTS).map(object => (object === undefined ? {} : versionOf(object)))
    const write = LISTINGS.put([jobId, at], { location, objects: page })
    await reserve.record(write.value?.length ?? 0, async () => {
      signal.throwIfAborted()
      await store.batch([write])
    })
  }
}

export interface ListedObject {
  readonly bucket: OpenedBucket
  readonly object: StoredObject & { readonly size: number }
}

/** Where the input files of a job are in their bucket. */
export class BucketListing {
  readonly #io: StorageIo
  readonly #record: JobRecord
  readonly #client: BucketClient
  readonly #pages = new Map<number, Promise<ListingPage | undefined>>()

  constructor(io: StorageIo, record: JobRecord) {
    this.#io = io
    this.#record = record
    this.#client = new BucketClient(io, record)
  }

  /** Undefined for a file that is stored here. */
  async find(index: number): Promise<ListedObject | undefined> {
    const page = await this.#page(index)
    const { key, size = 0, version } = page?.objects[index % PAGE_OBJECTS] ?? {}
    if (page === undefined || key === undefined) return undefined
    return { bucket: await this.#client.open(page.location), object: { key, size, version } }
  }

  /** One chunk per file. A chunk without a hash waits for ingest. */
  async *chunks(source: readonly FileRef[]): AsyncGenerator<ChunkRef> {
    for (const [file, { sha256, size }] of source.entries()) {
      // or one turn would write the records of all chunks
      if (file % PAGE_OBJECTS === 0) await this.#io.caughtUp()
      if (!hasProvisionalKey({ sha256 })) yield { sha256, size }
      else {
        const { version = `${file}` } = (await this.#page(file))?.objects[file % PAGE_OBJECTS] ?? {}
        yield { sha256: UNKNOWN_HASH, size, origin: { file, parts: NO_PARTS, crc32: crc32(version) } }
      }
    }
  }

  /** Reads an object for the first time. If it has changed since the listing, a retried job takes it as it is now. */
  async readNew<T>(
    index: number,
    consume: (data: AsyncIterable<Uint8Array>, size: number) => Promise<T>,
    signal: AbortSignal
  ): Promise<T> {
    const { bucket, object } = (await this.find(index)) as ListedObject
    const read = async (it: StoredObject): Promise<T> =>
      await consume(readRemoteFile(bucket.objects.file(it), signal), it.size ?? 0)
    try {
      return await read(object)
    } catch (error) {
      const isRetried = this.#record.history?.some(({ action }) => action === 'retry') === true
      if (!(error instanceof NightshiftError) || error.code !== 'NS_E_INPUT_UNREADABLE') throw error
      const context = { code: error.code, what: `${object.key} could not be read`, signal }
      const find = async () => await bucket.objects.find(object.key, signal)
      const current = await withRemoteRetries(find, context).catch(() => object)
      if (current === undefined) throw changedObject(this.#record, bucket, object)
      if (current.size === undefined || isSameVersion(object, current)) throw error
      const remedy = `read it as it is now: nightshift job retry ${this.#record.id}`
      if (!isRetried) throw new NightshiftError(error.code, error.message, { remedy, cause: error })
      const page = (await this.#page(index)) as ListingPage
      page.objects[index % PAGE_OBJECTS] = versionOf(current)
      await this.#io.store.batch([LISTINGS.put([this.#record.id, pageStart(index)], page)])
      return await read(current)
    }
  }

  async #page(index: number): Promise<ListingPage | undefined> {
    const at = pageStart(index)
    const page = this.#pages.getOrInsertComputed(at, () => LISTINGS.get(this.#io.store, [this.#record.id, at]))
    if (this.#pages.size > CACHED_PAGES) this.#pages.delete(this.#pages.keys().next().value as number)
    return await page
  }
}

const versionOf = ({ key, size, version }: StoredObject): StoredObject => ({ key, size, version })
const NO_PARTS: readonly never[] = []
const pageStart = (index: number): number => index - (index % PAGE_OBJECTS)

/** Names a listed input by the hashes of its chunks, once all of them are ingested. */
export async function postListedSource(io: StorageIo, job: Job, signal: AbortSignal): Promise<void> {
  await io.caughtUp()
  signal.throwIfAborted()
  const files = job.record.spec.source.map(({ path }, index) => {
    const { sha256, size } = (job.chunks[index] as Chunk).input
    return { path, size, sha256 }
  })
  io.post({ kind: 'source-hashed', jobId: job.record.id, files })
}
