import { hash } from 'node:crypto'
import { mkdir, readdir, readFile, stat } from 'node:fs/promises'
import { basename, dirname, join } from 'node:path'
import { DiskReserve } from '../../fs/disk-reserve.ts'
import { removeFile } from '../../fs/remove-tree.ts'
import { fsyncDirectory, replaceFile } from '../../fs/replace-file.ts'
import { orUndefined } from '../../util/fallible.ts'
import { inParallel } from '../../util/in-parallel.ts'
import { createSemaphore } from '../../util/limits/semaphore.ts'
import { fileId, parseListing } from './listing.ts'
import { HASH_CONCURRENCY } from './piece-hashes.ts'
import { COMPLETE_MODE, PiecedFile } from './pieced-file.ts'
import { Tree, type StoredEntry } from './tree.ts'

/** In a node's data directory: the parent of its stores. */
export const TREE_STORES_DIR = 'assets'

const SYNC_CONCURRENCY = 4

/**
 * Trees of files, by version. Each file is stored once, whole and ready to mount, and a piece is a range of it.
 *
 * What one tree has, another gets without a transfer. A store therefore serves one user or one coordinator, and nobody
 * gains access to content by knowing its hash.
 */
export class TreeStore {
  readonly dir: string
  readonly #reserve: DiskReserve
  readonly #trees = new Map<string, Tree>()
  /** by id */
  readonly #files = new Map<string, PiecedFile>()
  /** a file must not be deleted while a new tree takes it over */
  readonly #mutex = createSemaphore(1)

  private constructor(dir: string) {
    this.dir = dir
    this.#reserve = new DiskReserve(dir)
  }

  /** Removes damaged listings, and the files that no listing names. */
  static async open(dir: string): Promise<TreeStore> {
    const store = new TreeStore(dir)
    const [listings, files] = [join(dir, 'listings'), join(dir, 'files')]
    for (const part of [listings, files]) await mkdir(part, { recursive: true, mode: 0o700 })
    for (const version of await readdir(listings)) {
      const path = join(listings, version)
      const text = await readFile(path)
      const listed = hash('sha256', text) === version ? orUndefined(() => parseListing(text)) : undefined
      if (listed === undefined) await removeFile(path)
      else await store.#index(version, text.length, listed, (await stat(path)).mtimeMs)
    }
    for (const id of await readdir(files)) if (!store.#files.has(id)) await removeFile(join(files, id))
    return store
  }

  get(version: string): Tree | undefined {
    return this.#trees.get(version)
  }

  get trees(): readonly Tree[] {
    return [...this.#trees.values()]
  }

  /** The disk space of its files once they are complete, if it had only these trees. */
  bytesOf(trees: readonly Tree[]): number {
    return [...new Set(trees.flatMap(({ files }) => files))].reduce((sum, { size }) => sum + size, 0)
  }

  get presentBytes(): number {
    return this.#files.values().reduce((sum, file) => sum + file.presentBytes, 0)
  }

  /**
   * Returns the tree of a listing. A new one has only the files that it shares with others.
   * @throws NS_E_ASSET, NS_E_TOO_LARGE, NS_E_DISK
   */
  async add(text: Uint8Array, now: number): Promise<Tree> {
    const version = hash('sha256', text)
    return await this.#mutex(async () => {
      const known = this.#trees.get(version)
      known?.touch(now)
      if (known !== undefined) return known
      const listed = parseListing(text)
      await this.#reserve.admit(text.length)
      await replaceFile(this.#listingPath(version), text)
      return await this.#index(version, text.length, listed, now)
    })
  }

  /** Verifies what the tree has, and copies the pieces that it lacks from wherever the store has them. */
  async gather(tree: Tree, signal: AbortSignal, onProgress?: () => void): Promise<void> {
    for (const file of tree.files) await file.verify(signal)
    await inParallel(tree.missing(), HASH_CONCURRENCY, signal, async ({ sha256 }) => {
      for (const other of this.#trees.values()) {
        const place = other.placeOf(sha256)
        if (await place?.file.read(place.index, async bytes => await tree.putVerified(sha256, bytes))) break
      }
      onProgress?.()
    })
  }

  /** Takes new files that the store in `dir` has complete, by hard link. That store must be trusted. */
  async adoptFrom(dir: string, tree: Tree): Promise<void> {
    for (const file of tree.files) {
      // a damaged one may be a link to that store's
      if (file.presentBytes > 0) continue
      const path = join(dir, 'files', basename(file.path))
      const found = await stat(path).catch(() => undefined)
      if (found !== undefined && (found.mode & 0o777) === COMPLETE_MODE) await file.adopt(path)
    }
  }

  /** Resolves once the tree survives power loss. */
  async sync(tree: Tree, signal: AbortSignal): Promise<void> {
    await inParallel(tree.files, SYNC_CONCURRENCY, signal, async file => await file.sync())
    for (const dir of [join(this.dir, 'files'), this.dir, dirname(this.dir)]) await fsyncDirectory(dir)
  }

  /** @param isStillUnwanted asked at the last moment */
  async remove(tree: Tree, isStillUnwanted: () => boolean = () => true): Promise<void> {
    await this.#mutex(async () => {
      if (this.#trees.get(tree.version) !== tree || !isStillUnwanted()) return
      this.#trees.delete(tree.version)
      await removeFile(this.#listingPath(tree.version))
      const shared = new Set(this.trees.flatMap(({ files }) => files))
      for (const file of tree.files.filter(it => !shared.has(it))) {
        this.#files.delete(basename(file.path))
        await removeFile(file.path)
      }
    })
  }

  async #index(version: string, size: number, listed: ReturnType<typeof parseListing>, usedAt: number): Promise<Tree> {
    const entries: StoredEntry[] = []
    for (const entry of listed) {
      const id = fileId(entry)
      const file = this.#files.get(id) ?? (await PiecedFile.open(join(this.dir, 'files', id), entry))
      this.#files.set(id, file)
      entries.push({ ...entry, file })
    }
    const listing = { sha256: version, size, path: this.#listingPath(version), usedAt }
    const tree = new Tree(listing, entries, async bytes => await this.#reserve.admit(bytes))
    this.#trees.set(version, tree)
    return tree
  }

  #listingPath(version: string): string {
    return join(this.dir, 'listings', version)
  }
}
