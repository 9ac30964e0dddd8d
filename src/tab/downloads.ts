import { totalSize } from '../model/files.ts'
import { LARGE_DOWNLOAD_BYTES, type TabDownloads } from '../model/tab.ts'
import { abortable } from '../util/deadline.ts'
import type { ContentDownload } from '../worker/job-bundles.ts'
import type { TabBlobStore } from './blob-store.ts'

/** Measures the downloads of apps and inputs, and holds back large ones until the volunteer allows them. */
export class DownloadTracker {
  /** bytes by app; the worker's rules deny these apps, so that their tasks go to others and smaller ones run */
  readonly refused = new Map<string, number>()
  readonly #blobs: TabBlobStore
  readonly #onRefusal: () => void
  #consent: PromiseWithResolvers<void> | undefined = Promise.withResolvers()
  /** `from`: the bytes received before these downloads */
  #current = { count: 0, from: 0, total: 0 }

  constructor(blobs: TabBlobStore, onRefusal: () => void) {
    this.#blobs = blobs
    this.#onRefusal = onRefusal
  }

  allowLarge(): void {
    this.#consent?.resolve()
    this.#consent = undefined
    this.refused.clear()
  }

  readonly run: ContentDownload = async ({ app = '' }, content, signal, fetch) => {
    const isHere = await Promise.all(content.map(async ({ sha256 }) => await this.#blobs.has(sha256)))
    const bytes = totalSize(content.filter((_, i) => isHere[i] === false))
    if (bytes > LARGE_DOWNLOAD_BYTES && this.#consent !== undefined) {
      this.refused.set(app, bytes)
      this.#onRefusal()
      await abortable(this.#consent.promise, signal)
    }
    if (this.#current.count === 0) this.#current = { count: 0, from: this.#blobs.received, total: 0 }
    this.#current.count++
    this.#current.total += bytes
    await fetch().finally(() => this.#current.count--)
  }

  status(): TabDownloads {
    const [{ received }, { count, from, total }] = [this.#blobs, this.#current]
    const current = count === 0 ? undefined : { done: Math.min(total, received - from), total }
    return { received, current, refused: Math.max(0, ...this.refused.values()) }
  }
}
