import { createReadStream } from 'node:fs'
import { readdir } from 'node:fs/promises'
import { join } from 'node:path'
import { type AssetRef, originUrl } from '../../model/asset.ts'
import { asNightshiftError, errorMessage, NightshiftError } from '../../model/errors.ts'
import { LIMITS } from '../../model/limits.ts'
import { reason } from '../../model/reasons.ts'
import type { BlobRef } from '../../model/services.ts'
import type { BandwidthMeter } from '../../network/bandwidth-meter.ts'
import { rangeSource } from '../../network/blob-server.ts'
import { countingSink, type PeerContent } from '../../network/peer-content/peer-content.ts'
import type { PinnedCopy } from '../../network/peer-content/uploads.ts'
import type { Transport } from '../../protocol/transport.ts'
import { downloadTree, fetchListing, type PieceSources, withFetchRetries } from '../../storage/pieces/download.ts'
import { distinctBytes, parseListing } from '../../storage/pieces/listing.ts'
import { TREE_STORES_DIR, type TreeStore } from '../../storage/pieces/tree-store.ts'
import type { Tree } from '../../storage/pieces/tree.ts'
import { formatBytes } from '../../util/format.ts'
import type { Logger } from '../../util/logger.ts'
import { SharedLoad } from '../../util/shared-load.ts'
import { assetRoomFor, noRoomForAssets } from '../../worker/asset-room.ts'
import { coordinatorPolicy } from '../../worker/coordinator-policy.ts'
import { type HeldFiles, type LargeFileRequest, type LargeFiles, NoRoom } from '../../worker/large-files.ts'
import type { WorkerState } from '../../worker/state.ts'
import type { ColocatedNode } from '../own-cluster.ts'
import type { PublicOrigins } from './origins.ts'
import type { TreeCache } from './tree-cache.ts'

/** How long a download waits for a coordinator that is away. Its tasks may give up sooner. */
const PATIENCE_MS = 10 * 60_000
const RECHECK_MS = 5000
const READ_BYTES = 256 * 1024

interface Parts {
  readonly state: WorkerState
  readonly cache: TreeCache
  readonly origins: PublicOrigins
  readonly transport: Pick<Transport, 'fetch'>
  readonly peers: PeerContent
  readonly meter: BandwidthMeter
  readonly colocated: readonly ColocatedNode[]
  readonly date: () => number
  readonly onChange: () => void
  readonly log: Logger
}

interface Wanted extends LargeFileRequest, Pick<PieceSources, 'origin'> {
  readonly listing: BlobRef
  readonly bytes: number
  /** for the log */
  readonly what: string
  /** A layer is there only until it is unpacked, and the limits of images apply to it. */
  readonly isLayer: boolean
}

/** Brings assets and image layers to a worker: by hard link, from their origin, from peers or from the coordinator. */
export class WorkerFiles implements LargeFiles {
  readonly #parts: Parts
  readonly #loads = new Map<string, SharedLoad<void>>()
  /** when each tree was last checked, and for which job and doubt */
  readonly #checks = new WeakMap<
    Tree,
    { readonly at: number; readonly job: string; readonly doubt: number | undefined }
  >()

  constructor(parts: Parts) {
    this.#parts = parts
  }

