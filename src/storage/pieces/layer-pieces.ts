import { copyFile, open } from 'node:fs/promises'
import { join } from 'node:path'
import { removeFile } from '../../fs/remove-tree.ts'
import { PIECE_BYTES } from '../../model/asset.ts'
import type { Image, ImagePart, ImageVariant } from '../../model/machine.ts'
import { type BlobStore, calendarOf, type Clock } from '../../model/services.ts'
import { encodeListing } from './listing.ts'
import { hashPieces } from './piece-hashes.ts'
import { TreeStore } from './tree-store.ts'
import type { Tree } from './tree.ts'
import { once } from '../../util/once.ts'

/** Covers the time until the job that asked for a tree is stored. */
const GRACE_MS = 600_000

/**
 * The pieces of the coordinator's image layers. Each large layer is a tree of one file, which is named after the
 * layer's hash and is a hard link to its blob. All of it can be made again, so a backup leaves it out.
 */
export class LayerPieces {
  static readonly DIR = 'layers'
  readonly dir: string
  readonly #blobs: Pick<BlobStore, 'content'>
  readonly #clock: Clock
  readonly #cutting = new Map<string, Promise<Tree>>()
  readonly #open = once(async () => (this.#store = await TreeStore.open(this.dir)))
  #store: TreeStore | undefined

  constructor(parent: string, blobs: Pick<BlobStore, 'content'>, clock: Clock) {
    this.dir = join(parent, LayerPieces.DIR)
    this.#blobs = blobs
    this.#clock = clock
  }

  async load(): Promise<void> {
    await this.#open()
  }

  version(version: string): Tree | undefined {
    return this.#store?.get(version)
  }

  /** The image with a listing for each large layer. */
  async withListings(image: Image): Promise<Image> {
    const cut = async <T extends ImageVariant>(variant: T): Promise<T> => {
      const layers: ImagePart[] = []
      for (const layer of variant.layers)
        layers.push(layer.size <= PIECE_BYTES ? layer : { ...layer, listing: (await this.#treeOf(layer)).listing })
      return { ...variant, layers }
    }
    const { variants } = image
    return { ...(await cut(image)), ...(variants && { variants: await Array.fromAsync(variants, cut) }) }
  }

  /** Removes the trees of layers that no image has. */
  async collectGarbage(isNeeded: (layer: string) => boolean): Promise<void> {
    const { ageOf } = calendarOf(this.#clock)
    for (const tree of this.#store?.trees ?? [])
      if (!isNeeded(layerOf(tree))) await this.#store?.remove(tree, () => ageOf(tree.usedAt) > GRACE_MS)
  }

  async remove(tree: Tree): Promise<void> {
    await this.#store?.remove(tree)
  }

  async #treeOf(layer: ImagePart): Promise<Tree> {
    const store = await this.#open()
    const known = store.trees.find(tree => layerOf(tree) === layer.sha256 && tree.presentBytes === tree.bytes)
    known?.touch(calendarOf(this.#clock).date())
    return (
      known ??
      (await this.#cutting.getOrInsertComputed(layer.sha256, async () => {
        return await this.#cut(store, layer).finally(() => this.#cutting.delete(layer.sha256))
      }))
    )
  }

  async #cut(store: TreeStore, { sha256, size }: ImagePart): Promise<Tree> {
    const { hostPath } = (await this.#blobs.content(sha256)) as { readonly hostPath: string }
    await using handle = await open(hostPath)
    const pieces = await hashPieces(handle, size, { signal: new AbortController().signal })
    const tree = await store.add(encodeListing([{ path: sha256, size, pieces }]), calendarOf(this.#clock).date())
    for (const file of tree.files) {
      if (await file.adopt(hostPath)) continue
      // the blobs may be on another disk
      await removeFile(file.path)
      await copyFile(hostPath, file.path)
      file.doubt()
      await file.verify(new AbortController().signal)
    }
    return tree
  }
}

/** The hash of the layer that a tree stands for. */
export function layerOf({ entries }: Tree): string {
  return entries[0]?.path ?? ''
}
