import type { BlobRef } from '../../model/services.ts'
import type { JobFile } from '../io/job-storage.ts'
import type { CoordinatorIo } from '../io/coordinator-io.ts'
import { isContentOf, recordUpload } from '../io/content/user-content.ts'

/** Content-addressed files of jobs and blocks. */
export class ContentAccess {
  readonly #io: CoordinatorIo

  constructor(io: CoordinatorIo) {
    this.#io = io
  }

  /**
   * Stores a blob and retains it long enough for a job or block to reference it.
   * @param options.expect the expected SHA-256, if known
   */
  async upload(
    user: string,
    data: AsyncIterable<Uint8Array> | Uint8Array,
    options: { readonly maxBytes: number; readonly signal: AbortSignal; readonly expect?: string }
  ): Promise<BlobRef> {
    const { blobs, locks } = this.#io
    const lock = async (sha256: string): Promise<void> => {
      await locks.lock(sha256)
      // record the upload first: this fails on a full disk, and unrecorded blobs are never collected
      await recordUpload(this.#io, user, sha256)
    }
    const ref = await blobs.put(data, { ...options, lock })
    await blobs.sync()
    return ref
  }

  /**
   * Adopts a file that a local client staged in the coordinator's directory instead of uploading it.
   * @throws NS_E_BLOB_MISSING if it is unreadable or has changed since it was hashed
   */
  async lend(user: string, name: string, file: Parameters<CoordinatorIo['blobs']['lend']>[1]): Promise<void> {
    await this.#io.locks.lock(file.sha256)
    await this.#io.blobs.lend(name, file)
    await recordUpload(this.#io, user, file.sha256)
  }

  /** Returns the size of a stored blob that the user may access, and retains it like an upload. */
  async reserve(user: string, sha256: string): Promise<number | undefined> {
    await this.#io.locks.lock(sha256)
    const size = await this.size(sha256)
    if (size !== undefined) await recordUpload(this.#io, user, sha256)
    return size
  }

  /** Whether the user uploaded this blob or has a job that references it. */
  async isOf(user: string, sha256: string): Promise<boolean> {
    return await isContentOf(this.#io, user, sha256)
  }

  async size(sha256: string): Promise<number | undefined> {
    return await this.#io.blobs.size(sha256)
  }

  /**
   * Finds content of the user's direct jobs that is not stored here.
   * @throws NS_E_BLOB_MISSING if its bucket no longer has it
   */
  async findDirect(user: string, sha256: string): Promise<JobFile | undefined> {
    const io = this.#io
    const jobs = [...io.state.jobs.values()]
      .filter(({ record }) => record.direct !== undefined && (record.user === user || io.hasAllContent(user)))
      .sort((a, b) => b.record.createdAt - a.record.createdAt)
    const failures: unknown[] = []
    for (const kind of ['result', 'input'] as const)
      for (const job of jobs) {
        const found = await io.storage
          .of(job)
          .findOutside(kind, sha256)
          .catch((error: unknown) => void failures.push(error))
        if (found !== undefined) return found
      }
    if (failures.length > 0) throw failures[0]
    return undefined
  }

  read(sha256: string, range?: { readonly start: number; readonly end: number }): AsyncIterable<Uint8Array> {
    return this.#io.blobs.open(sha256, range)
  }
}
