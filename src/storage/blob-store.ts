import { createHash, randomUUID } from 'node:crypto'
import { createReadStream } from 'node:fs'
import { type FileHandle, link, lstat, mkdir, open, readdir, rm, stat } from 'node:fs/promises'
import { dirname, join } from 'node:path'
import {
  type BlobRef,
  type DurableBlobStore,
  type FileContent,
  type PutOptions,
  SMALL_BLOB_BYTES
} from '../model/services.ts'
import { ByteQueue } from '../util/byte-queue.ts'
import { DiskReserve, noSpace, whenSpace } from '../fs/disk-reserve.ts'
import { fsyncDirectory, moveByHardLink } from '../fs/replace-file.ts'
import { removeFile } from '../fs/remove-tree.ts'
import { ignoreMissing } from '../util/fallible.ts'
import { checkHash, checkBlobSize, missingBlob } from './blob-checks.ts'
import type { ShortageOptions } from './database.ts'
import { SmallBlobs } from './small-blobs.ts'
import { BLOB_KEY } from '../model/files.ts'
import { RootedDir } from '../fs/rooted-dir.ts'
import { hashStream } from '../util/stream-hash.ts'
import { WriteBehind } from '../fs/write-behind.ts'
import { largeBlobPath } from '../util/paths.ts'

/** Disk overhead of the records that reference a blob, which dominates with millions of tiny chunks. */
const RECORD_BYTES = 1024

/** A blob store that owns files and must be closed. */
export interface OpenBlobStore extends DurableBlobStore {
  /** If set, `delete` waits for it first. */
  beforeDelete?: ((sha256: string) => Promise<void>) | undefined
  /**
   * Hard-links a large blob from the store in `dir`; either store may then delete its link. False if the blob is
   * missing or cannot be linked. The content is not verified, so that store must be trusted and owned by this user.
   */
  adopt: (dir: string, ref: BlobRef) => Promise<boolean>
  /** Lists all blobs. May miss those added or deleted concurrently. */
  hashes: () => AsyncIterable<string>
  close: () => Promise<void>
}

export interface DirectoryStore extends OpenBlobStore {
  /** Deletes all other blobs. Must not run concurrently with writes. */
  keepOnly: (needed: ReadonlySet<string>) => Promise<void>
}

interface BlobStoreOptions extends ShortageOptions {
  /** disk space that blobs must leave free */
  readonly reserve?: DiskReserve
}

/**
 * Opens or creates the content-addressed store in `dir`.
 * @throws NS_E_DATA_LOCKED if another process holds the directory
 * @throws NS_E_DATA_CORRUPT
 */
export async function openBlobStore(
  dir: string,
  { reserve = new DiskReserve(dir), ...options }: BlobStoreOptions = {}
): Promise<DirectoryStore> {
  const small = await SmallBlobs.open(join(dir, 'small'), options)
  try {
    return new DirectoryBlobStore(small, await LargeBlobs.open(join(dir, 'large')), reserve)
  } catch (error) {
    await small.close()
    throw error
  }
}

class DirectoryBlobStore implements DirectoryStore {
  beforeDelete: OpenBlobStore['beforeDelete']
  readonly #small: SmallBlobs
  readonly #large: LargeBlobs
  readonly #reserve: DiskReserve

  constructor(small: SmallBlobs, large: LargeBlobs, reserve: DiskReserve) {
    this.#small = small
    this.#large = large
    this.#reserve = reserve
  }

  async has(sha256: string): Promise<boolean> {
    return (await this.size(sha256)) !== undefined
  }

