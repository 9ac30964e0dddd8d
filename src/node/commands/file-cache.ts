import { appendFileSync, mkdirSync } from 'node:fs'
import { join } from 'node:path'
import { removeEntry } from '../../runtime/commands/tree.ts'
import { errorMessage } from '../../model/errors.ts'
import type { BlobPart } from '../../protocol/commands.ts'

/** Files that no job uses are kept up to this size, for the next run in the same project. */
const MAX_UNUSED_BYTES = 1024 ** 3
/** Added to each file's size, to bound the number of files. */
const FILE_OVERHEAD_BYTES = 32 * 1024

interface CachedFile {
  readonly key: string
  readonly path: string
  size: number
  users: number
  /** resolves with an error message if the fetch failed */
  readonly arrival: PromiseWithResolvers<string | undefined>
}

export interface FileLease {
  /** the path of each file that arrived, by key, and why others did not */
  readonly files: Promise<{ readonly paths: ReadonlyMap<string, string>; readonly errors: readonly string[] }>
  readonly release: () => void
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

  /** Not part of `release`: the next command often needs the same large file. */
  evict(): void {
    for (const file of this.#unused) {
      if (this.#unusedBytes <= MAX_UNUSED_BYTES) return
      this.use(file)
      this.#complete.delete(file.key)
      removeEntry(file.path)
    }
  }
}

/** Fetches the files of one job into the cache. */
export class Downloads {
  readonly #cache: FileCache
  readonly #request: (keys: readonly string[]) => void
  readonly #pending = new Map<string, { readonly file: CachedFile; error?: string | undefined }>()

  constructor(cache: FileCache, request: (keys: readonly string[]) => void) {
    this.#cache = cache
    this.#request = request
  }

  lease(keys: readonly string[]): FileLease {
    const missing: string[] = []
    const files = keys.map(key => {
      const known = this.#cache.find(key) ?? this.#pending.get(key)?.file
      const file = known ?? this.#cache.create(key)
      if (known === undefined) {
        this.#pending.set(key, { file })
        missing.push(key)
      }
      this.#cache.use(file)
      return file
    })
    this.#cache.evict()
    if (missing.length > 0) this.#request(missing)
    return {
      files: Promise.all(files.map(async ({ arrival }) => await arrival.promise)).then(errors => ({
        paths: new Map(files.filter((_, i) => errors[i] === undefined).map(({ key, path }) => [key, path])),
        errors: errors.filter(error => error !== undefined)
      })),
      release: () => files.forEach(file => this.#cache.release(file))
    }
  }

  receive({ name, isLast, error }: BlobPart, payload: Uint8Array): void {
    const download = this.#pending.get(name)
    if (download === undefined) return
    try {
      if (download.error === undefined) appendFileSync(download.file.path, payload)
      download.file.size += payload.length
    } catch (cause) {
      download.error = errorMessage(cause)
    }
    if (!isLast) return
    this.#pending.delete(name)
    this.#cache.finish(download.file, download.error ?? error)
  }

  close(): void {
    for (const { file } of this.#pending.values()) this.#cache.finish(file, 'the job has ended')
    this.#pending.clear()
  }
}
