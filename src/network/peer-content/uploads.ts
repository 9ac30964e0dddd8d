import { LIMITS } from '../../model/limits.ts'
import type { BlobSource } from '../blob-server.ts'
import type { UploadGrant } from '../../protocol/tracker.ts'

/** Content on this worker, protected from eviction until it is released. */
export interface PinnedCopy extends BlobSource {
  readonly release: () => void
}

/** Resolves with undefined if the content is gone. */
export type PinCopy = () => Promise<PinnedCopy | undefined>

/** What a worker has fetched for one coordinator, and to whom that coordinator lets it be served. */
export class PeerUploads {
  readonly #copies = new Map<string, PinCopy>()
  readonly #grants = new Map<number, UploadGrant & { copy?: PinnedCopy | undefined }>()

  /** Returns the id of the copy that it displaces, if any. */
  add(id: string, pin: PinCopy): string | undefined {
    this.#copies.set(id, pin)
    const [oldest] = this.#copies.keys()
    if (oldest === undefined || this.#copies.size <= LIMITS.peerCopies) return undefined
    this.#copies.delete(oldest)
    return oldest
  }

  /** Resolves with whether the content can be served. */
  async grant(grant: UploadGrant): Promise<boolean> {
    const pin = this.#copies.get(grant.id)
    if (pin === undefined) return false
    this.#copies.delete(grant.id)
    this.#copies.set(grant.id, pin)
    this.#grants.set(grant.grant, grant)
    const copy = await pin().catch(() => undefined)
    if (this.#grants.has(grant.grant)) this.#grants.set(grant.grant, { ...grant, copy })
    else copy?.release()
    return copy !== undefined
  }

  find(peer: string, sha256: string): BlobSource | undefined {
    return this.#grants.values().find(it => it.peer === peer && it.sha256 === sha256 && it.copy !== undefined)?.copy
  }

  revoke(grant: number): void {
    this.#grants.get(grant)?.copy?.release()
    this.#grants.delete(grant)
  }

  close(): void {
    for (const grant of this.#grants.keys()) this.revoke(grant)
    this.#copies.clear()
  }
}
