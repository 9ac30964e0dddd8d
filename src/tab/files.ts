import { errorMessage } from '../model/errors.ts'
import type { TabDatabase } from './database.ts'
import { fileUrl, TabError, type WorkerSettings } from './messages.ts'
import { succeeds } from '../util/fallible.ts'

/** Approximate size of all downloads. A compressed response does not tell its length in advance. */
const EXPECTED_BYTES = 13_600_000

/** The runners' large files. They are kept in the database, because a browser evicts its HTTP cache freely. */
export class DownloadCache {
  readonly #database: TabDatabase
  readonly #settings: WorkerSettings
  readonly #onProgress: (share: number) => void
  #received = 0

  constructor(database: TabDatabase, settings: WorkerSettings, onProgress: (share: number) => void) {
    this.#database = database
    this.#settings = settings
    this.#onProgress = onProgress
  }

  async download(name: string): Promise<Blob> {
    return await this.#cached(name, this.#settings.build, async () => await this.#fetch(name))
  }

  /** A file that is made once for each build and version of the browser. */
  async derived(name: string, make: () => Promise<Blob>): Promise<Blob> {
    return await this.#cached(name, `${this.#settings.build} ${navigator.userAgent}`, make)
  }

  /** Call when the files do not work, since a proxy may have answered in the lab's place. */
  async clear(): Promise<void> {
    await this.#database.clear('cache').catch(() => undefined)
  }

  async #cached(name: string, version: string, make: () => Promise<Blob>): Promise<Blob> {
    const known = await this.#database.get('cache', name).catch(() => undefined)
    // a stored Blob is a file of its own, which a disk cleaner may have removed
    if (known?.version === version && (await succeeds(known.content.slice(-1).arrayBuffer()))) return known.content
    const content = await make()
    // without space, the next visit only takes longer
    await this.#database.put('cache', { version, content }, name).catch(() => undefined)
    return content
  }

  async #fetch(name: string): Promise<Blob> {
    try {
      const response = await fetch(fileUrl(name, this.#settings))
      if (!response.ok || response.body === null) throw new Error(`HTTP status ${response.status}`)
      const counter = new TransformStream<Uint8Array, Uint8Array>({
        transform: (part, output) => {
          this.#onProgress(Math.min(1, (this.#received += part.length) / EXPECTED_BYTES))
          output.enqueue(part)
        }
      })
      return await new Response(response.body.pipeThrough(counter)).blob()
    } catch (error) {
      throw new TabError('DOWNLOAD_FAILED', `${name} could not be downloaded: ${errorMessage(error)}. Try again.`)
    }
  }
}
