import { mkdirSync } from 'node:fs'
import { join } from 'node:path'
import { removeEntry } from '../shared/tree.ts'
import { totalSize } from '../../model/files.ts'
import type { PackEntry } from '../../protocol/tracker.ts'
import { readPack } from '../../network/peer-content/packs.ts'
import type { PinnedCopy } from '../../network/peer-content/uploads.ts'

/** Files that no job uses are kept up to this size, for the next run in the same project. */
const MAX_UNUSED_BYTES = 1024 ** 3
/** Added to each file's size, to bound the number of files. */
const FILE_OVERHEAD_BYTES = 32 * 1024

export interface CachedFile {
  readonly key: string
  readonly path: string
  size: number
  users: number
  /** resolves with an error message if the fetch failed */
  readonly arrival: PromiseWithResolvers<string | undefined>
}

/** Files of other machines, by key. The least recently used ones are evicted. */
export class FileCache {
  readonly #dir: string
  readonly #complete = new Map<string, CachedFile>()
  readonly #unused = new Set<CachedFile>()
  #unusedBytes = 0
  #created = 0

  constructor(dir: string) {
    this.#dir = dir
  }

  find(key: string): CachedFile | undefined {
    return this.#complete.get(key)
  }

  /** Like `find`, and counts as a use. */
  touch(key: string): CachedFile | undefined {
    const file = this.find(key)
    if (file !== undefined && this.#unused.delete(file)) this.#unused.add(file)
    return file
  }

  /** Creates an empty entry, referenced by its download. */
  create(key: string): CachedFile {
    if (this.#created === 0) mkdirSync(this.#dir, { recursive: true })
    return {
      key,
      path: join(this.#dir, String(this.#created++)),
      size: FILE_OVERHEAD_BYTES,
      users: 1,
      arrival: Promise.withResolvers()
    }
  }

  finish(file: CachedFile, error: string | undefined): void {
    if (error === undefined && !this.#complete.has(file.key)) this.#complete.set(file.key, file)
    file.arrival.resolve(error)
    this.release(file)
  }

  use(file: CachedFile): void {
    file.users++
    if (this.#unused.delete(file)) this.#unusedBytes -= file.size
  }

  release(file: CachedFile): void {
    if (--file.users > 0) return
    if (this.#complete.get(file.key) !== file) return removeEntry(file.path)
    this.#unused.add(file)
    this.#unusedBytes += file.size
  }

  /** Undefined if a file is gone, or had changed its size when it was fetched. */
  async pinPack(pack: readonly PackEntry[]): Promise<PinnedCopy | undefined> {
    const files = pack.flatMap(({ key, size }) => {
      const file = this.find(key)
      return file?.size === size + FILE_OVERHEAD_BYTES ? file : []
    })
    if (files.length < pack.length) return undefined
    for (const file of files) this.use(file)
    return {
      size: () => Promise.resolve(totalSize(pack)),
      content: async () => await readPack(files.map(({ path }) => path)),
      release: () => files.forEach(file => this.release(file))
    }
  }

  /** Not part of `release`: the next command often needs the same large file. */
  evict(maxUnusedBytes = MAX_UNUSED_BYTES): void {
    for (const file of this.#unused) {
      if (this.#unusedBytes <= maxUnusedBytes) return
      this.use(file)
      this.#complete.delete(file.key)
      removeEntry(file.path)
    }
  }
}
