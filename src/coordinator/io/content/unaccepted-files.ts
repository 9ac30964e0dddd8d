import type { BlobRef } from '../../../model/services.ts'

/** What a file takes of a disk at least, bytes. */
const BLOCK_BYTES = 4096
/** Of all hosts: each has an entry in memory. */
const MOST_FILES = 1_000_000

interface Amount {
  bytes: number
  files: number
}

/**
 * Files that strangers sent for a result checker, for as long as they are on the disk and part of no accepted result. A
 * stranger can keep them there by naming them again and again. So a host has only as much as it leaves to all others.
 */
export class UnacceptedFiles {
  readonly #here = new Map<string, { readonly host: string; readonly size: number }>()
  /** what is here and what is on its way */
  readonly #hosts = new Map<string, Amount>()
  readonly #coming: Amount = { bytes: 0, files: 0 }

  /**
   * Keeps room for files that are about to be fetched, if the share of their host allows that.
   * @param spareBytes what the disk can take
   * @returns to be called with those that came, once no more will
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

  /** The file was accepted or deleted. */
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
