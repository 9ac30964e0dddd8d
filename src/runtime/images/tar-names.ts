import { NightshiftError } from '../../model/errors.ts'
import { attributesOf, entryOf, type OnEntry, TAR_KIND, textAt } from './tar-entries.ts'

const BLOCK_BYTES = 512
/** Engines unpack what begins so, also where it is no tar: with bzip2, a hundred bytes become as many megabytes. */
const PACKED = /^(\x1f\x8b|BZh|\xfd7zXZ|\x28\xb5\x2f\xfd|[\x50-\x5f]\x2a\x4d\x18)/
/** Kinds of headers that only say something of the next one, such as its long name. */
const PAX = 'x'
const GLOBAL = 'g'
const BEFORE_OTHERS = [PAX, 'L', 'K', GLOBAL]
const LINKS: readonly string[] = [TAR_KIND.hardLink, TAR_KIND.symbolicLink]
/** Both kinds of devices, and pipes. */
const DEVICES = ['3', '4', '6']
/** An engine fills the holes of a sparse file, so one header can take a whole disk. */
const SPARSE = { kind: 'S', key: ' GNU.sparse.' }
/** Of each link into this folder an engine may make a whole copy. */
const COPIED_LINKS = '.wh..wh.plnk'
/** Engines read no longer header. */
const HEADER_BYTES = 1024 * 1024
const TAIL_CHARS = Math.max(SPARSE.key.length, COPIED_LINKS.length)
/** After a link the same name can lead to new folders. So many count as known still, or honest links would be dear. */
const KNOWN_AFTER_LINK = 8
/** An engine keeps all of a layer in memory that is no content of a file, however well it packs. */
export const MOST_ENTRIES = 1_000_000
/** Beside the headers of entries: long names, attributes, and what stands between entries and after them. */
const MOST_EXTRA_BYTES = 64 * 1024 * 1024
/** The first attribute can take a block of its own, and on Btrfs a short one takes five times its bytes. */
const ATTRIBUTES_AS_FILE = 16
const SBIN = /^(?:\.?\/)?((?:usr\/)?sbin)(?:\/|$)/
const ZEROS = Buffer.alloc(BLOCK_BYTES)

/**
 * Counts the files and folders that a container engine could make of a tar that passes. Engines do not agree on where
 * an unusual entry ends, so after the first one each block that could be a header counts, wherever it is.
 */
export class TarNames {
  count = 0
  /** whether an engine could make a device or a pipe of it */
  hasDevices = false
  /** where `sbin` and `usr/sbin` lead, as far as the headers of an honest layer tell; empty for what is no link */
  readonly sbinLinks = new Map<string, string>()
  readonly #onEntry: OnEntry | undefined
  /** what the headers before the next entry say, by their kind */
  readonly #headers = new Map<string, string>()
  /** kind of the one that is being read */
  #reading = ''
  /** whether `#headers` is all that they say */
  #areClear = true
  #rest: Buffer = Buffer.alloc(0)
  #isFirst = true
  /** whether all programs agree on where the entries so far end */
  #isPlain = true
  /** bytes of a file that are still to come, where they agree */
  #content = 0
  /** the end of the last block of a long name */
  #tail = ''
  /** bytes of a long name that are still to come */
  #long = 0
  #entries = 0
  #extraBytes = 0
  /** what its attributes say of the size of the next entry; NaN where programs may not agree on it */
  #nextSize: number | undefined
  /** whether a long name has come, and its entry has not */
  #awaitsEntry = false
  /** kind of the header before it, until its first block was read */
  #last = ''
  /** the last path with new folders: what it shares with the next one is counted */
  #before: readonly string[] = []

  constructor(onEntry?: OnEntry) {
    this.#onEntry = onEntry
  }

