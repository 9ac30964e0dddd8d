import { basename, dirname, join } from 'node:path'
import { BLOCK_BYTES, type DirectoryListing, type FileBlock } from '../../../../protocol/caller-files.ts'
import type { CallerSource } from '../source.ts'
import type { CallerNode, CallerTree } from '../tree.ts'
import { blocksUpTo, contentBytes } from './blocks.ts'

/** Modules are often loaded together with others of their directory. Python's suffixes name the interpreter. */
const MODULE_SUFFIX = /\.(py|js|cjs|mjs|pm|rb|h|hpp|[^/]*pyc|cpython-[^/]*\.so)$/
const BYTECODE = '__pycache__'
const NOT_IMPORTED = /^(tests?|__pycache__)$|[.-]/
const DT_DIR = 4
/** After this many reads in a directory, `MAX_BYTES.busy` applies. */
const BUSY_READS = 6
const MAX_BYTES = {
  first: { each: BLOCK_BYTES / 8, all: (3 * BLOCK_BYTES) / 4 },
  busy: { each: BLOCK_BYTES / 2, all: 8 * BLOCK_BYTES },
  extensions: { each: 5 * BLOCK_BYTES, all: 16 * BLOCK_BYTES },
  bytecode: { each: BLOCK_BYTES, all: 16 * BLOCK_BYTES }
} as const
const MAX_SUBPACKAGES = 100

type Listing = DirectoryListing | null | undefined

/** Bytes for one file, and those that are left for all. */
interface Budget {
  readonly each: number
  all: number
}

interface Walk extends Budget {
  readonly suffix: string
  subpackages: number
}

/** Saves round trips for the modules of installed packages. */
export class PackagePrefetch {
  readonly #source: CallerSource
  readonly #tree: CallerTree
  readonly #readCounts = new WeakMap<CallerNode, number>()
  /** the paths of Python packages whose bytecode has been asked for */
  readonly #walked = new Set<string>()

  constructor(source: CallerSource, tree: CallerTree) {
    this.#source = source
    this.#tree = tree
  }

  /** Call at the first read of each file. */
  async follow(directory: CallerNode, { path }: CallerNode): Promise<void> {
    const suffix = MODULE_SUFFIX.exec(path)?.[0]
    if (suffix === undefined) return
    const count = (this.#readCounts.get(directory) ?? 0) + 1
    this.#readCounts.set(directory, count)
    if (count !== 1 && count !== BUSY_READS) return
    this.#fetch(directory.path, directory.listing, suffix, { ...MAX_BYTES[count === 1 ? 'first' : 'busy'] })
    const parent = basename(directory.path) === BYTECODE ? this.#tree.known(dirname(directory.path)) : undefined
    if (parent === undefined) return
    if (isPythonPackage(parent.listing)) {
      this.#fetch(parent.path, parent.listing, '.so', { ...MAX_BYTES.extensions })
      await this.#walk(parent.path, { ...MAX_BYTES.bytecode, suffix, subpackages: MAX_SUBPACKAGES })
    } else if (count === BUSY_READS) {
      // the standard library, of whose packages most stay unused
      const packages = subpackagesOf(parent.path, parent.listing).slice(0, MAX_SUBPACKAGES)
      await Promise.all(packages.map(async inner => await this.#listPackage(inner)))
    }
  }

  /** Fetches the bytecode of a package and of those inside it, with one round trip for each level. */
  async #walk(path: string, walk: Walk): Promise<void> {
    if (this.#walked.has(path) || walk.all < walk.each || walk.subpackages-- <= 0) return
    this.#walked.add(path)
    const [sources, bytecode] = await this.#listPackage(path)
    if (!isPythonPackage(sources)) return
    this.#fetch(join(path, BYTECODE), bytecode, walk.suffix, walk)
    await Promise.all(subpackagesOf(path, sources).map(async inner => await this.#walk(inner, walk)))
  }

  async #listPackage(path: string): Promise<Listing[]> {
    const list = async (directory: string): Promise<Listing> =>
      this.#tree.known(directory)?.listing ?? (await this.#tree.lookahead.listing(directory))
    return await Promise.all([list(path), list(join(path, BYTECODE))])
  }

  #fetch(directory: string, listing: Listing, suffix: string, budget: Budget): void {
    const blocks = (listing?.names ?? []).flatMap(([name, , entry]): FileBlock[] => {
      const size = entry !== undefined && name.endsWith(suffix) ? contentBytes(entry) : 0
      if (entry === undefined || size === 0 || size > Math.min(budget.each, budget.all)) return []
      budget.all -= size
      return blocksUpTo(join(directory, name), entry, size)
    })
    void this.#source.prefetch(blocks)
  }
}

function isPythonPackage(listing: Listing): boolean {
  return listing?.names.some(([name]) => name === '__init__.py') === true
}

function subpackagesOf(path: string, listing: Listing): string[] {
  return (listing?.names ?? []).flatMap(([name, type]) =>
    type === DT_DIR && !NOT_IMPORTED.test(name) ? join(path, name) : []
  )
}
