import { mkdir, readdir } from 'node:fs/promises'
import { join } from 'node:path'
import { lock } from 'proper-lockfile'
import { removeTree } from '../../fs/remove-tree.ts'
import { createScratchDirectory } from '../../fs/scratch-directory.ts'
import { type AssetRef, type AssetSources, HUB_PREFIX } from '../../model/asset.ts'
import { NightshiftError } from '../../model/errors.ts'
import { LIMITS } from '../../model/limits.ts'
import type { InputFile } from '../../model/task.ts'
import { ModelCache } from '../../runtime/images/recipes/model-cache.ts'
import { requireModelName } from '../../runtime/images/recipes/model-hub.ts'
import { downloadTree, fetchListing, type PieceSources } from '../../storage/pieces/download.ts'
import { localInputFiles } from '../../storage/pieces/local-files.ts'
import { TREE_STORES_DIR, TreeStore } from '../../storage/pieces/tree-store.ts'
import { cacheDirectory } from '../../util/paths.ts'
import { listLocalSource } from '../assets/local-source.ts'
import { isPushedAsset, isRemoteSource } from '../assets/push-asset.ts'
import { ASSETS_PATH } from '../assets/upload-tree.ts'
import type { ApiClient } from '../client/api-client.ts'
import type { Frontend } from '../frontend.ts'

/** The assets of a block that runs without a node. */
export class LocalAssets {
  readonly #frontend: Frontend
  readonly #connect: () => Promise<ApiClient>
  readonly #undo = new AsyncDisposableStack()
  #opening: Promise<{ readonly client: ApiClient; readonly store: TreeStore }> | undefined

  /** @param connect is called only for an asset that a coordinator has */
  constructor(frontend: Frontend, connect: () => Promise<ApiClient>) {
    this.#frontend = frontend
    this.#connect = connect
  }

  /**
   * The files of `ASSETS_DIR`.
   * @param named references to a coordinator's assets
   * @param typed what the user has given instead
   */
  async files(named: AssetSources, typed: AssetSources = {}): Promise<readonly InputFile[]> {
    const all = await Array.fromAsync(Object.entries({ ...named, ...typed }), async ([slot, source]) => {
      if (!Object.hasOwn(typed, slot) || isPushedAsset(source)) return await this.#fromCoordinator(slot, source)
      if (source.startsWith(HUB_PREFIX)) return await this.#fromHub(slot, source.slice(HUB_PREFIX.length))
      if (isRemoteSource(source))
        throw new NightshiftError('NS_E_USAGE', 'only a coordinator reads an asset from a URL or a bucket', {
          remedy: `push it with "nightshift asset push NAME ADDRESS", and give --asset ${slot}=NAME`
        })
      // nothing leaves this machine
      const files = await listLocalSource(source, { hidden: true })
      return files.map(({ path, size, hostPath }): InputFile => {
        return { path: `${slot}/${path}`, size, content: { hostPath, isUserPath: true } }
      })
    })
    return all.flat()
  }

  async close(): Promise<void> {
    await this.#undo.disposeAsync()
  }

  async #fromHub(slot: string, name: string): Promise<readonly InputFile[]> {
    requireModelName(name)
    const steps = this.#frontend.steps()
    const control = { signal: new AbortController().signal, report: steps.report }
    const { files } = await new ModelCache(join(cacheDirectory(), 'images'), control)
      .fromHub({ name })
      .finally(steps.done)
    return localInputFiles(files, slot)
  }

  async #fromCoordinator(slot: string, reference: string): Promise<readonly InputFile[]> {
    const { signal } = new AbortController()
    const { client, store } = await (this.#opening ??= this.#open(slot, reference))
    const { listing, bytes } = await client.get<AssetRef>(`${ASSETS_PATH}/${encodeURIComponent(reference)}`)
    const fetch: PieceSources['fetch'] = async ({ sha256 }, into, stop) => {
      await into.put(await client.stream(`${ASSETS_PATH}/versions/${listing.sha256}/${sha256}`, stop))
    }
    const tree = await store.add(await fetchListing(listing, { fetch }, signal), Date.now())
    const stores = client.dataDir === undefined ? undefined : join(client.dataDir, TREE_STORES_DIR)
    if (stores !== undefined) for (const name of await readdir(stores)) await store.adoptFrom(join(stores, name), tree)
    if (!tree.isReady)
      await this.#frontend.transfer(`getting the asset ${reference}`, bytes, async counter => {
        await downloadTree(store, tree, { fetch, onProgress: () => counter.set(tree.presentBytes) }, signal)
      })
    return tree.inputFiles(slot)
  }

  async #open(slot: string, reference: string): Promise<{ client: ApiClient; store: TreeStore }> {
    const client = await this.#connect().catch((cause: unknown) => {
      if (!(cause instanceof NightshiftError) || cause.code !== 'NS_E_NO_COORDINATOR') throw cause
      throw new NightshiftError('NS_E_ASSET', `the app needs the asset ${reference}, and no coordinator runs`, {
        remedy: `start the one that has it; "app test" also takes a directory, with --asset ${slot}=./DIR`,
        cause
      })
    })
    const store = await TreeStore.open(await this.#directoryFor(client))
    for (const tree of store.trees) if (Date.now() - tree.usedAt > LIMITS.workerAssetIdleMs) await store.remove(tree)
    return { client, store }
  }

  /** Links to the files of a coordinator on this machine are not kept, or removing an asset would free nothing. */
  async #directoryFor({ dataDir }: ApiClient): Promise<string> {
    const cache = join(cacheDirectory(), TREE_STORES_DIR)
    await mkdir(cache, { recursive: true, mode: 0o700 })
    const unlock =
      dataDir === undefined && (await lock(cache, { onCompromised: () => undefined }).catch(() => false as const))
    if (unlock !== false) {
      this.#undo.defer(async () => await unlock().catch(() => undefined))
      return cache
    }
    return this.#undo.adopt(await createScratchDirectory(join(cacheDirectory(), 'test-assets')), removeTree)
  }
}
