import { createReadStream, existsSync } from 'node:fs'
import { mkdir, mkdtemp, rename, writeFile } from 'node:fs/promises'
import { dirname, join } from 'node:path'
import { Readable } from 'node:stream'
import { buffer } from 'node:stream/consumers'
import { Limiter } from '../../util/limits/limiter.ts'
import { packFiles } from '../images/archive.ts'
import { NightshiftError } from '../../model/errors.ts'
import type { Image } from '../../model/machine.ts'
import { DISK_CHECK_INTERVAL_BYTES, isDiskLow, RESERVE_BYTES } from '../../fs/disk-reserve.ts'
import { removeTree } from '../../fs/remove-tree.ts'
import { diskFull, TaskFailure, transportFailure } from '../failures.ts'
import { UNPACKED_IMAGES_DIR } from './directories.ts'
import { engineArchive, type EngineLayer, originalLayers, SETUP_LABEL } from './engine-archive.ts'
import { libpodRequest, type ContainerEngine, statusOf } from './engine.ts'
import { flattenImage } from './flatten-image.ts'
import { needsFlattening, type RawSettings, rawSettingsOf, settingsOf } from './image-setup.ts'
import type {
  ImageContent,
  ImageDiskUsage,
  ImageSetup,
  ImageStore,
  CachedTaskImage,
  ReadyImage
} from './image-store.ts'
import { orUndefined } from '../../util/fallible.ts'

/** Repository for task images, tagged by config hash. */
const REPOSITORY = 'localhost/nightshift/image'

/** Podman spools images here, first as sent and then decompressed. */
const PODMAN_SPOOL_DIR = '/var/tmp'

/** Annotations interpreted by crun, runc, gVisor, Kata and Podman's bundled hooks. */
const RUNTIME_ANNOTATION = /^(run\.oci|module\.wasm|krun|org\.(systemd|criu)|dev\.gvisor|io\.(kata)?containers)\./

interface PendingImport {
  readonly unpackedBytes: () => number
  sentBytes: number
  files: number
}

const NOTHING: ImageDiskUsage = { bytes: 0, files: 0 }

/** Another task loaded the image in the meantime. */
class AlreadyLoaded extends Error {}

export class EngineImageStore implements ImageStore {
  readonly copiesLayers: boolean
  readonly #engine: ContainerEngine
  /** where untrusted images are flattened */
  readonly #scratchDir: string
  /** imports that are running or queued */
  readonly #pending = new Set<PendingImport>()
  /** sizes including inodes; engines count only content, so a million empty files would be free */
  readonly #sizes = new Map<string, ImageDiskUsage>()
  /** one import per sender completes at a time, because unpacking cannot be cancelled */
  readonly #senderLocks = new Limiter(1)
  /** per key: importing a differently packed duplicate would leave the first dangling forever */
  readonly #keyLocks = new Limiter(1)
  /** Docker may already list these, and would unpack them again per container regardless of free space */
  readonly #unpacking = new Set<string>()
  /** images that an earlier release has prepared */
  readonly #outdated = new Set<string>()
  /** rootless Podman keeps an id-mapped copy of an image, made for its first container */
  readonly #keepsCopy: boolean
  /** images that already have that copy */
  readonly #copied = new WeakSet<ReadyImage>()
  /** serializes creations that need a copy, so each checks the space left by the previous one */
  readonly #copyLock = new Limiter(1)
  /** space reserved for the container being created */
  #copying = NOTHING

  constructor(engine: ContainerEngine, scratchDir: string) {
    this.#scratchDir = scratchDir
    this.#engine = engine
    this.copiesLayers = engine.info.copiesLayers
    this.#keepsCopy = engine.info.name === 'podman' && engine.info.rootless
  }

