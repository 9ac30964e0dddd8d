import { NightshiftError } from '../../model/errors.ts'
import { LIMITS } from '../../model/limits.ts'
import type { BlobStore } from '../../model/services.ts'
import type { Transport } from '../../protocol/transport.ts'
import type { ContentLocks } from '../../storage/content-locks.ts'
import { countingSink, type PeerContent, type WantedContent } from './peer-content.ts'
import type { PinnedCopy } from './uploads.ts'

export interface SharedBlobOptions {
  readonly peers: PeerContent
  readonly blobs: BlobStore
  readonly locks: ContentLocks
  readonly fromCoordinator: Transport['fetch']
  /** whether other workers of this coordinator are likely to need the blob too */
  readonly isShared: (coordinator: string, sha256: string) => boolean
  readonly hasSpareDisk: () => boolean
  readonly onUnused: (content: readonly string[]) => void
}

/** Fetches the app files and image layers of ordinary jobs from peers where possible. */
export class SharedBlobs {
  readonly #options: SharedBlobOptions
  /** An image layer is otherwise deleted as soon as it is unpacked. */
  readonly #retained = new Map<string, NodeJS.Timeout>()
  #isClosed = false

  constructor(options: SharedBlobOptions) {
    this.#options = options
  }

  readonly fetch: Transport['fetch'] = async (coordinator, ref, into, signal) => {
    const { peers, fromCoordinator, isShared, hasSpareDisk } = this.#options
    if (this.#retained.size > 0 && !hasSpareDisk()) for (const sha256 of this.#retained.keys()) this.#expire(sha256)
    if (ref.size < LIMITS.peerContentBytes || !isShared(coordinator, ref.sha256))
      return await fromCoordinator(coordinator, ref, into, signal)
    const wanted: WantedContent = {
      name: ref,
      into,
      fromCoordinator: async onBytes => await fromCoordinator(coordinator, ref, countingSink(into, onBytes), signal),
      pin: this.#pin.bind(this, ref.sha256)
    }
    await peers.fetch(coordinator, wanted, signal).catch((cause: unknown) => {
      throw signal.aborted
        ? new NightshiftError('NS_E_ABORTED', `fetching ${ref.sha256} was aborted`, { cause })
        : cause
    })
    this.#retain(ref.sha256)
  }

  close(): void {
    this.#isClosed = true
    for (const timer of this.#retained.values()) clearTimeout(timer)
  }

  async #pin(sha256: string): Promise<PinnedCopy | undefined> {
    const { blobs, locks, onUnused } = this.#options
    const copy: PinnedCopy = {
      size: async () => await blobs.size(sha256),
      content: async () => await blobs.content(sha256),
      release: () => {
        this.#retain(sha256)
        locks.unlock(copy)
        if (!this.#isClosed && !locks.isLocked(sha256)) onUnused([sha256])
      }
    }
    await locks.lock(copy, sha256)
    if (await blobs.has(sha256).catch(() => false)) return copy
    locks.unlock(copy)
    return undefined
  }

  #retain(sha256: string): void {
    if (this.#isClosed || !this.#options.hasSpareDisk()) return
    void this.#options.locks.lock(this, sha256)
    clearTimeout(this.#retained.get(sha256))
    this.#retained.set(sha256, setTimeout(() => this.#expire(sha256), LIMITS.peerRetentionMs).unref())
  }

  #expire(sha256: string): void {
    clearTimeout(this.#retained.get(sha256))
    this.#retained.delete(sha256)
    this.#options.locks.unlock(this, [sha256])
    this.#options.onUnused([sha256])
  }
}
