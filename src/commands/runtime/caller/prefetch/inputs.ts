import { BLOCK_BYTES, blockSize, type FileBlock, type FileEntry } from '../../../../protocol/caller-files.ts'
import type { CallerSource } from '../source.ts'
import type { CallerNode, CallerTree } from '../tree.ts'
import { blocksUpTo, contentBytes, fileKindOf } from './blocks.ts'

/** A quarter of what the worker's cache keeps. */
const MAX_AHEAD_BYTES = 256 * BLOCK_BYTES
/** A read of a running command waits behind at most this much. */
const STEP_BYTES = 8 * BLOCK_BYTES
const STEP_FILES = 256
const MAX_KINDS = 64
/** A smaller file counts as this large, as it does in the cache. */
const MIN_FILE_BYTES = 32 * 1024
/** Bytes that may be prefetched for each that was read. */
const GROWTH = 4

interface Kind {
  /** paths that are neither read nor prefetched, in the order of their commands */
  readonly waiting: Set<string>
  /** in bytes */
  credit: number
}

/**
 * Fetches the files that queued commands name, while earlier commands run. A command may read little or nothing of such
 * a file, so prefetching spends credit, which comes from files of the same kind that were read whole.
 */
export class InputPrefetch {
  readonly #source: CallerSource
  readonly #tree: CallerTree
  /** by path: how many unfinished commands name it */
  readonly #named = new Map<string, number>()
  readonly #kinds = new Map<string, Kind>()
  /** by path: bytes that were prefetched and not yet read */
  readonly #ahead = new Map<string, number>()
  #aheadBytes = 0
  #isFetching = false

  constructor(source: CallerSource, tree: CallerTree) {
    this.#source = source
    this.#tree = tree
  }

  isNamed(path: string): boolean {
    return this.#named.has(path)
  }

  /** Takes the absolute paths that a new command names. Call the result once, when the command has left this worker. */
  expect(paths: readonly string[]): () => void {
    for (const path of paths) {
      if (!this.isNamed(path)) this.#kindFor(path).waiting.add(path)
      this.#named.set(path, (this.#named.get(path) ?? 0) + 1)
    }
    this.#start()
    return () => paths.forEach(path => this.#release(path))
  }

  recordWholeRead({ path, size }: CallerNode): void {
    if (!this.isNamed(path)) return
    const kind = this.#kindFor(path)
    // Credit is not saved up, or many small inputs would pay for a huge one that is hardly read.
    const earned = GROWTH * Math.max(size, MIN_FILE_BYTES)
    kind.credit = Math.min(kind.credit + earned, Math.max(MAX_AHEAD_BYTES, earned))
    this.#settle(path)
    this.#start()
  }

  #kindFor(path: string): Kind {
    const kind = this.#kinds.get(fileKindOf(path)) ?? { waiting: new Set<string>(), credit: 0 }
    // The paths of further kinds are not prefetched.
    if (this.#kinds.size < MAX_KINDS) this.#kinds.set(fileKindOf(path), kind)
    return kind
  }

  #release(path: string): void {
    const count = (this.#named.get(path) ?? 0) - 1
    if (count > 0) this.#named.set(path, count)
    else {
      this.#named.delete(path)
      this.#settle(path)
    }
  }

  #settle(path: string): void {
    this.#kindFor(path).waiting.delete(path)
    this.#aheadBytes -= this.#ahead.get(path) ?? 0
    this.#ahead.delete(path)
  }

  #start(): void {
    if (this.#isFetching) return
    this.#isFetching = true
    // A command that needs the file meets the same error, and reports it.
    this.#fetch().catch(() => undefined)
  }

  async #fetch(): Promise<void> {
    try {
      for (let paths = this.#next(); paths.length > 0; paths = this.#next()) {
        const entries = await this.#tree.peek(paths)
        await this.#fetchInSteps(paths.flatMap(path => this.#admit(path, entries.get(path))))
      }
    } finally {
      this.#isFetching = false
    }
  }

  #next(): string[] {
    const paths: string[] = []
    if (2 * this.#aheadBytes > MAX_AHEAD_BYTES) return paths
    for (const { waiting, credit } of this.#kinds.values())
      for (const path of waiting) {
        if (credit < MIN_FILE_BYTES || paths.length === STEP_FILES) break
        paths.push(path)
      }
    return paths
  }

  /** The blocks to fetch of a file. It stays waiting if credit or room has run out. */
  #admit(path: string, entry: FileEntry | undefined): FileBlock[] {
    const kind = this.#kindFor(path)
    const room = MAX_AHEAD_BYTES - this.#aheadBytes
    if (kind.credit < MIN_FILE_BYTES || room <= 0 || !kind.waiting.delete(path)) return []
    const size = entry === undefined ? 0 : contentBytes(entry)
    if (entry === undefined || size === 0) return []
    const [cost, credit] = [Math.max(size, MIN_FILE_BYTES), kind.credit]
    kind.credit = Math.max(0, credit - cost)
    if (cost > credit) return []
    this.#ahead.set(path, Math.min(cost, room))
    this.#aheadBytes += Math.min(cost, room)
    return blocksUpTo(path, entry, Math.min(size, room))
  }

  async #fetchInSteps(blocks: readonly FileBlock[]): Promise<void> {
    let [step, bytes] = [[] as FileBlock[], 0]
    for (const block of blocks) {
      // its command has ended, or was given to another machine
      if (!this.#ahead.has(block.path)) continue
      step.push(block)
      bytes += blockSize(block)
      if (bytes < STEP_BYTES) continue
      await this.#source.prefetch(step)
      ;[step, bytes] = [[], 0]
    }
    await this.#source.prefetch(step)
  }
}