  async size(sha256: string): Promise<number | undefined> {
    if (!BLOB_KEY.test(sha256)) return undefined
    return (await this.#small.get(sha256))?.length ?? (await this.#large.size(sha256))
  }

  async put(data: AsyncIterable<Uint8Array> | Uint8Array, options: PutOptions = {}): Promise<BlobRef> {
    options.signal?.throwIfAborted()
    return data instanceof Uint8Array ? await this.#putBytes(data, options) : await this.#putStream(data, options)
  }

  async *open(sha256: string, range: { start?: number; end?: number } = {}): AsyncIterable<Uint8Array> {
    const bytes = BLOB_KEY.test(sha256) ? await this.#small.get(sha256) : undefined
    const size = bytes?.length ?? (await this.size(sha256))
    if (size === undefined) throw missingBlob(sha256)
    const start = Math.max(0, range.start ?? 0)
    const end = Math.min(size, range.end ?? size)
    if (start >= end) return
    if (bytes === undefined) yield* this.#large.read(sha256, start, end)
    else yield bytes.subarray(start, end)
  }

  async content(sha256: string): Promise<FileContent> {
    const bytes = BLOB_KEY.test(sha256) ? await this.#small.get(sha256) : undefined
    if (bytes !== undefined) return bytes
    if ((await this.size(sha256)) === undefined) throw missingBlob(sha256)
    return { hostPath: this.#large.path(sha256), isStored: true }
  }

  async adopt(dir: string, { sha256, size }: BlobRef): Promise<boolean> {
    if (!BLOB_KEY.test(sha256) || size <= SMALL_BLOB_BYTES) return false
    return await this.#large.adopt(largeBlobPath(dir, sha256), sha256, size)
  }

  async delete(sha256: string): Promise<void> {
    if (!BLOB_KEY.test(sha256)) return
    if (this.beforeDelete !== undefined) await this.beforeDelete(sha256)
    if (!(await this.#small.delete(sha256))) await this.#large.delete(sha256)
  }

  async *hashes(): AsyncGenerator<string> {
    yield* this.#small.keys()
    yield* this.#large.keys()
  }

  async keepOnly(needed: ReadonlySet<string>): Promise<void> {
    for await (const sha256 of this.#small.keys()) if (!needed.has(sha256)) await this.#small.delete(sha256)
    for await (const sha256 of this.#large.keys()) if (!needed.has(sha256)) await this.#large.delete(sha256)
    // force compaction: earlier processes deleted an unknown amount
    this.#small.reclaimSpace(Infinity)
  }

  /** Large blobs need no sync: they are durable once stored. */
  async sync(): Promise<void> {
    await this.#small.sync()
  }

  async close(): Promise<void> {
    await this.#small.close()
  }

  async #admit(bytes: number, { waitForSpace }: PutOptions): Promise<void> {
    await whenSpace(async () => await this.#reserve.admit(bytes), waitForSpace)
  }

  async #putBytes(bytes: Uint8Array, options: PutOptions): Promise<BlobRef> {
    checkBlobSize(bytes.length, options)
    const sha256 = createHash('sha256').update(bytes).digest('hex')
    checkHash(sha256, options)
    await this.#admit(bytes.length + RECORD_BYTES, options)
    await options.lock?.(sha256)
    if (bytes.length <= SMALL_BLOB_BYTES) {
      await this.#small.put(sha256, bytes)
    } else if ((await this.#large.size(sha256)) !== bytes.length) {
      await this.#putFile(bytes, sha256)
    }
    return { sha256, size: bytes.length }
  }

  async #putStream(data: AsyncIterable<Uint8Array>, options: PutOptions): Promise<BlobRef> {
    const head = new ByteQueue()
    let size = 0
    let file = undefined as IncomingBlob | undefined
    try {
      const sha256 = await hashStream(async add => {
        for await (const part of data) {
          const bytes = detachSmallView(part)
          options.signal?.throwIfAborted()
          size += bytes.length
          checkBlobSize(size, options)
          await add(bytes)
          if (file === undefined) head.append(bytes)
          else {
            await this.#admit(bytes.length, options)
            await file.write(bytes)
          }
          if (file === undefined && size > SMALL_BLOB_BYTES) {
            await this.#admit(size + RECORD_BYTES, options)
            file = await this.#large.create()
            file.waitForSpace = options.waitForSpace
            await file.write(head.takeAll())
          }
        }
      })
      if (file === undefined) return await this.#putBytes(head.takeAll(), options)
      checkHash(sha256, options)
      await options.lock?.(sha256)
      await file.commit(sha256)
      return { sha256, size }
    } catch (error) {
      await file?.discard()
      throw error
    }
  }

  async #putFile(bytes: Uint8Array, sha256: string): Promise<void> {
    const file = await this.#large.create()
    try {
      await file.write(bytes)
      await file.commit(sha256)
    } catch (error) {
      await file.discard()
      throw error
    }
  }
}

/** Copies a small view of a large buffer. Thousands are buffered, and each would pin its whole backing buffer. */
function detachSmallView(part: Uint8Array): Uint8Array {
  return part.buffer.byteLength > 4 * part.length + SMALL_BLOB_BYTES ? Buffer.from(part) : part
}

const READ_BYTES = 256 * 1024
/** Per-blob write buffer size. Each write costs a thread pool round trip. */
const WRITE_BUFFER_BYTES = 1024 * 1024
/** Cap on all write buffers combined: hundreds of arbitrarily slow transfers may be open. */
const MAX_TOTAL_BUFFERED_BYTES = 64 * WRITE_BUFFER_BYTES
/** IOV_MAX, the buffer limit of one writev call. */
const MAX_WRITE_PARTS = 1024

const INCOMING = 'incoming'

/** Immutable blobs stored as files `large/ab/abcd…`, created atomically. */
class LargeBlobs {
  readonly #dir: () => string
  readonly #incoming = new Set<IncomingBlob>()

  private constructor(dir: string) {
    this.#dir = new RootedDir(dir).ownerGuardedPath()
  }

  /** Opens the directory and removes partial files left by an earlier process. */
  static async open(dir: string): Promise<LargeBlobs> {
    const temporary = join(dir, INCOMING)
    await rm(temporary, { recursive: true, force: true })
    await mkdir(temporary, { recursive: true, mode: 0o700 })
    return new LargeBlobs(dir)
  }

  path(key: string): string {
    return largeBlobPath(dirname(this.#dir()), key)
  }

  async size(key: string): Promise<number | undefined> {
    return (await stat(this.path(key)).catch(ignoreMissing))?.size
  }

  /** Reads one subdirectory at a time, since there may be millions of blobs. */
  async *keys(): AsyncGenerator<string> {
    for (const subdir of await readdir(this.#dir(), { withFileTypes: true }))
      if (subdir.isDirectory() && subdir.name !== INCOMING)
        yield* (await readdir(join(this.#dir(), subdir.name))).filter(name => BLOB_KEY.test(name))
  }

  /** Bytes [start, end) of a blob that exists. */
  read(key: string, start: number, end: number): AsyncIterable<Uint8Array> {
    return createReadStream(this.path(key), { start, end: end - 1, highWaterMark: READ_BYTES })
  }

  async delete(key: string): Promise<void> {
    await removeFile(this.path(key))
  }

  /** Hard-links another store's file into this one. */
  async adopt(from: string, key: string, size: number): Promise<boolean> {
    const final = this.path(key)
    try {
      const found = await lstat(from)
      if (!found.isFile() || found.size !== size || found.uid !== process.getuid?.()) return false
      const made = await mkdir(dirname(final), { recursive: true, mode: 0o700 })
      if (made !== undefined) await fsyncDirectory(dirname(made))
      await link(from, final)
      await fsyncDirectory(dirname(final))
      return true
    } catch (error) {
      const { code = '' } = error as NodeJS.ErrnoException
      if (code === 'EEXIST') return true
      // missing, on another device, at the link limit, or hard links are unsupported
      if (['ENOENT', 'EXDEV', 'EMLINK', 'EPERM', 'ENOTSUP', 'EACCES'].includes(code)) return false
      throw error
    }
  }

  /** Creates a temporary file, which the caller must commit or discard. */
  async create(): Promise<IncomingBlob> {
    const path = join(this.#dir(), INCOMING, randomUUID())
    return new IncomingBlob(await open(path, 'wx', 0o600), path, key => this.path(key), this.#incoming)
  }
}

/** A large blob while it is being written. */
class IncomingBlob {
  /** another program can fill the disk between two checks of the reserve */
  waitForSpace: PutOptions['waitForSpace']
  readonly #file: FileHandle
  readonly #behind: WriteBehind
  readonly #path: string
  readonly #finalPath: (key: string) => string
  /** all blobs being written */
  readonly #all: Set<IncomingBlob>
  #parts: Uint8Array[] = []
  #bytes = 0
  #writing: Promise<void> = Promise.resolve()

  constructor(file: FileHandle, path: string, finalPath: (key: string) => string, all: Set<IncomingBlob>) {
    this.#file = file
    this.#behind = new WriteBehind(file.fd)
    this.#path = path
    this.#finalPath = finalPath
    this.#all = all.add(this)
  }

  /** Takes ownership of `bytes`; the caller must not modify them afterwards. */
  async write(bytes: Uint8Array): Promise<void> {
    this.#parts.push(bytes)
    this.#bytes += bytes.length
    const threshold = Math.min(WRITE_BUFFER_BYTES, MAX_TOTAL_BUFFERED_BYTES / this.#all.size)
    if (this.#bytes >= threshold || this.#parts.length >= MAX_WRITE_PARTS) await this.#flush()
  }

  /** Starts writing the buffered parts while the next buffer fills. */
  async #flush(): Promise<void> {
    await this.#writing
    const parts = this.#parts
    this.#parts = []
    this.#bytes = 0
    this.#writing = this.#writeAll(parts)
    this.#writing.catch(() => undefined)
  }

  async #writeAll(parts: readonly Uint8Array[]): Promise<void> {
    const size = parts.reduce((sum, { length }) => sum + length, 0)
    if (size === 0) return
    try {
      let { bytesWritten } = await whenSpace(async () => await this.#file.writev(parts), this.waitForSpace)
      if (bytesWritten < size) {
        const rest = Buffer.concat(parts)
        const writeRest = async () => await this.#file.write(rest, bytesWritten)
        while (bytesWritten < size) bytesWritten += (await whenSpace(writeRest, this.waitForSpace)).bytesWritten
      }
      this.#behind.noteWritten(size)
    } catch (error) {
      throw writeError(error, dirname(this.#path))
    }
  }

  /** Syncs the blob and publishes it atomically under its hash. */
  async commit(key: string): Promise<void> {
    const final = this.#finalPath(key)
    this.#all.delete(this)
    await this.#flush()
    await this.#writing
    await this.#behind.settle()
    await this.#file.datasync()
    await this.#file.close()
    const made = await mkdir(dirname(final), { recursive: true, mode: 0o700 })
    if (made !== undefined) await fsyncDirectory(dirname(made))
    await moveByHardLink(this.#path, final)
  }

  async discard(): Promise<void> {
    this.#all.delete(this)
    await this.#writing.catch(() => {})
    await this.#behind.settle().catch(() => {})
    await this.#file.close().catch(() => {})
    await removeFile(this.#path)
  }
}

/** Maps ENOSPC to a typed error; others pass through. */
function writeError(error: unknown, dir: string): unknown {
  if ((error as { code?: string }).code !== 'ENOSPC') return error
  return noSpace(dir, error)
}
