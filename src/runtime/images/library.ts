import { Readable } from 'node:stream'
import { buffer } from 'node:stream/consumers'
import { errorMessage, NightshiftError } from '../../model/errors.ts'
import { totalSize } from '../../model/files.ts'
import { type Image, imageBytes, imageParts, type ImageVariant, type ImagePart } from '../../model/machine.ts'
import { comparePaths } from '../../model/paths.ts'
import type { DurableBlobStore, Store } from '../../model/services.ts'
import { BoundedMap } from '../../util/bounded-map.ts'
import { readArchive } from './archive.ts'
import { formatReference, type ImageReference, parseReference } from './references.ts'
import { type Credentials, isLoopback, RateLimited, RegistryClient } from './registry.ts'
import { withProgress, type Pull, pullVariant } from './pull.ts'
import { findDockerLogin } from './docker-login.ts'
import type { AssetRef } from '../../model/asset.ts'
import { archiveWithModels, type ModelFile } from './models-layer.ts'

const PREFIX = 'image/'
const AFTER = 'image0'
/** This many images fill the quota whatever their size, because their records stay in memory. */
const MAX_IMAGES = 1000
/** Size of the fetched-layer cache. An evicted layer is downloaded again. */
const MAX_FETCHED_LAYERS = 4096

/** An image of this machine's container engine. */
export interface LocalImage {
  /** whether the engine pulled it, so that a registry has it under this name */
  readonly pulled: boolean
  /** set where built images count as pulled too, as in Docker's containerd store: its manifest digests */
  readonly digests?: readonly string[] | undefined
  /** returns the image in the form of `docker save` */
  readonly save: (signal: AbortSignal) => Promise<AsyncIterable<Uint8Array>>
  /** hex hash of its config, or of its manifest in the containerd store */
  readonly id: string
}

interface LibraryOptions {
  readonly blobs: DurableBlobStore
  readonly store: Store
  /** finds an image in this machine's engine */
  readonly local?: (reference: string) => Promise<LocalImage | undefined>
  /** OCI architecture name, e.g. `amd64` */
  readonly architecture: string
  /** maximum uncompressed size of an image */
  readonly maxBytes: number
  /** total quota, with LRU eviction; only an import can evict an imported image */
  readonly quotaBytes: number
  /** images in use by running jobs, which are never evicted */
  readonly needed: () => ReadonlySet<string>
  readonly now: () => number
  readonly log: (message: string) => void
  /** guests may use registries at private addresses, though not on loopback */
  readonly allowsPrivate?: boolean
}

interface StoredImage {
  readonly image: Image
  readonly origin: 'registry' | 'engine' | 'import'
  readonly usedAt: number
  /** pulled with the owner's Docker login, so that it does not exist for other users */
  readonly isOwners?: true
  /** see `LocalImage.id` */
  readonly engineId?: string
}

interface EnsureOptions {
  /** for images that need a login; workers do not fetch those from the registry themselves */
  readonly credentials?: Credentials | undefined
  /** the caller may not reach loopback or private registries (SSRF) */
  readonly isForGuest?: boolean
  /** the caller is this machine's user, whose `docker login` may be used */
  readonly isForOwner?: boolean
  /** OCI architectures whose variants are wanted too, where the image has them */
  readonly architectures?: readonly string[]
  /** refuse to pull if the name can only refer to a public image */
  readonly onlyOwn?: boolean
  readonly signal: AbortSignal
  /** the total is unknown when exporting from the local engine */
  readonly onProgress?: (bytes: number, total?: number) => void
}

/**
 * The coordinator's image store. Images come from a registry, the local engine or an archive, and are served to
 * workers blob by blob.
 */
export class ImageLibrary {
  readonly #options: LibraryOptions
  /** by name; loaded once and shared by concurrent requests */
  #records: Promise<Map<string, StoredImage>> | undefined
  /** layers already downloaded, so that an interrupted pull can resume */
  readonly #fetched = new BoundedMap<string, true>(MAX_FETCHED_LAYERS)
  /** the digest that each image's name had in its registry, and the architectures looked for */
  readonly #resolved = new WeakMap<Image, { readonly digest: string; readonly architectures: readonly string[] }>()

  constructor(options: LibraryOptions) {
    this.#options = options
  }

