import { hash } from 'node:crypto'
import { utimes } from 'node:fs/promises'
import { type ListedFile, PIECE_BYTES } from '../../model/asset.ts'
import { NightshiftError } from '../../model/errors.ts'
import { totalSize } from '../../model/files.ts'
import type { BlobRef } from '../../model/services.ts'
import type { InputFile } from '../../model/task.ts'
import { HOUR_MS } from '../../model/units.ts'
import { pieceSize } from './listing.ts'
import { pieceHash } from './piece-hashes.ts'
import type { PiecedFile } from './pieced-file.ts'

export interface StoredEntry extends ListedFile {
  readonly file: PiecedFile
}

export interface PiecePlace {
  readonly file: PiecedFile
  readonly index: number
}

/** Bytes of a file of the host. */
export interface HostRange {
  readonly hostPath: string
  readonly start: number
  readonly size: number
}

/** One version of an asset, or an image layer, in a `TreeStore`. It may be incomplete. */
export class Tree {
  readonly listing: BlobRef
  readonly entries: readonly StoredEntry[]
  /** without duplicates */
  readonly files: readonly PiecedFile[]
  readonly bytes: number
  /** milliseconds since the epoch; stored as the time of the listing's file */
  usedAt: number
  readonly #listingPath: string
  readonly #places = new Map<string, PiecePlace[]>()
  readonly #admit: (bytes: number) => Promise<void>
  #storedUsedAt: number

  /** @param admit throws if the disk cannot take so many bytes */
  constructor(
    { path, usedAt, ...listing }: BlobRef & { readonly path: string; readonly usedAt: number },
    entries: readonly StoredEntry[],
    admit: (bytes: number) => Promise<void>
  ) {
    this.listing = listing
    this.entries = entries
    this.files = [...new Set(entries.map(({ file }) => file))]
    this.bytes = totalSize(this.files)
    this.usedAt = this.#storedUsedAt = usedAt
    this.#listingPath = path
    this.#admit = admit
    for (const file of this.files)
      for (const [index, sha256] of file.pieces.entries())
        this.#places.getOrInsertComputed(sha256, () => []).push({ file, index })
  }

  get version(): string {
    return this.listing.sha256
  }

  get isReady(): boolean {
    return this.files.every(file => file.isReady)
  }

  /** Differs after a repair, which gives a file a new inode that earlier links do not lead to. */
  get generation(): string {
    return hash('sha256', this.files.map(({ stamp }) => stamp).join(' '))
  }

  get presentBytes(): number {
    return this.files.reduce((sum, file) => sum + file.presentBytes, 0)
  }

  touch(now: number): void {
    this.usedAt = now
    if (Math.abs(now - this.#storedUsedAt) < HOUR_MS) return
    this.#storedUsedAt = now
    // at worst the tree is removed too early, and fetched again
    utimes(this.#listingPath, now / 1000, now / 1000).catch(() => undefined)
  }

  /** The pieces that some file lacks, each once. */
  missing(): BlobRef[] {
    return [...this.#places].flatMap(([sha256, places]) => {
      const place = places.find(({ file, index }) => !file.has(index))
      return place === undefined ? [] : [{ sha256, size: pieceSize(place.file.size, place.index) }]
    })
  }

  lacks(sha256: string): boolean {
    return this.#places.get(sha256)?.some(({ file, index }) => !file.has(index)) === true
  }

  /** Whether the hash is that of its listing or of one of its pieces. */
  includes(sha256: string): boolean {
    return sha256 === this.version || this.#places.has(sha256)
  }

  /** A place that has this piece. */
  placeOf(sha256: string): PiecePlace | undefined {
    return this.#places.get(sha256)?.find(({ file, index }) => file.has(index))
  }

  /** Where its listing or one of its pieces can be read. */
  rangeOf(sha256: string): HostRange | undefined {
    if (sha256 === this.version) return { hostPath: this.#listingPath, start: 0, size: this.listing.size }
    const { file, index = 0 } = this.placeOf(sha256) ?? {}
    return file && { hostPath: file.path, start: index * PIECE_BYTES, size: pieceSize(file.size, index) }
  }

  /**
   * Verifies and stores a piece.
   * @throws NS_E_BLOB_CORRUPT, NS_E_DISK
   */
  async put(sha256: string, bytes: Uint8Array<ArrayBuffer>): Promise<void> {
    if ((await pieceHash(bytes)) !== sha256)
      throw new NightshiftError('NS_E_BLOB_CORRUPT', `the piece ${sha256.slice(0, 12)} arrived damaged`, {
        remedy: 'send it again'
      })
    await this.putVerified(sha256, bytes)
  }

  async putVerified(sha256: string, bytes: Uint8Array): Promise<void> {
    for (const { file, index } of this.#places.get(sha256) ?? []) {
      if (file.has(index)) continue
      if (bytes.length !== pieceSize(file.size, index))
        throw new NightshiftError('NS_E_ASSET', `a listing has the wrong size for the piece ${sha256.slice(0, 12)}`)
      await this.#admit(bytes.length)
      await file.write(index, bytes)
    }
  }

  /** Its files for a task, below `dir`. */
  inputFiles(dir: string): InputFile[] {
    return this.entries.map(({ path, size, file }) => ({
      path: `${dir}/${path}`,
      size,
      content: { hostPath: file.path, isStored: true }
    }))
  }
}
