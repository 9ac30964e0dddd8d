import { constants, statSync } from 'node:fs'
import { basename, dirname, join } from 'node:path'
import {
  type Attributes,
  type Check,
  type DirectoryListing,
  type FileEntry,
  type FileSystemSpace,
  formatStamp,
  isInstalledPath,
  parseStamp,
  stampSize
} from '../../../protocol/caller-files.ts'
import { invalidation } from '../fuse/messages.ts'
import { lineage } from '../../shared/tree.ts'
import type { CallerSource } from './source.ts'
import { Lookahead } from './prefetch/lookahead.ts'

/** Files that were looked up one by one are checked one by one, so a refresh forgets those beyond this number. */
const MAX_SINGLE_CHECKS = 2000
const EMPTY_DIRECTORY = { mode: 0o40755n, size: 0n, nlink: 2n, mtimeNs: 0n, ctimeNs: 0n }
/** Inode numbers of entries that the caller's machine does not have. */
const FIRST_OWN_INODE = 2n ** 63n

/** One version of a file or symlink, or a directory through all its versions. */
export class CallerNode {
  readonly id: number
  readonly path: string
  entry: FileEntry
  /** of a directory: the names that were looked up; null if one is absent */
  children: Map<string, CallerNode | null> | undefined
  /** undefined until it is needed; null if the caller's machine only answers for single names */
  listing: KnownListing | null | undefined
  /** without a listing: its names when it was last read, which only serve to guess what is read next */
  names: DirectoryListing['names'] | undefined
  /** how many times the kernel has been given it */
  references = 0
  /** a command may know its content */
  wasRead = false
  /** a file of this machine that stands in for it */
  ownFile: string | undefined

  constructor(id: number, path: string, entry: FileEntry) {
    this.id = id
    this.path = path
    this.entry = entry
    if (typeOf(entry) === constants.S_IFDIR) this.children = new Map()
  }

  get attributes(): Attributes & { readonly blocks: number | undefined } {
    return { ...parseStamp(this.entry[0]), blocks: this.entry[2] }
  }

  get size(): number {
    return stampSize(this.entry[0])
  }

  /** The bits of `access` that the caller has. */
  get rights(): number {
    return this.entry[3] ?? (parseInt(this.entry[0]) >> 6) & 0o7
  }

  get type(): number {
    return typeOf(this.entry)
  }
}

interface KnownListing extends DirectoryListing {
  readonly entries: ReadonlyMap<string, FileEntry | undefined>
}

export interface RefreshScope {
  /** also compare the files of installed programs */
  readonly isThorough: boolean
  /** directories that stay as they are */
  readonly skipped?: readonly string[]
}

/** What a refresh has found. */
export class TreeChanges {
  readonly paths = new Set<string>()
  /** the old versions of those `paths` that existed */
  readonly replaced: CallerNode[] = []
  readonly invalidations: Buffer[] = []
  hasRemovedDirectory = false
}

/** The part of the caller's file system that this machine has seen. It changes only in `refresh`. */
export class CallerTree {
  readonly root: CallerNode
  readonly lookahead: Lookahead
  readonly #source: () => CallerSource
  /** paths that are this machine's own: a file that stands in, or null for a directory that exists only here */
  readonly #own = new Map<string, string | null>()
  readonly #nodes = new Map<number, CallerNode>()
  readonly #listingRequests = new Map<CallerNode, Promise<void>>()
  readonly #lookups = new Set<Promise<unknown>>()
  #lastId = 0

  constructor(source: () => CallerSource, own: ReadonlyMap<string, string | null>) {
    this.#source = source
    this.lookahead = new Lookahead(source)
    for (const [path, file] of own) this.#own.set(path, file)
    this.root = this.#create('/', [formatStamp({ ...EMPTY_DIRECTORY, ino: 1n }, '')])
  }

  node(id: number): CallerNode | undefined {
    return this.#nodes.get(id)
  }

  /** The kernel has dropped these references. */
  forget(id: number, count: number): void {
    const node = this.#nodes.get(id)
    if (node === undefined) return
    node.references -= count
    if (node.references <= 0 && this.known(node.path) !== node) this.#nodes.delete(id)
  }

