import { posix } from 'node:path'
import { Readable } from 'node:stream'
import { buffer } from 'node:stream/consumers'
import { pipeline } from 'node:stream/promises'
import { type Pack, pack } from 'tar-stream'
import { errorMessage, NightshiftError } from '../../model/errors.ts'
import { LIMITS } from '../../model/limits.ts'
import type { Image, ImagePart } from '../../model/machine.ts'
import type { BlobStore } from '../../model/services.ts'
import { MAX_TAR_PATH_CHARS, tarReader } from '../../fs/tar-reader.ts'
import { verifiedLayer } from './layers.ts'
import { manifestFor, MAX_DOCUMENT_BYTES, parseConfig, parseDocument } from './manifests.ts'

const DOCUMENTS = new Set(['manifest.json', 'index.json', 'oci-layout', 'repositories'])

interface ReadOptions {
  /** maximum total uncompressed size of the layers */
  readonly maxBytes: number
  /** the architecture to take from an archive with several */
  readonly architecture: string
  readonly signal: AbortSignal
}

/** An imported image whose blobs are in the store. */
interface ReadImage {
  readonly config: ImagePart
  readonly layers: readonly ImagePart[]
  readonly architecture: string
  readonly unpackedBytes: number
}

/**
 * Imports one image from a `docker save` or OCI layout tar stream. Stores its blobs and verifies each layer against
 * the config.
 * @throws NS_E_IMAGE, NS_E_TOO_LARGE
 */
export async function readArchive(
  tar: AsyncIterable<Uint8Array>,
  blobs: BlobStore,
  options: ReadOptions
): Promise<ReadImage> {
  const contents = new Contents(blobs, options)
  try {
    await contents.read(tar)
    const found = contents.has('manifest.json') ? savedImage(contents) : await layoutImage(contents, options)
    const config = contents.part(found.config)
    const parsed = parseConfig(await contents.bytes(found.config), 'the archive')
    const layers = found.layers.map(name => contents.part(name))
    const unpackedBytes = await verifyLayers(layers, parsed.rootfs.diff_ids, blobs, options)
    await contents.dropAllBut([config, ...layers])
    return { config, layers, architecture: parsed.architecture, unpackedBytes }
  } catch (error) {
    await contents.dropAllBut([])
    throw error
  }
}

/** Returns their unpacked size. */
async function verifyLayers(
  layers: readonly ImagePart[],
  diffIds: readonly string[],
  blobs: BlobStore,
  { maxBytes, signal }: ReadOptions
): Promise<number> {
  if (layers.length !== diffIds.length)
    throw new NightshiftError('NS_E_IMAGE', `the image has ${layers.length} layers, its config names ${diffIds.length}`)
  const allowance = { bytes: maxBytes, signal }
  for (const [i, layer] of layers.entries()) {
    for await (const bytes of verifiedLayer(layer, diffIds[i] ?? '', blobs.open(layer.sha256), allowance)) {
      if (bytes.byteLength > 0) signal.throwIfAborted()
    }
  }
  return maxBytes - allowance.bytes
}

interface ImagePaths {
  readonly config: string
  readonly layers: readonly string[]
}

function savedImage(contents: Contents): ImagePaths {
  const list: unknown = parse(contents.document('manifest.json'))
  const entry = Array.isArray(list) && list.length === 1 ? (list[0] as Record<string, unknown> | null) : undefined
  if (typeof entry?.Config !== 'string' || !isStringArray(entry.Layers)) {
    throw new NightshiftError('NS_E_IMAGE', 'the archive must hold exactly one image', {
      remedy: 'save one image at a time: docker save NAME > FILE'
    })
  }
  return { config: entry.Config, layers: entry.Layers }
}

