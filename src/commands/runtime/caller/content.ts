import { closeSync, createReadStream, openSync, readSync } from 'node:fs'
import { stat } from 'node:fs/promises'
import { stampAt } from '../../../fs/entries.ts'
import { type FileBlock, BLOCK_BYTES } from '../../../protocol/caller-files.ts'
import { osPath } from '../../../util/os-string.ts'
import type { CallerSource } from './source.ts'
import type { CallerNode } from './tree.ts'
import type { Prefetcher } from './prefetch/prefetcher.ts'
import { sha256Of } from '../../../fs/file-hash.ts'
import { orUndefined } from '../../../util/fallible.ts'

const MAX_READAHEAD_BLOCKS = 16
/** A smaller file is fetched as quickly as it is compared, and a larger one takes too long to hash. */
const COMPARED_BYTES = { min: 64 * 1024, max: 256 * 1024 * 1024 } as const

/** Mapped, and touched only here and there. */
const LIBRARY = /\.so(\.[\d.]+)?$/

/** How one file is being read. */
interface Reading {
  /** the stamp of this machine's file at the same path, if that has the same content */
  equalCopy: Promise<string | undefined>
  lastIndex: number
  /** how many consecutive blocks ended with `lastIndex` */
  runLength: number
  /** the first block after those that were read ahead */
  aheadEnd: number
  /** bytes; the kernel caches what it has read, and so asks for each once */
  unread: number
}

/** Reads the caller's files: from an equal file of this machine, or else in blocks through the worker's cache. */
export class CallerContent {
  /** that of the current job */
  prefetcher: Prefetcher | undefined
  readonly #source: () => CallerSource
  readonly #readings = new WeakMap<CallerNode, Reading>()

  constructor(source: () => CallerSource) {
    this.#source = source
  }

  async read(node: CallerNode, offset: number, wanted: number): Promise<Buffer> {
    const { size } = node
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
      if (reading.lastIndex < 0) this.prefetcher?.recordFirstRead(node)
      this.#readAhead(node, reading, index, size)
      if ((await arrival) < part.length) throw new Error(`ESTALE: ${node.path} has become shorter`)
      done += part.length
    }
    if (reading.unread > 0 && (reading.unread -= bytes.length) <= 0) this.prefetcher?.inputs.recordWholeRead(node)
    return bytes
  }

  #readingOf(node: CallerNode, size: number): Reading {
    const known = this.#readings.get(node)
    if (known !== undefined) return known
    const reading = {
      equalCopy: this.#findEqualCopy(node, size).catch(() => undefined),
      lastIndex: -2,
      runLength: 0,
      aheadEnd: 0,
      unread: size
    }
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
    const sha256 = await sha256Of(createReadStream(osPath(path), { highWaterMark: BLOCK_BYTES }))
    const isEqual = await this.#source().ask({ op: 'compare', path, stamp: entry[0], sha256 })
    return isEqual ? stamp : undefined
  }

  /** The window grows with the length of a sequential read, and is refilled a quarter at a time. */
  #readAhead(node: CallerNode, reading: Reading, index: number, size: number): void {
    if (index === reading.lastIndex) return
    reading.runLength = index === reading.lastIndex + 1 ? reading.runLength + 1 : 0
    reading.lastIndex = index
    if (reading.runLength === 0) reading.aheadEnd = 0
    const window = LIBRARY.test(node.path) ? 0 : Math.min(reading.runLength, MAX_READAHEAD_BLOCKS)
    const start = Math.max(index + 1, reading.aheadEnd)
    if (4 * (index + 1 + window - start) <= window) return
    reading.aheadEnd = index + 1 + window
    const length = Math.min(reading.aheadEnd, Math.ceil(size / BLOCK_BYTES)) - start
    void this.#source().prefetch(Array.from({ length }, (_, ahead) => blockOf(node, start + ahead)))
  }
}

function blockOf({ path, entry }: CallerNode, index: number): FileBlock {
  return { path, stamp: entry[0], index }
}

function readIfUnchanged(bytes: Buffer, path: string, offset: number, stamp: string): boolean {
  return orUndefined(() => readInto(bytes, path, offset) === bytes.length && stampAt(path) === stamp) === true
}

function readInto(bytes: Buffer, file: string, offset: number): number {
  const fd = openSync(osPath(file), 'r')
  try {
    return readSync(fd, bytes, 0, bytes.length, offset)
  } finally {
    closeSync(fd)
  }
}
