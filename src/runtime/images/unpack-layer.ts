import { createReadStream, existsSync } from 'node:fs'
import { mkdir, open, rename, stat, writeFile } from 'node:fs/promises'
import { join } from 'node:path'
import { Readable } from 'node:stream'
import { pipeline } from 'node:stream/promises'
import { NightshiftError } from '../../model/errors.ts'
import { removeFolder } from '../../fs/remove-tree.ts'
import { tarReader } from '../../fs/tar-reader.ts'
import { textLines } from '../../fs/text-lines.ts'
import { decompressor, requireAllRead } from './layers.ts'
import { type KeepName, withNameMemory } from './name-memory.ts'

/**
 * One entry of a layer. Contents are in files named by numbers, so that nothing a layer says is ever a path of this
 * machine.
 */
export type LayerEntry =
  | { readonly kind: 'folder'; readonly path: string; readonly mode: number }
  | { readonly kind: 'file'; readonly path: string; readonly content: number }
  | { readonly kind: 'link'; readonly path: string; readonly to: string }
  /** another name of a file that came before */
  | { readonly kind: 'same'; readonly path: string; readonly as: string }
  /** what lower layers have there is gone; `inside`: only what is in the folder */
  | { readonly kind: 'gone'; readonly path: string; readonly inside: boolean }

export interface UnpackedLayer {
  readonly entries: readonly LayerEntry[]
  readonly bytes: number
}

export interface UnpackOptions {
  /** called for each entry before it is written; throws to stop */
  readonly chargeInode?: () => void
  /** the permissions to keep */
  readonly modeOf?: (mode: number, uid: number) => number
}

const MAX_ENTRIES = 1_000_000
/** All names and links of a layer together: they are held in memory. */
const MOST_NAME_BYTES = 128 * 1024 * 1024
const PATH_BYTES = 4096
const NAME_BYTES = 255
/** What may come before an entry: its header, and the long names and attributes that belong to it. */
const HEADER_BYTES = 16 * 1024 * 1024
/** What a file takes on most disks beside its content, however small it is. */
const ENTRY_BYTES = 4096

/** Rights that stay: only this node changes an image, and no file lends its owner to others. */
const MODE = 0o755

/** A line with the bytes, then lines with a list of entries each: one text of them all would block this process. */
const INDEX = 'entries.jsonl'
/** A line is in memory before its names are counted, and one entry can take 100 KB there. */
const ENTRIES_IN_LINE = 50

/** Whether a layer was unpacked into this folder. */
export function hasLayer(dir: string): boolean {
  return existsSync(join(dir, INDEX))
}

/** The layer that was unpacked into this folder; undefined without one. */
export async function readLayer(dir: string, keep: KeepName): Promise<UnpackedLayer | undefined> {
  if (!hasLayer(dir)) return undefined
  const lines = textLines(join(dir, INDEX))
  const bytes = Number((await lines.next()).value)
  const entries: LayerEntry[] = []
  for await (const line of lines) {
    const read = JSON.parse(line) as LayerEntry[]
    for (const entry of read) keep(charactersOf(entry))
    entries.push(...read)
  }
  return { entries, bytes }
}

export function charactersOf(entry: LayerEntry): number {
  return entry.path.length + (entry.kind === 'link' ? entry.to : entry.kind === 'same' ? entry.as : '').length
}

function* linesOf({ entries, bytes }: UnpackedLayer): Generator<string> {
  yield `${bytes}\n`
  for (let at = 0; at < entries.length; at += ENTRIES_IN_LINE)
    yield `${JSON.stringify(entries.slice(at, at + ENTRIES_IN_LINE))}\n`
}

/** The file of this machine with a content of the layer. */
export function contentFile(dir: string, content: number): string {
  return join(dir, 'files', String(Math.floor(content / 1000)), String(content))
}

/**
 * Unpacks a verified layer into a folder. Devices and pipes are left out.
 * @throws NS_E_IMAGE for names that lead out of the image, or without end
 */
export async function unpackLayer(
  packed: string,
  dir: string,
  signal: AbortSignal,
  options: UnpackOptions = {}
): Promise<UnpackedLayer> {
  return await withNameMemory(signal, async (keep, until) => await unpack(packed, dir, keep, until, options))
}

async function unpack(
  packed: string,
  dir: string,
  keep: KeepName,
  signal: AbortSignal,
  options: UnpackOptions
): Promise<UnpackedLayer> {
  const building = `${dir}.new`
  await removeFolder(building)
  await mkdir(join(building, 'files'), { recursive: true, mode: 0o711 })
  const reader = new LayerReader(building, keep, options)
  try {
    const inflate = decompressor(await headOf(packed))
    const tar = tarReader()
    const file = createReadStream(packed)
    const data = inflate === undefined ? file : file.pipe(inflate)
    file.on('error', error => tar.destroy(error))
    // it may be stopped before its reading has begun, which then fails
    inflate?.on('error', () => undefined)
    const counted = async function* (): AsyncGenerator<Uint8Array> {
      for await (const bytes of data as AsyncIterable<Uint8Array>) yield reader.passed(bytes)
    }
    const feeding = pipeline(Readable.from(counted()), tar, { signal })
    feeding.catch(() => undefined)
    try {
      for await (const entry of tar) await reader.add(entry as unknown as TarEntry)
      await feeding
    } finally {
      file.destroy()
      inflate?.destroy()
    }
    // its check may have read on where this reader stopped, and all images with this layer would lack the rest
    requireAllRead(inflate, (await stat(packed)).size)
    const layer = { entries: reader.entries, bytes: reader.bytes }
    await writeFile(join(building, INDEX), linesOf(layer))
    await removeFolder(dir)
    await rename(building, dir)
    return layer
  } catch (error) {
    // they may count no more, and the folder can take minutes to go
    reader.entries.length = 0
    await removeFolder(building)
    signal.throwIfAborted()
    throw error instanceof NightshiftError
      ? error
      : new NightshiftError('NS_E_IMAGE', 'a layer of the image cannot be unpacked', { cause: error })
  }
}

