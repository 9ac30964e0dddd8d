import { randomUUID } from 'node:crypto'
import { type FileHandle, open, unlink } from 'node:fs/promises'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import type { ByteRange, ScratchDisk } from '../../../model/block.ts'
import { errorMessage, NightshiftError } from '../../../model/errors.ts'
import { DiskReserve } from '../../../fs/disk-reserve.ts'
import { LIMITS } from '../../../model/limits.ts'
import type { Bytes } from '../input/streams.ts'

/** Space is requested in steps, since each request is a round trip to the node. */
const ADMIT_BYTES = 8 * 1024 ** 2
const READ_BYTES = 256 * 1024

/** Random access to decompressed text. Its file is unlinked at once, so it cannot outlive the process. */
export class Spool {
  size = 0
  #file: FileHandle | undefined
  #admitted = 0
  readonly #disk: ScratchDisk

  constructor(disk: ScratchDisk = new DiskReserve(tmpdir())) {
    this.#disk = disk
  }

  /** @throws NS_E_TOO_LARGE past the limit, NS_E_DISK before the disk's reserve is touched */
  async append(bytes: Uint8Array): Promise<void> {
    this.size += bytes.length
    if (this.size > LIMITS.logSpoolGiB * 1024 ** 3)
      throw new NightshiftError('NS_E_TOO_LARGE', `the decompressed logs exceed ${LIMITS.logSpoolGiB} GiB`, {
        remedy: 'decompress them first, or divide them among several jobs'
      })
    try {
      for (; this.#admitted < this.size; this.#admitted += ADMIT_BYTES) await this.#disk.admit(ADMIT_BYTES)
      if (this.#file === undefined) {
        const path = join(this.#disk.dir, `nightshift-spool-${randomUUID()}`)
        this.#file = await open(path, 'ax+', 0o600)
        await unlink(path)
      }
      await this.#file.appendFile(bytes)
    } catch (error) {
      throw new NightshiftError('NS_E_DISK', `the decompressed logs cannot be stored: ${errorMessage(error)}`, {
        remedy: `free space in ${this.#disk.dir}, or divide the logs among several jobs`
      })
    }
  }

  async *open({ start = 0, end = this.size }: ByteRange = {}): Bytes {
    for (let at = start; at < end && this.#file !== undefined;) {
      const { buffer, bytesRead } = await this.#file.read({
        buffer: Buffer.allocUnsafeSlow(Math.min(READ_BYTES, end - at)),
        position: at
      })
      at += bytesRead
      yield buffer.subarray(0, bytesRead)
    }
  }

  async close(): Promise<void> {
    await this.#file?.close()
  }
}
