import { constants, lstatSync, mkdirSync, type Stats } from 'node:fs'
import { basename, join } from 'node:path'
import { isWithin, tryLstat } from '../../fs/entries.ts'
import { isEnvironment } from '../../fs/project.ts'
import { osPath } from '../../util/os-string.ts'
import { type ChangeSet } from './change-set.ts'
import { Launcher } from './launcher.ts'
import { sandboxArgs } from './sandbox.ts'
import { directoryEntries, isSameEntry, type SourcedEntry, StagingArea } from './staging-area.ts'
import {
  entryAt,
  type FoundFile,
  hasAccess,
  isUntouched,
  lineage,
  listEntries,
  listNames,
  listNamesIfReadable,
  listTree,
  makeAccessible,
  readTarget
} from '../shared/tree.ts'
import { type CommandInputs, MAX_VIEW_AGE_MS, type View, type ViewLayout } from './view.ts'

/** Each slot copies the directory, and each command scans the copy. */
const MAX_COPIED_ENTRIES = 10_000
const MAX_COPIED_BYTES = 256 * 1024 * 1024
const NEVER_COPIED = ['.git', 'node_modules']

/**
 * The view where no overlay can be mounted: commands run in a copy, which is compared afterwards. In a sandbox the copy
 * is at the original's path. Without one this needs nothing but POSIX.
 */
export class CopyView implements View {
  readonly launcher: Launcher
  readonly cwd: string
  readonly pathPrefix: string
  readonly recorded: readonly string[]
  readonly #layout: ViewLayout
  readonly #copy: StagingArea
  /** prefix under which commands reach the originals; also identifies placeholder symlinks */
  readonly #realPrefix: string
  #baseline: Map<string, SourcedEntry> | undefined
  #listedAt = 0

