import { basename, join } from 'node:path'
import { BLOCK_BYTES } from '../../../../protocol/caller-files.ts'
import type { CallerSource } from '../source.ts'
import type { CallerNode, CallerTree } from '../tree.ts'
import { fileKindOf, leadingBlocks } from './blocks.ts'

/** Names that a reader may skip, as a pattern or a locale's order makes it do. */
const MAX_GAP = 16
const MIN_RUN_FILES = 3
/** Several processes may read different parts of a directory. */
const MAX_RUNS = 16
const MAX_AHEAD = { files: 512, bytes: 16 * BLOCK_BYTES } as const
/** Files ahead for each that was read. It bounds what a reader that stops has caused in vain. */
const GROWTH = 2
/** After this many files, a large directory that no command has listed is listed to learn its order. */
const FILES_BEFORE_LISTING = 32

/** Files that were read in the order of their names. */
interface Run {
  position: number
  files: number
  bytes: number
  /** the first position that has not been considered for a prefetch */
  end: number
  readonly kinds: Set<string>
}

/** Fetches the next files of a directory that is being read in order, which saves two round trips for each. */
export class DirectoryPrefetch {
  readonly #source: CallerSource
  readonly #tree: CallerTree
  readonly #directory: CallerNode
  #names: CallerNode['names']
  #positions = new Map<string, number>()
  #runs: Run[] = []
  #unlistedReads = 0

  constructor(source: CallerSource, tree: CallerTree, directory: CallerNode) {
    this.#source = source
    this.#tree = tree
    this.#directory = directory
  }

  /** Call at the first read of each file. */
  async follow({ path, size }: CallerNode): Promise<void> {
    const position = this.#positionOf(basename(path))
    if (position === undefined) {
      if (++this.#unlistedReads === FILES_BEFORE_LISTING) await this.#tree.names(this.#directory)
      return
    }
    const run = this.#runAt(position)
    run.position = position
    run.files++
    run.bytes += Math.min(size, BLOCK_BYTES)
    run.kinds.add(fileKindOf(path))
    const paths = run.files < MIN_RUN_FILES ? [] : this.#advance(run)
    if (paths.length === 0) return
    const entries = await this.#tree.peek(paths)
    await this.#source.prefetch(leadingBlocks(entries, MAX_AHEAD.bytes))
  }

  #positionOf(name: string): number | undefined {
    const names = this.#directory.listing?.names ?? this.#directory.names
    if (names !== this.#names) {
      this.#names = names
      this.#positions = new Map(names?.map(([listed], position) => [listed, position]))
    }
    return this.#positions.get(name)
  }

  #runAt(position: number): Run {
    const known = this.#runs.find(run => Math.abs(position - run.position) <= MAX_GAP)
    if (known !== undefined) return known
    const run = { position, files: 0, bytes: 0, end: 0, kinds: new Set<string>() }
    this.#runs = [run, ...this.#runs.slice(0, MAX_RUNS - 1)]
    return run
  }

  /** The paths that refill the run's window, once half of it is used. */
  #advance(run: Run): string[] {
    const next = run.position + 1
    const start = Math.max(next, run.end)
    const window = Math.min(GROWTH * run.files, MAX_AHEAD.files, Math.floor((MAX_AHEAD.bytes * run.files) / run.bytes))
    if (2 * (start - next) > window) return []
    run.end = next + window
    return (this.#names ?? [])
      .slice(start, run.end)
      .flatMap(([name]) => (run.kinds.has(fileKindOf(name)) ? join(this.#directory.path, name) : []))
  }
}