async function layoutImage(contents: Contents, options: ReadOptions): Promise<ImagePaths> {
  let bytes: Buffer = contents.document('index.json')
  for (let depth = 0; depth < 3; depth++) {
    const read = parseDocument(bytes, 'the archive')
    if (read.kind === 'manifest')
      return {
        config: blobPath(read.manifest.config.digest),
        layers: read.manifest.layers.map(layer => blobPath(layer.digest))
      }
    const digest =
      read.index.manifests.length === 1
        ? read.index.manifests[0]?.digest
        : manifestFor(read.index, options.architecture)
    if (digest === undefined)
      throw new NightshiftError('NS_E_IMAGE', `the archive holds no image for linux/${options.architecture}`)
    const part = contents.part(blobPath(digest))
    if (`sha256:${part.sha256}` !== digest)
      throw new NightshiftError('NS_E_IMAGE', `the archive's ${digest} does not match its digest`)
    bytes = await contents.bytes(blobPath(digest))
  }
  throw new NightshiftError('NS_E_IMAGE', "the archive's index is nested too deep")
}

class Contents {
  readonly #blobs: BlobStore
  readonly #options: ReadOptions
  readonly #documents = new Map<string, Buffer>()
  readonly #parts = new Map<string, ImagePart>()
  readonly #links = new Map<string, string>()
  /** blobs that this archive added to the store */
  readonly #added = new Set<string>()

  constructor(blobs: BlobStore, options: ReadOptions) {
    this.#blobs = blobs
    this.#options = options
  }

