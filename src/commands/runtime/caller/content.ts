import { createHash } from 'node:crypto'
import { closeSync, createReadStream, openSync, readSync } from 'node:fs'
import { stat } from 'node:fs/promises'
import { dirname, extname, join } from 'node:path'
import { stampAt } from '../../../fs/entries.ts'
import { type FileBlock, BLOCK_BYTES, isInstalledPath, parseStamp } from '../../../protocol/caller-files.ts'
import { osPath } from '../../../util/os-string.ts'
import type { CallerSource } from './source.ts'
import type { CallerNode, CallerTree } from './tree.ts'

const MAX_READAHEAD_BLOCKS = 16
/** A smaller file is fetched as quickly as it is compared, and a larger one takes too long to hash. */
const COMPARED_BYTES = { min: 64 * 1024, max: 256 * 1024 * 1024 } as const

/** Modules that are usually loaded together with others of their directory. */
const MODULE = /^\.(pyc|py|js|cjs|mjs|pm|rb|h|hpp)$/
/** Mapped, and touched only here and there. */
const LIBRARY = /\.so(\.[\d.]+)?$/
const MAX_SIBLING_BYTES = { each: 128 * 1024, all: 768 * 1024 } as const

/** How one file is being read. */
interface Reading {
  /** the stamp of this machine's file at the same path, if that has the same content */
  equalCopy: Promise<string | undefined>
  lastIndex: number
  /** how many consecutive blocks ended with `lastIndex` */
  runLength: number
}

/** Reads the caller's files: from an equal file of this machine, or else in blocks through the worker's cache. */
export class CallerContent {
  readonly #source: () => CallerSource
  readonly #readings = new WeakMap<CallerNode, Reading>()
  readonly #tree: CallerTree
  /** directories whose modules have been prefetched */
  readonly #prefetched = new WeakSet<CallerNode>()

  constructor(source: () => CallerSource, tree: CallerTree) {
    this.#source = source
    this.#tree = tree
  }

  async read(node: CallerNode, offset: number, wanted: number): Promise<Buffer> {
    const size = Number(node.attributes.size)
    const bytes = Buffer.allocUnsafe(Math.max(0, Math.min(wanted, size - offset)))
    if (node.ownFile !== undefined) return bytes.subarray(0, readInto(bytes, node.ownFile, offset))
    const reading = this.#readingOf(node, size)
    const equalCopy = await reading.equalCopy
    if (equalCopy !== undefined && readIfUnchanged(bytes, node.path, offset, equalCopy)) return bytes
    for (let done = 0; done < bytes.length;) {
      const index = Math.floor((offset + done) / BLOCK_BYTES)
      const start = (offset + done) % BLOCK_BYTES
      const part = bytes.subarray(done, done + BLOCK_BYTES - start)
      const arrival = this.#source().withBlock(blockOf(node, index), file => readInto(part, file, start))
      this.#readAhead(node, reading, index, size)
      this.#prefetchSiblings(node)
      if ((await arrival) < part.length) throw new Error(`ESTALE: ${node.path} has become shorter`)
      done += part.length
    }
    return bytes
  }

  #readingOf(node: CallerNode, size: number): Reading {
    const known = this.#readings.get(node)
    if (known !== undefined) return known
    const reading = { equalCopy: this.#findEqualCopy(node, size).catch(() => undefined), lastIndex: -2, runLength: 0 }
    this.#readings.set(node, reading)
    return reading
  }

  async #findEqualCopy(node: CallerNode, size: number): Promise<string | undefined> {
    const { path, entry } = node
    if (size < COMPARED_BYTES.min || size > COMPARED_BYTES.max || this.#source().isCached(blockOf(node, 0)))
      return undefined
    const own = await stat(osPath(path))
    if (!own.isFile() || own.size !== size) return undefined
    const stamp = stampAt(path)
    const hash = createHash('sha256')
    for await (const bytes of createReadStream(osPath(path), { highWaterMark: BLOCK_BYTES }))
      hash.update(bytes as Buffer)
    const isEqual = await this.#source().ask({ op: 'compare', path, stamp: entry[0], sha256: hash.digest('hex') })
    return isEqual ? stamp : undefined
  }

  /** Saves a round trip for each module of an installed package. */
  #prefetchSiblings({ path }: CallerNode): void {
    const extension = extname(path)
    const directory = MODULE.test(extension) && isInstalledPath(path) ? this.#tree.known(dirname(path)) : undefined
    if (directory === undefined || this.#prefetched.has(directory)) return
    this.#prefetched.add(directory)
    const blocks: FileBlock[] = []
    let total = 0
    for (const [name, entry] of directory.listing?.entries ?? []) {
      const size = entry === undefined || extname(name) !== extension ? 0 : Number(parseStamp(entry[0]).size)
      if (entry === undefined || size === 0 || size > MAX_SIBLING_BYTES.each) continue
      total += size
      if (total <= MAX_SIBLING_BYTES.all) blocks.push({ path: join(directory.path, name), stamp: entry[0], index: 0 })
    }
    this.#source().prefetch(blocks)
  }

  /** The window grows with the length of a sequential read. */
  #readAhead(node: CallerNode, reading: Reading, index: number, size: number): void {
    if (index === reading.lastIndex || LIBRARY.test(node.path)) return
    reading.runLength = index === reading.lastIndex + 1 ? reading.runLength + 1 : 0
    reading.lastIndex = index
    const left = Math.ceil(size / BLOCK_BYTES) - index - 1
    const length = Math.min(left, reading.runLength, MAX_READAHEAD_BLOCKS)
    if (length > 0) this.#source().prefetch(Array.from({ length }, (_, ahead) => blockOf(node, index + 1 + ahead)))
  }
}

function blockOf({ path, entry }: CallerNode, index: number): FileBlock {
  return { path, stamp: entry[0], index }
}

function readIfUnchanged(bytes: Buffer, path: string, offset: number, stamp: string): boolean {
  try {
    return readInto(bytes, path, offset) === bytes.length && stampAt(path) === stamp
  } catch {
    return false
  }
}

function readInto(bytes: Buffer, file: string, offset: number): number {
  const fd = openSync(osPath(file), 'r')
  try {
    return readSync(fd, bytes, 0, bytes.length, offset)
  } finally {
    closeSync(fd)
  }
}