  /**
   * Returns an image, pulling it if it is missing or has changed.
   * @throws NS_E_IMAGE, NS_E_UNREACHABLE, NS_E_TOO_LARGE
   */
  async ensure(name: string, options: EnsureOptions): Promise<Image> {
    return withVariants(await this.#ensure(name, options), options.architectures)
  }

  async #ensure(name: string, options: EnsureOptions): Promise<Image> {
    const reference = parseReference(name)
    const full = formatReference(reference)
    const stored = await this.#findComplete(full)
    const cached = stored?.isOwners === true && options.isForOwner !== true ? undefined : stored
    if (cached?.origin === 'import') return await this.#touch(cached)
    const local = await this.#options.local?.(full)
    if (local?.pulled === false) return await this.#fromEngine(full, local, cached, options)
    const client = new RegistryClient(reference.registry, options.credentials)
    // A registry at a private address often needs no login, yet is not public.
    if (options.onlyOwn === true && reference.registry !== 'docker.io' && (await client.isPrivateHost()))
      return { ...(await this.ensure(name, { ...options, onlyOwn: false })), registry: false }
    const mayLogIn = options.isForOwner === true && options.credentials === undefined
    const login = mayLogIn ? findDockerLogin(reference.registry) : undefined
    // A public image is pulled without the login, so that workers and other users may have it too.
    const isRefused = login !== undefined && (await client.currentDigest(reference, options.signal)) === 'refused'
    const canOnlyBePublic =
      !isRefused && local === undefined && (cached === undefined || cached.image.registry === true)
    if (options.onlyOwn === true && canOnlyBePublic)
      throw new NightshiftError('NS_E_IMAGE', `this coordinator has no image ${full} of its own`, {
        remedy: 'leave "onlyOwn" out to get it from its registry'
      })
    if (options.isForGuest === true && (await this.#isRestrictedRegistry(reference.registry, client))) {
      if (cached !== undefined) return await this.#touch(cached)
      throw new NightshiftError(
        'NS_E_IMAGE',
        `the image ${full} is not here yet, and its registry is in the coordinator's own network`,
        { remedy: 'ask an administrator of this coordinator to get it with "nightshift image pull"' }
      )
    }
    try {
      const pull = async (credentials: Credentials | undefined): Promise<Image> => {
        const asking = credentials === undefined ? client : new RegistryClient(reference.registry, credentials)
        if (local !== undefined && (await this.#differsFromRegistry(local, asking, reference, options.signal)))
          return await this.#fromEngine(full, local, cached, options)
        const given = credentials === undefined ? options : { ...options, credentials, isOwners: true as const }
        return await this.#fromRegistry(asking, reference, cached, given)
      }
      if (isRefused) return await pull(await login())
      return await pull(undefined).catch(async (error: unknown) => {
        // anonymous pulls are limited by address, which a campus shares
        const credentials = error instanceof RateLimited ? await login?.() : undefined
        if (credentials === undefined) throw error
        return await pull(credentials)
      })
    } catch (error) {
      options.signal.throwIfAborted()
      const canFallBack =
        error instanceof NightshiftError && (error.code === 'NS_E_UNREACHABLE' || error.code === 'NS_E_IMAGE')
      if (!canFallBack || (cached === undefined && local === undefined)) throw fetchError(full, error)
      this.#options.log(`${errorMessage(error)}; this machine's own copy of the image ${full} is used`)
      return local === undefined
        ? await this.#touch(cached as StoredImage)
        : await this.#fromEngine(full, local, cached, options)
    }
  }

  /** True for an image that was rebuilt since it was pushed, or pulled long ago. `docker run` would use it too. */
  async #differsFromRegistry(
    { digests }: LocalImage,
    client: RegistryClient,
    reference: ImageReference,
    signal: AbortSignal
  ): Promise<boolean> {
    if (digests === undefined || digests.includes((await client.currentDigest(reference, signal)) ?? '')) return false
    this.#options.log(
      `this machine's Docker has another ${formatReference(reference)} than its registry, and that one is used; ` +
        '"docker pull" gets the registry\'s'
    )
    return true
  }

  /** Imports an archive as `name`. Its embedded name is ignored, since it could shadow an image that jobs use. */
  async import(tar: AsyncIterable<Uint8Array>, name: string, signal: AbortSignal, models?: AssetRef): Promise<Image> {
    const { blobs, maxBytes, architecture } = this.#options
    const read = await readArchive(tar, blobs, { maxBytes, architecture, signal })
    return await this.#storeImport(name, read, models)
  }

  /**
   * Like `import`, for an image that is here under any name.
   * @param id hex digest of its config
   * @throws NS_E_IMAGE if there is none
   */
  async alias(id: string, name: string, models?: AssetRef): Promise<Image> {
    for (const { image } of await this.list())
      if (image.config.sha256 === id && (await this.#findComplete(image.reference)) !== undefined)
        return await this.#storeImport(name, { unpackedBytes: imageBytes(image), ...image }, models)
    throw new NightshiftError('NS_E_IMAGE', `there is no image sha256:${id} here`, { remedy: 'upload it' })
  }

  async #storeImport(name: string, read: Parameters<typeof imageOf>[1], models: AssetRef | undefined): Promise<Image> {
    const image = { ...imageOf(formatReference(parseReference(name)), read), ...(models && { models }) }
    await this.#storeAndEvict({ image, origin: 'import', usedAt: this.#options.now() })
    return image
  }

  /**
   * Exports an image in `docker save` format.
   * @param models the files of its `models`, which become a layer; without them the archive has the image's own id
   * @throws NS_E_IMAGE if it is not stored
   */
  async export(name: string, signal: AbortSignal, models?: readonly ModelFile[]): Promise<AsyncIterable<Uint8Array>> {
    const { image } = await this.#find(name)
    const config = await buffer(Readable.from(this.#options.blobs.open(image.config.sha256)))
    return archiveWithModels(image, image.reference, { config, layer: part => this.part(part), signal }, models)
  }

  /** @throws NS_E_IMAGE if it is not stored */
  async get(name: string): Promise<Image> {
    return (await this.#find(name)).image
  }

  async remove(name: string): Promise<void> {
    const { image } = await this.#find(name)
    await this.#delete([image.reference])
  }

  async list(): Promise<readonly StoredImage[]> {
    return [...(await this.#all()).values()].sort((a, b) => comparePaths(a.image.reference, b.image.reference))
  }

  async #all(): Promise<Map<string, StoredImage>> {
    return await (this.#records ??= recordsIn(this.#options.store).catch((error: unknown) => {
      this.#records = undefined
      throw error
    }))
  }

  part(part: ImagePart): AsyncIterable<Uint8Array> {
    return this.#options.blobs.open(part.sha256)
  }

  async #isRestrictedRegistry(registry: string, client: RegistryClient): Promise<boolean> {
    return isLoopback(registry) || (this.#options.allowsPrivate !== true && (await client.isPrivateHost()))
  }

  async #find(name: string): Promise<StoredImage> {
    const full = formatReference(parseReference(name))
    const cached = await this.#findComplete(full)
    if (cached !== undefined) return cached
    throw new NightshiftError('NS_E_IMAGE', `there is no image ${full} here`, {
      remedy: 'see "nightshift image list", or add it with "nightshift image import" or "nightshift image pull"'
    })
  }

  async #fromEngine(
    full: string,
    local: LocalImage,
    cached: StoredImage | undefined,
    { signal, onProgress }: EnsureOptions
  ): Promise<Image> {
    if (cached !== undefined && [cached.image.config.sha256, cached.engineId].includes(local.id))
      return await this.#touch(cached)
    const { blobs, maxBytes, architecture } = this.#options
    const tar = withProgress(await local.save(signal), onProgress)
    const image = imageOf(full, await readArchive(tar, blobs, { maxBytes, architecture, signal }))
    await this.#storeAndEvict({ image, origin: 'engine', usedAt: this.#options.now(), engineId: local.id })
    return image
  }

  async #fromRegistry(
    client: RegistryClient,
    reference: ImageReference,
    cached: StoredImage | undefined,
    { architectures = [], credentials, signal, onProgress, isOwners }: EnsureOptions & Pick<StoredImage, 'isOwners'>
  ): Promise<Image> {
    const { blobs, maxBytes, architecture, now } = this.#options
    const isPublic = credentials === undefined
    const before = (cached?.image.registry === true) === isPublic ? cached : undefined
    const last = before && this.#resolved.get(before.image)
    const hasVariants = architectures.every(wanted => last?.architectures.includes(wanted))
    if (before && last && hasVariants && last.digest === (await client.currentDigest(reference, signal)))
      return await this.#touch(before)
    const manifest = await client.imageManifest(reference, architecture, signal)
    const knownLayers = new Set(
      (await this.list())
        .flatMap(({ image }) => [image, ...(image.variants ?? [])])
        .flatMap(({ layers }) => layers.map(({ sha256 }) => sha256))
    )
    const pull: Pull = { client, reference, blobs, maxBytes, knownLayers, fetched: this.#fetched, signal, onProgress }
    const same = manifest.config.digest === `sha256:${before?.image.config.sha256}` ? before : undefined
    const main: Image = same?.image ?? {
      reference: formatReference(reference),
      ...(await pullVariant(manifest, pull)),
      ...(isPublic ? { registry: true } : {})
    }
    const { digest, hasIndex } = manifest
    // By digest, since the tag may move meanwhile.
    const added = hasIndex
      ? await this.#pullVariants(main, architectures, { ...pull, reference: { ...reference, digest } })
      : []
    const kept = (main.variants ?? []).filter(old => !added.some(it => it.architecture === old.architecture))
    const image = added.length === 0 ? main : { ...main, variants: [...kept, ...added] }
    this.#resolved.set(image, { digest, architectures: [architecture, ...architectures] })
    if (same?.image === image) return await this.#touch(same)
    await this.#storeAndEvict({ image, origin: 'registry', usedAt: now(), ...(isOwners && { isOwners }) })
    return image
  }

  async #pullVariants(image: Image, architectures: readonly string[], pull: Pull): Promise<ImageVariant[]> {
    const variants: ImageVariant[] = []
    for (const architecture of architectures.filter(wanted => wanted !== image.architecture)) {
      const manifest = await pull.client.imageManifest(pull.reference, architecture, pull.signal)
      if (imageParts(image).some(({ sha256 }) => manifest.config.digest === `sha256:${sha256}`)) continue
      const { unpackedBytes: _, ...variant } = await pullVariant(manifest, pull)
      if (variant.architecture === architecture) variants.push(variant)
    }
    return variants
  }

  async #findComplete(full: string): Promise<StoredImage | undefined> {
    const cached = (await this.#all()).get(full)
    if (cached === undefined) return undefined
    for (const { sha256 } of imageParts(cached.image)) if (!(await this.#options.blobs.has(sha256))) return undefined
    return cached
  }

  async #touch(cached: StoredImage): Promise<Image> {
    const records = await this.#all()
    // The name may have been reassigned while we waited for the registry.
    if (records.get(cached.image.reference)?.image === cached.image)
      await this.#write(records, { ...cached, usedAt: this.#options.now() })
    return cached.image
  }

  async #storeAndEvict(stored: StoredImage): Promise<void> {
    await this.#options.blobs.sync()
    // An imported image may be the only copy, so only another import can replace it.
    const isProtected = ({ origin }: StoredImage): boolean => origin === 'import' && stored.origin !== 'import'
    const records = await this.#all()
    const { reference } = stored.image
    const before = records.get(reference)
    const damaged = (await this.#findComplete(reference)) === undefined ? before : undefined
    const current = records.get(reference)
    // A user's pull may race with the owner's import of the same name.
    if (current !== undefined && current !== damaged && isProtected(current)) return
    await this.#write(records, stored)
    const all = (await this.list())
      .filter(({ image }) => image.reference !== stored.image.reference)
      .sort((a, b) => Number(isProtected(b)) - Number(isProtected(a)) || b.usedAt - a.usedAt)
    const { quotaBytes } = this.#options
    const quotaCost = (image: Image): number => Math.max(totalSize(imageParts(image)), quotaBytes / MAX_IMAGES)
    const needed = this.#options.needed()
    let total = quotaCost(stored.image)
    const dropped: string[] = []
    for (const other of all) {
      const { image } = other
      total += quotaCost(image)
      if (total > quotaBytes && !isProtected(other) && !needed.has(image.reference)) dropped.push(image.reference)
    }
    if (dropped.length > 0) await this.#delete(dropped)
  }

  async #write(records: Map<string, StoredImage>, stored: StoredImage): Promise<void> {
    // Update memory before awaiting, so that the caller's check still holds.
    records.set(stored.image.reference, stored)
    await this.#options.store.batch([{ key: PREFIX + stored.image.reference, value: JSON.stringify(stored) }])
  }

  async #delete(names: readonly string[]): Promise<void> {
    const records = await this.#all()
    const gone = new Set(names)
    const hashesOf = (isGone: boolean): string[] =>
      [...records.values()]
        .filter(({ image }) => gone.has(image.reference) === isGone)
        .flatMap(({ image }) => imageParts(image).map(part => part.sha256))
    const [dropped, needed] = [hashesOf(true), new Set(hashesOf(false))]
    await this.#options.store.batch(names.map(name => ({ key: PREFIX + name, value: undefined })))
    for (const name of names) records.delete(name)
    for (const sha256 of dropped) if (!needed.has(sha256)) await this.#options.blobs.delete(sha256)
  }
}

function imageOf(reference: string, read: Awaited<ReturnType<typeof readArchive>>): Image {
  const { config, layers, architecture, unpackedBytes } = read
  return { reference, config, layers: [...layers], architecture, unpackedBytes }
}

async function recordsIn(store: Store): Promise<Map<string, StoredImage>> {
  const records = new Map<string, StoredImage>()
  for await (const [key, text] of store.range({ gte: PREFIX, lt: AFTER }))
    records.set(key.slice(PREFIX.length), JSON.parse(text) as StoredImage)
  return records
}

/** A job gets only the variants that it asks for, since each one has to be stored while it runs. */
function withVariants({ variants = [], ...image }: Image, architectures: readonly string[] = []): Image {
  const wanted = variants.filter(({ architecture }) => architectures.includes(architecture))
  return wanted.length === 0 ? image : { ...image, variants: wanted }
}

function fetchError(full: string, error: unknown): unknown {
  if (!(error instanceof NightshiftError)) return error
  return new NightshiftError(error.code, `the image ${full} cannot be fetched: ${error.message}`, {
    remedy: error.remedy,
    cause: error
  })
}
