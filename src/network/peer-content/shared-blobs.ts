import { NightshiftError } from '../../model/errors.ts'
import { totalSize } from '../../model/files.ts'
import { LIMITS } from '../../model/limits.ts'
import type { BlobRef, BlobStore } from '../../model/services.ts'
import type { Transport } from '../../protocol/transport.ts'
import type { ContentLocks } from '../../storage/content-locks.ts'
import { countingSink, type PeerContent, type WantedContent } from './peer-content.ts'
import type { PinnedCopy } from './uploads.ts'

const SWEEP_MS = 1000

export interface SharedBlobOptions {
  readonly peers: PeerContent
  readonly blobs: BlobStore
  readonly locks: ContentLocks
  readonly fromCoordinator: Transport['fetch']
  /** whether other workers of this coordinator are likely to need the blob too */
  readonly isShared: (coordinator: string, sha256: string) => boolean
  /** disk space that blobs may take for the sake of other workers */
  readonly spareBytes: () => number
  readonly onUnused: (content: readonly string[]) => void
}

/** Fetches the app files and image layers of ordinary jobs from peers where possible. */
export class SharedBlobs {
  readonly #options: SharedBlobOptions
  /** An image layer is otherwise deleted as soon as it is unpacked. */
  readonly #retained = new Map<string, { readonly size: number; readonly until: number }>()
  #sweeper: NodeJS.Timeout | undefined
  #isClosed = false

  constructor(options: SharedBlobOptions) {
    this.#options = options
  }

  readonly fetch: Transport['fetch'] = async (coordinator, ref, into, signal) => {
    const { peers, fromCoordinator, isShared } = this.#options
    if (ref.size < LIMITS.peerContentBytes || !isShared(coordinator, ref.sha256))
      return await fromCoordinator(coordinator, ref, into, signal)
    const wanted: WantedContent = {
      name: ref,
      into,
      fromCoordinator: async onBytes => await fromCoordinator(coordinator, ref, countingSink(into, onBytes), signal),
      pin: this.#pin.bind(this, ref)
    }
    await peers.fetch(coordinator, wanted, signal).catch((cause: unknown) => {
      throw signal.aborted
        ? new NightshiftError('NS_E_ABORTED', `fetching ${ref.sha256} was aborted`, { cause })
        : cause
    })
    this.#retain(ref)
  }

  close(): void {
    this.#isClosed = true
    clearTimeout(this.#sweeper)
  }

  async #pin({ sha256, size }: BlobRef): Promise<PinnedCopy | undefined> {
    const { blobs, locks } = this.#options
    const copy: PinnedCopy = {
      size: async () => await blobs.size(sha256),
      content: async () => await blobs.content(sha256),
      release: () => {
        this.#retain({ sha256, size })
        locks.unlock(copy)
      }
    }
    await locks.lock(copy, sha256)
    if (await blobs.has(sha256).catch(() => false)) return copy
    locks.unlock(copy)
    return undefined
  }

  #retain({ sha256, size }: BlobRef): void {
    if (this.#isClosed) return
    void this.#options.locks.lock(this, sha256)
    this.#retained.delete(sha256)
    this.#retained.set(sha256, { size, until: performance.now() + LIMITS.peerRetentionMs })
    this.#sweeper ??= setTimeout(() => this.#sweep(), SWEEP_MS).unref()
  }

  #sweep(): void {
    const { locks, onUnused, spareBytes } = this.#options
    let excess = totalSize([...this.#retained.values()]) - spareBytes()
    for (const [sha256, { size, until }] of this.#retained) {
      if (excess <= 0 && until > performance.now()) break
      excess -= size
      this.#retained.delete(sha256)
      locks.unlock(this, [sha256])
      onUnused([sha256])
    }
    this.#sweeper = this.#retained.size === 0 ? undefined : this.#sweeper?.refresh()
  }
}
