import { closeSync, openSync, readSync, type Stats } from 'node:fs'
import { basename, resolve } from 'node:path'
import { accessStamp, type FileAccess, type PathChange } from '../../model/command.ts'
import { LIMITS } from '../../model/limits.ts'
import { osPath } from '../../util/os-string.ts'
import type { ObservedFile } from './observer/file-accesses.ts'
import type { ResultContent } from './result-content.ts'
import { lineage, makeAccessible, permissions, readTarget } from '../shared/tree.ts'
import { changedXattrs, hasUserXattrs, type Xattrs } from './xattrs.ts'
import { yieldIfBusy } from '../../util/yield.ts'

/** A result must fit in one message. */
const MAX_CHANGES = LIMITS.changedPaths
const COMPARE_BYTES = 1024 * 1024

/** A version of a path, and where on this machine it is. */
export interface Version {
  readonly file: string
  readonly stats: Stats
  readonly xattrs?: Xattrs | undefined
}

/** One of the names of a file with hard links. */
interface LinkedName {
  readonly path: string
  readonly after: Version
  readonly before: Version | undefined
}

/** What the observer has found out about a run. */
export interface ObservedChanges {
  /** by absolute path */
  readonly files: ReadonlyMap<string, ObservedFile>
  /** the directories that the command has tried to create, and whether another command came first */
  readonly claims: ReadonlyMap<string, 'won' | 'lost'>
}

/** Builds the change set of one attempt from the paths that a view found touched. */
export class ChangeSet {
  readonly changes: PathChange[] = []
  readonly discarded: string[] = []
  /** the command has found nothing at these paths, whatever other commands have committed there since */
  readonly newDirectories: ReadonlySet<string>
  /** by absolute path; undefined if the command was not observed */
  readonly observed: ReadonlyMap<string, ObservedFile> | undefined
  /** paths whose lower version may not be the one that the command saw */
  readonly outdated = new Set<string>()
  readonly #prefix: string
  readonly #argv: readonly string[]
  readonly #content: ResultContent
  readonly #claims: ObservedChanges['claims']
  readonly #linked: LinkedName[] = []