async function headOf(path: string): Promise<Uint8Array> {
  const file = await open(path)
  try {
    return (await file.read(Buffer.alloc(4), 0, 4, 0)).buffer
  } finally {
    await file.close()
  }
}

interface TarEntry extends AsyncIterable<Uint8Array> {
  readonly header: {
    readonly name: string
    readonly type?: string | null
    readonly mode?: number
    readonly uid?: number
    readonly pax?: object | null
    readonly mtime?: Date
    readonly size?: number
    readonly linkname?: string | null
  }
  readonly resume: () => void
}

class LayerReader {
  readonly #dir: string
  readonly #keep: KeepName
  readonly #options: UnpackOptions
  readonly entries: LayerEntry[] = []
  /** on the disk; from the start those of its three folders and its index */
  bytes = 4 * ENTRY_BYTES
  #contents = 0
  #nameBytes = 0
  /** bytes since the last entry began, and how many of them may be its content */
  #since = 0
  #expected = 0

  constructor(dir: string, keep: KeepName, options: UnpackOptions) {
    this.#options = options
    this.#dir = dir
    this.#keep = keep
  }

  /** Headers without entries count for nothing else, and pack so well that a small layer could go on for hours. */
  passed(bytes: Uint8Array): Uint8Array {
    this.#since += bytes.byteLength
    if (this.#since > this.#expected + HEADER_BYTES) throw malformed('has a header without end')
    return bytes
  }

  async add(entry: TarEntry): Promise<void> {
    const { header } = entry
    this.#since = 0
    this.#expected = header.size ?? 0
    if (this.entries.length >= MAX_ENTRIES) throw malformed(`has more than ${MAX_ENTRIES} files`)
    // as it is kept: some characters take six times as much there
    const nameBytes = Buffer.byteLength(JSON.stringify([header.name, header.linkname]))
    this.bytes += ENTRY_BYTES + nameBytes
    this.#nameBytes += nameBytes
    if (this.#nameBytes > MOST_NAME_BYTES) throw malformed('has names without end')
    this.#keep(nameBytes)
    this.#options.chargeInode?.()
    // the reader would drop such a file, or return it without its holes
    if (header.type === null || Object.keys(header.pax ?? {}).some(key => key.startsWith('GNU.sparse.')))
      throw new NightshiftError('NS_E_IMAGE', 'a layer of the image has a sparse file or an unknown entry type', {
        remedy: 'pack the layer without "--sparse"'
      })
    const path = safePath(header.name)
    const name = path.slice(path.lastIndexOf('/') + 1)
    const folder = path.slice(0, Math.max(0, path.length - name.length - 1))
    if (name === '.wh..wh..opq') this.entries.push({ kind: 'gone', path: folder, inside: true })
    else if (name.startsWith('.wh.')) {
      const gone = name.slice(4)
      if (gone !== '' && gone !== '.' && gone !== '..')
        this.entries.push({ kind: 'gone', path: folder === '' ? gone : `${folder}/${gone}`, inside: false })
    } else if (path !== '') {
      const found = await this.#read(entry, path)
      if (found !== undefined) this.entries.push(found)
    }
    entry.resume()
  }

  async #read(entry: TarEntry, path: string): Promise<LayerEntry | undefined> {
    const { type, linkname } = entry.header
    switch (type) {
      case 'directory':
        return { kind: 'folder', path, mode: this.#modeOf(entry) }
      case 'symlink':
        if (!linkname || linkname.includes('\0')) throw malformed('has a link that leads nowhere')
        if (Buffer.byteLength(linkname) > PATH_BYTES) throw malformed('has a link that is too long')
        return { kind: 'link', path, to: linkname }
      case 'link':
        return { kind: 'same', path, as: safePath(linkname ?? '') }
      case 'file':
      case 'contiguous-file':
        return { kind: 'file', path, content: await this.#store(entry) }
      default:
        return undefined
    }
  }

  #modeOf({ header: { mode = MODE, uid = 0 } }: TarEntry): number {
    return this.#options.modeOf?.(mode, uid) ?? mode & MODE
  }

  async #store(entry: TarEntry): Promise<number> {
    const content = this.#contents++
    const path = contentFile(this.#dir, content)
    if (content % 1000 === 0) await mkdir(join(path, '..'), { mode: 0o711 })
    const { mtime = new Date(0) } = entry.header
    const file = await open(path, 'wx', 0o600)
    try {
      for await (const bytes of entry) {
        this.bytes += bytes.byteLength
        await file.appendFile(bytes)
      }
      await file.chmod(this.#modeOf(entry))
      await file.utimes(mtime, mtime)
    } finally {
      await file.close()
    }
    return content
  }
}

/** Relative, without empty names, `.` and `..`; empty for the root itself. */
function safePath(name: string): string {
  const names = name.split('/').filter(part => part !== '' && part !== '.')
  if (names.includes('..')) throw malformed('has a name that leads out of it')
  if (
    name.includes('\0') ||
    Buffer.byteLength(name) > PATH_BYTES ||
    names.some(it => Buffer.byteLength(it) > NAME_BYTES)
  )
    throw malformed('has a name that no file can have')
  return names.join('/')
}

function malformed(why: string): NightshiftError {
  return new NightshiftError('NS_E_IMAGE', `a layer of the image ${why}`)
}
