import { constants } from 'node:fs'
import { chmod, copyFile, link, lstat, open, rename, writeFile } from 'node:fs/promises'
import { removeFile } from '../../fs/remove-tree.ts'
import { type ListedFile, PIECE_BYTES } from '../../model/asset.ts'
import { ignoreMissing } from '../../util/fallible.ts'
import { createSemaphore } from '../../util/limits/semaphore.ts'
import { pieceSize } from './listing.ts'
import { hashPieces, pieceHash, readFully, withPieceBuffer } from './piece-hashes.ts'

/** Of a complete file, which tasks get a hard link to. Like the files of an app, all are executable. */
export const COMPLETE_MODE = 0o555
const PARTIAL_MODE = 0o600

/**
 * A file that arrives piece by piece, each written at its place. There is no record of which have arrived: what an
 * earlier process has left is presumed to be right until `verify` has hashed it. So resuming a transfer and repairing
 * damage are the same thing, and no write needs a sync.
 */
export class PiecedFile {
  readonly path: string
  readonly size: number
  readonly pieces: readonly string[]
  readonly #missing = new Set<number>()
  /** serializes the changes of the file */
  readonly #mutex = createSemaphore(1)
  #isVerified = false
  #isWritable = false
  /** of the file as this process has left it */
  #stamp = ''

  private constructor(path: string, { size, pieces }: Omit<ListedFile, 'path'>) {
    this.path = path
    this.size = size
    this.pieces = pieces
  }

  static async open(path: string, listed: Omit<ListedFile, 'path'>): Promise<PiecedFile> {
    const file = new PiecedFile(path, listed)
    const length = await file.#length()
    for (const index of file.pieces.keys()) if (file.#endOf(index) > length) file.#missing.add(index)
    file.#isVerified = length === 0 && file.size > 0
    return file
  }

  has(index: number): boolean {
    return !this.#missing.has(index)
  }

  get presentBytes(): number {
    const last = this.pieces.length - 1
    const shortfall = this.#missing.has(last) ? PIECE_BYTES - pieceSize(this.size, last) : 0
    return this.size - this.#missing.size * PIECE_BYTES + shortfall
  }

  /** Whether it is complete, and known to be right. */
  get isReady(): boolean {
    return this.#isVerified && this.#missing.size === 0
  }

  /** Whether it was right, and `verify` has to read it again. */
  get isSuspect(): boolean {
    return !this.#isVerified && this.#stamp !== ''
  }

  /** Changes when the complete file is replaced or rewritten. */
  get stamp(): string {
    return this.#stamp
  }

  /** Has the next `verify` read the file again. */
  doubt(): void {
    this.#isVerified = false
  }

  /** Doubts the file if another program has written to it or removed it. */
  async doubtIfChanged(): Promise<void> {
    await this.#mutex(async () => await this.#checkStamp())
  }

  /** Hashes what this process has not written or verified yet. Damaged pieces become missing. */
  async verify(signal: AbortSignal): Promise<void> {
    await this.#mutex(async () => {
      await this.#checkStamp()
      if (this.#isVerified) return
      const length = await this.#length()
      const found = length === 0 ? [] : await this.#hashes(Math.min(length, this.size), signal)
      this.#missing.clear()
      for (const [index, sha256] of this.pieces.entries()) if (found[index] !== sha256) this.#missing.add(index)
      if (length > this.size || (length === 0 && this.size === 0)) await this.#makeWritable()
      if (this.#missing.size === 0) await this.#complete()
      this.#stamp = await this.#currentStamp()
      this.#isVerified = true
    })
  }

  /** Calls `use` with a piece. Returns false instead if it is missing, or turns out to be damaged. */
  async read(index: number, use: (bytes: Uint8Array) => Promise<void>): Promise<boolean> {
    if (!this.has(index)) return false
    await using file = await open(this.path).catch(ignoreMissing)
    return await withPieceBuffer(pieceSize(this.size, index), async buffer => {
      const bytes = file && (await readFully(file, buffer, index * PIECE_BYTES))
      if (bytes === undefined || (await pieceHash(bytes)) !== this.pieces[index]) return !this.#missing.add(index)
      await use(bytes)
      return true
    })
  }

  /** @param bytes verified by the caller */
  async write(index: number, bytes: Uint8Array): Promise<void> {
    await this.#mutex(async () => {
      if (this.has(index)) return
      await this.#checkStamp()
      if (!this.#isWritable || !this.#isVerified) await this.#makeWritable()
      await using file = await open(this.path, 'r+')
      for (let done = 0; done < bytes.length;)
        done += (await file.write(bytes, done, bytes.length - done, index * PIECE_BYTES + done)).bytesWritten
      if (this.#missing.size === 1) await this.#complete()
      this.#stamp = await this.#currentStamp()
      this.#missing.delete(index)
    })
  }

  /**
   * Takes a file of this user whose content is known to be right, by a hard link.
   * @returns false if there is no such file, or it cannot be linked
   */
  async adopt(from: string): Promise<boolean> {
    return await this.#mutex(async () => {
      const found = await lstat(from).catch(() => undefined)
      if (found?.isFile() !== true || found.size !== this.size || found.uid !== process.getuid?.()) return false
      const linked = `${this.path}.new`
      await removeFile(linked)
      try {
        await link(from, linked)
      } catch {
        return false
      }
      await rename(linked, this.path)
      // `rename` does nothing where both are one file
      await removeFile(linked)
      await this.#complete()
      this.#stamp = await this.#currentStamp()
      this.#missing.clear()
      this.#isVerified = true
      return true
    })
  }

  async sync(): Promise<void> {
    await using file = await open(this.path)
    await file.sync()
  }

  async #complete(): Promise<void> {
    await chmod(this.path, COMPLETE_MODE)
    this.#isWritable = false
  }

  async #checkStamp(): Promise<void> {
    if (this.#isVerified && (await this.#currentStamp()) !== this.#stamp) this.doubt()
  }

  async #currentStamp(): Promise<string> {
    const found = await lstat(this.path, { bigint: true }).catch(ignoreMissing)
    return found === undefined ? '' : [found.ino, found.size, found.mtimeNs].join()
  }

  /** A file that was complete gets a new inode, since tasks and other nodes may have links to it. */
  async #makeWritable(): Promise<void> {
    const found = await lstat(this.path).catch(ignoreMissing)
    if (found === undefined) await writeFile(this.path, '', { mode: PARTIAL_MODE })
    else if (found.nlink > 1) {
      await copyFile(this.path, `${this.path}.new`, constants.COPYFILE_FICLONE)
      await rename(`${this.path}.new`, this.path)
    }
    await chmod(this.path, PARTIAL_MODE)
    if (found !== undefined && found.size > this.size) {
      await using file = await open(this.path, 'r+')
      await file.truncate(this.size)
    }
    this.#isWritable = true
  }

  async #hashes(length: number, signal: AbortSignal): Promise<readonly string[]> {
    await using file = await open(this.path)
    return await hashPieces(file, length, { signal })
  }

  async #length(): Promise<number> {
    return (await lstat(this.path).catch(ignoreMissing))?.size ?? 0
  }

  #endOf(index: number): number {
    return index * PIECE_BYTES + pieceSize(this.size, index)
  }
}
