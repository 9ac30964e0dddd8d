import { existsSync } from 'node:fs'
import { mkdir, mkdtemp, readdir, realpath, stat } from 'node:fs/promises'
import { join } from 'node:path'
import { removeTree } from '../../fs/remove-tree.ts'
import { ALL_KEYS } from '../../kernel/migrations/formats.ts'
import { Limiter } from '../../util/limits/limiter.ts'
import type { Store } from '../../model/services.ts'
import { writeBackup } from '../../storage/backup.ts'
import { type OpenBlobStore, openBlobStore } from '../../storage/blob-store.ts'
import { ignoreMissing } from '../../util/fallible.ts'
import { countEntries, type EntryCounts } from './entry-counts.ts'
import { linkTree, measureTree } from './copy-tree.ts'
import { LayerPieces } from '../../storage/pieces/layer-pieces.ts'
import { PULLS_DIR } from '../../coordinator/io/assets/pull-asset.ts'
import { TREE_STORES_DIR } from '../../storage/pieces/tree-store.ts'
import { blobDirectory } from '../../util/paths.ts'

const SNAPSHOTS_DIR = 'snapshots'
/** A snapshot that its `backup` command has not removed after this long is abandoned. */
const ABANDONED_MS = 24 * 3_600_000
/** Besides the database and the blobs. The rest is scratch space, or is rebuilt like the mirror. */
const KEPT_DIRECTORIES = ['lent', 'uploads', 'archive', 'logs', 'page', TREE_STORES_DIR]
/** Files that describe the running process. */
const PROCESS_FILE = /^(api\.json|node\.log.*)$/
const BLOB_CONCURRENCY = 16

/** A complete data directory inside the coordinator's own. Whoever asked for it removes it. */
export interface BackupSnapshot {
  readonly dir: string
  /** milliseconds since the epoch */
  readonly takenAt: number
  readonly files: number
  readonly entries: EntryCounts
}

/**
 * Takes point-in-time snapshots of a running coordinator, without pausing it.
 *
 * The database is read from one LevelDB snapshot. Blobs never change, and are stored before any record refers to them,
 * so it is enough to link them afterwards, and to save first those that are deleted in the meantime.
 */
export class Snapshots {
  readonly #dataDir: string
  readonly #store: Store
  readonly #blobs: OpenBlobStore
  readonly #turns = new Limiter(1)

  private constructor(dataDir: string, store: Store, blobs: OpenBlobStore) {
    this.#dataDir = dataDir
    this.#store = store
    this.#blobs = blobs
  }

  /** Removes old snapshots. */
  static async open(dataDir: string, store: Store, blobs: OpenBlobStore): Promise<Snapshots> {
    if (existsSync(join(dataDir, SNAPSHOTS_DIR))) await removeTree(join(dataDir, SNAPSHOTS_DIR))
    return new Snapshots(dataDir, store, blobs)
  }

  /** @throws NS_E_DISK, leaving nothing behind */
  async take(): Promise<BackupSnapshot> {
    return await this.#turns.run(undefined, async () => {
      const dir = await this.#newDirectory()
      try {
        const takenAt = Date.now()
        await this.#fill(dir)
        const entries = await countEntries(dir)
        return { dir, takenAt, entries, files: (await measureTree(dir)).files }
      } catch (error) {
        await removeTree(dir)
        throw error
      }
    })
  }

  async #newDirectory(): Promise<string> {
    const parent = join(this.#dataDir, SNAPSHOTS_DIR)
    await mkdir(parent, { recursive: true, mode: 0o700 })
    for (const name of await readdir(parent)) {
      const found = await stat(join(parent, name)).catch(ignoreMissing)
      if (found !== undefined && Date.now() - found.mtimeMs > ABANDONED_MS) await removeTree(join(parent, name))
    }
    return await realpath(await mkdtemp(join(parent, 'snapshot-')))
  }

  async #fill(dir: string): Promise<void> {
    const target = await openBlobStore(blobDirectory(dir))
    const saving = new Map<string, Promise<void>>()
    const failures: unknown[] = []
    // A failure spoils the snapshot, but must not reach the coordinator's own deletion.
    const save = async (sha256: string): Promise<void> => {
      const saved = saving.getOrInsertComputed(sha256, () =>
        this.#copyBlob(sha256, target).catch(error => void failures.push(error))
      )
      await saved
      saving.delete(sha256)
    }
    this.#blobs.beforeDelete = save
    try {
      await Promise.all([writeBackup(join(dir, 'state'), this.#store.range(ALL_KEYS)), this.#linkKeys(dir)])
      await this.#linkDirectories(dir)
      for await (const sha256 of this.#blobs.hashes()) {
        void save(sha256)
        if (saving.size >= BLOB_CONCURRENCY) await Promise.all(saving.values())
        if (failures.length > 0) break
      }
    } finally {
      this.#blobs.beforeDelete = undefined
      await Promise.all(saving.values())
      await target.close()
    }
    if (failures.length > 0) throw failures[0]
  }

  async #copyBlob(sha256: string, target: OpenBlobStore): Promise<void> {
    const size = await this.#blobs.size(sha256)
    if (size === undefined || (await target.has(sha256))) return
    if (await target.adopt(blobDirectory(this.#dataDir), { sha256, size })) return
    await target.put(this.#blobs.open(sha256), { expect: sha256 })
  }

  /** Keys and settings. Their symlinks, as to a mounted secret, are followed. */
  async #linkKeys(dir: string): Promise<void> {
    for (const name of await readdir(this.#dataDir)) {
      const source = await realpath(join(this.#dataDir, name)).catch(ignoreMissing)
      const isFile = source !== undefined && (await stat(source).catch(ignoreMissing))?.isFile() === true
      if (isFile && !PROCESS_FILE.test(name)) await linkTree(source, join(dir, name))
    }
  }

  async #linkDirectories(dir: string): Promise<void> {
    for (const name of KEPT_DIRECTORIES) {
      const source = await realpath(join(this.#dataDir, name)).catch(ignoreMissing)
      if (source !== undefined) await linkTree(source, join(dir, name))
    }
    for (const name of [LayerPieces.DIR, PULLS_DIR]) await removeTree(join(dir, TREE_STORES_DIR, name))
  }
}
