import { buffer } from 'node:stream/consumers'
import { setImmediate as yieldTurn } from 'node:timers/promises'
import { JobStorages } from '../../src/coordinator/io/buckets/job-storages.ts'
import type { CoordinatorIo } from '../../src/coordinator/io/coordinator-io.ts'
import { accessDenied, type Bucket, bucketStore, CHANGED } from '../../src/data/sources/bucket.ts'
import { resolveRemoteLocation } from '../../src/data/sources/locations.ts'
import type { StoredObject } from '../../src/data/sources/store-types.ts'

/** A bucket in memory, for tests of thousands of requests. test/buckets has real servers. */
export class MemoryBucket {
  readonly objects = new Map<string, { readonly content: Buffer; readonly version: string }>()
  readonly deleted: { readonly key: string; readonly content: Buffer }[] = []
  /** further writes that succeed */
  writesLeft = Infinity
  /** writes wait for this */
  gate: Promise<void> | undefined
  waitingWrites = 0
  isRetained = false
  #versions = 0

  put(key: string, content: Uint8Array): string {
    const version = String(++this.#versions)
    this.objects.set(key, { content: Buffer.from(content), version })
    return version
  }

  /** The coordinator's I/O, in which every address is in this bucket. */
  attachTo(base: CoordinatorIo): CoordinatorIo {
    const openPlace: CoordinatorIo['openPlace'] = async (_, location) => {
      const place = resolveRemoteLocation(location, undefined) as Parameters<typeof bucketStore>[0]
      return { name: place.path, store: bucketStore(place, this.#adapter) }
    }
    const io = { ...base, openPlace }
    return { ...io, storage: new JobStorages(io) }
  }

  #describe(key: string): StoredObject | undefined {
    const found = this.objects.get(key)
    return found && { key, size: found.content.length, version: found.version, isRetained: this.isRetained }
  }

  #contentOf({ key, version }: StoredObject): Buffer {
    const found = this.objects.get(key)
    if (found === undefined || found.version !== version) throw new Error('changed')
    return found.content
  }

  async #write(key: string, content: Buffer): Promise<string> {
    this.waitingWrites++
    await (this.gate ?? yieldTurn())
    this.waitingWrites--
    if (this.writesLeft-- <= 0) throw new Error('denied')
    return this.put(key, content)
  }

  get #adapter(): Bucket {
    const page = (prefix: string) =>
      [...this.objects.keys()].filter(key => key.startsWith(prefix)).flatMap(key => this.#describe(key) ?? [])
    return {
      find: async key => this.#describe(key),
      async *list(prefix) {
        yield page(prefix)
      },
      read: async (object, start) => {
        const content = this.#contentOf(object).subarray(start)
        const data = (async function* () {
          yield content
        })()
        return { data, version: object.version, discard: () => undefined }
      },
      write: async (key, data) => {
        await this.#write(key, await buffer(data))
      },
      tryWrite: async () => false,
      copy: async (object, key) => await this.#write(key, this.#contentOf(object)),
      remove: async key => {
        const found = this.objects.get(key)
        if (found !== undefined) this.deleted.push({ key, content: found.content })
        this.objects.delete(key)
      },
      refusalOf: error => ({ denied: accessDenied('wait'), changed: CHANGED })[(error as Error).message]
    }
  }
}
