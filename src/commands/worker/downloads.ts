import { appendFileSync } from 'node:fs'
import { expectManyListeners } from '#timers'
import { Limiter } from '../../util/limits/limiter.ts'
import { errorMessage } from '../../model/errors.ts'
import { contentOf } from '../../protocol/block-compression.ts'
import type { BlobPart } from '../../protocol/commands.ts'
import type { PackEntry } from '../../protocol/tracker.ts'
import { removeEntry } from '../shared/tree.ts'
import { groupIntoPacks, writePack } from '../../network/peer-content/packs.ts'
import type { WantedContent } from '../../network/peer-content/peer-content.ts'
import type { CachedFile, FileCache } from './file-cache.ts'

const MAX_PACKS_IN_FLIGHT = 16

export interface FileLease {
  /** the path of each file that arrived, by key, and why others did not */
  readonly files: Promise<{ readonly paths: ReadonlyMap<string, string>; readonly errors: readonly string[] }>
  readonly release: () => void
}

/** A file of unknown size always comes from the coordinator. */
export interface WantedFile {
  readonly key: string
  readonly size?: number | undefined
}

export interface PackSource {
  readonly jobId: string
  readonly fetch: (wanted: WantedContent, signal: AbortSignal) => Promise<void>
}

type RequestFiles = (keys: readonly string[], isPrefetch: boolean) => void

interface Download extends PackEntry {
  readonly file: CachedFile
  error?: string
  onBytes?: (count: number) => void
}

/** Fetches the files of one job into the cache. */
export class Downloads {
  readonly #cache: FileCache
  readonly #request: RequestFiles
  readonly #packs: PackSource
  readonly #pending = new Map<string, Download>()
  readonly #inFlight = new Limiter(MAX_PACKS_IN_FLIGHT)
  #closing = new AbortController()

  constructor(cache: FileCache, request: RequestFiles, packs: PackSource) {
    this.#cache = cache
    this.#request = request
    this.#packs = packs
    expectManyListeners(this.#closing.signal)
  }

  lease(wanted: readonly WantedFile[], isPrefetch = false): FileLease {
    const missing: Download[] = []
    const files = wanted.map(({ key, size = 0 }) => {
      const known = this.#cache.find(key) ?? this.#pending.get(key)?.file
      const file = known ?? this.#cache.create(key)
      if (known === undefined) {
        const download = { key, size, file }
        this.#pending.set(key, download)
        missing.push(download)
      }
      this.#cache.use(file)
      return file
    })
    this.#cache.evict()
    if (missing.length > 0) this.#fetch(missing, isPrefetch)
    return {
      files: Promise.all(files.map(async ({ arrival }) => await arrival.promise)).then(errors => ({
        paths: new Map(files.filter((_, i) => errors[i] === undefined).map(({ key, path }) => [key, path])),
        errors: errors.filter(error => error !== undefined)
      })),
      release: () => files.forEach(file => this.#cache.release(file))
    }
  }

  receive(part: BlobPart, payload: Uint8Array): void {
    const { name, isLast, error } = part
    const download = this.#pending.get(name)
    if (download === undefined) return
    try {
      const bytes = contentOf(part, payload)
      if (download.error === undefined) appendFileSync(download.file.path, bytes)
      download.file.size += bytes.length
    } catch (cause) {
      download.error = errorMessage(cause)
    }
    download.onBytes?.(payload.length)
    if (isLast) this.#finish(download, download.error ?? error)
  }

  /** Fails the pending downloads, whose connection has ended. Later ones work again. */
  interrupt(): void {
    this.close()
    this.#closing = new AbortController()
    expectManyListeners(this.#closing.signal)
  }

  close(): void {
    this.#closing.abort()
    for (const download of this.#pending.values()) this.#finish(download, 'the job has ended')
  }

  #fetch(missing: readonly Download[], isPrefetch: boolean): void {
    const { signal } = this.#closing
    const packs = groupIntoPacks(missing)
    const packed = new Set(packs.flat())
    const loose = missing.filter(it => !packed.has(it)).map(({ key }) => key)
    if (loose.length > 0) this.#request(loose, isPrefetch)
    for (const pack of packs)
      this.#inFlight
        .run(isPrefetch ? 'prefetch' : 'read', async () => await this.#fetchPack(pack, isPrefetch, signal))
        .catch((error: unknown) => pack.forEach(download => this.#finish(download, errorMessage(error))))
  }

  async #fetchPack(pack: readonly Download[], isPrefetch: boolean, signal: AbortSignal): Promise<void> {
    signal.throwIfAborted()
    const files = pack.map(({ key, size }) => ({ key, size }))
    const put: WantedContent['into']['put'] = async (data, options) => {
      const targets = pack.map(({ file: { path }, size }) => ({ path, size }))
      try {
        const ref = await writePack(data, targets, options?.expect)
        signal.throwIfAborted()
        for (const download of pack) {
          download.file.size += download.size
          this.#finish(download, undefined)
        }
        return ref
      } catch (error) {
        // the coordinator's parts are appended
        for (const { path } of targets) removeEntry(path)
        throw error
      }
    }
    const wanted: WantedContent = {
      name: { jobId: this.#packs.jobId, files },
      into: { has: () => Promise.resolve(false), put },
      fromCoordinator: async onBytes => {
        for (const download of pack) download.onBytes = onBytes
        this.#request(
          files.map(({ key }) => key),
          isPrefetch
        )
        await Promise.all(pack.map(async ({ file }) => await file.arrival.promise))
      },
      // a closure would keep the whole job in memory
      pin: this.#cache.pinPack.bind(this.#cache, files)
    }
    await this.#packs.fetch(wanted, signal)
  }

  #finish(download: Download, error: string | undefined): void {
    if (this.#pending.get(download.key) !== download) return
    this.#pending.delete(download.key)
    this.#cache.finish(download.file, error)
  }
}