  async find(key: string): Promise<ReadyImage | undefined> {
    const found = (await this.#inspect(`${REPOSITORY}:${key}`, key)) ?? (await this.#inspect(`sha256:${key}`, key))
    return this.#unpacking.has(key) ? undefined : found
  }

  /**
   * Calls `create` after reserving space for the engine's copy of the image, which could otherwise fill the disk.
   * @throws TaskFailure if the copy does not fit
   */
  async whileCopied<T>(image: ReadyImage, signal: AbortSignal, create: () => Promise<T>): Promise<T> {
    const copy = (): ImageDiskUsage | undefined =>
      this.#copied.has(image) && !this.copiesLayers ? undefined : image.copy
    if (copy() === undefined) return await create()
    const unlock = await this.#copyLock.acquire({ signal })
    try {
      signal.throwIfAborted()
      this.#copying = copy() ?? NOTHING
      await this.#admit()
      const made = await create()
      this.#copied.add(image)
      return made
    } finally {
      if (unlock !== undefined) this.#copying = NOTHING
      unlock?.()
    }
  }

  /**
   * Call between creating and starting each container. Podman before 4.5.1 passes image annotations to the runtime.
   * Task images have none, unless the owner pulls an untrusted image with the same id.
   * @throws TaskFailure if a runtime would act on one; crun can be told to drop seccomp, for example
   */
  async checkAnnotations({ id }: ReadyImage, reference: string): Promise<void> {
    const { api, info } = this.#engine
    if (info.name !== 'podman' || Number.parseInt(info.version) >= 5) return
    const { Annotations } = (await libpodRequest(api, 'GET', `images/${id}/json`)) as { Annotations?: object | null }
    if (Object.keys(Annotations ?? {}).some(name => RUNTIME_ANNOTATION.test(name)))
      throw new TaskFailure(
        transportFailure(
          'IMAGE_REFUSED',
          `the image ${reference} is in this machine's Podman with annotations that change its container`
        )
      )
  }

  async load(image: Image, content: ImageContent, signal: AbortSignal): Promise<void> {
    const key = image.config.sha256
    const dir = await mkdtemp(join(this.#scratchDir, 'image-'))
    const pending = { unpackedBytes: content.unpackedBytes, sentBytes: 0, files: 0 }
    const ended = new AbortController()
    let lock: Promise<() => void> | undefined
    const acquireLocks = async (): Promise<void> => {
      await (lock ??= this.#acquireLocks(content.from, key, AbortSignal.any([signal, ended.signal])))
    }
    this.#pending.add(pending)
    try {
      let layers: AsyncIterable<EngineLayer> | Iterable<EngineLayer>
      const settings = settingsOf(rawSettingsOf(content.config))
      let setup: ImageSetup = settings
      if (content.isTrusted && !needsFlattening(settings)) layers = originalLayers(image, content)
      else {
        const files = await this.#download(image, content, dir, signal)
        await acquireLocks()
        const { path, size, diffId, ...flat } = await flattenImage(files, content, dir, signal)
        pending.files = flat.entries
        setup = flat.setup
        if (existsSync(flat.originals)) await this.#keepOriginals(flat.originals, key)
        layers = [{ size, diffId, data: readLazily(path) }]
      }
      await this.#import(image, setup, this.#admitted(layers, pending, acquireLocks), signal)
      this.#sizes.set(key, { bytes: content.unpackedBytes(), files: pending.files })
    } catch (error) {
      if (error instanceof AlreadyLoaded) return
      signal.throwIfAborted()
      throw error
    } finally {
      this.#pending.delete(pending)
      // the engine may fail while the archive is waiting for the locks
      ended.abort()
      const unlock = await lock?.catch(() => undefined)
      unlock?.()
      await removeTree(dir)
    }
  }

  #originalsOf(key: string): string {
    return join(this.#scratchDir, UNPACKED_IMAGES_DIR, 'originals', key)
  }

  async #keepOriginals(dir: string, key: string): Promise<void> {
    const kept = this.#originalsOf(key)
    await mkdir(dirname(kept), { recursive: true })
    await removeTree(kept)
    await rename(dir, kept)
  }

  /** Saves all layers, verified, before any is unpacked. Returns their paths. */
  async #download(image: Image, content: ImageContent, dir: string, signal: AbortSignal): Promise<string[]> {
    const files: string[] = []
    for (const [i, part] of image.layers.entries()) {
      const file = join(dir, String(i))
      await writeFile(file, content.layer(part, i), { signal })
      await this.#admit()
      files.push(file)
    }
    return files
  }

  /** Checks the engine's disk, which need not be the node's, while the engine spools the layers to it. */
  async *#admitted(
    layers: AsyncIterable<EngineLayer> | Iterable<EngineLayer>,
    pending: PendingImport,
    beforeEnd: () => Promise<void>
  ): AsyncGenerator<EngineLayer> {
    const admit = async (): Promise<void> => await this.#admit()
    const checked = async function* ({ data }: EngineLayer): AsyncGenerator<Uint8Array> {
      let unchecked = 0
      for await (const bytes of data) {
        yield bytes
        pending.sentBytes += bytes.byteLength
        unchecked += bytes.byteLength
        if (unchecked < DISK_CHECK_INTERVAL_BYTES) continue
        unchecked = 0
        await admit()
      }
      await admit()
    }
    for await (const layer of layers) yield { ...layer, data: checked(layer) }
    await beforeEnd()
  }

  /** An engine loads nothing of a truncated archive, and cannot be stopped once it has a whole one. */
  async #import(
    image: Image,
    setup: ImageSetup,
    layers: AsyncIterable<EngineLayer>,
    signal: AbortSignal
  ): Promise<void> {
    signal.throwIfAborted()
    const key = image.config.sha256
    const target = { name: `${REPOSITORY}:${key}`, architecture: this.#engine.info.architecture }
    const { stream, done } = packFiles(engineArchive(image, target, setup, layers))
    const response = this.#send(stream as unknown as AsyncIterable<Uint8Array>)
    const cancel = (): void => stream.destroy()
    signal.addEventListener('abort', cancel, { once: true })
    const packed = done.finally(() => signal.removeEventListener('abort', cancel))
    let isWhole = false
    try {
      await Promise.all([packed.then(() => (isWhole = true)), response])
    } catch (error) {
      cancel()
      // keep the disk reservation until the response: Podman copies a truncated archive too
      await response.catch(() => undefined)
      // Docker may keep an image that it could not unpack
      if (isWhole) await this.remove(key).catch(() => undefined)
      await removeTree(this.#originalsOf(key))
      throw error
    }
  }

  /** Ends the request cleanly if the archive fails, because Docker may keep an aborted upload for a day. */
  async #send(archive: AsyncIterable<Uint8Array>): Promise<void> {
    const pieces = async function* (): AsyncGenerator<Uint8Array> {
      try {
        yield* archive
      } catch {
        // the producer reports the error
      }
    }
    const answered = new AbortController()
    const options = { quiet: true, abortSignal: answered.signal }
    try {
      await readReply(await this.#engine.api.loadImage(Readable.from(pieces(), { objectMode: false }), options))
    } finally {
      answered.abort()
    }
  }

  /**
   * Acquires the import locks and returns their release function. Never wait for a peer while holding them.
   * @throws `AlreadyLoaded`
   */
  async #acquireLocks(from: string, key: string, signal: AbortSignal): Promise<() => void> {
    const ends = [
      await this.#senderLocks.acquire({ scope: from, signal }),
      await this.#keyLocks.acquire({ scope: key, signal })
    ]
    const end = (): void => ends.forEach(end => end?.())
    try {
      if ((await this.find(key)) !== undefined) throw new AlreadyLoaded()
      // its successor would leave it dangling
      if (this.#outdated.delete(key)) await this.remove(key)
      signal.throwIfAborted()
    } catch (error) {
      end()
      throw error
    }
    this.#unpacking.add(key)
    return () => {
      this.#unpacking.delete(key)
      end()
    }
  }

  /** @throws TaskFailure if pending imports would exhaust the engine's disk */
  async #admit(): Promise<void> {
    const { name, dataDir, containerdDir } = this.#engine.info
    let { bytes: kept, files: keptFiles } = this.#copying
    let copied = 0
    for (const { unpackedBytes, sentBytes, files } of this.#pending) {
      keptFiles += files
      kept += unpackedBytes()
      if (name === 'podman') copied += Math.max(sentBytes, unpackedBytes())
    }
    // the check fails for an engine in a VM, whose disk is not visible here
    const isLow: typeof isDiskLow = (...needs) => orUndefined(() => isDiskLow(...needs)) ?? false
    const areLow = [
      isLow(dataDir, kept + copied, keptFiles),
      ...(containerdDir === undefined ? [] : [isLow(containerdDir, kept, keptFiles)]),
      ...(copied > 0 ? [isLow(PODMAN_SPOOL_DIR, copied)] : [])
    ]
    if (areLow.includes(true)) throw new TaskFailure(diskFull(Math.floor(RESERVE_BYTES / 1024 ** 2)))
  }

  async list(): Promise<readonly CachedTaskImage[]> {
    const listed = await this.#engine.api.listImages({ filters: JSON.stringify({ reference: [REPOSITORY] }) })
    const copies = this.#keepsCopy ? 2 : 1
    return listed.flatMap(({ RepoTags, Size, Created }) =>
      (RepoTags ?? [])
        .filter(tag => tag.includes(`${REPOSITORY}:`))
        .map(tag => tag.slice(tag.lastIndexOf(':') + 1))
        .map(key => ({
          key,
          bytes: copies * Math.max(Size, this.#sizes.get(key)?.bytes ?? 0),
          madeAtMs: Created * 1000
        }))
    )
  }

  async remove(key: string): Promise<boolean> {
    try {
      await this.#engine.api.getImage(`${REPOSITORY}:${key}`).remove()
    } catch (error) {
      // 409: a container uses it; 404: somebody removed it
      if (statusOf(error) === 409) return false
      if (statusOf(error) !== 404) throw error
    }
    this.#sizes.delete(key)
    await removeTree(this.#originalsOf(key))
    return true
  }

  async #inspect(name: string, key: string): Promise<ReadyImage | undefined> {
    try {
      const { Id, Config, Size, RepoTags } = await this.#engine.api.getImage(name).inspect()
      const isOwners = name.startsWith('sha256:')
      // a task image's engine id is predictable and must not act as an alias for it
      if (isOwners && (RepoTags ?? []).some(tag => tag.includes(`${REPOSITORY}:`))) return undefined
      const config = (Config ?? {}) as Partial<typeof Config>
      const { Env, Labels } = config
      // the owner may have pulled an untrusted image, and Podman fills valueless variables from its environment
      if (Env?.some(text => !text.includes('=')) === true) return undefined
      const setup = isOwners ? unchangedSetup(config) : this.#storedSetup(key, Labels?.[SETUP_LABEL])
      if (setup === undefined) return undefined
      // Docker adds two layers per container; the recorded bytes already include two copies
      const copies = this.copiesLayers ? 2 : Number(this.#keepsCopy)
      const { bytes, files } = this.#sizes.get(key) ?? NOTHING
      const copy = copies === 0 ? undefined : { bytes: Math.max(copies * Size, bytes), files: copies * files }
      const env = Object.fromEntries((Env ?? []).map(text => text.split(/=(.*)/s, 2) as [string, string]))
      return { ...setup, id: Id, env, originals: this.#originalsOf(key), labels: Object.keys(Labels ?? {}), copy }
    } catch (error) {
      if (statusOf(error) === 404) return undefined
      throw error
    }
  }

  #storedSetup(key: string, label: string | undefined): ImageSetup | undefined {
    if (label === undefined) return void this.#outdated.add(key)
    const setup = JSON.parse(label) as ImageSetup
    // another node may have loaded it
    return (setup.copies ?? []).length === 0 || existsSync(this.#originalsOf(key)) ? setup : undefined
  }
}

/** The setup of an image that the owner has built or pulled, if it can run as it is. */
function unchangedSetup(config: RawSettings): ImageSetup | undefined {
  const settings = settingsOf(config)
  // the engine would also create the volumes that `settingsOf` drops
  return needsFlattening(settings) || Object.keys(config.Volumes ?? {}).length > 0 ? undefined : settings
}

/** Scans the JSON-lines response for errors. Docker reports some as progress messages. */
async function readReply(reply: NodeJS.ReadableStream): Promise<void> {
  const text = (await buffer(reply as Readable)).toString('utf8')
  const error = /"(?:error"\s*:\s*"|(?=Error unpacking image))((?:[^"\\]|\\.)*)"/.exec(text)?.[1]
  if (error !== undefined) throw new NightshiftError('NS_E_IMAGE', `the engine rejected it: ${error.slice(0, 500)}`)
}

/** Opens the file at the first read, so an import that fails earlier leaks no descriptor. */
async function* readLazily(path: string): AsyncGenerator<Uint8Array> {
  yield* createReadStream(path) as AsyncIterable<Uint8Array>
}
