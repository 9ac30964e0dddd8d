import { createReadStream } from 'node:fs'
import { mkdtemp, writeFile } from 'node:fs/promises'
import { join } from 'node:path'
import { Readable } from 'node:stream'
import { buffer } from 'node:stream/consumers'
import { Limiter } from '../../limits/limiter.ts'
import { packFiles } from '../images/archive.ts'
import { NightshiftError } from '../../model/errors.ts'
import type { Image } from '../../model/machine.ts'
import { CHECKED_BYTES, isDiskLow, RESERVE_BYTES } from '../../fs/disk-reserve.ts'
import { removeTree } from '../../fs/remove-tree.ts'
import { diskFull, TaskFailure } from '../failures.ts'
import { engineArchive, type EngineLayer, originalLayers } from './engine-archive.ts'
import { askPodman, type ContainerEngine, statusOf } from './engine.ts'
import { flattenImage } from './flatten-image.ts'
import type { ImageContent, ImageRoom, ImageStore, KeptImage, ReadyImage } from './image-store.ts'

/** The engine's repository for images that came with tasks. The tag is the hash of the config. */
const REPOSITORY = 'localhost/nightshift/image'

/** Podman first copies an image there: as it was sent, and then unpacked. */
const COPIES_FOLDER = '/var/tmp'

/** Those of crun, runc, gVisor and Kata, and of the hooks that come with Podman. */
const OBEYED_ANNOTATION = /^(run\.oci|module\.wasm|krun|org\.(systemd|criu)|dev\.gvisor|io\.(kata)?containers)\./

interface Coming {
  readonly unpackedBytes: () => number
  sentBytes: number
  files: number
}

const NOTHING: ImageRoom = { bytes: 0, files: 0 }

/** The engine has got an image from another task meanwhile. */
class IsThere extends Error {}