  /**
   * @returns the blocks that are whole now, with empty files in the place of devices and pipes
   * @throws NS_E_IMAGE for what is no tar, or has a sparse file, a link of AUFS, or too much beside its files
   */
  add(bytes: Uint8Array): Uint8Array {
    const all = Buffer.concat([this.#rest, bytes])
    let at = 0
    for (; at + BLOCK_BYTES <= all.length; at += BLOCK_BYTES) this.#look(all.subarray(at, at + BLOCK_BYTES))
    this.#rest = all.subarray(at)
    return all.subarray(0, at)
  }

  end(): void {
    if (this.#rest.length > 0) throw noTar()
    // no entry has ended them
    if (this.#headers.size > 0) this.#onEntry?.(undefined)
  }

  #look(block: Buffer): void {
    if (this.#isFirst && PACKED.test(block.toString('latin1', 0, 8))) throw noTar()
    this.#isFirst = false
    if (this.#content > 0) {
      this.#countPadding(block, this.#content)
      this.#content -= BLOCK_BYTES
      return
    }
    const isInName = this.#long > 0
    if (isInName) this.#readLong(block)
    const isEntry = isHeader(block)
    // a header inside a name, or none where one belongs
    if (isEntry === isInName) this.#isPlain = false
    // an engine may be past the last entry
    if (!this.#isPlain) this.#countExtra(BLOCK_BYTES)
    if (!isEntry) return
    const kind = textAt(block, 156, 157)
    if (kind === SPARSE.kind) throw sparse()
    const link = textAt(block, 157, 257)
    if (link.includes(COPIED_LINKS)) throw copiedLinks()
    if (DEVICES.includes(kind)) {
      this.hasDevices = true
      makeFile(block)
    }
    if (this.#nextSize !== undefined && BEFORE_OTHERS.includes(kind)) this.#isPlain = false
    const size = (BEFORE_OTHERS.includes(kind) ? undefined : this.#nextSize) ?? sizeOf(block)
    this.#nextSize = undefined
    if (BEFORE_OTHERS.includes(kind)) {
      // where its size cannot be read, all that follows may be the name
      this.#long = Math.max(this.#long, Number.isNaN(size) ? Infinity : size)
      this.#last = isInName ? '' : kind
      const dropsOthers = kind === GLOBAL ? this.#awaitsEntry && this.#reading !== GLOBAL : this.#headers.has(kind)
      if (dropsOthers) this.#areClear = false
      // engines take it for an entry, and make the folders in its name
      if (kind === GLOBAL) this.#tell(block)
      this.#reading = kind
      this.#headers.set(kind, '')
      // an engine keeps all blocks on its way to an entry, also empty ones
      if (this.#awaitsEntry) this.#countExtra(2 * BLOCK_BYTES)
      this.#awaitsEntry = true
      return
    }
    this.#awaitsEntry = false
    if (++this.#entries > MOST_ENTRIES)
      throw new NightshiftError('NS_E_IMAGE', `a layer of the image has more than ${MOST_ENTRIES} files`)
    const isFile = (kind || entryOf(block, this.#headers)?.kind) === TAR_KIND.file
    if (Number.isNaN(size) || (!isFile && size > 0)) this.#isPlain = false
    if (this.#isPlain) this.#content = size
    // from the text, so that those count too which an engine reads where `entryOf` finds them unclear
    const attributes = (this.#headers.get(PAX) ?? '').split(' SCHILY.xattr.').length - 1
    this.count += 1 + Math.ceil(attributes / ATTRIBUTES_AS_FILE)
    const path = this.#tell(block)
    const [start, sbin] = SBIN.exec(path) ?? []
    if (sbin !== undefined) this.sbinLinks.set(sbin, kind === TAR_KIND.symbolicLink && start === path ? link : '')
    if (LINKS.includes(kind)) this.#before = this.#before.slice(0, KNOWN_AFTER_LINK)
  }

  /** Counts the folders in the name of an entry, and passes it on. Returns the name that its header has. */
  #tell(header: Buffer): string {
    const isRenamed = this.#headers.get(GLOBAL)?.includes(' path=') === true
    this.#onEntry?.(this.#isPlain && this.#areClear && !isRenamed ? entryOf(header, this.#headers) : undefined)
    this.#headers.clear()
    const [name, prefix] = [textAt(header, 0, 100), textAt(header, 345, 500)]
    const path = prefix === '' ? name : `${prefix}/${name}`
    this.#enter(path)
    return path
  }

  #countExtra(bytes: number): void {
    this.#extraBytes += bytes
    if (this.#extraBytes > MOST_EXTRA_BYTES)
      throw new NightshiftError('NS_E_IMAGE', 'a layer of the image goes on without end beside its files', {
        remedy: 'build the image again with an engine of today'
      })
  }

  #countPadding(block: Buffer, from: number): void {
    if (from < BLOCK_BYTES && !block.subarray(from).equals(ZEROS.subarray(from))) this.#countExtra(BLOCK_BYTES - from)
  }

  #readLong(block: Buffer): void {
    this.#countExtra(Math.min(this.#long, BLOCK_BYTES))
    this.#countPadding(block, this.#long)
    const text = block.toString('latin1')
    const joined = this.#tail + text
    this.#tail = text.slice(-TAIL_CHARS)
    if (joined.includes(SPARSE.key)) throw sparse()
    if (joined.includes(COPIED_LINKS)) throw copiedLinks()
    const read = this.#headers.get(this.#reading) ?? ''
    if (read.length < HEADER_BYTES) this.#headers.set(this.#reading, read + text.slice(0, this.#long))
    else this.#areClear = false
    const isStart = this.#last !== ''
    const isPath = this.#last === PAX
    if (joined.includes(' size=')) {
      if (isPath && this.#long <= BLOCK_BYTES) this.#nextSize = sizeAmong(text.slice(0, this.#long))
      else this.#isPlain = false
    }
    this.#long -= BLOCK_BYTES
    this.#last = ''
    if (!text.includes('/')) return
    // the rest of a long name is no path by itself
    if (!isStart) this.#before = []
    this.#enter(isPath ? text.replace(/^.*? path=/s, '') : text)
    if (!isStart) this.#before = []
  }

  /** A name can have folders that come with no header of their own. */
  #enter(name: string): void {
    const path = name.split('/')
    const shared = path.findIndex((part, i) => part !== this.#before[i])
    const added = path.length - 1 - shared
    if (shared === -1 || added <= 0) return
    this.count += added
    this.#before = path
  }
}

/** A header has its own checksum, which some programs made of signed bytes. A blank one is zero. */
function isHeader(block: Buffer): boolean {
  const told = /^[ \0]*([0-7]+|$)/.exec(block.toString('latin1', 148, 156))?.[1]
  if (told === undefined) return false
  // its own eight bytes count as spaces
  let sum = 8 * 0x20
  let negative = 0
  for (let i = 0; i < BLOCK_BYTES; i++) {
    if (i === 148) i = 156
    const byte = block[i] ?? 0
    sum += byte
    if (byte >= 0x80) negative++
  }
  const named = Number.parseInt(`0${told}`, 8)
  return named === sum || named === sum - 0x100 * negative
}

/** From 8 GiB on it is not written in digits. NaN for what is no size. */
function sizeOf(header: Buffer): number {
  if (header.readUIntBE(124, 6) === 0x80 * 256 ** 5) return header.readUIntBE(130, 6)
  return Number.parseInt(/^ *([0-7]+)[ \0]*$/.exec(header.toString('latin1', 124, 136))?.[1] ?? '', 8)
}

/** The size among the attributes of an entry; NaN where it is unclear. */
function sizeAmong(text: string): number | undefined {
  const attributes = attributesOf(text)
  const size = attributes?.get('size')
  if (attributes !== undefined && size === undefined) return undefined
  return /^\d{1,15}$/.test(size ?? '') ? Number(size) : Number.NaN
}

function makeFile(header: Buffer): void {
  header.write(TAR_KIND.file, 156)
  const sum = header.fill(' ', 148, 156).reduce((all, byte) => all + byte, 0)
  header.write(`${sum.toString(8).padStart(6, '0')}\0`, 148)
}

function sparse(): NightshiftError {
  return new NightshiftError('NS_E_IMAGE', 'a layer of the image has a sparse file', {
    remedy: 'pack the layer without "--sparse"'
  })
}

function copiedLinks(): NightshiftError {
  return new NightshiftError('NS_E_IMAGE', 'a layer of the image has hard links of AUFS', {
    remedy: 'build the image again with an engine of today'
  })
}

function noTar(): NightshiftError {
  return new NightshiftError('NS_E_IMAGE', 'a layer of the image is no tar, or one that was packed twice')
}
