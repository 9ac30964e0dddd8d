import { readdir } from 'node:fs/promises'
import { dirname } from 'node:path'
import type { Level } from 'level'
import { errorMessage, NightshiftError } from '../model/errors.ts'
import type { Store, Write } from '../model/services.ts'
import { DiskReserve, RESERVE_BYTES } from '../fs/disk-reserve.ts'
import { Database, type ShortageOptions } from './database.ts'
import { accessError, entriesOf, GroupCommit, openLevel, syncError } from './leveldb.ts'
import { batchesAfter, type Position } from './mirror-files.ts'
import { Mirror, type SnapshotSigner } from './mirror.ts'
import { finishRepair, removeUnfinished } from './repair.ts'
import { checkedValue, corrupt, storedEntries, verifiedHead, writeStamped } from './stamps.ts'
import { RootedDir } from '../fs/rooted-dir.ts'
import { quoted } from '../model/shell-word.ts'

/** Bytes mirrored between snapshots. */
const SNAPSHOT_BYTES = 64 * 1024 * 1024
/** Maximum delay between a write and the mirror's fsync. */
const MIRROR_FLUSH_MS = 1000

interface DurableStoreOptions extends ShortageOptions {
  /** database directory */
  readonly dir: string
  readonly mirrorDir: string
  readonly sign?: SnapshotSigner
  readonly log: (message: string) => void
  readonly snapshotBytes?: number
  /** disk space that a running node's snapshots leave free; default: a quarter of the blob reserve */
  readonly reserve?: DiskReserve
}

/**
 * Opens a LevelDB store with added integrity checks: a checksum per value, a numbered stamp per batch, and a mirror of
 * every batch. Opening detects lost pages, bit flips and stale files, and replays trailing batches that the database
 * lost.
 * @throws NS_E_DATA_LOCKED if another process holds the directory
 * @throws NS_E_DATA_CORRUPT without modifying anything
 */
export async function openDurableStore(options: DurableStoreOptions): Promise<Store> {
  const { dir, mirrorDir, log } = options
  try {
    await finishRepair(dir, log)
    await requireCurrentFile(dir)
    const level = await openLevel(dir)
    let store: DurableStore | undefined
    try {
      const head = await verifiedHead(level, dir)
      store = new DurableStore(level, await openMirror(mirrorDir, log), head, options)
      await store.catchUp()
      await removeUnfinished(dir)
      return store
    } catch (error) {
      await (store ?? level).close()
      throw accessError(error, dir)
    }
  } catch (error) {
    throw withRepairRemedy(error, dir)
  }
}

/** Without CURRENT, LevelDB would delete all tables and start an empty database. */
async function requireCurrentFile(dir: string): Promise<void> {
  const names = await readdir(dir).catch((): string[] => [])
  if (!names.includes('CURRENT') && names.some(name => /\.(ldb|log)$/.test(name)))
    throw corrupt(dir, 'its file CURRENT is missing')
}

/** A corrupt mirror can be replaced, because the database has already been verified. */
async function openMirror(dir: string, log: (message: string) => void): Promise<Mirror> {
  try {
    return await Mirror.open(dir)
  } catch (error) {
    log(`${errorMessage(error)}: rebuilding it from the intact database`)
    return await Mirror.startOver(dir)
  }
}

function withRepairRemedy(error: unknown, dir: string): unknown {
  if (!(error instanceof NightshiftError) || error.code !== 'NS_E_DATA_CORRUPT') return error
  const dataDir = dirname(dir)
  return new NightshiftError('NS_E_DATA_CORRUPT', error.message, {
    remedy:
      'nothing was changed; ' +
      `see "nightshift ledger verify --data ${quoted(dataDir)}", ` +
      `then "nightshift ledger repair --data ${quoted(dataDir)}"`,
    cause: error
  })
}

/** Writes every batch to both the database and its mirror. */
class DurableStore implements Store {
  readonly #database: Database<string>
  readonly #options: DurableStoreOptions
  readonly #reserve: DiskReserve
  readonly #commits = new GroupCommit<readonly Write[]>(async batches => await this.#commit(batches))
  readonly #loss: () => string | undefined
  #mirror: Mirror
  #head: Position
  #snapshotting: Promise<void> | undefined
  #flushTimer: NodeJS.Timeout | undefined
  #flushing: Promise<void> | undefined
  #failed: unknown

