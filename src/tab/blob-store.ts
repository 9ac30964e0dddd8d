import { createSha256 } from '#crypto'
import type { BlobRef, DurableBlobStore, PutOptions } from '../model/services.ts'
import { checkHash, checkBlobSize, missingBlob } from '../storage/blob-checks.ts'
import { ByteQueue } from '../util/byte-queue.ts'
import type { TabDatabase, Writer } from './database.ts'

interface Entry {
  readonly size: number
  /** absent once it is in the database */
  bytes?: Uint8Array | undefined
  isStored: boolean
}

/**
 * Content that the coordinator sent stays in memory, since a node drops it at a restart too. What tasks made is moved
 * to the database by `sync`.
 */
export class TabBlobStore implements DurableBlobStore {
  readonly #database: TabDatabase
  readonly #write: Writer
  readonly #entries = new Map<string, Entry>()
  readonly #unsynced = new Set<string>()
  #syncing = Promise.resolve()
  #bytes = 0
  /** bytes that have come from the coordinator */
  received = 0

  private constructor(database: TabDatabase, write: Writer) {
    this.#database = database
    this.#write = write
  }

  /** Deletes the stored content that is not `needed`. */
  static async open(database: TabDatabase, write: Writer, needed: ReadonlySet<string>): Promise<TabBlobStore> {
    const store = new TabBlobStore(database, write)
    const hashes = await database.getAllKeys('blobs')
    const unneeded = hashes.filter(sha256 => !needed.has(sha256))
    if (unneeded.length > 0)
      await write(change => Promise.all(unneeded.map(sha256 => change.objectStore('blobs').delete(sha256))))
    for (const sha256 of hashes.filter(it => needed.has(it))) {
      const bytes = await database.get('blobs', sha256)
      if (bytes !== undefined) store.#add(sha256, { size: bytes.length, isStored: true })
    }
    return store
  }

  /** Size of all content. */
  get bytes(): number {
    return this.#bytes
  }

  has(sha256: string): Promise<boolean> {
    return Promise.resolve(this.#entries.has(sha256))
  }

  size(sha256: string): Promise<number | undefined> {
    return Promise.resolve(this.#entries.get(sha256)?.size)
  }

  async content(sha256: string): Promise<Uint8Array> {
    const entry = this.#entries.get(sha256)
    const bytes = entry && (entry.bytes ?? (await this.#database.get('blobs', sha256)))
    if (bytes === undefined) throw missingBlob(sha256)
    return bytes
  }

  async *open(sha256: string, { start, end }: { start?: number; end?: number } = {}): AsyncGenerator<Uint8Array> {
    yield (await this.content(sha256)).subarray(start, end)
  }

  async put(data: AsyncIterable<Uint8Array> | Uint8Array, options: PutOptions = {}): Promise<BlobRef> {
    const [hash, queue] = [createSha256(), new ByteQueue()]
    for await (const part of data instanceof Uint8Array ? [data] : data) {
      options.signal?.throwIfAborted()
      checkBlobSize(queue.length + part.length, options)
      hash.update(part)
      queue.append(part)
      if (options.expect !== undefined) this.received += part.length
    }
    const [sha256, size] = [hash.digest('hex'), queue.length]
    checkHash(sha256, options)
    await options.lock?.(sha256)
    if (!this.#entries.has(sha256)) {
      // a buffer of its own, because cloning a view copies all that it is a view of
      const bytes = new Uint8Array(size)
      queue.takeInto(bytes, 0, size)
      this.#add(sha256, { size, bytes, isStored: false })
    }
    if (options.expect === undefined) this.#unsynced.add(sha256)
    return { sha256, size }
  }

  async delete(sha256: string): Promise<void> {
    const entry = this.#entries.get(sha256)
    if (entry === undefined) return
    this.#entries.delete(sha256)
    this.#bytes -= entry.size
    if (entry.isStored) await this.#write(async change => await change.objectStore('blobs').delete(sha256))
  }

  /** One at a time, since an earlier call may still be writing what this one must wait for. */
  async sync(): Promise<void> {
    await (this.#syncing = this.#syncing.then(async () => await this.#storeUnsynced()))
  }

  async #storeUnsynced(): Promise<void> {
    const batch = [...this.#unsynced].flatMap(sha256 => {
      const entry = this.#entries.get(sha256)
      return entry?.bytes === undefined ? [] : [{ sha256, entry, bytes: entry.bytes }]
    })
    this.#unsynced.clear()
    if (batch.length === 0) return
    // set first, so that a deletion from now on follows this write
    for (const { entry } of batch) entry.isStored = true
    await this.#write(change =>
      Promise.all(batch.map(({ sha256, bytes }) => change.objectStore('blobs').put(bytes, sha256)))
    )
    for (const { entry } of batch) entry.bytes = undefined
  }

  #add(sha256: string, entry: Entry): void {
    this.#entries.set(sha256, entry)
    this.#bytes += entry.size
  }
}
