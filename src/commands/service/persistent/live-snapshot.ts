import { basename, dirname, join } from 'node:path'
import { setTimeout as delay } from 'node:timers/promises'
import { isWithin, tryLstat, tryStat } from '../../../fs/entries.ts'
import { isEnvironment, projectFilter } from '../../../fs/project.ts'
import { realLocation, RootedDir, type TreeEntry } from '../../../fs/rooted-dir.ts'
import type { PathAccess } from '../../../model/command.ts'
import { LIMITS } from '../../../model/limits.ts'
import type { SnapshotEntry } from '../../../protocol/commands.ts'
import { directoryEntries, isSameEntry } from '../../runtime/staging-area.ts'
import { entryAt, listNamesIfReadable, MACHINE_DIRECTORIES, portableVersion } from '../../shared/tree.ts'
import { yieldIfBusy } from '../../../util/yield.ts'
import { orUndefined } from '../../../util/fallible.ts'

/** Scans of more files than this take at most a tenth of the coordinator's time. */
const MAX_UNTHROTTLED_FILES = 100
const REST_PER_SCAN = 9
const BYTECODE = /\/__pycache__(\/|$)/
const CACHE = /\/(\.cache|\.nightshift-python|Library\/Caches)(\/|$)/

/** A symlink to itself. It shows in listings, and opening it is an error that no program takes for an optional file. */
const placeholder = (path: string): SnapshotEntry => ({ kind: 'symlink', path, target: basename(path) })

export interface Listing {
  /** parents first */
  readonly entries: readonly SnapshotEntry[]
  /** the entries that are not placeholders or parents of a root */
  readonly sent: readonly SnapshotEntry[]
}

/** The project as other machines have it, and how it differs from the caller's, who goes on changing it. */
export class LiveSnapshot {
  readonly #roots: readonly string[]
  readonly #hidden: readonly string[]
  readonly #withholds: (path: string) => boolean
  /** without placeholders */
  readonly #sent = new Map<string, SnapshotEntry>()
  readonly #childCounts = new Map<string, number>()
  readonly #withdrawn = new Map<string, SnapshotEntry>()
  #scan = Promise.resolve()
  #isScanDue = false
  #isScanQueued = false
  #nextScanAt = 0

  constructor(roots: readonly string[], hidden: readonly string[], withholds: (path: string) => boolean) {
    this.#withholds = withholds
    this.#roots = roots
    this.#hidden = hidden
  }

  /** Too many files have changed to withdraw them all. */
  get isOutdated(): boolean {
    return this.#withdrawn.size > LIMITS.withdrawnFiles
  }

