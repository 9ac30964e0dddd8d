import { randomUUID } from 'node:crypto'
import { createWriteStream, existsSync, renameSync } from 'node:fs'
import { chmod, readdir, readFile, writeFile } from 'node:fs/promises'
import { join } from 'node:path'
import { Readable } from 'node:stream'
import { pipeline } from 'node:stream/promises'
import { Limiter } from '../../util/limits/limiter.ts'
import { ignoreMissing } from '../../util/fallible.ts'
import { fsyncDirectory } from '../../fs/replace-file.ts'
import { syncFileSystems } from '../../fs/sync.ts'
import { matchesSeal, seal } from '../images/seal.ts'
import { checkImageEntryCount, ImageTree } from '../images/image-tree.ts'
import { withImageMemoryBudget } from '../images/memory-budget.ts'
import { hasLayer, type ImageUser, readLayer, unpackLayer } from '../images/unpack-layer.ts'
import { NightshiftError } from '../../model/errors.ts'
import type { Image } from '../../model/machine.ts'
import { removeFile, removeTree } from '../../fs/remove-tree.ts'
import { makeTraversableDir } from '../task-dirs.ts'
import { IMAGE_LAYOUT, MOUNT_POINTS, NETWORK_FILES, rawSettingsOf, settingsOf, userFiles } from './image-setup.ts'
import type { ImageContent, ImageStore, CachedTaskImage, ImageSetup, ReadyImage } from './image-store.ts'
import { prepareRoot } from './prepare-root.ts'

const HASH = /^[0-9a-f]{64}$/

/** Image metadata stored next to its files. */
interface ImageRecord extends ReadyImage {
  /** the coordinator that sent it */
  readonly from: string
  readonly layers: readonly string[]
  readonly bytes: number
  readonly madeAtMs: number
  readonly layout?: number
}

interface IndexEntry extends CachedTaskImage {
  readonly from: string
  readonly layers: ReadonlySet<string>
}

const RECORD = 'image.json'

/**
 * Stores images as directories. Each layer is unpacked once and shared through hard links, which needs no mounts and
 * therefore no privileges.
 */
export class DirectoryImageStore implements ImageStore {
  readonly #layers: string
  readonly #images: string
  /** index by key; records can be megabytes each, too large to reread on every request */
  readonly #index = new Map<string, IndexEntry>()
  /** layers of each image being built */
  readonly #building = new Set<readonly string[]>()
  /** pending layer extractions, by directory */
  readonly #unpacking = new Map<string, Promise<unknown>>()
  /** per sender; see `#withSenderLock` */
  readonly #senderLocks = new Limiter(1)

  readonly #reader: ImageUser | undefined

  private constructor(dir: string, reader: ImageUser | undefined) {
    this.#reader = reader
    this.#layers = join(dir, 'layers')
    this.#images = join(dir, 'images')
  }

