import { createHash, randomUUID } from 'node:crypto'
import { statSync } from 'node:fs'
import { rename, writeFile } from 'node:fs/promises'
import { join } from 'node:path'
import { DiskReserve } from '../../../fs/disk-reserve.ts'
import { NightshiftError } from '../../../model/errors.ts'
import { removeEntry } from '../../shared/tree.ts'
import type { ProjectFiles } from '../project-files.ts'

/** Values that a job's requests name by hash. The caller's worker reads them in place; others fetch and cache them. */
export class SharedValues {
  readonly #dir: string
  readonly #files: ProjectFiles
  readonly #reserve: DiskReserve
  readonly #sizes = new Map<string, number>()

  constructor(dir: string, files: ProjectFiles) {
    this.#dir = dir
    this.#files = files
    this.#reserve = new DiskReserve(dir)
  }

  has(hash: string): boolean {
    return this.#sizes.has(hash)
  }

  sizeOf(hash: string): number {
    return this.#sizes.get(hash) ?? 0
  }

  /** @throws NS_E_BLOB_CORRUPT, NS_E_DISK */
  async store(hash: string, data: AsyncIterable<Uint8Array>): Promise<void> {
    const [partial, path] = [join(this.#dir, randomUUID()), join(this.#dir, hash)]
    try {
      await writeFile(partial, this.#verified(hash, data))
      await rename(partial, path)
    } finally {
      removeEntry(partial)
    }
    this.#sizes.set(hash, statSync(path).size)
    this.#files.share(hash, path)
  }

  release(hashes: readonly string[]): void {
    for (const hash of hashes) {
      if (!this.#sizes.delete(hash)) continue
      this.#files.unshare(hash)
      removeEntry(join(this.#dir, hash))
    }
  }

  async *#verified(hash: string, data: AsyncIterable<Uint8Array>): AsyncGenerator<Uint8Array> {
    const digest = createHash('sha256')
    for await (const bytes of data) {
      await this.#reserve.admit(bytes.length)
      digest.update(bytes)
      yield bytes
    }
    if (digest.digest('hex') !== hash)
      throw new NightshiftError('NS_E_BLOB_CORRUPT', `the value does not have the hash ${hash}`, {
        remedy: 'upload it under the SHA-256 of its bytes'
      })
  }
}
