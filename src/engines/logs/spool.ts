import { randomUUID } from 'node:crypto'
import { type FileHandle, open, unlink } from 'node:fs/promises'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import type { ByteRange } from '../../model/block.ts'
import { errorMessage, NightshiftError } from '../../model/errors.ts'
import type { Bytes } from '../input/streams.ts'

const MAX_SPOOL_GIB = 16
const READ_BYTES = 256 * 1024

/** Random access to decompressed text. Its file is unlinked at once, so it cannot outlive the process. */
export class Spool {
  size = 0
  #file: FileHandle | undefined

  async append(bytes: Uint8Array): Promise<void> {
    try {
      this.size += bytes.length
      if (this.size > MAX_SPOOL_GIB * 1024 ** 3) throw new Error(`the limit is ${MAX_SPOOL_GIB} GiB`)
      if (this.#file === undefined) {
        const path = join(tmpdir(), `nightshift-spool-${randomUUID()}`)
        this.#file = await open(path, 'ax+', 0o600)
        await unlink(path)
      }
      await this.#file.appendFile(bytes)
    } catch (error) {
      throw new NightshiftError(
        'NS_E_TOO_LARGE',
        `the decompressed logs do not fit into ${tmpdir()}: ${errorMessage(error)}`,
        { remedy: 'decompress them first, or divide them among several jobs' }
      )
    }
  }

  async *open({ start = 0, end = this.size }: ByteRange = {}): Bytes {
    for (let at = start; at < end && this.#file !== undefined;) {
      const { buffer, bytesRead } = await this.#file.read({
        buffer: Buffer.alloc(Math.min(READ_BYTES, end - at)),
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