  /** Removes what a crash has left, and images of an earlier layout or with an unreadable record. */
  static async open(dir: string, reader?: ImageUser): Promise<DirectoryImageStore> {
    const store = new DirectoryImageStore(dir, reader)
    makeTraversableDir(dir)
    for (const folder of [store.#layers, store.#images]) {
      makeTraversableDir(folder)
      for (const name of await readdir(folder)) if (!HASH.test(name)) await removeTree(join(folder, name))
    }
    for (const key of await readdir(store.#images)) {
      const record = await store.#read(key).catch(() => undefined)
      if (record?.layout === IMAGE_LAYOUT) store.#addToIndex(key, record)
      else await removeTree(join(store.#images, key))
    }
    await store.#removeUnused(await readdir(store.#layers))
    return store
  }

  async find(key: string): Promise<ReadyImage | undefined> {
    const record = await this.#read(key)
    return record === undefined ? undefined : { ...record, id: join(this.#images, key, 'root') }
  }

  async isDamaged(key: string): Promise<boolean> {
    return this.#index.has(key) && !(await matchesSeal(join(this.#images, key)))
  }

  async load(image: Image, content: ImageContent, signal: AbortSignal): Promise<void> {
    const layers = content.diffIds.map(id => id.slice('sha256:'.length))
    this.#building.add(layers)
    try {
      await this.#make(image, content, layers, signal)
      this.#building.delete(layers)
    } catch (error) {
      this.#building.delete(layers)
      // otherwise the layers of incomplete images would fill the disk
      await this.#removeUnused(layers)
      throw error
    }
  }

  async #make(image: Image, content: ImageContent, layers: readonly string[], signal: AbortSignal): Promise<void> {
    const { layer, from, sender } = content
    const given = [...this.#index.values()].filter(record => record.from === sender)
    let names = 0
    for (const [i, id] of layers.entries()) {
      const part = image.layers[i]
      if (part === undefined)
        throw new NightshiftError('NS_E_IMAGE', 'the image has fewer layers than its config names')
      const dir = join(this.#layers, id)
      // other images keep their own links to its files, and are checked by themselves
      if (hasLayer(dir) && !(await this.#isLayerIntact(dir, signal))) await removeTree(dir)
      if (!hasLayer(dir)) names += await this.#unpack(layer(part, i), dir, content, signal)
      // proof of possession: knowing a hash must not grant access to a layer cached for someone else
      else if (!given.some(record => record.layers.has(id)))
        for await (const _ of layer(part, i)) signal.throwIfAborted()
      checkImageEntryCount(names)
    }
    await this.#withSenderLock(from, signal, async () => await this.#build(image, content, layers, signal))
  }

  async #isLayerIntact(dir: string, signal: AbortSignal): Promise<boolean> {
    // it has no seal until then
    while (this.#unpacking.has(dir)) await this.#unpacking.get(dir)
    return await matchesSeal(dir, signal)
  }

  /**
   * Serializes unpacking and building per sender: an image's paths can take 0.5 GB of memory, and a coordinator can
   * send any number of images. Never wait for a peer under this lock. Cancelled loads leave the queue immediately so
   * that their configs do not accumulate.
   */
  async #withSenderLock<T>(from: string, signal: AbortSignal, work: () => Promise<T>): Promise<T> {
    const unlock = await this.#senderLocks.acquire({ scope: from, signal })
    try {
      signal.throwIfAborted()
      return await work()
    } finally {
      unlock?.()
    }
  }

  async #build(
    image: Image,
    { sender: from, config, chargeInode }: ImageContent,
    layers: readonly string[],
    signal: AbortSignal
  ): Promise<void> {
    const building = join(this.#images, `${image.config.sha256}.${randomUUID()}`)
    try {
      await removeTree(building)
      makeTraversableDir(building)
      const { setup, rootBytes } = await this.#writeRoot(join(building, 'root'), layers, config, chargeInode, signal)
      // count the metadata record too
      const bytes = rootBytes + Buffer.byteLength(JSON.stringify([setup, layers]))
      const record: ImageRecord = { ...setup, id: '', from, layers, bytes, madeAtMs: Date.now(), layout: IMAGE_LAYOUT }
      await writeFile(join(building, RECORD), JSON.stringify(record))
      await seal(building, signal)
      // one call covers the layers too, where thousands of files would each need an fsync
      await syncFileSystems([building])
      const imageDir = join(this.#images, image.config.sha256)
      // another coordinator may have supplied it concurrently
      if (existsSync(imageDir)) await removeTree(building)
      else {
        renameSync(building, imageDir)
        this.#addToIndex(image.config.sha256, record)
        await fsyncDirectory(this.#images)
      }
    } catch (error) {
      await removeTree(building)
      throw error
    }
  }

  async #writeRoot(
    root: string,
    layers: readonly string[],
    config: Uint8Array,
    chargeInode: () => void,
    signal: AbortSignal
  ): Promise<{ readonly setup: ImageSetup; readonly rootBytes: number }> {
    return await withImageMemoryBudget(signal, async (keep, until) => {
      const tree = new ImageTree(keep, chargeInode)
      let bytes = 0
      for (const id of layers) {
        const dir = join(this.#layers, id)
        const unpacked = await readLayer(dir, keep)
        if (unpacked === undefined) throw new NightshiftError('NS_E_IMAGE', 'a layer of the image was removed')
        await tree.apply(unpacked, dir, until)
        bytes += unpacked.bytes
      }
      const { user, ...setup } = await prepareRoot(tree, settingsOf(rawSettingsOf(config)))
      // the tree costs space per image even when all layers are shared
      bytes += await tree.build(root, until, this.#reader)
      for (const [path, text] of Object.entries({ ...NETWORK_FILES, ...userFiles(user) })) {
        const file = join(root, path)
        // the existing file may be a symlink, or hard-linked into other images
        await removeTree(file)
        await writeFile(file, text, { flag: 'wx' })
        // the node's umask could make it unreadable for the container user
        await chmod(file, 0o644)
      }
      return { setup, rootBytes: bytes }
    })
  }

  /** A root file system containing only the mount points. */
  async emptyRoot(): Promise<string> {
    const path = join(this.#images, 'empty')
    await removeTree(path)
    const tree = new ImageTree()
    for (const point of MOUNT_POINTS) tree.ensureMountPoint(point)
    await tree.build(path)
    return path
  }

  list(): Promise<readonly CachedTaskImage[]> {
    return Promise.resolve([...this.#index.values()].map(({ key, bytes, madeAtMs }) => ({ key, bytes, madeAtMs })))
  }

  #addToIndex(key: string, { from, layers, bytes, madeAtMs }: ImageRecord): void {
    this.#index.set(key, { key, from, layers: new Set(layers), bytes, madeAtMs })
  }

  /** Also removes layers that no other image references. */
  async remove(key: string): Promise<boolean> {
    const [imageDir, gone] = [join(this.#images, key), join(this.#images, `${key}.${randomUUID()}`)]
    // rename atomically, so that no container starts from a half-deleted image
    if (existsSync(imageDir)) renameSync(imageDir, gone)
    const layers = this.#index.get(key)?.layers ?? []
    this.#index.delete(key)
    await removeTree(gone)
    await this.#removeUnused(layers)
    return true
  }

  async #removeUnused(layers: Iterable<string>): Promise<void> {
    for (const id of layers) {
      const dir = join(this.#layers, id)
      if (!existsSync(dir) || this.#index.values().some(record => record.layers.has(id))) continue
      if (![...this.#building].some(others => others.includes(id))) await removeTree(dir)
    }
  }

  /**
   * Unpacks a layer only after verifying all of it, and only once across images.
   * @returns the number of entries unpacked
   */
  async #unpack(
    data: AsyncIterable<Uint8Array>,
    dir: string,
    { from, chargeInode }: ImageContent,
    signal: AbortSignal
  ): Promise<number> {
    const packed = join(this.#layers, `${randomUUID()}.packed`)
    try {
      await pipeline(Readable.from(data), createWriteStream(packed, { mode: 0o600 }), { signal })
      return await this.#withSenderLock(from, signal, async () => {
        while (this.#unpacking.has(dir)) await this.#unpacking.get(dir)
        if (hasLayer(dir)) return 0
        const unpacked = unpackLayer(packed, dir, signal, { chargeInode, reader: this.#reader }).then(async layer => {
          await seal(dir, signal)
          return layer
        })
        const ended = unpacked.catch(() => undefined).finally(() => this.#unpacking.delete(dir))
        this.#unpacking.set(dir, ended)
        return (await unpacked).entries.length
      })
    } finally {
      await removeFile(packed)
    }
  }

  async #read(key: string): Promise<ImageRecord | undefined> {
    const text = await readFile(join(this.#images, key, RECORD), 'utf8').catch(ignoreMissing)
    return text === undefined ? undefined : (JSON.parse(text) as ImageRecord)
  }
}
