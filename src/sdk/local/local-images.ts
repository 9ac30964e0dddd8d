import { mkdir, mkdtemp, readFile, writeFile } from 'node:fs/promises'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { removeTree } from '../../fs/remove-tree.ts'
import { HOST_TAG } from '../../fs/scratch-directory.ts'
import { type Image, imageArchitecture } from '../../model/machine.ts'
import { imageDifferences } from '../../runtime/containers/image-differences.ts'
import { NO_CONTAINERS } from '../../runtime/containers/owner-settings.ts'
import { ImageLibrary, type LocalImage } from '../../runtime/images/library.ts'
import { formatReference, parseReference } from '../../runtime/images/references.ts'
import { openBlobStore } from '../../storage/blob-store.ts'
import { openDurableStore } from '../../storage/durable-store.ts'
import { tryParseJson } from '../../util/json.ts'
import { cacheDirectory } from '../../util/paths.ts'
import type { Frontend } from '../frontend.ts'
import type { ImageArchive } from '../imported-images.ts'

/** The images of blocks that run without a node, and the directory for their containers. */
export class LocalImages {
  readonly dir: string
  readonly library: ImageLibrary
  /** finds an image in this machine's container engine */
  inEngine: (reference: string) => Promise<LocalImage | undefined> = () => Promise.resolve(undefined)
  readonly close: () => Promise<void>
  readonly #frontend: Frontend

  private constructor(frontend: Frontend, dir: string, { close, ...stores }: Stores) {
    const { maxBytes, quotaBytes } = NO_CONTAINERS.rules
    this.#frontend = frontend
    this.dir = dir
    this.close = close
    this.library = new ImageLibrary({
      ...stores,
      maxBytes,
      quotaBytes,
      architecture: imageArchitecture(),
      needed: () => new Set(),
      now: () => Date.now(),
      log: frontend.say,
      local: async reference => await this.inEngine(reference)
    })
  }

  /** @param isKept use the user's cache, unless another command has it open; otherwise a temporary directory */
  static async open(frontend: Frontend, isKept: boolean): Promise<LocalImages> {
    // machines may share a home directory
    const cache = join(cacheDirectory(), `test-images-${HOST_TAG}`)
    const kept = isKept ? await openStores(cache, frontend).catch(() => undefined) : undefined
    if (kept !== undefined) return new LocalImages(frontend, cache, kept)
    const dir = await mkdtemp(join(tmpdir(), 'nightshift-block-test-'))
    const stores = await openStores(dir, frontend)
    // An unreachable container may still be running in it.
    const close = async (): Promise<void> => await stores.close().finally(async () => await removeTree(dir))
    return new LocalImages(frontend, dir, { ...stores, close })
  }

  /** Takes the image from `archive`, the container engine or its registry, unless it is here already. */
  async get(name: string, archive: ImageArchive | undefined, isForOwner: boolean): Promise<Image> {
    const { library } = this
    const { signal } = new AbortController()
    const full = formatReference(parseReference(name))
    const imported = (await library.list()).find(({ image, origin }) => image.reference === full && origin === 'import')
    const intact = imported && (await library.get(name).catch(() => undefined))
    if (intact !== undefined && intact.config.sha256 === archive?.id) return intact
    // it would take precedence, and its layers would never be freed
    if (intact !== undefined) await library.remove(name)
    const tar = await archive?.open()
    return await this.#frontend.transfer(`getting the image ${name}`, undefined, async counter =>
      tar === undefined
        ? await library.ensure(name, { signal, onProgress: counter.set, isForOwner })
        : await library.import(counter.count(tar), name, signal)
    )
  }

  /** See `imageDifferences`. */
  async differences(image: Image): Promise<readonly string[]> {
    const file = join(this.dir, `differences-${image.config.sha256}.json`)
    const known = tryParseJson(await readFile(file, 'utf8').catch(() => ''))
    if (Array.isArray(known)) return known.map(String)
    const found = await imageDifferences(image, part => this.library.part(part))
    await writeFile(file, JSON.stringify(found))
    return found
  }
}

type Stores = Awaited<ReturnType<typeof openStores>>

/** The database's lock also guards the rest of the directory. */
async function openStores(dir: string, { say }: Frontend) {
  await mkdir(dir, { recursive: true, mode: 0o700 })
  const store = await openDurableStore({ dir: join(dir, 'state'), mirrorDir: join(dir, 'mirror'), log: say })
  try {
    const blobs = await openBlobStore(join(dir, 'blobs'))
    return { store, blobs, close: async () => await blobs.close().finally(async () => await store.close()) }
  } catch (error) {
    await store.close()
    throw error
  }
}
