import { createReadStream, existsSync } from 'node:fs'
import { mkdir, open, rename, stat, writeFile } from 'node:fs/promises'
import { join } from 'node:path'
import { Readable } from 'node:stream'
import { pipeline } from 'node:stream/promises'
import type { Header } from 'tar-stream'
import { NightshiftError } from '../../model/errors.ts'
import { removeDirectory } from '../../fs/remove-tree.ts'
import { tarReader } from '../../fs/tar-reader.ts'
import { textLines } from '../../fs/text-lines.ts'
import { LIMITS } from '../../model/limits.ts'
import { decompressor, requireAllRead } from './layers.ts'
import { type ChargeImageEntry, withImageMemoryBudget } from './memory-budget.ts'
import { fileHead } from '../../fs/file-head.ts'

/** A layer entry. Contents are stored in numbered files, so untrusted names never become host paths. */
export type LayerEntry =
  | { readonly kind: 'folder'; readonly path: string; readonly mode: number }
  | { readonly kind: 'file'; readonly path: string; readonly content: number }
  | { readonly kind: 'link'; readonly path: string; readonly to: string }
  /** hard link to an earlier file */
  | { readonly kind: 'same'; readonly path: string; readonly as: string }
  /** whiteout; with `inside`, an opaque directory */
  | { readonly kind: 'gone'; readonly path: string; readonly inside: boolean }

export interface UnpackedLayer {
  readonly entries: readonly LayerEntry[]
  readonly bytes: number
}

export interface UnpackOptions {
  /** called for each entry before it is written; throws to stop */
  readonly chargeInode?: () => void
  /** the permissions to keep */
  readonly modeOf?: (mode: number) => number
  readonly reader?: ImageUser | undefined
}

/** The user of a root node's containers. It becomes the owner of private files, which it could not read otherwise. */
export interface ImageUser {
  readonly uid: number
  readonly gid: number
}

/** Whether only the owner may read or execute the file. */
export function isPrivate(mode: number): boolean {
  return ((mode >> 6) & 0o5 & ~mode) !== 0
}

/** The permissions that a file keeps. Its owner may read it, and execute it if anyone may, like root in Docker. */
export function keptMode(mode: number): number {
  return (mode | 0o400 | ((mode & 0o111) === 0 ? 0 : 0o100)) & MODE
}

/** Typical per-file disk overhead. */
const ENTRY_BYTES = 4096

/** Permission mask: no group or world write, no setuid or setgid. */
const MODE = 0o755

/** The byte count, then one batch of entries per line. A single JSON document would block the event loop. */
const INDEX = 'entries.jsonl'
/** Small, because a line is loaded before it is charged, and one entry can take 100 KB. */
const ENTRIES_IN_LINE = 50

export function hasLayer(dir: string): boolean {
  return existsSync(join(dir, INDEX))
}

