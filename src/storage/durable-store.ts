import { readdir } from 'node:fs/promises'
import { dirname } from 'node:path'
import type { Level } from 'level'
import { errorMessage, NightshiftError } from '../model/errors.ts'
import type { Store, Write } from '../model/services.ts'
import { DiskReserve, RESERVE_BYTES } from '../fs/disk-reserve.ts'
import { lossOf } from '../fs/same-owners.ts'
import { Database, type ShortageOptions } from './database.ts'
import { accessError, entriesOf, GroupCommit, openLevel, syncError } from './leveldb.ts'
import { batchesAfter, type Position } from './mirror-files.ts'
import { Mirror, type SnapshotSigner } from './mirror.ts'
import { finishRepair, removeUnfinished } from './repair.ts'
import { checkedValue, corrupt, storedEntries, verifiedHead, writeStamped } from './stamps.ts'

/** A snapshot is taken when this much was mirrored since the last, bytes. */
const SNAPSHOT_BYTES = 64 * 1024 * 1024
/** The mirror is flushed this long after a write at the latest. */
const MIRROR_FLUSH_MS = 1000

interface DurableStoreOptions extends ShortageOptions {
  /** folder of the database */
  readonly dir: string
  readonly mirrorDir: string
  readonly sign?: SnapshotSigner
  readonly log: (message: string) => void
  readonly snapshotBytes?: number
  /** what snapshots of a running node leave free of the disk; default: a quarter of what content does */
  readonly reserve?: DiskReserve
}

/**
 * Opens a store that does not rely on LevelDB alone. Every value carries a checksum, every batch a numbered stamp, and
 * a mirror keeps a second copy of every batch. So the next open finds a lost page, a flipped bit or a file of another
 * day, and applies batches again that the database lost at its end.
 *
 * @throws NS_E_DATA_LOCKED when another process holds the folder
 * @throws NS_E_DATA_CORRUPT when the database is damaged, with what to do; nothing is changed then
 */
export async function openDurableStore(options: DurableStoreOptions): Promise<Store> {
  const { dir, mirrorDir, log } = options
  try {
    await finishRepair(dir, log)
    await throwIfHeadless(dir)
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

/** Without the file that names its tables, LevelDB would delete them all and begin an empty database. */
async function throwIfHeadless(dir: string): Promise<void> {
  const names = await readdir(dir).catch((): string[] => [])
  if (!names.includes('CURRENT') && names.some(name => /\.(ldb|log)$/.test(name)))
    throw corrupt(dir, 'its file CURRENT is missing')
}

/** A damaged mirror is replaced: the database was verified before. */
async function openMirror(dir: string, log: (message: string) => void): Promise<Mirror> {
  try {
    return await Mirror.open(dir)
  } catch (error) {
    log(`${errorMessage(error)}: a new one is made from the database, which is whole`)
    return await Mirror.startOver(dir)
  }
}

function withRepairRemedy(error: unknown, dir: string): unknown {
  if (!(error instanceof NightshiftError) || error.code !== 'NS_E_DATA_CORRUPT') return error
  const folder = dirname(dir)
  return new NightshiftError('NS_E_DATA_CORRUPT', error.message, {
    remedy:
      'nothing was changed; ' +
      `see "nightshift ledger verify --data ${folder}", then "nightshift ledger repair --data ${folder}"`,
    cause: error
  })
}

/** A database and its mirror, written to as one. */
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
      // LevelDB passes over a log that it cannot open
      const { n } = await verifiedHead(level, options.dir)
      if (n !== this.#head.n) throw corrupt(options.dir, `it has lost the batches after ${n}`)
    }
    this.#database = new Database(level, { ...options, secondDir: options.mirrorDir, verify })
    this.#mirror = mirror
    this.#head = head
    this.#options = options
    this.#loss = lossOf(options.dir)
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
      log(`${applied} batches were taken from the mirror: the database had not kept its end`)
    }
    if (position.n === this.#head.n && position.hash !== this.#head.hash)
      throw corrupt(dir, `batch ${this.#head.n} is not the one the mirror has: one of them is of another day`)
    if (position.n < this.#head.n || this.#mirror.isEmpty) await this.#restartMirror()
  }

  /** The files of a mirror that lacks batches end before the new snapshot: no reader could cross the gap. */
  async #restartMirror(): Promise<void> {
    if (this.#head.n > 0) this.#options.log('the mirror lacks what the database has: a new snapshot is taken')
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
   * The batch survives power loss when this resolves. The mirror is flushed within a second: a power loss may cost it
   * its end, which it gets back from the database at the next start.
   */
  async batch(writes: readonly Write[]): Promise<void> {
    // a value without a text fails here, for its sender alone: in the middle of a write it would end the store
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
    // after a failed write it is not known what is on disk, so the store promises nothing more
    if (this.#failed !== undefined) throw this.#failed
    try {
      // its files are open still, and the node would go on among the content and links of another user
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
      // it opens files too
      await this.#database.write(async () => await mirror.begin(this.#head))
      this.#snapshotting = this.#takeSnapshot(this.#reserve)
        .catch((error: unknown) =>
          this.#options.log(`a snapshot could not be taken, the mirror grows on: ${errorMessage(error)}`)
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

  /** Writes down everything as it is at the moment of the call; later batches do not show in it. */
  async #takeSnapshot(reserve?: DiskReserve): Promise<void> {
    const { sign } = this.#options
    await this.#database.read(
      async level => await this.#mirror.snapshot(this.#head, storedEntries(level), sign, reserve)
    )
  }
}