/** Images in a container engine. */
export class EngineImageStore implements ImageStore {
  readonly copiesLayers: boolean
  readonly #engine: ContainerEngine
  /** where untrusted images are flattened */
  readonly #scratchDir: string
  /** the images that it unpacks at the moment, or is about to */
  readonly #coming = new Set<Coming>()
  /** what images take with all their files: an engine counts what is in files, and a million empty ones as nothing */
  readonly #sizes = new Map<string, ImageRoom>()
  /** by sender: no recall stops an engine that unpacks, so it gets the end of one archive of each at a time */
  readonly #turns = new Limiter(1)
  /** by key: one that comes again, packed in another way, would leave the first without a name, and so for good */
  readonly #keyTurns = new Limiter(1)
  /** Docker may name these already, and would unpack them once more for each container, whatever room its disk has */
  readonly #unpacking = new Set<string>()
  /** a rootless Podman copies an image for its first container, to give the files other owners, and keeps that */
  readonly #keepsCopy: boolean
  /** the images that have it */
  readonly #copied = new WeakSet<ReadyImage>()
  /** containers that need a copy are made one at a time: each finds what the last one left of the disk */
  readonly #copyTurns = new Limiter(1)
  /** of the container that is being made */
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
   * Has `create` make a container. Nothing stops an engine that copies an image for it at the last space of the disk.
   * @throws TaskFailure where the copy has no room
   */
  async whileCopied<T>(image: ReadyImage, signal: AbortSignal, create: () => Promise<T>): Promise<T> {
    const copy = (): ImageRoom | undefined => (this.#copied.has(image) && !this.copiesLayers ? undefined : image.copy)
    if (copy() === undefined) return await create()
    const endTurn = await this.#copyTurns.acquire({ signal })
    try {
      signal.throwIfAborted()
      this.#copying = copy() ?? NOTHING
      await this.#admit()
      const made = await create()
      this.#copied.add(image)
      return made
    } finally {
      if (endTurn !== undefined) this.#copying = NOTHING
      endTurn?.()
    }
  }

  /**
   * To be called for each container once it is made, and before it starts. Podman before 4.5.1 hands it the annotations
   * of its image. One that came with a task has none, until the owner pulls one of a stranger that has the same id.
   * @throws TaskFailure where a runtime would obey one: by these crun drops the filter of system calls, for example
   */
  async checkAnnotations({ id }: ReadyImage, reference: string): Promise<void> {
    const { api, info } = this.#engine
    if (info.name !== 'podman' || Number.parseInt(info.version) >= 5) return
    const { Annotations } = (await askPodman(api, 'GET', `images/${id}/json`)) as { Annotations?: object | null }
    if (Object.keys(Annotations ?? {}).some(name => OBEYED_ANNOTATION.test(name)))
      throw new TaskFailure({
        failureClass: 'transport',
        code: 'IMAGE_REFUSED',
        message: `the image ${reference} is in this machine's Podman with annotations that change its container`
      })
  }

  async load(image: Image, content: ImageContent, signal: AbortSignal): Promise<void> {
    const key = image.config.sha256
    const dir = await mkdtemp(join(this.#scratchDir, 'image-'))
    const coming = { unpackedBytes: content.unpackedBytes, sentBytes: 0, files: 0 }
    const ended = new AbortController()
    let turn: Promise<() => void> | undefined
    const takeTurn = async (): Promise<void> => {
      await (turn ??= this.#takeTurn(content.from, key, AbortSignal.any([signal, ended.signal])))
    }
    this.#coming.add(coming)
    try {
      let layers: AsyncIterable<EngineLayer> | Iterable<EngineLayer>
      if (content.isTrusted) layers = originalLayers(image, content)
      else {
        const files = await this.#download(image, content, dir, signal)
        await takeTurn()
        const { path, size, diffId, entries } = await flattenImage(files, content, dir, signal)
        coming.files = entries
        layers = [{ size, diffId, data: readLazily(path) }]
      }
      await this.#import(image, content.config, this.#admitted(layers, coming, takeTurn), signal)
      this.#sizes.set(key, { bytes: content.unpackedBytes(), files: coming.files })
    } catch (error) {
      if (error instanceof IsThere) return
      signal.throwIfAborted()
      throw error
    } finally {
      this.#coming.delete(coming)
      // an engine may fail while its archive waits for the turn
      ended.abort()
      const endTurn = await turn?.catch(() => undefined)
      endTurn?.()
      await removeTree(dir)
    }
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
    coming: Coming,
    beforeEnd: () => Promise<void>
  ): AsyncGenerator<EngineLayer> {
    const admit = async (): Promise<void> => await this.#admit()
    const checked = async function* ({ data }: EngineLayer): AsyncGenerator<Uint8Array> {
      let unchecked = 0
      for await (const bytes of data) {
        yield bytes
        coming.sentBytes += bytes.byteLength
        unchecked += bytes.byteLength
        if (unchecked < CHECKED_BYTES) continue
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
    config: Uint8Array,
    layers: AsyncIterable<EngineLayer>,
    signal: AbortSignal
  ): Promise<void> {
    signal.throwIfAborted()
    const key = image.config.sha256
    const target = { name: `${REPOSITORY}:${key}`, architecture: this.#engine.info.architecture }
    const { stream, done } = packFiles(engineArchive(image, target, config, layers))
    const answer = this.#send(stream as unknown as AsyncIterable<Uint8Array>)
    const cancel = (): void => stream.destroy()
    signal.addEventListener('abort', cancel, { once: true })
    const packed = done.finally(() => signal.removeEventListener('abort', cancel))
    let isWhole = false
    try {
      await Promise.all([packed.then(() => (isWhole = true)), answer])
    } catch (error) {
      cancel()
      // the disk space stays reserved until then: Podman copies a truncated archive too
      await answer.catch(() => undefined)
      // Docker may keep an image that it could not unpack
      if (isWhole) await this.remove(key).catch(() => undefined)
      throw error
    }
  }

  /** An archive that breaks only ends early: of a request that is cut off, Docker may keep what came for a day. */
  async #send(archive: AsyncIterable<Uint8Array>): Promise<void> {
    const pieces = async function* (): AsyncGenerator<Uint8Array> {
      try {
        yield* archive
      } catch {
        // its maker tells why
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
   * Resolves when the engine may unpack an image, with what ends that turn. Nothing in a turn waits for a peer.
   * @throws IsThere
   */
  async #takeTurn(from: string, key: string, signal: AbortSignal): Promise<() => void> {
    const ends = [
      await this.#turns.acquire({ scope: from, signal }),
      await this.#keyTurns.acquire({ scope: key, signal })
    ]
    const end = (): void => ends.forEach(end => end?.())
    try {
      if ((await this.find(key)) !== undefined) throw new IsThere()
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

  /** @throws TaskFailure when what is coming would take the last space of the engine's disk */
  async #admit(): Promise<void> {
    const { name, dataDir, containerdDir } = this.#engine.info
    let { bytes: kept, files: keptFiles } = this.#copying
    let copied = 0
    for (const { unpackedBytes, sentBytes, files } of this.#coming) {
      keptFiles += files
      kept += unpackedBytes()
      if (name === 'podman') copied += Math.max(sentBytes, unpackedBytes())
    }
    const looks = [
      isDiskLow(dataDir, kept + copied, keptFiles),
      ...(containerdDir === undefined ? [] : [isDiskLow(containerdDir, kept, keptFiles)]),
      ...(copied > 0 ? [isDiskLow(COPIES_FOLDER, copied)] : [])
    ]
    // the disk of one in a virtual machine is not ours
    const areLow = await Promise.all(looks.map(async look => await look.catch(() => false)))
    if (areLow.includes(true)) throw new TaskFailure(diskFull(Math.floor(RESERVE_BYTES / 1024 ** 2)))
  }

  async list(): Promise<readonly KeptImage[]> {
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
      this.#sizes.delete(key)
      return true
    } catch (error) {
      // 409: a container uses it; 404: somebody removed it
      if (statusOf(error) !== 409 && statusOf(error) !== 404) throw error
      return statusOf(error) === 404
    }
  }

  async #inspect(name: string, key: string): Promise<ReadyImage | undefined> {
    try {
      const { Id, Config, Size, RepoTags } = await this.#engine.api.getImage(name).inspect()
      // the id of one that came with a task can be worked out, and must not be a second key for it
      if (name.startsWith('sha256:') && (RepoTags ?? []).some(tag => tag.includes(`${REPOSITORY}:`))) return undefined
      const { Env, Volumes, Labels } = (Config ?? {}) as Partial<typeof Config>
      // the owner may have pulled that of a stranger, and Podman would fill these from its own environment
      if (Env?.some(text => !text.includes('=')) === true) return undefined
      // Docker gives each container two layers; the bytes that were counted have two copies already
      const copies = this.copiesLayers ? 2 : Number(this.#keepsCopy)
      const { bytes, files } = this.#sizes.get(key) ?? NOTHING
      const copy = copies === 0 ? undefined : { bytes: Math.max(copies * Size, bytes), files: copies * files }
      const env = Object.fromEntries((Env ?? []).map(text => text.split(/=(.*)/s, 2) as [string, string]))
      return { id: Id, env, volumes: Object.keys(Volumes ?? {}), labels: Object.keys(Labels ?? {}), copy }
    } catch (error) {
      if (statusOf(error) === 404) return undefined
      throw error
    }
  }
}

/** The engine answers in lines of JSON, one of which may be an error. Docker tells some as if they were progress. */
async function readReply(reply: NodeJS.ReadableStream): Promise<void> {
  const text = (await buffer(reply as Readable)).toString('utf8')
  const error = /"(?:error"\s*:\s*"|(?=Error unpacking image))((?:[^"\\]|\\.)*)"/.exec(text)?.[1]
  if (error !== undefined) throw new NightshiftError('NS_E_IMAGE', `the engine rejected it: ${error.slice(0, 500)}`)
}

/** Opens the file at the first read, so an import that fails earlier leaks no descriptor. */
async function* readLazily(path: string): AsyncGenerator<Uint8Array> {
  yield* createReadStream(path) as AsyncIterable<Uint8Array>
}
