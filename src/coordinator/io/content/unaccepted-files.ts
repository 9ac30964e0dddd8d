import type { BlobRef } from '../../../model/services.ts'

/** Minimum disk usage of a file. */
const BLOCK_BYTES = 4096
/** Across all hosts; each file has an entry in memory. */
const MAX_FILES = 1_000_000

interface Amount {
  bytes: number
  files: number
}

/**
 * Disk quota for files that untrusted workers sent for a result checker and that belong to no accepted result. A
 * worker can pin them by referencing them repeatedly, so a host may use only as much as it leaves free for others.
 */
export class UnacceptedFiles {
  readonly #stored = new Map<string, { readonly host: string; readonly size: number }>()
  /** stored plus in transit */
  readonly #hosts = new Map<string, Amount>()
  readonly #inTransit: Amount = { bytes: 0, files: 0 }

  /**
   * Reserves quota for a fetch. Returns undefined if the host has too little.
   * @param spareBytes available disk space
   * @returns a callback to call with the received files when the fetch ends
   */
  claim(
    host: string,
    files: readonly BlobRef[],
    spareBytes: number
  ): ((received: readonly BlobRef[]) => void) | undefined {
    const requested = amountOf(files)
    const used = this.#hosts.get(host) ?? { bytes: 0, files: 0 }
    const leftBytes = spareBytes - this.#inTransit.bytes - requested.bytes
    const leftFiles = MAX_FILES - this.#stored.size - this.#inTransit.files - requested.files
    if (used.bytes + requested.bytes > leftBytes || used.files + requested.files > leftFiles) return undefined
    this.#count(host, requested, 1)
    add(this.#inTransit, requested, 1)
    return received => {
      this.#count(host, requested, -1)
      add(this.#inTransit, requested, -1)
      for (const file of received) {
        if (this.#stored.has(file.sha256)) continue
        this.#stored.set(file.sha256, { host, size: file.size })
        this.#count(host, amountOf([file]), 1)
      }
    }
  }

  /** Releases the quota of an accepted or deleted file. */
  forget(sha256: string): void {
    const file = this.#stored.get(sha256)
    if (file === undefined) return
    this.#stored.delete(sha256)
    this.#count(file.host, amountOf([file]), -1)
  }

  #count(host: string, amount: Amount, sign: 1 | -1): void {
    const all = this.#hosts.get(host) ?? { bytes: 0, files: 0 }
    add(all, amount, sign)
    if (all.files === 0) this.#hosts.delete(host)
    else this.#hosts.set(host, all)
  }
}

function amountOf(files: readonly { readonly size: number }[]): Amount {
  return { bytes: files.reduce((sum, { size }) => sum + Math.max(size, BLOCK_BYTES), 0), files: files.length }
}

function add(to: Amount, { bytes, files }: Amount, sign: 1 | -1): void {
  to.bytes += sign * bytes
  to.files += sign * files
}