  async read(tar: AsyncIterable<Uint8Array>): Promise<void> {
    const { signal, maxBytes } = this.#options
    const entries = tarReader()
    const feeding = pipeline(Readable.from(tar), entries, { signal })
    feeding.catch(() => undefined)
    let left = maxBytes + 64 * MAX_DOCUMENT_BYTES
    let count = 0
    try {
      for await (const entry of entries) {
        const { name, type, size = 0, linkname } = entry.header
        const path = posix.normalize(name)
        if (++count > LIMITS.imageArchiveEntries)
          throw new NightshiftError('NS_E_IMAGE', `the archive has more than ${LIMITS.imageArchiveEntries} entries`)
        left -= size
        if (left < 0)
          throw new NightshiftError(
            'NS_E_TOO_LARGE',
            `the image in the archive is larger than the ${Math.round(maxBytes / 1024 / 1024)} MiB allowed`
          )
        if (type === 'file' && DOCUMENTS.has(path))
          this.#documents.set(path, await document(entry as AsyncIterable<Uint8Array>, size))
        else if (type === 'file') await this.#keep(path, entry as AsyncIterable<Uint8Array>, signal)
        else {
          if ((type === 'symlink' || type === 'link') && linkname)
            this.#links.set(
              path,
              type === 'link' ? posix.normalize(linkname) : posix.join(posix.dirname(path), linkname)
            )
          entry.resume()
        }
      }
      await feeding
    } catch (error) {
      signal.throwIfAborted()
      if (error instanceof NightshiftError) throw error
      throw new NightshiftError('NS_E_IMAGE', `not a valid image archive: ${errorMessage(error)}`, {
        remedy: 'make one with "docker save NAME > FILE"',
        cause: error
      })
    }
  }

  async #keep(path: string, entry: AsyncIterable<Uint8Array>, signal: AbortSignal): Promise<void> {
    const { sha256, size } = await this.#blobs.put(entry, { signal })
    this.#parts.set(path, { sha256, size })
    this.#added.add(sha256)
  }

  has(name: string): boolean {
    return this.#documents.has(name)
  }

  document(name: string): Buffer {
    const found = this.#documents.get(name)
    if (found === undefined)
      throw new NightshiftError(
        'NS_E_IMAGE',
        `the archive has no ${name}: it is neither a "docker save" archive nor an OCI layout`
      )
    return found
  }

  /** Looks up a file, following one symlink or hard link. */
  part(name: string): ImagePart {
    const path = name.length > MAX_TAR_PATH_CHARS ? name : posix.normalize(name)
    const found = this.#parts.get(path) ?? this.#parts.get(this.#links.get(path) ?? '')
    if (found === undefined)
      throw new NightshiftError(
        'NS_E_IMAGE',
        `the archive names ${JSON.stringify(name.slice(0, 200))} but does not hold it`
      )
    return found
  }

  async bytes(name: string): Promise<Buffer> {
    const part = this.part(name)
    if (part.size > MAX_DOCUMENT_BYTES)
      throw new NightshiftError('NS_E_IMAGE', `${name.slice(0, 200)} of the archive is too large for a manifest`)
    return await buffer(Readable.from(this.#blobs.open(part.sha256)))
  }

  async dropAllBut(kept: readonly ImagePart[]): Promise<void> {
    const keep = new Set(kept.map(part => part.sha256))
    for (const sha256 of this.#added) if (!keep.has(sha256)) await this.#blobs.delete(sha256)
  }
}

async function document(entry: AsyncIterable<Uint8Array>, size: number): Promise<Buffer> {
  if (size > MAX_DOCUMENT_BYTES) throw new NightshiftError('NS_E_IMAGE', 'a manifest of the archive is too large')
  return await buffer(Readable.from(entry))
}

function blobPath(digest: string): string {
  return `blobs/sha256/${digest.slice('sha256:'.length)}`
}

function isStringArray(value: unknown): value is string[] {
  return Array.isArray(value) && value.every(item => typeof item === 'string')
}

function parse(bytes: Buffer): unknown {
  try {
    return JSON.parse(bytes.toString('utf8')) as unknown
  } catch (error) {
    throw new NightshiftError('NS_E_IMAGE', "the archive's manifest.json is not JSON", { cause: error })
  }
}

export interface ArchiveSource {
  readonly config: Uint8Array
  /** returns the bytes of a layer; called for one layer at a time, lowest first */
  readonly layer: (part: ImagePart, index: number) => Promise<AsyncIterable<Uint8Array>> | AsyncIterable<Uint8Array>
  readonly signal: AbortSignal
}

export interface PackedFile {
  readonly name: string
  readonly size: number
  readonly data: AsyncIterable<Uint8Array> | Iterable<Uint8Array>
}

interface Packing {
  readonly stream: Pack
  readonly done: Promise<void>
}

/** Packs an image in `docker save` format, which every engine can load. */
export function packArchive(image: Image, name: string, source: ArchiveSource): Packing {
  return packFiles(filesOf(image, name, source))
}

async function* filesOf(
  image: Image,
  name: string,
  { config, layer, signal }: ArchiveSource
): AsyncGenerator<PackedFile> {
  const configName = `${image.config.sha256}.json`
  yield wholeFile(configName, config)
  for (const [i, part] of image.layers.entries()) {
    signal.throwIfAborted()
    yield { name: `${i}.tar`, size: part.size, data: await layer(part, i) }
  }
  yield manifestFile(name, configName, image.layers.length)
}

export function wholeFile(name: string, bytes: Uint8Array): PackedFile {
  return { name, size: bytes.byteLength, data: [bytes] }
}

/** The manifest.json of an archive whose layers are named 0.tar, 1.tar and so on. */
export function manifestFile(name: string, config: string, layerCount: number): PackedFile {
  const layers = Array.from({ length: layerCount }, (_, i) => `${i}.tar`)
  return wholeFile('manifest.json', Buffer.from(JSON.stringify([{ Config: config, RepoTags: [name], Layers: layers }])))
}

/** Streams files into a tar, pulling each only after the previous one is consumed. */
export function packFiles(files: AsyncIterable<PackedFile> | Iterable<PackedFile>): Packing {
  const stream = pack()
  // The consumer may disconnect early, and an unhandled error event would crash the process.
  stream.on('error', () => undefined)
  const done = fill(stream, files)
  done.catch((error: unknown) => stream.destroy(error as Error))
  return { stream, done }
}

async function fill(stream: Pack, files: AsyncIterable<PackedFile> | Iterable<PackedFile>): Promise<void> {
  for await (const { name, size, data } of files)
    await pipeline(
      Readable.from(limitBytes(size, data), { objectMode: false }),
      stream.entry({ name, size, mode: 0o444, mtime: new Date(0) })
    )
  stream.finalize()
}

/** Enforces the declared size. tar-stream emits excess bytes before failing, which would smuggle in extra entries. */
async function* limitBytes(size: number, data: PackedFile['data']): AsyncGenerator<Uint8Array> {
  let left = size
  for await (const bytes of data) {
    left -= bytes.byteLength
    if (left < 0) throw new NightshiftError('NS_E_IMAGE', `a piece of the image is longer than its ${size} bytes`)
    yield bytes
  }
}