  constructor(layout: ViewLayout, dir: string, isSandboxed: boolean) {
    this.#layout = layout
    this.#copy = new StagingArea(join(dir, 'copy'))
    this.#realPrefix = isSandboxed ? join(dir, 'real') : '/.'
    this.recorded = isSandboxed ? layout.recorded : ['/']
    this.pathPrefix = isSandboxed ? '' : this.#copy.dir
    this.cwd = this.pathPrefix + layout.cwd
    for (const path of this.#mountPoints) mkdirSync(this.#copy.dir + path, { recursive: true })
    this.launcher = new Launcher(isSandboxed ? this.#sandbox(dir) : [], dir, layout)
  }

  async reset({ paths, entries, ...inputs }: CommandInputs): Promise<void> {
    const { snapshot, cwd, hidden, recorded } = this.#layout
    const seesCommits = this.#layout.seesCommits || inputs.seesCommits === true
    if (snapshot !== undefined) {
      const shared = [...snapshot.staged.values()].map(({ entry }) => entry)
      await this.#copy.update([...directoryEntries(this.#mountPoints), ...shared, ...entries])
      return
    }
    if (this.#baseline === undefined || seesCommits || performance.now() - this.#listedAt > MAX_VIEW_AGE_MS) {
      this.#baseline = this.#listBaseline()
      this.#listedAt = performance.now()
    }
    // what the last command changed is copied again, and the client may have replaced or removed it since
    for (const { path, kind } of this.#baseline.values())
      if (kind === 'file' && !this.#copy.staged.has(path) && tryLstat(path)?.isFile() !== true)
        this.#baseline.delete(path)
    const named = listEntries(paths, { cwd, hidden, isRecursive: true }).filter(({ path }) => isWithin(path, recorded))
    for (const entry of named) if (entry.kind === 'directory') this.#expand(this.#baseline, entry.path)
    await this.#copy.update([...this.#baseline.values(), ...named])
  }

  written(): FoundFile[] {
    const { dir, staged } = this.#copy
    return this.recorded
      .flatMap(root => (root === '/' ? listTree(dir, '') : listTree(dir + root, root)))
      .filter(({ path, stats }) => {
        const before = staged.get(path)?.stats
        return before === undefined || !isUntouched(before, stats)
      })
  }

  async collect(changes: ChangeSet): Promise<void> {
    const { dir, staged } = this.#copy
    const kept = new Set<string>()
    const touched: { readonly path: string; readonly stats: Stats }[] = []
    const caches: string[] = []
    const visit = (parent: string): void => {
      for (const name of listNames(dir + parent)) {
        const path = join(parent, name)
        const stats = lstatSync(osPath(dir + path))
        const before = staged.get(path)?.stats
        if (before?.isDirectory() === stats.isDirectory()) kept.add(path)
        if (kept.has(parent) && changes.isBytecodeCache(path, stats)) caches.push(path)
        else {
          if (before === undefined || !isUntouched(before, stats)) touched.push({ path, stats })
          if (!stats.isDirectory()) continue
          makeAccessible(dir + path, stats)
          visit(path)
        }
      }
    }
    for (const root of this.recorded) {
      kept.add(root)
      visit(root)
    }
    for (const path of [...staged.keys()]
      .filter(path => !kept.has(path))
      .sort()
      .reverse()) {
      if (!isWithin(path, this.recorded) || isWithin(path, caches)) continue
      changes.remove(path)
      staged.delete(path)
    }
    for (const { path, stats } of touched) {
      // committing a placeholder would put a dangling symlink where the user expects the file
      if (stats.isSymbolicLink() && readTarget(dir + path).startsWith(`${this.#realPrefix}/`))
        throw new Error(`the command moved a file that was not copied for it to ${path}`)
      const before = staged.get(path)
      const isCurrent =
        before !== undefined && (this.#layout.snapshot !== undefined || isSameEntry(before.entry, entryAt(path)))
      const xattrs = stats.isSymbolicLink() ? undefined : await this.launcher.xattrsOf(dir + path)
      await changes.record(
        path,
        { file: dir + path, stats, xattrs },
        isCurrent ? { file: before.entry.source ?? path, stats: before.stats } : undefined
      )
    }
    await changes.finish()
    for (const { path, stats } of touched.reverse()) {
      // a directory that only changed its mode gets the old one back with the next update
      if (stats.isDirectory() && staged.has(path)) staged.delete(path)
      else this.#copy.remove(path)
    }
  }

  get #mountPoints(): readonly string[] {
    const { recorded, imported, hidden } = this.#layout
    const shown = [...recorded, ...imported]
    return [...shown, ...hidden.filter(path => isWithin(path, shown))]
  }

  #sandbox(dir: string): readonly string[] {
    const { temporary, caches, recorded, imported, hidden, snapshot } = this.#layout
    const originals = snapshot === undefined ? recorded : []
    return [
      ...sandboxArgs(this.#layout, [...temporary, ...caches], [...imported, ...recorded]),
      ...imported.flatMap(path => [temporary.includes(path) ? '--bind' : '--ro-bind', this.#copy.dir + path, path]),
      ...recorded.flatMap(path => ['--bind', this.#copy.dir + path, path]),
      ...hidden.flatMap(path => ['--tmpfs', path]),
      ...['--bind', dir, dir, '--chdir', dir],
      ...originals.flatMap(path => ['--ro-bind', path, this.#realPrefix + path]),
      ...hidden.flatMap(path => (isWithin(path, originals) ? ['--tmpfs', this.#realPrefix + path] : []))
    ]
  }

  #listBaseline(): Map<string, SourcedEntry> {
    const { cwd, recorded } = this.#layout
    const baseline = new Map<string, SourcedEntry>()
    for (const path of ['/', ...[cwd, ...this.#mountPoints].flatMap(lineage)]) this.#expand(baseline, path)
    const queue = [cwd, ...recorded].flatMap(root => this.#children(root))
    const seen = new Set<string>()
    let bytes = 0
    for (const path of queue) {
      const stats = seen.has(path) ? undefined : tryLstat(path)
      const entry = stats && entryAt(path, stats)
      if (stats === undefined || entry === undefined || !baseline.has(path)) continue
      if (NEVER_COPIED.includes(basename(path)) || (entry.kind !== 'symlink' && !hasAccess(path, constants.R_OK)))
        continue
      if (seen.add(path).size > MAX_COPIED_ENTRIES || bytes + stats.size > MAX_COPIED_BYTES)
        throw new Error(
          `without an overlay, commands need a copy of ${cwd}, which has over ${MAX_COPIED_ENTRIES} files or ` +
            `${MAX_COPIED_BYTES / 2 ** 20} MiB`
        )
      if (entry.kind !== 'directory') {
        bytes += stats.size
        baseline.set(path, entry)
      } else if (!isEnvironment(path)) {
        this.#expand(baseline, path)
        for (const child of this.#children(path)) queue.push(child)
      }
    }
    return baseline
  }

  /** Makes a directory a real one in the copy, with a symlink standing in for each of its entries. */
  #expand(baseline: Map<string, SourcedEntry>, directory: string): void {
    const entry = entryAt(directory)
    if (entry === undefined || isSameEntry(entry, baseline.get(directory))) return
    if (directory !== '/') baseline.set(directory, entry)
    if (!isWithin(directory, this.recorded)) return
    for (const path of this.#children(directory))
      baseline.set(path, { kind: 'symlink', path, target: this.#realPrefix + path })
  }

  #children(directory: string): string[] {
    return this.#layout.hidden.includes(directory)
      ? []
      : listNamesIfReadable(directory).map(name => join(directory, name))
  }
}
