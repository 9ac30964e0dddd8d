import { hash } from 'node:crypto'
import { readdir } from 'node:fs/promises'
import { join } from 'node:path'
import { DiskReserve } from '../../../fs/disk-reserve.ts'
import type { AssetRef, ListedFile, Origins } from '../../../model/asset.ts'
import { NightshiftError } from '../../../model/errors.ts'
import { totalSize } from '../../../model/files.ts'
import { LIMITS } from '../../../model/limits.ts'
import { calendarOf, type Clock, type Store } from '../../../model/services.ts'
import { encodeListing } from '../../../storage/pieces/listing.ts'
import { TreeStore } from '../../../storage/pieces/tree-store.ts'
import type { Tree } from '../../../storage/pieces/tree.ts'
import { formatBytes } from '../../../util/format.ts'
import { createSemaphore } from '../../../util/limits/semaphore.ts'
import { type AssetRecord, ASSETS } from '../../tables.ts'
import { ignoreMissing } from '../../../util/fallible.ts'

const USER_DIR = /^user-[0-9a-f]{16}$/

/** What a push says about its version. */
export interface AssetDetails extends Pick<AssetRecord, 'name' | 'source' | 'isPublic' | 'hubHashes'> {
  readonly origins?: Origins | undefined
}

/** The coordinator's assets: a store of trees for each user, and the names that they gave to versions. */
export class AssetLibrary {
  readonly dir: string
  readonly #db: Store
  readonly #clock: Clock
  /** by directory name */
  readonly #opening = new Map<string, Promise<TreeStore>>()
  readonly #stores = new Map<string, TreeStore>()
  /** by database key */
  readonly #records = new Map<string, AssetRecord>()
  readonly #mutex = createSemaphore(1)

  constructor(dir: string, db: Store, clock: Clock) {
    this.dir = dir
    this.#db = db
    this.#clock = clock
  }