/** Reads an unpacked layer's index. Undefined if there is none. */
export async function readLayer(dir: string, keep: ChargeImageEntry): Promise<UnpackedLayer | undefined> {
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

export function contentFile(dir: string, content: number): string {
  return join(dir, 'files', String(Math.floor(content / 1000)), String(content))
}

/**
 * Unpacks a verified layer into a directory, skipping devices and FIFOs.
 * @throws NS_E_IMAGE on path traversal or an exceeded limit
 */
export async function unpackLayer(
  packed: string,
  dir: string,
  signal: AbortSignal,
  options: UnpackOptions = {}
): Promise<UnpackedLayer> {
  return await withImageMemoryBudget(signal, async (keep, until) => await unpack(packed, dir, keep, until, options))
}

async function unpack(
  packed: string,
  dir: string,
  keep: ChargeImageEntry,
  signal: AbortSignal,
  options: UnpackOptions
): Promise<UnpackedLayer> {
  const building = `${dir}.new`
  await removeDirectory(building)
  await mkdir(join(building, 'files'), { recursive: true, mode: 0o711 })
  const reader = new LayerReader(building, keep, options)
  try {
    const inflate = decompressor(fileHead(packed, 4))
    const tar = tarReader()
    const file = createReadStream(packed)
    const data = inflate === undefined ? file : file.pipe(inflate)
    file.on('error', error => tar.destroy(error))
    // It may be destroyed before reading starts. The read then reports the error.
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
    // Verification may have read further than this pass, which would cache a truncated layer for every image.
    requireAllRead(inflate, (await stat(packed)).size)
    const layer = { entries: reader.entries, bytes: reader.bytes }
    await writeFile(join(building, INDEX), linesOf(layer))
    await removeDirectory(dir)
    await rename(building, dir)
    return layer
  } catch (error) {
    // Free the entries now: they may no longer be charged, and the removal can take minutes.
    reader.entries.length = 0
    await removeDirectory(building)
    signal.throwIfAborted()
    throw error instanceof NightshiftError
      ? error
      : new NightshiftError('NS_E_IMAGE', 'a layer of the image cannot be unpacked', { cause: error })
  }
}

interface TarEntry extends AsyncIterable<Uint8Array> {
  readonly header: Header & { readonly pax?: object | null }
  readonly resume: () => void
}

class LayerReader {
  readonly #dir: string
  readonly #keep: ChargeImageEntry
  readonly #options: UnpackOptions
  readonly entries: LayerEntry[] = []
  /** disk usage, starting with three directories and the index */
  bytes = 4 * ENTRY_BYTES
  #contents = 0
  #nameBytes = 0
  /** bytes read since the last entry began, and its declared size */
  #since = 0
  #expected = 0

  constructor(dir: string, keep: ChargeImageEntry, options: UnpackOptions) {
    this.#options = options
    this.#dir = dir
    this.#keep = keep
  }

  /** Guards against a decompression bomb of headers, which no other limit counts and which could run for hours. */
  passed(bytes: Uint8Array): Uint8Array {
    this.#since += bytes.byteLength
    if (this.#since > this.#expected + LIMITS.layerHeaderBytes) throw malformed('has an oversized header')
    return bytes
  }

  async add(entry: TarEntry): Promise<void> {
    const { header } = entry
    this.#since = 0
    this.#expected = header.size ?? 0
    if (this.entries.length >= LIMITS.layerFiles) throw malformed(`has more than ${LIMITS.layerFiles} files`)
    // Measure as stored: JSON escapes take up to six bytes per character.
    const nameBytes = Buffer.byteLength(JSON.stringify([header.name, header.linkname]))
    this.bytes += ENTRY_BYTES + nameBytes
    this.#nameBytes += nameBytes
    if (this.#nameBytes > LIMITS.layerTotalPathBytes) throw malformed('exceeds the total path length limit')
    this.#keep(nameBytes)
    this.#options.chargeInode?.()
    // the reader would drop such a file, or return it without its holes
    if (header.type === null || Object.keys(header.pax ?? {}).some(key => key.startsWith('GNU.sparse.')))
      throw new NightshiftError('NS_E_IMAGE', 'a layer of the image has a sparse file or an unknown entry type', {
        remedy: 'pack the layer without "--sparse"'
      })
    const path = safePath(header.name)
    const name = path.slice(path.lastIndexOf('/') + 1)
    const parent = path.slice(0, Math.max(0, path.length - name.length - 1))
    if (name === '.wh..wh..opq') this.entries.push({ kind: 'gone', path: parent, inside: true })
    else if (name.startsWith('.wh.')) {
      const gone = name.slice(4)
      if (gone !== '' && gone !== '.' && gone !== '..')
        this.entries.push({ kind: 'gone', path: parent === '' ? gone : `${parent}/${gone}`, inside: false })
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
        if (!linkname || linkname.includes('\0')) throw malformed('has an invalid symlink target')
        if (Buffer.byteLength(linkname) > LIMITS.layerPathBytes)
          throw malformed('has a symlink target that is too long')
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

  #modeOf({ header: { mode = MODE } }: TarEntry): number {
    return (this.#options.modeOf ?? keptMode)(mode)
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
      const [mode, { reader }] = [this.#modeOf(entry), this.#options]
      await file.chmod(mode)
      if (reader !== undefined && isPrivate(mode)) await file.chown(reader.uid, reader.gid)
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
  if (names.includes('..')) throw malformed('has a path that escapes its root')
  if (
    name.includes('\0') ||
    Buffer.byteLength(name) > LIMITS.layerPathBytes ||
    names.some(it => Buffer.byteLength(it) > LIMITS.layerNameBytes)
  )
    throw malformed('has an invalid file name')
  return names.join('/')
}

function malformed(why: string): NightshiftError {
  return new NightshiftError('NS_E_IMAGE', `a layer of the image ${why}`)
}
