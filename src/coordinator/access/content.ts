import type { BlobRef } from '../../model/services.ts'
import type { CoordinatorIo } from '../io/coordinator-io.ts'
import { isContentOf, noteUpload } from '../io/content/user-content.ts'

/** Content by hash: files of jobs and blocks. */
export class ContentAccess {
  readonly #io: CoordinatorIo

  constructor(io: CoordinatorIo) {
    this.#io = io
  }

  /**
   * Stores content. It stays long enough to be named by a job or block.
   * @param options.expect its SHA-256, where the sender knows it
   */
  async upload(
    user: string,
    data: AsyncIterable<Uint8Array>,
    options: { readonly maxBytes: number; readonly signal: AbortSignal; readonly expect?: string }
  ): Promise<BlobRef> {
    const { blobs, locks } = this.#io
    const lock = async (sha256: string): Promise<void> => {
      await locks.lock(sha256)
      // before it stays: a full disk refuses the note, and nothing deletes content without one
      await noteUpload(this.#io, user, sha256)
    }
    const ref = await blobs.put(data, { ...options, lock })
    await blobs.sync()
    return ref
  }

  /**
   * Takes a file that a command of this coordinator's user put into its folder for them, in place of an upload.
   * @throws NS_E_BLOB_MISSING when it cannot be read, or was changed since its hash was made
   */
  async lend(user: string, name: string, file: Parameters<CoordinatorIo['blobs']['lend']>[1]): Promise<void> {
    await this.#io.locks.lock(file.sha256)
    await this.#io.blobs.lend(name, file)
    await noteUpload(this.#io, user, file.sha256)
  }

  /** The size of content that is here, if the user may have it. It stays long enough to be named by a job or block. */
  async reserve(user: string, sha256: string): Promise<number | undefined> {
    await this.#io.locks.lock(sha256)
    const size = await this.size(sha256)
    if (size !== undefined) await noteUpload(this.#io, user, sha256)
    return size
  }

  /** Whether a user has sent this content, or a job of theirs names it. */
  async isOf(user: string, sha256: string): Promise<boolean> {
    return await isContentOf(this.#io, user, sha256)
  }

  async size(sha256: string): Promise<number | undefined> {
    return await this.#io.blobs.size(sha256)
  }

  read(sha256: string, range?: { readonly start: number; readonly end: number }): AsyncIterable<Uint8Array> {
    return this.#io.blobs.open(sha256, range)
  }
}
