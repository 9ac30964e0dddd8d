import { fdatasync } from 'node:fs'
import { promisify } from 'node:util'

const STRIDE_BYTES = 8 * 1024 ** 2

/** One at a time in this process, since each holds one of the few threads that all file operations share. */
let isSyncing = false

/** Sends a long file to the disk while it is still being written, so that its final sync has little left to do. */
export class WriteBehind {
  readonly #fd: number
  #unsyncedBytes = 0
  #sync: Promise<void> = Promise.resolve()

  constructor(fd: number) {
    this.#fd = fd
  }

  noteWritten(bytes: number): void {
    this.#unsyncedBytes += bytes
    if (isSyncing || this.#unsyncedBytes < STRIDE_BYTES) return
    isSyncing = true
    this.#unsyncedBytes = 0
    this.#sync = this.#sync.then(async () => await promisify(fdatasync)(this.#fd)).finally(() => (isSyncing = false))
    // `settle` reports it
    this.#sync.catch(() => undefined)
  }

  /**
   * Call before the file is synced or closed.
   * @throws the error of a failed write, which the kernel reports to one sync only
   */
  async settle(): Promise<void> {
    await this.#sync
  }
}
