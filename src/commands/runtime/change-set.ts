import { closeSync, openSync, readSync, type Stats } from 'node:fs'
import { basename, resolve } from 'node:path'
import { accessStamp, type FileAccess, type PathChange } from '../../model/command.ts'
import { LIMITS } from '../../model/limits.ts'
import { osPath } from '../../util/os-string.ts'
import type { ObservedFile } from './observer/file-accesses.ts'
import type { ResultContent } from './result-content.ts'
import { makeAccessible, permissions, readTarget } from '../shared/tree.ts'
import { yieldIfBusy } from '../../util/yield.ts'

/** A result must fit in one message. */
const MAX_CHANGES = LIMITS.changedPaths
const COMPARE_BYTES = 1024 * 1024

/** A version of a path, and where on this machine it is. */
export interface Version {
  readonly file: string
  readonly stats: Stats
}

/** Builds the change set of one attempt from the paths that a view found touched. */
export class ChangeSet {
  readonly changes: PathChange[] = []
  readonly notes: string[] = []
  readonly discarded: string[] = []
  readonly uncarried: { readonly path: string; readonly what: 'links' | 'xattrs' }[] = []
  /** by absolute path; undefined if the command was not observed */
  readonly observed: ReadonlyMap<string, ObservedFile> | undefined
  /** paths whose lower version may not be the one that the command saw */
  readonly outdated = new Set<string>()
  readonly #prefix: string
  readonly #argv: readonly string[]
  readonly #content: ResultContent

  constructor(cwd: string, argv: readonly string[], content: ResultContent, observed?: ChangeSet['observed']) {
    this.observed = observed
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
      const { baseSize: _size, ...access } = file
      return access
    })
  }

  get hasRemovals(): boolean {
    return this.changes.some(({ kind }) => kind === 'remove')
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
   * Reports a path left in a temporary directory; call it after all changes are recorded. Entries without data, such as
   * locks and sockets, count only if the command names them or has no other effect.
   */
  discard(path: string, stats: Stats | undefined): void {
    const hasData = stats?.isFile() === true && stats.size > 0
    if (hasData || this.changes.length === 0 || this.#argv.some(word => word.includes(path))) this.discarded.push(path)
  }

  /** @param before a directory only if `after` is one */
  async record(absolute: string, after: Version, before: Version | undefined): Promise<void> {
    const { file, stats } = after
    const path = this.#relative(absolute)
    const attributes = { path, mode: permissions(stats), mtimeMs: stats.mtimeMs }
    await yieldIfBusy()
    if (stats.isSymbolicLink())
      return this.#add({ kind: 'symlink', path, target: readTarget(file), mtimeMs: stats.mtimeMs })
    if (!stats.isDirectory() && !stats.isFile()) {
      this.notes.push(`${path} is a socket or FIFO and was not kept; use --in-place to create one`)
      return
    }
    makeAccessible(file, stats)
    if (stats.isFile() && stats.nlink > 1) this.uncarried.push({ path: absolute, what: 'links' })
    if (stats.isDirectory()) {
      if (before?.stats.mode !== stats.mode) this.#add({ kind: 'directory', ...attributes })
      return
    }
    const baseSize = await this.#keptBytes(absolute, after, before)
    if (baseSize === undefined) {
      this.#add({ kind: 'file', ...attributes, content: await this.#content.takeFile(file, stats) })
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
