import { BLOB_KEY } from '../model/files.ts'
import { Database, type ShortageOptions } from './database.ts'
import { accessError, type Compactable, GroupCommit, openLevel, writeBatch } from './leveldb.ts'

/**
 * Compaction rewrites everything, so it waits until deletions reach both this size and this fraction of the database.
 */
const MIN_DELETED_BYTES = 16 * 1024 * 1024
const MIN_DELETED_FRACTION = 1 / 4
/** All keys lie between these. */
const ALL_KEYS = ['', 'g'] as const
const NO_KEYS = ['g', 'g'] as const

export class SmallBlobs {
  readonly #database: Database<Uint8Array>
  readonly #dir: string
  readonly #puts = new GroupCommit<readonly [string, Uint8Array]>(async blobs => await this.#write(blobs))
  /** an empty marker is enough: syncing the log covers all that was written before it */
  readonly #syncs = new GroupCommit<undefined>(
    async () => await this.#database.write(async level => await level.put('', new Uint8Array(0), { sync: true }))
  )
  /** deleted since the last compaction */
  #deletedBytes = 0
  #compacting: Promise<void> | undefined

  private constructor(database: Database<Uint8Array>, dir: string) {
    this.#database = database
    this.#dir = dir
  }

  static async open(dir: string, options: ShortageOptions): Promise<SmallBlobs> {
    return new SmallBlobs(new Database(await openLevel(dir, 'view'), options), dir)
  }

  async get(key: string): Promise<Uint8Array | undefined> {
    try {
      // a trip through the thread pool costs more than reading a small value
      return await this.#database.read(level => level.getSync(key))
    } catch (error) {
      throw accessError(error, this.#dir)
    }
  }

  async put(key: string, value: Uint8Array): Promise<void> {
    await this.#puts.add([key, value])
  }

  /** Returns whether the blob was found. */
  async delete(key: string): Promise<boolean> {
    const value = await this.get(key).catch(() => undefined)
    await this.#database.write(async level => await level.del(key))
    this.#deletedBytes += key.length + (value?.length ?? 0)
    if (this.#deletedBytes >= MIN_DELETED_BYTES) this.reclaimSpace()
    return value !== undefined
  }

  /**
   * Starts a compaction if one is due. LevelDB only compacts as writes arrive, and a worker over its disk quota writes
   * nothing.
   */
  reclaimSpace(deletedBytes = 0): void {
    this.#deletedBytes += deletedBytes
    this.#compacting ??= this.#database
      .read(async level => await this.#compact(level as unknown as Compactable))
      // the next read or write reports the error
      .catch(() => undefined)
      .finally(() => (this.#compacting = undefined))
  }

  async #compact(level: Compactable): Promise<void> {
    for (;;) {
      const bytes = await level.approximateSize(...ALL_KEYS)
      if (this.#deletedBytes < Math.max(MIN_DELETED_BYTES, bytes * MIN_DELETED_FRACTION)) return
      const isAmountKnown = Number.isFinite(this.#deletedBytes)
      this.#deletedBytes = 0
      if (!isAmountKnown && bytes < MIN_DELETED_BYTES / 2) return
      // This only flushes the write buffer, which counts neither for the size nor for the levels that are compacted.
      await level.compactRange(...NO_KEYS)
      await level.compactRange(...ALL_KEYS)
    }
  }

  async *keys(): AsyncGenerator<string> {
    // skip the marker written by `sync`
    for await (const key of await this.#database.read(level => level.keys())) if (BLOB_KEY.test(key)) yield key
  }

  /** Resolves once everything put before the call survives power loss. */
  async sync(): Promise<void> {
    await this.#puts.idle()
    await this.#syncs.add(undefined)
  }

  async close(): Promise<void> {
    await this.#puts.idle()
    await this.#syncs.idle()
    await this.#compacting
    await this.#database.close()
  }

  async #write(blobs: readonly (readonly [string, Uint8Array])[]): Promise<void> {
    try {
      await this.#database.write(
        async level =>
          await writeBatch(level, batch => blobs.forEach(([key, value]) => batch.put(key, value)), { sync: false })
      )
    } catch (error) {
      throw accessError(error, this.#dir)
    }
  }
}