  constructor(level: Level<string, string>, mirror: Mirror, head: Position, options: DurableStoreOptions) {
    const verify = async (): Promise<void> => {
      // LevelDB silently skips a log that it cannot open
      const { n } = await verifiedHead(level, options.dir)
      if (n !== this.#head.n) throw corrupt(options.dir, `it has lost the batches after ${n}`)
    }
    this.#database = new Database(level, { ...options, secondDir: options.mirrorDir, verify })
    this.#mirror = mirror
    this.#head = head
    this.#options = options
    this.#loss = new RootedDir(options.dir).ownerChangeCheck()
    this.#reserve = options.reserve ?? new DiskReserve(options.mirrorDir, RESERVE_BYTES / 4)
  }

  /** Brings database and mirror to the same batch. Call it once, before anything else. */
  async catchUp(): Promise<void> {
    const { dir, mirrorDir, log } = this.#options
    const { position } = this.#mirror
    if (position.n > this.#head.n) {
      let applied = 0
      for await (const batch of batchesAfter(mirrorDir, this.#head)) {
        await this.#database.write(async level => await writeStamped(level, [batch], { sync: true }))
        this.#head = batch.position
        applied++
      }
      log(`${applied} batches were taken from the mirror: the database had lost its latest writes`)
    }
    if (position.n === this.#head.n && position.hash !== this.#head.hash)
      throw corrupt(dir, `batch ${this.#head.n} differs from the mirror: their histories have diverged`)
    if (position.n < this.#head.n || this.#mirror.isEmpty) await this.#restartMirror()
  }

  /** Restarts a lagging mirror from a new snapshot, since replay could not cross the gap. */
  async #restartMirror(): Promise<void> {
    if (this.#head.n > 0) this.#options.log('the mirror is behind the database: a new snapshot is taken')
    if (!this.#mirror.isEmpty) {
      await this.#mirror.close()
      this.#mirror = await Mirror.startOver(this.#options.mirrorDir)
    }
    await this.#mirror.begin(this.#head)
    await this.#takeSnapshot()
  }

  async get(key: string): Promise<string | undefined> {
    try {
      const stored = await this.#database.read(async level => await level.get(key))
      return stored === undefined ? undefined : checkedValue(key, stored)
    } catch (error) {
      throw accessError(error, this.#options.dir)
    }
  }

  async *range(bounds: Parameters<Store['range']>[0]): AsyncIterable<readonly [string, string]> {
    try {
      const entries = await this.#database.read(level => entriesOf(level, bounds))
      for await (const [key, stored] of entries) yield [key, checkedValue(key, stored)]
    } catch (error) {
      throw accessError(error, this.#options.dir)
    }
  }

  /**
   * The batch is durable when this resolves. The mirror is synced within a second; a tail lost to power failure is
   * restored from the database on restart.
   */
  async batch(writes: readonly Write[]): Promise<void> {
    // evaluate lazy values now: a serialization error then fails only this caller, not the whole store
    await this.#commits.add(writes.map(({ key, value }) => ({ key, value })))
  }

  async close(): Promise<void> {
    await this.#commits.idle()
    await this.#snapshotting
    clearTimeout(this.#flushTimer)
    await this.#flushing
    try {
      await this.#mirror.close()
    } finally {
      await this.#database.close()
    }
  }

  async #commit(batches: readonly (readonly Write[])[]): Promise<void> {
    // the on-disk state is unknown after a failed write, so reject all further writes
    if (this.#failed !== undefined) throw this.#failed
    try {
      // open files outlive a replaced directory; do not continue among another user's files and symlinks
      const loss = this.#loss()
      if (loss !== undefined) throw new Error(loss)
      await this.#write(batches)
    } catch (error) {
      throw (this.#failed ??= syncError(error, this.#options.dir))
    }
  }

  async #write(batches: readonly (readonly Write[])[]): Promise<void> {
    const mirror = this.#mirror
    const lines = mirror.encode(batches)
    const { positions } = lines
    const stamped = batches.map((writes, i) => ({ writes, position: positions[i] ?? this.#head }))
    let mirrored: Promise<void> | undefined
    await this.#database.write(
      async level =>
        await Promise.all([writeStamped(level, stamped, { sync: true }), (mirrored ??= mirror.append(lines))])
    )
    this.#head = positions.at(-1) ?? this.#head
    this.#flushTimer ??= setTimeout(() => {
      this.#flushing = this.#flushMirror()
    }, MIRROR_FLUSH_MS)
    if (mirror.bytes >= (this.#options.snapshotBytes ?? SNAPSHOT_BYTES) && this.#snapshotting === undefined) {
      // also needs file descriptors
      await this.#database.write(async () => await mirror.begin(this.#head))
      this.#snapshotting = this.#takeSnapshot(this.#reserve)
        .catch((error: unknown) =>
          this.#options.log(`a snapshot could not be taken, so the mirror keeps growing: ${errorMessage(error)}`)
        )
        .finally(() => {
          this.#snapshotting = undefined
        })
    }
  }

  async #flushMirror(): Promise<void> {
    this.#flushTimer = undefined
    try {
      await this.#mirror.sync()
    } catch (error) {
      this.#failed ??= syncError(error, this.#options.dir)
      this.#options.log(`the mirror could not be synced, nothing more is written: ${errorMessage(error)}`)
    }
  }

  /** Writes a point-in-time snapshot, which excludes later batches. */
  async #takeSnapshot(reserve?: DiskReserve): Promise<void> {
    const { sign } = this.#options
    await this.#database.read(
      async level => await this.#mirror.snapshot(this.#head, storedEntries(level), sign, reserve)
    )
  }
}