  constructor(cwd: string, argv: readonly string[], content: ResultContent, observed?: ObservedChanges) {
    this.observed = observed?.files
    this.#claims = observed?.claims ?? new Map()
    this.newDirectories = new Set(this.#claims.keys())
    this.#argv = argv
    this.#prefix = `${cwd}/`
    this.#content = content
  }

  /** See `CommandResult`. */
  get accesses(): (FileAccess | null)[] | undefined {
    const { observed } = this
    if (observed === undefined) return undefined
    return this.changes.map(({ path }) => {
      const file = observed.get(resolve(this.#prefix, path))
      if (file === undefined) return null
      const { baseSize: _size, wasUnlinked: _unlinked, ...access } = file
      return access
    })
  }

  /** Python writes these as a side effect of importing. They are left out, unless the command is about them. */
  isBytecodeCache(path: string, stats: Stats): boolean {
    if (!stats.isDirectory() || basename(path) !== '__pycache__') return false
    return !this.#argv.some(word => /compileall|py_compile|__pycache__|\.pyc/.test(word))
  }

  remove(path: string): void {
    this.#add({ kind: 'remove', path: this.#relative(path) })
  }

  /**
   * A socket is left out: it is of no use once the command's processes have ended.
   * @param before a directory only if `after` is one
   */
  async record(absolute: string, after: Version, before: Version | undefined): Promise<void> {
    const { file, stats } = after
    const path = this.#relative(absolute)
    const attributes = { path, mode: permissions(stats), mtimeMs: stats.mtimeMs }
    await yieldIfBusy()
    if (stats.isSymbolicLink())
      return this.#add({ kind: 'symlink', path, target: readTarget(file), mtimeMs: stats.mtimeMs })
    if (stats.isFIFO()) return this.#add({ kind: 'fifo', ...attributes })
    if (!stats.isDirectory() && !stats.isFile()) return
    makeAccessible(file, stats)
    if (stats.isDirectory()) {
      if (before === undefined && hasUserXattrs(after.xattrs))
        throw new Error(`the extended attributes of the new directory ${path} cannot be committed`)
      if (before?.stats.mode !== stats.mode) this.#add({ kind: 'directory', ...attributes })
    } else if (stats.nlink > 1) this.#linked.push({ path: absolute, after, before })
    else await this.#recordFile(absolute, after, before)
  }

  /** Call after the last `record`, while the files are still there. */
  async finish(): Promise<void> {
    const isOriginal = ({ path, before }: LinkedName): boolean =>
      before !== undefined && this.observed?.get(path)?.wasUnlinked !== true
    for (const names of Map.groupBy(this.#linked, ({ after }) => after.stats.ino).values()) {
      const [first, ...others] = names.toSorted((a, b) => Number(isOriginal(b)) - Number(isOriginal(a)))
      if (first === undefined) continue
      await this.#recordFile(first.path, first.after, first.before)
      const target = this.#relative(first.path)
      for (const { path } of others) this.#add({ kind: 'link', path: this.#relative(path), target })
    }
    if (this.#claims.values().some(claim => claim === 'lost')) this.#dropUnusedStandIns()
  }

  /** An empty directory that stands for another command's is that command's to commit, or to remove again. */
  #dropUnusedStandIns(): void {
    const isStandIn = ({ kind, path }: PathChange): boolean =>
      kind === 'directory' && this.#claims.get(resolve(this.#prefix, path)) === 'lost'
    const own = this.changes.filter(change => !isStandIn(change))
    const used = new Set(own.flatMap(({ path }) => lineage(resolve(this.#prefix, path))))
    for (const change of this.changes.splice(0))
      if (used.has(resolve(this.#prefix, change.path))) this.changes.push(change)
  }

  async #recordFile(absolute: string, after: Version, before: Version | undefined): Promise<void> {
    const { file, stats } = after
    const attributes = { path: this.#relative(absolute), mode: permissions(stats), mtimeMs: stats.mtimeMs }
    const isNewInode = this.observed?.get(absolute)?.wasUnlinked
    const xattrs = changedXattrs(after.xattrs, before?.xattrs)
    const leavesLinks = isNewInode === true && (before?.stats.nlink ?? 1) > 1
    // An append to a file that another command has replaced since must stay an append.
    const isAppend = this.observed?.get(absolute)?.use === 'appended' && stats.size !== before?.stats.size
    const isWhole = leavesLinks || (xattrs !== undefined && before !== undefined && !isAppend)
    const baseSize = isWhole ? undefined : await this.#keptBytes(absolute, after, before)
    if (baseSize === undefined) {
      const content = await this.#content.takeFile(file, stats)
      this.#add({ kind: 'file', ...attributes, content, isNewInode, xattrs })
    } else if (stats.size > baseSize) {
      const content = await this.#content.takeFile(file, stats, baseSize)
      this.#add({ kind: 'append', ...attributes, baseSize, content })
    } else if (stats.mode !== before?.stats.mode || stats.mtimeMs !== before.stats.mtimeMs) {
      this.#add({ kind: 'attributes', ...attributes })
    }
  }

  /** The size of the earlier version, if the file still begins with it. Undefined if the whole file is the change. */
  async #keptBytes(path: string, after: Version, before: Version | undefined): Promise<number | undefined> {
    const { use, seen, baseSize = 0 } = this.observed?.get(path) ?? {}
    if (seen === accessStamp(undefined)) return undefined
    if (use === 'appended') return after.stats.size < baseSize ? undefined : baseSize
    if (before?.stats.isFile() !== true || this.outdated.has(path)) return undefined
    if (use === 'overwritten' && after.stats.size !== before.stats.size) return undefined
    return (await startsWith(after, before)) ? before.stats.size : undefined
  }

  #add(change: PathChange): void {
    if (this.changes.push(change) > MAX_CHANGES) throw new Error(`the command changed more than ${MAX_CHANGES} paths`)
  }

  #relative(path: string): string {
    return path.startsWith(this.#prefix) ? path.slice(this.#prefix.length) : path
  }
}

async function startsWith(whole: Version, prefix: Version): Promise<boolean> {
  const { size } = prefix.stats
  if (whole.stats.size < size) return false
  const descriptors: number[] = []
  try {
    for (const { file } of [whole, prefix]) descriptors.push(openSync(osPath(file), 'r'))
    for (let at = 0; at < size; at += COMPARE_BYTES) {
      const [a, b] = descriptors.map(fd => {
        const buffer = Buffer.allocUnsafe(Math.min(COMPARE_BYTES, size - at))
        return buffer.subarray(0, readSync(fd, buffer, 0, buffer.length, at))
      }) as [Buffer, Buffer]
      if (!a.equals(b)) return false
      await yieldIfBusy()
    }
    return true
  } catch {
    // the original is gone or unreadable, so the whole file is the change
    return false
  } finally {
    for (const fd of descriptors) closeSync(fd)
  }
}