  async asset(slot: string, asset: AssetRef, request: LargeFileRequest, doubt: number | undefined): Promise<HeldFiles> {
    const { coordinator, id } = request.task
    const known = this.#parts.cache.find(coordinator, asset.listing.sha256)
    if (known !== undefined) await this.#suspect(known, id.jobId, doubt)
    const origin = (path: string) => this.#parts.origins.reader(coordinator, originUrl(asset.origins, path))
    const { tree, release } = await this.#hold({
      ...request,
      ...asset,
      origin,
      what: `the asset ${asset.label}`,
      isLayer: false
    })
    if (known === undefined) this.#checks.set(tree, { at: performance.now(), job: id.jobId, doubt })
    return { files: tree.inputFiles(slot), generation: tree.generation, release }
  }

  readonly layer: LargeFiles['layer'] = async (listing, { size, origin, ...request }) => {
    const wanted = { ...request, listing, bytes: size, origin: () => origin, what: 'a layer', isLayer: true }
    const { tree, release } = await this.#hold(wanted)
    return (async function* () {
      try {
        for (const { path } of tree.files) yield* createReadStream(path, { highWaterMark: READ_BYTES })
      } finally {
        // it is read again only if unpacking has failed, perhaps because of damage
        for (const file of tree.files) file.doubt()
        release()
      }
    })()
  }

  async patiently<T>(fetch: () => Promise<T>, signal: AbortSignal): Promise<T> {
    return await withFetchRetries(fetch, signal, PATIENCE_MS)
  }

  dropLayers(coordinator: string, listings: readonly BlobRef[]): void {
    const { cache } = this.#parts
    for (const { sha256 } of listings) {
      const tree = cache.find(coordinator, sha256)
      if (tree !== undefined) cache.expire(tree, this.#sharesWithPeers(coordinator) ? LIMITS.peerRetentionMs : 0)
    }
  }

  /** Has files verified again after a wrong result, and if something has written to them. */
  async #suspect(tree: Tree, job: string, doubt: number | undefined): Promise<void> {
    const last = this.#checks.get(tree)
    if (last?.job === job && last.doubt === doubt && performance.now() - last.at < RECHECK_MS) return
    const isDoubted = doubt !== undefined && doubt !== last?.doubt
    for (const file of tree.files)
      if (isDoubted) file.doubt()
      else await file.doubtIfChanged()
    this.#checks.set(tree, { at: performance.now(), job, doubt })
  }

  async #hold(wanted: Wanted): Promise<{ readonly tree: Tree; readonly release: () => void }> {
    const { cache } = this.#parts
    const { task, listing, signal } = wanted
    const key = `${task.coordinator} ${listing.sha256}`
    for (;;) {
      const tree = cache.find(task.coordinator, listing.sha256)
      if (tree?.isReady === true) return { tree, release: cache.pin(tree) }
      const known = this.#loads.get(key)
      const load = known?.abandoned === false ? known : this.#startLoad(key, wanted, known)
      await load.wait(signal)
    }
  }

  #startLoad(key: string, wanted: Wanted, abandoned: SharedLoad<void> | undefined): SharedLoad<void> {
    const load: SharedLoad<void> = new SharedLoad(async signal => {
      try {
        await abandoned?.ended
        await this.#load(wanted, signal)
      } finally {
        if (this.#loads.get(key) === load) this.#loads.delete(key)
      }
    })
    this.#loads.set(key, load)
    return load
  }

  async #load(wanted: Wanted, signal: AbortSignal): Promise<void> {
    const { cache, origins, log, onChange } = this.#parts
    const { coordinator } = wanted.task
    const store = await cache.storeOf(coordinator)
    const tree = store.get(wanted.listing.sha256) ?? (await this.#addTree(store, wanted, signal))
    const release = cache.pin(tree)
    try {
      await this.#makeRoom(store, wanted)
      await this.#adoptColocated(coordinator, store, tree)
      const [before, startedAt] = [tree.presentBytes, performance.now()]
      const sources: PieceSources = {
        fetch: async (ref, into, stop) => await this.#fetchPiece(coordinator, tree, ref, into, stop),
        origin: wanted.origin,
        onOriginFailure: error => {
          if (!wanted.isLayer) origins.avoid(coordinator)
          const why = errorMessage((error as Error).cause ?? error)
          log.info({ coordinator, why }, `${wanted.what} comes from the coordinator, since its origin has failed`)
        },
        patienceMs: PATIENCE_MS,
        onProgress: (inFlight = 0) => wanted.onBytes(tree.presentBytes + inFlight)
      }
      wanted.onBytes(before)
      await downloadTree(store, tree, sources, signal)
      const seconds = ((performance.now() - startedAt) / 1000).toFixed(1)
      if (!wanted.isLayer) log.info({}, `Got ${wanted.what} (${formatBytes(tree.bytes)}) ready in ${seconds} s`)
    } catch (error) {
      if (error instanceof NoRoom && tree.presentBytes === 0) await store.remove(tree)
      throw (error as NodeJS.ErrnoException).code === 'NS_E_ASSET' ? asProtocolError(error) : error
    } finally {
      release()
      onChange()
    }
  }

  async #addTree(store: TreeStore, { task, listing, bytes }: Wanted, signal: AbortSignal): Promise<Tree> {
    const { transport, date } = this.#parts
    const fetch: PieceSources['fetch'] = async (...args) => await transport.fetch(task.coordinator, ...args)
    const text = await fetchListing(listing, { fetch, patienceMs: PATIENCE_MS }, signal)
    try {
      if (distinctBytes(parseListing(text)) !== bytes) throw new Error('its listing does not have the announced size')
    } catch (error) {
      throw asProtocolError(error)
    }
    return await store.add(text, date())
  }

  /** @throws NoRoom */
  async #makeRoom(store: TreeStore, { task, bytes, isLayer }: Wanted): Promise<void> {
    const { state, cache } = this.#parts
    const room = assetRoomFor(state, task.coordinator)
    if (!isLayer && bytes > room) throw new NoRoom(noRoomForAssets(bytes, room))
    const fits = (isLayer || cache.pinnedBytes(store) <= room) && (await cache.trim())
    if (!fits && !isLayer) throw new NoRoom(reason('BUSY', 'its assets do not fit beside those of running jobs'))
  }

  async #adoptColocated(coordinator: string, store: TreeStore, tree: Tree): Promise<void> {
    const node = this.#parts.colocated.find(({ peer }) => peer === coordinator)
    if (node === undefined) return
    const dir = join(node.dataDir, TREE_STORES_DIR)
    for (const name of await readdir(dir).catch(() => [])) await store.adoptFrom(join(dir, name), tree)
  }

  async #fetchPiece(coordinator: string, tree: Tree, ...[ref, into, signal]: Parameters<PieceSources['fetch']>) {
    const { transport, peers, meter } = this.#parts
    const fromCoordinator = async (sink: typeof into): Promise<void> =>
      await meter.measure(ref.size, async () => await transport.fetch(coordinator, ref, sink, signal))
    if (ref.size < LIMITS.peerContentBytes || !this.#sharesWithPeers(coordinator)) return await fromCoordinator(into)
    const { version } = tree
    await peers.fetch(
      coordinator,
      {
        name: ref,
        into,
        fromCoordinator: async onBytes => await fromCoordinator(countingSink(into, onBytes)),
        pin: () => Promise.resolve(this.#pinPiece(coordinator, version, ref.sha256))
      },
      signal
    )
  }

  #pinPiece(coordinator: string, version: string, sha256: string): PinnedCopy | undefined {
    const tree = this.#parts.cache.find(coordinator, version)
    const range = tree?.rangeOf(sha256)
    return tree && range && { ...rangeSource(range), release: this.#parts.cache.pin(tree) }
  }

  #sharesWithPeers(coordinator: string): boolean {
    const { state, colocated } = this.#parts
    return coordinatorPolicy(state, coordinator).hasOwnerAccess && !colocated.some(({ peer }) => peer === coordinator)
  }
}

/** The coordinator has sent it, so it is no fault of this machine. */
function asProtocolError(error: unknown): NightshiftError {
  return new NightshiftError('NS_E_PROTOCOL', asNightshiftError(error).message)
}
