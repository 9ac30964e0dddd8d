import { access, constants, readdir, stat } from 'node:fs/promises'
import { join } from 'node:path'
import type { ByteRange } from '../model/block.ts'
import { errorMessage, NightshiftError } from '../model/errors.ts'
import { hasProvisionalKey } from '../model/pending-hash.ts'
import type { BorrowingStore, FileContent, Store } from '../model/services.ts'
import type { OpenBlobStore } from '../storage/blob-store.ts'
import { ensurePrivateDirectory } from '../fs/private-directory.ts'
import { removeFile } from '../fs/remove-tree.ts'
import { BORROWED, type Borrowed, type LentFile } from '../coordinator/tables.ts'
import { hasOtherOwner, tracePath } from '../fs/ownership.ts'
import { fileBytes } from '../fs/read-file.ts'

const READ_BYTES = 1024 * 1024

interface Options {
  readonly store: Store
  /** the `lent` directory */
  readonly dir: string
  /** called when a borrowed file was changed or removed before it was copied */
  readonly onLost: (sha256: string, error: NightshiftError) => void
}

/** A blob store that also serves content in place from its owner's files, until it is copied and verified by hash. */
export class BorrowedContent implements OpenBlobStore, BorrowingStore {
  readonly adopt: OpenBlobStore['adopt']
  readonly put: OpenBlobStore['put']
  readonly sync: OpenBlobStore['sync']
  readonly #blobs: OpenBlobStore
  readonly #options: Options
  readonly #borrowed = new Map<string, Borrowed>()
  /** borrowed parts, by parent blob */
  readonly #partsOf = new Map<string, Set<string>>()
  readonly #copies = new Map<string, Promise<void>>()
  readonly #closing = new AbortController()
  #copying: Promise<void> | undefined

  private constructor(blobs: OpenBlobStore, options: Options) {
    this.#blobs = blobs
    this.#options = options
    this.adopt = blobs.adopt.bind(blobs)
    this.put = blobs.put.bind(blobs)
    this.sync = blobs.sync.bind(blobs)
  }