  async load(): Promise<void> {
    for await (const [key, record] of ASSETS.entries(this.#db)) this.#records.set(key, record)
    for (const name of (await readdir(this.dir).catch(ignoreMissing)) ?? [])
      if (USER_DIR.test(name)) await this.#open(name)
  }

  async storeOf(user: string): Promise<TreeStore> {
    return await this.#open(directoryOf(user))
  }

  /** Oldest first. */
  recordsOf(user: string): readonly AssetRecord[] {
    return [...this.#records.values()].filter(record => record.user === user).sort((a, b) => a.pushedAt - b.pushedAt)
  }

  treeOf({ user, ref }: AssetRecord): Tree | undefined {
    return this.#stores.get(directoryOf(user))?.get(ref.listing.sha256)
  }

  /** A pushed version, whoever has pushed it. Access is checked when a job pins it. */
  version(version: string): { readonly store: TreeStore; readonly tree: Tree } | undefined {
    const found = [...this.#stores.values()].flatMap(store => {
      const tree = store.get(version)
      return tree === undefined ? [] : [{ store, tree }]
    })
    // another user may have begun to push the same files
    return found.find(({ tree }) => tree.presentBytes === tree.bytes) ?? found[0]
  }

  /**
   * Finds `NAME`, `NAME@latest`, `NAME@VERSION` or `sha256:VERSION` among a user's assets.
   * @throws NS_E_ASSET
   */
  find(user: string, reference: string): AssetRecord {
    const found = this.matching(user, /[@:]/.test(reference) ? reference : `${reference}@latest`)
    const [record, ...others] = found
    if (record === undefined) throw unknownAsset(reference)
    if (others.some(({ ref }) => ref.listing.sha256 !== record.ref.listing.sha256))
      throw new NightshiftError('NS_E_ASSET', `${reference} fits several versions`, { remedy: 'give more of it' })
    return found.find(({ isPublic }) => isPublic === true) ?? record
  }

  /** A name alone matches all its versions. */
  matching(user: string, reference: string): readonly AssetRecord[] {
    const [name, prefix = ''] = reference.startsWith('sha256:') ? [undefined, reference.slice(7)] : reference.split('@')
    return this.recordsOf(user)
      .filter(record => name === undefined || record.name === name)
      .filter(({ isReplaced, ref }) =>
        prefix === 'latest' ? isReplaced !== true : ref.listing.sha256.startsWith(prefix)
      )
  }

  /**
   * Starts or resumes a push. The tree has the files that it shares with other versions of the user.
   * @param adopt brings further files
   * @throws NS_E_TOO_LARGE or NS_E_DISK, before anything is transferred
   */
  async begin(
    user: string,
    files: readonly ListedFile[],
    adopt?: (store: TreeStore, tree: Tree) => Promise<void>
  ): Promise<Tree> {
    const store = await this.storeOf(user)
    const text = encodeListing(files)
    const isNew = store.get(hash('sha256', text)) === undefined
    if (isNew) requireQuota(store, text.length)
    const tree = await store.add(text, this.#date())
    try {
      await adopt?.(store, tree)
      for (const file of tree.files) await file.doubtIfChanged()
      await this.requireSpace(tree.bytes - tree.presentBytes)
    } catch (error) {
      if (isNew) await store.remove(tree)
      throw error
    }
    return tree
  }

  /** @throws NS_E_DISK */
  async requireSpace(bytes: number): Promise<void> {
    const spare = Math.max(0, await new DiskReserve(this.dir).spareBytes())
    if (bytes <= spare) return
    throw new NightshiftError(
      'NS_E_DISK',
      `the asset needs ${formatBytes(bytes)}, and the coordinator's disk has ${formatBytes(spare)} to spare`,
      { remedy: 'free some space there, for example with "nightshift asset remove"' }
    )
  }

  /**
   * Makes a complete tree a version that jobs can name. The version that had its name stays for a while.
   * @throws NS_E_BLOB_MISSING if pieces are missing
   */
  async commit(user: string, tree: Tree, details: AssetDetails, signal: AbortSignal): Promise<AssetRecord> {
    const store = await this.storeOf(user)
    await store.gather(tree, signal)
    if (!tree.isReady) throw incomplete(tree)
    await store.sync(tree, signal)
    const { origins, ...rest } = details
    const label = details.name ?? details.source.slice(-256)
    const ref: AssetRef = { label, listing: tree.listing, bytes: tree.bytes, ...(origins && { origins }) }
    const record: AssetRecord = { ...rest, user, ref, pushedAt: this.#date() }
    await this.#mutex(async () => {
      if (store.get(tree.version) !== tree) throw incomplete(tree)
      const replaced = this.recordsOf(user).filter(
        ({ name, isReplaced }) => name !== undefined && name === record.name && isReplaced !== true
      )
      for (const used of [tree, ...replaced.map(old => this.treeOf(old))]) used?.touch(this.#date())
      await this.#write([...replaced.map((old): AssetRecord => ({ ...old, isReplaced: true })), record], [])
    })
    return record
  }

  /** Forgets these versions, and deletes the files that nothing else needs. */
  async remove(records: readonly AssetRecord[], isNeeded: (version: string) => boolean): Promise<void> {
    await this.#mutex(async () => {
      await this.#write([], records)
      for (const record of records) {
        const [store, tree] = [this.#stores.get(directoryOf(record.user)), this.treeOf(record)]
        if (tree !== undefined && this.matching(record.user, `sha256:${tree.version}`).length === 0)
          await store?.remove(tree, () => !isNeeded(tree.version))
      }
    })
  }

  /** Deletes the versions that have no name and that nothing has needed for a while, and abandoned pushes. */
  async collectGarbage(isNeeded: (version: string) => boolean): Promise<void> {
    const { ageOf } = calendarOf(this.#clock)
    await this.#mutex(async () => {
      const records = Map.groupBy(this.#records.values(), record => this.treeOf(record))
      for (const store of this.#stores.values())
        for (const tree of store.trees) {
          const own = records.get(tree) ?? []
          if (isNeeded(tree.version)) tree.touch(this.#date())
          const isIdle = (): boolean => ageOf(tree.usedAt) > LIMITS.unnamedAssetIdleMs
          if (!isIdle() || own.some(({ name, isReplaced }) => name !== undefined && isReplaced !== true)) continue
          await this.#write([], own)
          await store.remove(tree, isIdle)
        }
    })
  }

  async #write(kept: readonly AssetRecord[], gone: readonly AssetRecord[]): Promise<void> {
    if (kept.length + gone.length === 0) return
    await this.#db.batch([...kept.map(it => ASSETS.put(keyOf(it), it)), ...gone.map(it => ASSETS.delete(keyOf(it)))])
    for (const record of kept) this.#records.set(keyOf(record), record)
    for (const record of gone) this.#records.delete(keyOf(record))
  }

  async #open(name: string): Promise<TreeStore> {
    return await this.#opening.getOrInsertComputed(name, async () => {
      const store = await TreeStore.open(join(this.dir, name)).catch((error: unknown) => {
        this.#opening.delete(name)
        throw error
      })
      this.#stores.set(name, store)
      return store
    })
  }

  #date(): number {
    return calendarOf(this.#clock).date()
  }
}

const directoryOf = (user: string): string => `user-${hash('sha256', user).slice(0, 16)}`
const keyOf = ({ user, name = '-', ref }: AssetRecord): string => `${user}/${name}/${ref.listing.sha256}`

export function unknownAsset(reference: string): NightshiftError {
  return new NightshiftError('NS_E_ASSET', `you have no asset ${reference} on this coordinator`, {
    remedy: 'push it with "nightshift asset push NAME SOURCE", or give the job a directory with --asset SLOT=./DIR'
  })
}

function incomplete(tree: Tree): NightshiftError {
  return new NightshiftError('NS_E_BLOB_MISSING', `${tree.missing().length} pieces of the asset have not arrived`, {
    remedy: 'push it again: only those are sent'
  })
}

function requireQuota({ trees }: TreeStore, listingBytes: number): void {
  const bytes = totalSize(trees.map(({ listing }) => listing)) + listingBytes
  if (trees.length < LIMITS.assetVersions && bytes <= LIMITS.userListingBytes) return
  throw new NightshiftError(
    'NS_E_TOO_LARGE',
    `you have ${trees.length} versions of assets with listings of ${formatBytes(bytes)}; ` +
      `${LIMITS.assetVersions} and ${formatBytes(LIMITS.userListingBytes)} are allowed`,
    { remedy: 'remove some with "nightshift asset remove"' }
  )
}
