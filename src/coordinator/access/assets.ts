import { createReadStream } from 'node:fs'
import { join } from 'node:path'
import { removeFile } from '../../fs/remove-tree.ts'
import { type AssetRef, type AssetView, type ListedFile, type Origins, PIECE_BYTES } from '../../model/asset.ts'
import { NightshiftError } from '../../model/errors.ts'
import type { Image } from '../../model/machine.ts'
import type { Tree } from '../../storage/pieces/tree.ts'
import { collectBytes } from '../../util/byte-queue.ts'
import { Limiter } from '../../util/limits/limiter.ts'
import { type AssetDetails, unknownAsset } from '../io/assets/asset-library.ts'
import { jobsByVersion, requireIntact, versionsInUse } from '../io/assets/job-assets.ts'
import { pullAsset, type PullRequest } from '../io/assets/pull-asset.ts'
import type { CoordinatorIo } from '../io/coordinator-io.ts'
import type { AssetRecord } from '../tables.ts'

/** What a push still has to send. */
export interface PendingUpload {
  readonly version: string
  /** hashes of pieces */
  readonly missing: readonly string[]
}

export interface UploadRequest {
  readonly files: readonly ListedFile[]
  /** answer which files are incomplete without looking for their pieces elsewhere, since the client can lend them */
  readonly canLend?: boolean | undefined
}

export interface ImageImport {
  readonly name: string
  /** an upload whose files, in order, are the archive; or the id of an image that is here */
  readonly from: { readonly upload: string } | { readonly id: string }
  readonly models?: { readonly version: string; readonly origins?: Origins | undefined } | undefined
}

/** A user's assets. Nobody sees another's, so that deduplication reveals nothing. */
export class AssetAccess {
  readonly #io: CoordinatorIo
  readonly #pulls = new Limiter(1)

  constructor(io: CoordinatorIo) {
    this.#io = io
  }

