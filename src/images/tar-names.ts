import { NightshiftError } from '../model/errors.ts'

const BLOCK_BYTES = 512
/** Engines unpack what begins so, also where it is no tar: with bzip2, a hundred bytes become as many megabytes. */
const PACKED = /^(\x1f\x8b|BZh|\xfd7zXZ|\x28\xb5\x2f\xfd|[\x50-\x5f]\x2a\x4d\x18)/
/** Kinds of headers that only say something of the next one, such as its long name. */
const PAX = 'x'
const BEFORE_OTHERS = [PAX, 'L', 'K', 'g']
const FILE = '0'
const LINKS = ['1', '2']
/** Both kinds of devices, and pipes. */
const DEVICES = ['3', '4', '6']
/** An engine fills the holes of a sparse file, so one header can take a whole disk. */
const SPARSE = { kind: 'S', key: ' GNU.sparse.' }
/** Of each link into this folder an engine may make a whole copy. */
const COPIED_LINKS = '.wh..wh.plnk'
const TAIL_CHARS = Math.max(SPARSE.key.length, COPIED_LINKS.length)
/** After a link the same name can lead to new folders. So many count as known still, or honest links would be dear. */
const KNOWN_AFTER_LINK = 8
/** Long names and attributes of a layer together. They pack to nothing, and an engine keeps them in memory. */
const MOST_LONG_BYTES = 64 * 1024 * 1024

/**
 * Counts the files and folders that a container engine could make of a tar that passes. Engines do not agree on where
 * an unusual entry ends, so after the first one each block that could be a header counts, wherever it is.
 */
export class TarNames {
  count = 0
  /** whether an engine could make a device or a pipe of it */
  hasDevices = false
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
  #longBytes = 0
  /** whether a long name has come, and its entry has not */
  #awaitsEntry = false
  /** kind of the header before it, until its first block was read */
  #last = ''
  /** the last path with new folders: what it shares with the next one is counted */
  #before: readonly string[] = []

  /**
   * @returns the blocks that are whole now, with empty files in the place of devices and pipes
   * @throws NS_E_IMAGE for what is no tar, or has a sparse file, a link of AUFS, or headers without end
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
  }

  #look(block: Buffer): void {
    if (this.#isFirst && PACKED.test(block.toString('latin1', 0, 8))) throw noTar()
    this.#isFirst = false
    if (this.#content > 0) {
      this.#content -= BLOCK_BYTES
      return
    }
    const isInName = this.#long > 0
    if (isInName) this.#readLong(block.toString('latin1'))
    const isEntry = isHeader(block)
    // a header inside a name, or none where one belongs
    if (isEntry === isInName) this.#isPlain = false
    if (!isEntry) return
    const kind = textAt(block, 156, 157)
    if (kind === SPARSE.kind) throw sparse()
    if (textAt(block, 157, 257).includes(COPIED_LINKS)) throw copiedLinks()
    if (DEVICES.includes(kind)) {
      this.hasDevices = true
      makeFile(block)
    }
    const size = Number.parseInt(/^ *([0-7]+)[ \0]*$/.exec(block.toString('latin1', 124, 136))?.[1] ?? '', 8)
    if (BEFORE_OTHERS.includes(kind)) {
      // one that is not written in digits is none of a name
      this.#long = Math.max(this.#long, Number.isNaN(size) ? Infinity : size)
      this.#last = isInName ? '' : kind
      // an engine keeps all blocks on its way to an entry, also empty ones
      if (this.#awaitsEntry) this.#countLong(2 * BLOCK_BYTES)
      this.#awaitsEntry = true
      return
    }
    if (!isInName) this.#awaitsEntry = false
    if (Number.isNaN(size) || (kind !== FILE && size > 0)) this.#isPlain = false
    if (this.#isPlain) this.#content = size
    const [name, prefix] = [textAt(block, 0, 100), textAt(block, 345, 500)]
    this.count++
    this.#enter(prefix === '' ? name : `${prefix}/${name}`)
    if (LINKS.includes(kind)) this.#before = this.#before.slice(0, KNOWN_AFTER_LINK)
  }

  #countLong(bytes: number): void {
    this.#longBytes += bytes
    if (this.#longBytes > MOST_LONG_BYTES)
      throw new NightshiftError('NS_E_IMAGE', 'a layer of the image has headers without end')
  }

  #readLong(text: string): void {
    this.#countLong(Math.min(this.#long, BLOCK_BYTES))
    const joined = this.#tail + text
    this.#tail = text.slice(-TAIL_CHARS)
    if (joined.includes(SPARSE.key)) throw sparse()
    if (joined.includes(COPIED_LINKS)) throw copiedLinks()
    if (joined.includes(' size=')) this.#isPlain = false
    const isStart = this.#last !== ''
    const isPath = this.#last === PAX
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

function makeFile(header: Buffer): void {
  header.write(FILE, 156)
  const sum = header.fill(' ', 148, 156).reduce((all, byte) => all + byte, 0)
  header.write(`${sum.toString(8).padStart(6, '0')}\0`, 148)
}

function textAt(block: Buffer, from: number, to: number): string {
  return block.toString('latin1', from, to).replace(/\0.*$/s, '')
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
