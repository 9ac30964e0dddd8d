import type { BlobRef } from '../../../model/services.ts'

/** Minimum disk usage of a file. */
const BLOCK_BYTES = 4096
/** Across all hosts; each file has an entry in memory. */
const MOST_FILES = 1_000_000

interface Amount {
  bytes: number
  files: number
}

/**
 * Disk quota for files that untrusted workers sent for a result checker and that belong to no accepted result. A
 * worker can pin them by referencing them repeatedly, so a host may use only as much as it leaves free for others.
 */
export class UnacceptedFiles {
  readonly #here = new Map<string, { readonly host: string; readonly size: number }>()
  /** stored plus in transit */
  readonly #hosts = new Map<string, Amount>()
  readonly #coming: Amount = { bytes: 0, files: 0 }

  /**
   * Reserves quota for a fetch. Returns undefined if the host has too little.
   * @param spareBytes available disk space
   * @returns a callback to call with the received files when the fetch ends
   */
  claim(host: string, files: readonly BlobRef[], spareBytes: number): ((came: readonly BlobRef[]) => void) | undefined {
    const asked = amountOf(files)
    const had = this.#hosts.get(host) ?? { bytes: 0, files: 0 }
    const leftBytes = spareBytes - this.#coming.bytes - asked.bytes
    const leftFiles = MOST_FILES - this.#here.size - this.#coming.files - asked.files
    if (had.bytes + asked.bytes > leftBytes || had.files + asked.files > leftFiles) return undefined
    this.#count(host, asked, 1)
    add(this.#coming, asked, 1)
    return came => {
      this.#count(host, asked, -1)
      add(this.#coming, asked, -1)
      for (const file of came) {
        if (this.#here.has(file.sha256)) continue
        this.#here.set(file.sha256, { host, size: file.size })
        this.#count(host, amountOf([file]), 1)
      }
    }
  }

  /** Releases the quota of an accepted or deleted file. */
  forget(sha256: string): void {
    const file = this.#here.get(sha256)
    if (file === undefined) return
    this.#here.delete(sha256)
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