  /** Throws if the project is too large. */
  async list(): Promise<Listing> {
    const entries = new Map<string, SnapshotEntry>()
    let bytes = 0
    for (const root of this.#roots) {
      for (const entry of directoryEntries([root])) entries.set(entry.path, entry)
      for (const { hostPath } of this.#walk(root, path => entries.has(path) || entries.set(path, placeholder(path)))) {
        const stats = this.#sent.has(hostPath) ? undefined : tryLstat(hostPath)
        const entry = stats && entryAt(hostPath, stats)
        if (stats === undefined || entry === undefined) continue
        entries.set(hostPath, entry)
        this.#add(entry)
        if (stats.isFile()) bytes += stats.size
        checkSize(root, bytes, entries.size)
        await yieldIfBusy()
      }
      checkSize(root, bytes, entries.size)
    }
    return { entries: [...entries.values()], sent: [...this.#sent.values()] }
  }

  /** Takes the place of `list`. */
  restore({ sent }: Listing): void {
    for (const entry of sent) this.#add(entry)
  }

  /** Requests from now on must not see files as they were before. */
  invalidate(): void {
    this.#isScanDue = true
  }

  /** Placeholders, with their parents, for what had changed at the last `invalidate`. */
  async withdrawn(): Promise<SnapshotEntry[]> {
    if (this.#isScanDue && !this.#isScanQueued) {
      this.#isScanQueued = true
      this.#scan = this.#scan.then(async () => await this.#withdrawChanged())
    }
    await this.#scan
    return [...this.#withdrawn.values()]
  }

  /** The first path at which the caller's machine would have found something else. */
  findDifference(accesses: readonly PathAccess[], created: ReadonlySet<string>): string | undefined {
    const parents = new Set([...accesses.map(({ path }) => path), ...created].map(path => dirname(path)))
    return accesses.find(({ path, state, version }) => {
      const isOfMachine = !isWithin(path, this.#roots) && (isWithin(path, MACHINE_DIRECTORIES) || CACHE.test(path))
      if (isOfMachine || BYTECODE.test(path)) return false
      const stats = tryStat(path)
      if (stats === undefined) return state !== 'missing' && !created.has(path)
      if (state === 'missing') return true
      const real = realLocation(path)
      if (stats.isDirectory() && state === 'present')
        // native code may have gone on to list it
        return !parents.has(path) && !this.#roots.includes(real) && this.#sent.has(real) && !this.#hasSameNames(real)
      if (version !== undefined) return version !== portableVersion(path)
      return stats.isDirectory() ? !this.#hasSameNames(real) : !this.#isCurrent(real)
    })?.path
  }

  #add(entry: SnapshotEntry): void {
    const parent = dirname(entry.path)
    this.#sent.set(entry.path, entry)
    this.#childCounts.set(parent, (this.#childCounts.get(parent) ?? 0) + 1)
  }

  #walk(root: string, onIgnored: (path: string) => unknown): Iterable<TreeEntry> {
    const directory = new RootedDir(root)
    const isOfProject = projectFilter(directory)
    return directory.walk(entry => {
      const { hostPath: path, type } = entry
      if (this.#hidden.includes(path)) return false
      const isWanted = isOfProject(entry) && (type !== 'symlink' || isWithin(realLocation(path), this.#roots))
      if (isWanted && (type !== 'file' || !this.#withholds(path))) return true
      if (basename(path).startsWith('.') || BYTECODE.test(path) || (type !== 'file' && isEnvironment(path)))
        return false
      // an empty ignored directory is often where results go
      if (type === 'directory' && listNamesIfReadable(path).length === 0) return true
      onIgnored(path)
      return false
    })
  }

  async #withdrawChanged(): Promise<void> {
    const restMs = this.#nextScanAt - performance.now()
    if (restMs > 0 && this.#sent.size > MAX_UNTHROTTLED_FILES) await delay(restMs, undefined, { ref: false })
    this.#isScanDue = this.#isScanQueued = false
    const begunAt = performance.now()
    for (const { path, kind } of this.#sent.values()) {
      if (this.isOutdated) break
      if (kind !== 'directory' && !this.#withdrawn.has(path) && !this.#isCurrent(path))
        for (const entry of [...directoryEntries([dirname(path)]), placeholder(path)])
          this.#withdrawn.set(entry.path, entry)
      await yieldIfBusy()
    }
    this.#nextScanAt = performance.now() + (performance.now() - begunAt) * REST_PER_SCAN
  }

  #isCurrent(path: string): boolean {
    const sent = this.#sent.get(path)
    return sent !== undefined && orUndefined(() => isSameEntry(sent, entryAt(path))) === true
  }

  #hasSameNames(directory: string): boolean {
    const paths = listNamesIfReadable(directory)
      .map(name => join(directory, name))
      .filter(path => !BYTECODE.test(path))
    return paths.length === (this.#childCounts.get(directory) ?? 0) && paths.every(path => this.#isCurrent(path))
  }
}

function checkSize(root: string, bytes: number, paths: number): void {
  if (bytes > LIMITS.snapshotBytes || paths > LIMITS.snapshotPaths)
    throw new Error(
      `${root} has more than ${LIMITS.snapshotBytes / 1024 ** 3} GiB or ${LIMITS.snapshotPaths} files; ` +
        'list the directories that calls do not need in .nightshiftignore'
    )
}
