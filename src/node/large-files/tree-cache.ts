import { readdir } from 'node:fs/promises'
import { join } from 'node:path'
import { removeTree } from '../../fs/remove-tree.ts'
import { LIMITS } from '../../model/limits.ts'
import { MIB } from '../../model/units.ts'
import { TreeStore } from '../../storage/pieces/tree-store.ts'
import type { Tree } from '../../storage/pieces/tree.ts'
import { ignoreMissing } from '../../util/fallible.ts'

/** A job's tasks have gaps between them, in which another job must not take its room. */
const IN_USE_MS = 15_000
/** Listings stay in memory, at several times their size. */
const MAX_LISTING_BYTES = 32 * MIB
const MAX_TREES = 1024

export interface TreeCacheOptions {
  readonly dir: string
  /** the bytes that all trees may take */
  readonly room: () => number
  readonly ageOf: (date: number) => number
  readonly date: () => number
  readonly onChange: () => void
}

interface Cached {
  readonly store: TreeStore
  readonly tree: Tree
}

/** A worker's trees: a store for each coordinator, one quota for all, and LRU eviction. */
export class TreeCache {
  readonly #options: TreeCacheOptions
  readonly #opening = new Map<string, Promise<TreeStore>>()
  readonly #stores = new Map<string, TreeStore>()
  readonly #pins = new Map<Tree, number>()
  /** `performance.now()` at each tree's last release */
  readonly #releasedAt = new WeakMap<Tree, number>()
  /** when a layer that was unpacked may go */
  readonly #expiries = new WeakMap<Tree, number>()

  private constructor(options: TreeCacheOptions) {
    this.#options = options
  }

  /** @param isServed the trees of other coordinators are removed */
  static async open(options: TreeCacheOptions, isServed: (coordinator: string) => boolean): Promise<TreeCache> {
    const cache = new TreeCache(options)
    await cache.keepOnly(isServed)
    for (const coordinator of await cache.#coordinatorsOnDisk()) await cache.storeOf(coordinator)
    return cache
  }

  /** No task of the others may run. */
  async keepOnly(isServed: (coordinator: string) => boolean): Promise<void> {
    for (const coordinator of await this.#coordinatorsOnDisk()) {
      if (isServed(coordinator)) continue
      this.#opening.delete(coordinator)
      this.#stores.delete(coordinator)
      await removeTree(join(this.#options.dir, coordinator))
    }
  }

  async storeOf(coordinator: string): Promise<TreeStore> {
    return await this.#opening.getOrInsertComputed(coordinator, async () => {
      const store = await TreeStore.open(join(this.#options.dir, coordinator)).catch((error: unknown) => {
        this.#opening.delete(coordinator)
        throw error
      })
      this.#stores.set(coordinator, store)
      return store
    })
  }

  find(coordinator: string, version: string): Tree | undefined {
    return this.#stores.get(coordinator)?.get(version)
  }

  get presentBytes(): number {
    return this.#stores.values().reduce((sum, store) => sum + store.presentBytes, 0)
  }

  /** The versions that are complete, by coordinator. */
  held(): ReadonlyMap<string, ReadonlySet<string>> {
    const versionsIn = ({ trees }: TreeStore): ReadonlySet<string> =>
      new Set(trees.filter(tree => tree.presentBytes === tree.bytes).map(({ version }) => version))
    return new Map(this.#stores.entries().map(([coordinator, store]) => [coordinator, versionsIn(store)]))
  }

  /** Protects a tree from eviction until the returned function is called. */
  pin(tree: Tree): () => void {
    this.#pins.set(tree, (this.#pins.get(tree) ?? 0) + 1)
    let isPinned = true
    return () => {
      if (!isPinned) return
      isPinned = false
      const left = (this.#pins.get(tree) ?? 1) - 1
      if (left > 0) this.#pins.set(tree, left)
      else this.#pins.delete(tree)
      this.#releasedAt.set(tree, performance.now())
      tree.touch(this.#options.date())
    }
  }

  /** The bytes of a coordinator's trees that tasks hold. */
  pinnedBytes(store: TreeStore): number {
    return store.bytesOf(store.trees.filter(tree => this.#pins.has(tree)))
  }

  /** Has a tree removed after this time, or sooner if others need its room. */
  expire(tree: Tree, afterMs: number): void {
    if (!this.#expiries.has(tree)) this.#expiries.set(tree, performance.now() + afterMs)
  }

  /**
   * Removes what has expired, and the least recently used trees until the rest fits.
   * @returns false if those in use do not fit
   */
  async trim(): Promise<boolean> {
    const { ageOf, onChange } = this.#options
    const all = [...this.#stores.values()].flatMap(store => store.trees.map((tree): Cached => ({ store, tree })))
    const isSpent = ({ tree }: Cached): number => Number(this.#expiries.has(tree))
    let isOver = this.#isOverQuota()
    for (const { store, tree } of all.sort((a, b) => isSpent(b) - isSpent(a) || a.tree.usedAt - b.tree.usedAt)) {
      const now = performance.now()
      const expiry = this.#expiries.get(tree)
      const isOld = (expiry ?? Infinity) <= now || ageOf(tree.usedAt) > LIMITS.workerAssetIdleMs
      const isIdle = expiry !== undefined || now - (this.#releasedAt.get(tree) ?? -Infinity) > IN_USE_MS
      if (this.#pins.has(tree) || !(isOld || (isOver && isIdle))) continue
      await store.remove(tree, () => !this.#pins.has(tree))
      isOver = this.#isOverQuota()
      onChange()
    }
    return !isOver
  }

  #isOverQuota(): boolean {
    const stores = [...this.#stores.values()]
    const trees = stores.flatMap(store => store.trees)
    return (
      trees.length > MAX_TREES ||
      trees.reduce((sum, { listing }) => sum + listing.size, 0) > MAX_LISTING_BYTES ||
      stores.reduce((sum, store) => sum + store.bytesOf(store.trees), 0) > this.#options.room()
    )
  }

  async #coordinatorsOnDisk(): Promise<readonly string[]> {
    return (await readdir(this.#options.dir).catch(ignoreMissing)) ?? []
  }
}