  list(user: string): readonly AssetView[] {
    const jobs = jobsByVersion(this.#io)
    return this.#io.assets.recordsOf(user).map(record => this.#viewOf(record, jobs))
  }

  /** Starts or resumes an upload. An administrator's also gets the layers of images that are here. */
  async begin(user: string, { files, canLend }: UploadRequest, signal: AbortSignal): Promise<PendingUpload> {
    const { assets, layers, hasAllContent } = this.#io
    const tree = await assets.begin(user, files, async (store, begun) => {
      if (hasAllContent(user)) await store.adoptFrom(layers.dir, begun)
    })
    if (canLend === true) for (const file of tree.files) await file.verify(signal)
    else await (await assets.storeOf(user)).gather(tree, signal)
    return { version: tree.version, missing: tree.missing().map(({ sha256 }) => sha256) }
  }

  /** @throws NS_E_BLOB_CORRUPT */
  async putPiece(user: string, version: string, sha256: string, data: AsyncIterable<Uint8Array>): Promise<void> {
    const tree = await this.#upload(user, version)
    const tooLong = (): Error => new NightshiftError('NS_E_TOO_LARGE', `a piece has at most ${PIECE_BYTES} bytes`)
    await tree.put(sha256, (await collectBytes(data, PIECE_BYTES, tooLong)) as Buffer<ArrayBuffer>)
  }

  /**
   * Takes a file that a client has put into the `lent` directory, which only the coordinator's OS user can write. So
   * its hashes are believed.
   * @returns false if it has to be uploaded
   */
  async takeLent(user: string, version: string, { path, name }: { path: string; name: string }): Promise<boolean> {
    const { file } = (await this.#upload(user, version)).entries.find(entry => entry.path === path) ?? {}
    const lent = join(this.#io.lentDir, name)
    try {
      return (await file?.adopt(lent)) === true
    } finally {
      await removeFile(lent)
    }
  }

  async commit(user: string, version: string, details: AssetDetails, signal: AbortSignal): Promise<AssetView> {
    return this.#viewOf(await this.#io.assets.commit(user, await this.#upload(user, version), details, signal))
  }

  async pull(
    user: string,
    request: PullRequest,
    control: { readonly signal: AbortSignal; readonly onProgress: (bytes: number, total?: number) => void }
  ): Promise<AssetView> {
    const release = await this.#pulls.acquire({ scope: user, signal: control.signal })
    try {
      control.signal.throwIfAborted()
      return this.#viewOf(await pullAsset(this.#io, { ...request, ...control, user }))
    } finally {
      release?.()
    }
  }

  /**
   * Removes a version, or all versions of a name.
   * @throws NS_E_ASSET if a job still needs one
   */
  async remove(user: string, reference: string): Promise<readonly AssetView[]> {
    const { assets } = this.#io
    const records = assets.matching(user, reference)
    if (records.length === 0) throw unknownAsset(reference)
    const views = records.map(record => this.#viewOf(record))
    const [job] = views.flatMap(({ jobs }) => jobs)
    if (job !== undefined)
      throw new NightshiftError('NS_E_ASSET', `job ${job} still needs the asset ${reference}`, {
        remedy: `wait for it; or "nightshift job remove ${job}" once it has ended or you have aborted it`
      })
    const needed = await versionsInUse(this.#io)
    await assets.remove(records, version => needed.has(version) || jobsByVersion(this.#io).has(version))
    return views
  }

  /** An administrator also finds the versions of images and of other users' jobs by their hash. */
  find(user: string, reference: string): AssetRef {
    const { assets, hasAllContent } = this.#io
    const tree = hasAllContent(user) ? assets.version(reference.replace(/^sha256:/, ''))?.tree : undefined
    if (tree === undefined) return assets.find(user, reference).ref
    return { label: reference, listing: tree.listing, bytes: tree.bytes }
  }

  /** The listing of a version, or one of its pieces. */
  read(user: string, version: string, sha256: string): AsyncIterable<Uint8Array> {
    const { listing } = this.find(user, `sha256:${version}`)
    const range = this.#io.assets.version(listing.sha256)?.tree.rangeOf(sha256)
    if (range === undefined) throw new NightshiftError('NS_E_BLOB_MISSING', `the asset has no piece ${sha256}`)
    return createReadStream(range.hostPath, { start: range.start, end: range.start + range.size - 1 })
  }

  /** Only for administrators. */
  async importImage(user: string, { name, from, models: given }: ImageImport, signal: AbortSignal): Promise<Image> {
    const { assets, images, layers } = this.#io
    const models = given && { ...assets.find(user, `sha256:${given.version}`).ref, origins: given.origins }
    if ('id' in from) return await images.alias(from.id, name, models)
    const [store, tree] = [await assets.storeOf(user), await this.#upload(user, from.upload)]
    await store.gather(tree, signal)
    if (!tree.isReady) throw new NightshiftError('NS_E_BLOB_MISSING', 'pieces of the archive have not arrived')
    const archive = async function* (): AsyncGenerator<Uint8Array> {
      for (const { file } of tree.entries) yield* createReadStream(file.path, { highWaterMark: 1024 ** 2 })
    }
    const image = await images.import(archive(), name, signal, models)
    await store.remove(tree, () => assets.matching(user, `sha256:${tree.version}`).length === 0)
    // so that the next upload finds them
    await layers.withListings(image)
    return image
  }

  /** @param isBare leaves out its models, so that the archive has the image's own id */
  async exportImage(name: string, isBare: boolean, signal: AbortSignal): Promise<AsyncIterable<Uint8Array>> {
    const { models } = await this.#io.images.get(name)
    const tree = models === undefined || isBare ? undefined : await requireIntact(this.#io, models)
    const files = tree?.entries.map(({ path, size, file }) => ({ path, size, hostPath: file.path }))
    return await this.#io.images.export(name, signal, files)
  }

  async #upload(user: string, version: string): Promise<Tree> {
    const tree = (await this.#io.assets.storeOf(user)).get(version)
    if (tree !== undefined) return tree
    throw new NightshiftError('NS_E_ASSET', `no upload of the version ${version} has begun`, {
      remedy: 'push it again'
    })
  }

  #viewOf(record: AssetRecord, jobs = jobsByVersion(this.#io)): AssetView {
    const { user, name, ref, source, isPublic = false, isReplaced = false, pushedAt } = record
    const version = ref.listing.sha256
    return {
      ...(name !== undefined && { name }),
      ...{ label: ref.label, version, bytes: ref.bytes, files: this.#io.assets.treeOf(record)?.entries.length ?? 0 },
      ...{ source, isPublic, isCurrent: name !== undefined && !isReplaced, pushedAt },
      jobs: (jobs.get(version) ?? []).filter(job => job.user === user).map(({ id }) => id)
    }
  }
}