  /** The current node of a path, if it has been looked up. */
  known(path: string): CallerNode | undefined {
    return path === '/' ? this.root : (this.known(dirname(path))?.children?.get(basename(path)) ?? undefined)
  }

  /** Follows no symlink. */
  async find(path: string): Promise<CallerNode | undefined> {
    let node: CallerNode | undefined = this.root
    for (const step of lineage(path)) node = node?.children && (await this.lookup(node, basename(step)))
    return node
  }

  /** Like `find`, and also fetches a directory's listing. */
  async list(path: string): Promise<CallerNode | undefined> {
    const node = await this.find(path)
    if (node?.children !== undefined) await this.#track(this.#list(node))
    return node
  }

  async lookup(directory: CallerNode, name: string): Promise<CallerNode | undefined> {
    const known = directory.children?.get(name)
    return known === undefined ? await this.#track(this.#lookup(directory, name)) : (known ?? undefined)
  }

  async names(directory: CallerNode): Promise<DirectoryListing['names']> {
    if (this.#own.has(directory.path)) return []
    await this.#track(this.#list(directory))
    if (directory.listing?.names !== undefined) return directory.listing.names
    const keep = this.lookahead.keeper()
    const names = await this.#source().ask({ op: 'names', path: directory.path })
    for (const [name, , entry] of names) keep(join(directory.path, name), entry)
    directory.names = names.map(([name, type]) => [name, type])
    return names
  }

  /** Looks paths up in one request, without adding them to the tree. Leaves out those that are absent or refused. */
  async peek(paths: readonly string[]): Promise<ReadonlyMap<string, FileEntry>> {
    return await this.lookahead.entries(paths, path => this.known(dirname(path))?.listing?.entries.get(basename(path)))
  }

  async space({ path }: CallerNode): Promise<FileSystemSpace | undefined> {
    return this.#own.has(path) ? undefined : await this.#source().ask({ op: 'space', path })
  }

  /**
   * Catches up with the caller's machine.
   * @param changes has to be passed on to the kernel even if this rejects
   */
  async refresh(scope: RefreshScope, changes: TreeChanges): Promise<void> {
    this.lookahead.expireEntries()
    // Only installed packages are listed ahead. A running command does not wait for changes there.
    if (scope.skipped === undefined) this.lookahead.expireListings()
    // their answers may be older than this call
    await Promise.allSettled(this.#lookups)
    const check = this.#planCheck(scope, changes)
    const { entries, listings } = await this.#source().ask({ op: 'check', ...check })
    const compared = new Set(check.digests.map(([path]) => path))
    for (const [path, entry] of entries) {
      const node = this.known(path)
      if (node === undefined) continue
      this.#update(node, entry ?? undefined, changes)
      if (node.listing !== null && !compared.has(path)) this.#replaceListing(node, undefined, changes)
    }
    for (const [path, listing] of listings) {
      const node = this.known(path)
      if (node !== undefined) this.#replaceListing(node, listing && indexed(listing), changes)
    }
  }

  async #lookup(directory: CallerNode, name: string): Promise<CallerNode | undefined> {
    const path = join(directory.path, name)
    const entry = await this.#entryOf(directory, path, name)
    const raced = directory.children?.get(name)
    if (raced !== undefined) return raced ?? undefined
    const node = entry && this.#create(path, entry)
    directory.children?.set(name, node ?? null)
    return node
  }

  async #entryOf(directory: CallerNode, path: string, name: string): Promise<FileEntry | undefined> {
    const own = this.#own.get(path)
    if (own !== undefined) {
      const attributes = own === null ? EMPTY_DIRECTORY : statSync(own, { bigint: true, throwIfNoEntry: false })
      return attributes && [formatStamp({ ...attributes, ino: FIRST_OWN_INODE + BigInt(this.#lastId) }, '')]
    }
    if (this.#own.has(directory.path)) return undefined
    await this.#list(directory)
    const entries = directory.listing?.entries
    if (entries?.has(name) === false && directory.listing?.isPartial !== true) return undefined
    const known = entries?.get(name) ?? (await this.lookahead.takeEntry(path))
    return known ?? (await this.#source().ask({ op: 'lookup', path })) ?? undefined
  }

  async #list(directory: CallerNode): Promise<void> {
    if (directory.listing !== undefined) return
    const fetch = async (): Promise<void> => {
      const { path } = directory
      const listing = (await this.lookahead.takeListing(path)) ?? (await this.#source().ask({ op: 'list', path }))
      directory.listing = listing && indexed(listing)
      // Python is about to ask for it
      if (directory.listing?.entries.has('__pycache__') === true)
        this.list(join(directory.path, '__pycache__')).catch(() => undefined)
    }
    const request = this.#listingRequests.getOrInsertComputed(directory, () => fetch())
    await request.finally(() => this.#listingRequests.delete(directory))
  }

  async #track<T>(lookup: Promise<T>): Promise<T> {
    this.#lookups.add(lookup)
    return await lookup.finally(() => this.#lookups.delete(lookup))
  }

  #create(path: string, entry: FileEntry): CallerNode {
    const node = new CallerNode(++this.#lastId, path, entry)
    node.ownFile = this.#own.get(path) ?? undefined
    this.#nodes.set(node.id, node)
    return node
  }

  /** A directory's stamp covers its absent names, and the digest of its listing covers the listed entries. */
  #planCheck({ isThorough, skipped = [] }: RefreshScope, changes: TreeChanges): Check {
    const directories = [this.root]
    const files: CallerNode[] = []
    const digests: Check['digests'][number][] = []
    for (const { path, listing, children } of directories) {
      const hasMutableFiles = isThorough || !isInstalledPath(path)
      if (listing?.digest !== undefined && hasMutableFiles) digests.push([path, listing.digest])
      for (const [name, child] of children ?? []) {
        if (child === null || skipped.includes(child.path)) continue
        if (this.#own.has(child.path)) {
          // such as resolv.conf, which changes with the network
          if (isThorough && child.ownFile !== undefined) this.#drop(child, changes)
        } else if (child.children !== undefined) directories.push(child)
        else if (hasMutableFiles && listing?.entries.get(name) === undefined) files.push(child)
      }
    }
    files.sort((a, b) => b.id - a.id)
    for (const old of files.splice(MAX_SINGLE_CHECKS)) this.#drop(old, changes)
    return { digests, stamps: [...directories, ...files].map(({ path, entry }) => [path, entry[0]]) }
  }

  #update(node: CallerNode, entry: FileEntry | undefined, changes: TreeChanges): void {
    if (entry?.[0] === node.entry[0]) return
    if (entry === undefined || node.children === undefined || typeOf(entry) !== constants.S_IFDIR)
      return this.#drop(node, changes)
    // Invalidating a directory's name would unmount what is mounted there.
    node.entry = entry
    changes.paths.add(node.path)
    changes.invalidations.push(invalidation(node.id))
    for (const [name, child] of node.children) if (child === null) this.#dropName(node, name, changes)
  }

  #replaceListing(directory: CallerNode, listing: CallerNode['listing'], changes: TreeChanges): void {
    const before = directory.listing
    if (directory.children === undefined) return
    directory.listing = listing
    for (const [name, child] of directory.children) {
      if (child === null) {
        if (listing?.entries.has(name) !== false) this.#dropName(directory, name, changes)
      } else if (child.children === undefined && before?.entries.get(name) !== undefined && child.ownFile === undefined)
        this.#update(child, listing?.entries.get(name), changes)
    }
  }

  #drop(node: CallerNode, changes: TreeChanges): void {
    const parent = this.known(dirname(node.path))
    if (parent === undefined || node === this.root) return
    changes.replaced.push(node)
    changes.hasRemovedDirectory ||= node.children !== undefined
    this.#dropName(parent, basename(node.path), changes)
    if (node.references <= 0) this.#nodes.delete(node.id)
  }

  #dropName(directory: CallerNode, name: string, changes: TreeChanges): void {
    directory.children?.delete(name)
    changes.paths.add(join(directory.path, name))
    changes.invalidations.push(invalidation(directory.id, name))
  }
}

function indexed(listing: DirectoryListing): KnownListing {
  return { ...listing, entries: new Map(listing.names.map(([name, , entry]) => [name, entry])) }
}

function typeOf([stamp]: FileEntry): number {
  return parseInt(stamp) & constants.S_IFMT
}