  static async open(blobs: OpenBlobStore, options: Options): Promise<BorrowedContent> {
    const { store, dir } = options
    const content = new BorrowedContent(blobs, options)
    for await (const [sha256, borrowed] of BORROWED.entries(store)) content.#remember(sha256, borrowed)
    await ensurePrivateDirectory(dir)
    const names = new Set([...content.#borrowed.values()].map(it => ('name' in it ? it.name : undefined)))
    for (const name of await readdir(dir)) if (!names.has(name)) await removeFile(join(dir, name))
    return content
  }

  async has(sha256: string): Promise<boolean> {
    return (await this.size(sha256)) !== undefined
  }

  async size(sha256: string): Promise<number | undefined> {
    const stored = await this.#blobs.size(sha256)
    if (stored !== undefined) return stored
    const borrowed = this.#borrowed.get(sha256)
    if (borrowed === undefined || ('name' in borrowed && (await this.#describeChange(borrowed)) !== undefined))
      return undefined
    return borrowed.size
  }

  async *open(sha256: string, range?: { start?: number; end?: number }): AsyncIterable<Uint8Array> {
    const borrowed = this.#borrowed.get(sha256)
    if (borrowed === undefined || !('name' in borrowed) || (await this.#blobs.has(sha256))) {
      if (borrowed !== undefined) await this.copy(sha256)
      yield* this.#blobs.open(sha256, range)
      return
    }
    let start = range?.start ?? 0
    try {
      for await (const bytes of this.#read(borrowed, range)) {
        start += bytes.length
        yield bytes
      }
    } catch (error) {
      // the borrowed file is unlinked once copied, even during a read
      if (this.#borrowed.has(sha256) || !(await this.#blobs.has(sha256))) throw error
      yield* this.#blobs.open(sha256, { ...range, start })
    }
  }

  async *hashes(): AsyncGenerator<string> {
    yield* [...this.#borrowed.keys()]
    yield* this.#blobs.hashes()
  }

  async content(sha256: string): Promise<FileContent> {
    if (this.#borrowed.has(sha256)) await this.copy(sha256)
    return await this.#blobs.content(sha256)
  }

  async lend(name: string, { sha256, size, path, changed }: Parameters<BorrowingStore['lend']>[1]): Promise<void> {
    const file: LentFile = { name, size, path, changed }
    const problem = await this.#describeChange(file)
    const isHere = problem === undefined && (await this.has(sha256))
    if (problem !== undefined || isHere) await removeFile(join(this.#options.dir, name))
    if (problem !== undefined) throw new NightshiftError('NS_E_BLOB_MISSING', problem, { remedy: 'upload it' })
    if (!isHere) await this.#register(sha256, file)
  }

  async alias(key: string, sha256: string): Promise<void> {
    const file = this.#borrowed.get(key)
    if (file !== undefined) await this.#register(sha256, file)
  }

  async pathOf(sha256: string): Promise<string | undefined> {
    const file = this.#borrowed.get(sha256)
    if (file === undefined) {
      const content = await this.#blobs.content(sha256)
      return 'hostPath' in content ? content.hostPath : undefined
    }
    // a file keyed by its hash is unlinked as soon as any job copies it
    if (!('name' in file) || !hasProvisionalKey({ sha256 })) return undefined
    await this.#checkUnchanged(file)
    return join(this.#options.dir, file.name)
  }

  copyParts(): void {
    this.#copying ??= this.#copyAll().finally(() => {
      this.#copying = undefined
    })
  }

  async copy(sha256: string): Promise<void> {
    const copy = this.#copies.getOrInsertComputed(sha256, () =>
      this.#copyNow(sha256).finally(() => this.#copies.delete(sha256))
    )
    await copy
  }

  async delete(sha256: string, isNeeded: (part: string) => boolean = () => false): Promise<void> {
    await this.#detachParts(sha256, isNeeded)
    await this.#release(sha256)
    await this.#blobs.delete(sha256)
  }

  /** Aborts all copies; they resume on restart. The underlying store stays open. */
  async close(): Promise<void> {
    this.#closing.abort(new NightshiftError('NS_E_ABORTED', 'the coordinator is shutting down'))
    await this.#copying
    await Promise.allSettled(this.#copies.values())
  }

  /**
   * Copies or drops a blob's parts. An orphaned part would appear present forever and fail any job with the same
   * bytes.
   */
  async #detachParts(of: string, isNeeded: (part: string) => boolean): Promise<void> {
    const left = (): readonly string[] => [...(this.#partsOf.get(of) ?? [])]
    // more parts may become needed while copying
    for (let needed = left().filter(isNeeded); needed.length > 0; needed = left().filter(isNeeded))
      for (const part of needed)
        await this.copy(part).catch(async () => {
          this.#closing.signal.throwIfAborted()
          await this.#forget(part)
        })
    await Promise.all(left().map(async part => await this.#release(part)))
  }

  /** Waits for a copy in progress, which would otherwise land after the deletion and leak. */
  async #release(sha256: string): Promise<void> {
    const copy = this.#copies.get(sha256)
    // do not yield unnecessarily: the blob could come into use
    if (copy !== undefined) await copy.catch(() => undefined)
    await this.#forget(sha256)
  }

  async #copyAll(): Promise<void> {
    for (const [sha256, borrowed] of this.#borrowed) {
      if (this.#closing.signal.aborted) return
      // whole files are rarely needed, so they are copied on demand
      if ('name' in borrowed) continue
      // already reported through `onLost`
      await this.copy(sha256).catch(() => undefined)
    }
  }

  async #copyNow(sha256: string): Promise<void> {
    const borrowed = this.#borrowed.get(sha256)
    if (borrowed === undefined) return
    try {
      if (!(await this.#blobs.has(sha256)))
        await this.#blobs.put('name' in borrowed ? this.#read(borrowed) : this.#parts(borrowed), {
          expect: sha256,
          signal: this.#closing.signal
        })
    } catch (error) {
      this.#closing.signal.throwIfAborted()
      // its job has ended
      if (!this.#borrowed.has(sha256)) return
      const lost = this.#lostError(borrowed, error)
      this.#options.onLost(sha256, lost)
      throw lost
    }
    await this.#forget(sha256)
  }

  async *#parts({ of, parts }: Exclude<Borrowed, LentFile>): AsyncGenerator<Uint8Array> {
    for (const part of parts) yield* this.open(of, part)
  }

  /** @throws NS_E_INPUT_UNREADABLE if the file has changed since it was lent */
  async *#read(file: LentFile, { start = 0, end = file.size }: ByteRange = {}): AsyncGenerator<Uint8Array> {
    await this.#checkUnchanged(file)
    const last = Math.min(end, file.size)
    if (start < last)
      yield* fileBytes(join(this.#options.dir, file.name), { start, end: last - 1, highWaterMark: READ_BYTES })
    await this.#checkUnchanged(file)
  }

  async #checkUnchanged(file: LentFile): Promise<void> {
    const problem = await this.#describeChange(file)
    if (problem !== undefined) throw new NightshiftError('NS_E_INPUT_UNREADABLE', problem, { remedy: RERUN_REMEDY })
  }

  /** Describes how a file has changed since it was lent, if at all. */
  async #describeChange({ name, size, path, changed }: LentFile): Promise<string | undefined> {
    const place = join(this.#options.dir, name)
    try {
      // in /tmp, another user can recreate a deleted file with the same name, size and mtime
      if (tracePath(place).entries.some(entry => hasOtherOwner(entry.info)))
        return `${path} can be changed by another user now`
      await access(place, constants.R_OK)
      const now = await stat(place, { bigint: true })
      if (now.isFile() && now.size === BigInt(size) && String(now.mtimeNs) === changed) return undefined
      return `${path} was changed before this coordinator had read all of it`
    } catch (error) {
      // truncated: the full message would disclose the data directory to any user
      return `${path} cannot be read any more: ${errorMessage(error).split(',', 1).join()}`
    }
  }

  /** A hash mismatch means that the file changed, regardless of its mtime. */
  #lostError(borrowed: Borrowed, error: unknown): NightshiftError {
    if (error instanceof NightshiftError && error.code !== 'NS_E_BLOB_CORRUPT') return error
    const source = 'name' in borrowed ? borrowed : this.#borrowed.get(borrowed.of)
    const path = source !== undefined && 'name' in source ? source.path : 'the input'
    return new NightshiftError(
      'NS_E_INPUT_UNREADABLE',
      error instanceof NightshiftError
        ? `${path} was changed before this coordinator had read all of it`
        : `${path} cannot be read: ${errorMessage(error)}`,
      { remedy: RERUN_REMEDY, cause: error }
    )
  }

  async #register(sha256: string, borrowed: Borrowed): Promise<void> {
    while (this.#borrowed.has(sha256)) await this.#forget(sha256)
    this.#remember(sha256, borrowed)
    await this.#options.store.batch([BORROWED.put(sha256, borrowed)])
  }

  #remember(sha256: string, borrowed: Borrowed): void {
    this.#borrowed.set(sha256, borrowed)
    if ('of' in borrowed) this.#partsOf.set(borrowed.of, (this.#partsOf.get(borrowed.of) ?? new Set()).add(sha256))
  }

  async #forget(sha256: string): Promise<void> {
    const borrowed = this.#borrowed.get(sha256)
    if (borrowed === undefined) return
    this.#borrowed.delete(sha256)
    if ('of' in borrowed) {
      const parts = this.#partsOf.get(borrowed.of)
      parts?.delete(sha256)
      if (parts?.size === 0) this.#partsOf.delete(borrowed.of)
    }
    await this.#options.store.batch([BORROWED.delete(sha256)])
    if (!('name' in borrowed)) return
    const hasAlias = this.#borrowed.values().some(other => 'name' in other && other.name === borrowed.name)
    if (!hasAlias) await removeFile(join(this.#options.dir, borrowed.name))
  }
}

const RERUN_REMEDY = 'run the job again, with --reuse to keep its results, and do not write to its input while it runs'
