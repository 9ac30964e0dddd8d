import { mkdirSync } from 'node:fs'
import { join } from 'node:path'
import { isWithin, tryLstat } from '../../fs/entries.ts'
import type { ChangeSet } from './change-set.ts'
import { directoryEntries, type SourcedEntry, StagingArea } from './staging-area.ts'
import { entryAt, isUntouched, lineage, listNamesIfReadable, listTree, makeAccessible } from '../shared/tree.ts'
import { MAX_DISCARDED } from './discarded.ts'

/** The user's first small files in a directory are copied, so that commands can write them. The rest is read-only. */
const MAX_COPIED = { files: 100, bytes: 64 * 1024 } as const

/** A slot's own `/tmp` where there is no overlay: a directory whose entries are symlinks to those of the real one. */
export class PrivateTemporaries {
  readonly #targets: readonly string[]
  readonly #realPrefix: string
  readonly #mountPoints: readonly string[]
  readonly #area: StagingArea

  /**
   * @param realPrefix where commands reach the real directories
   * @param mountPoints of the sandbox; those below the targets, and their parents, have to be directories
   */
  constructor(targets: readonly string[], dir: string, realPrefix: string, mountPoints: readonly string[]) {
    this.#targets = targets
    this.#realPrefix = realPrefix
    this.#mountPoints = mountPoints.filter(path => isWithin(path, targets))
    this.#area = new StagingArea(dir)
    for (const path of [...targets, ...this.#mountPoints]) mkdirSync(dir + path, { recursive: true })
  }

  /** By target. */
  get sources(): Map<string, string> {
    return new Map(this.#targets.map(path => [path, this.#area.dir + path]))
  }

  async reset(): Promise<void> {
    const kept = [...this.#targets, ...this.#mountPoints]
    const directories = new Set(kept.flatMap(lineage))
    const entries: SourcedEntry[] = directoryEntries(kept)
    for (const directory of directories) {
      if (!isWithin(directory, this.#targets) || this.#mountPoints.includes(directory)) continue
      let copies = 0
      for (const path of listNamesIfReadable(directory).map(name => join(directory, name))) {
        const stats = directories.has(path) ? undefined : tryLstat(path)
        if (stats === undefined) continue
        const isOwnFile = stats.isFile() && stats.uid === process.getuid?.() && (stats.mode & 0o600) === 0o600
        const isCopied = isOwnFile && stats.size <= MAX_COPIED.bytes && copies++ < MAX_COPIED.files
        const copy = isCopied ? entryAt(path, stats) : undefined
        entries.push(copy ?? { kind: 'symlink', path, target: this.#realPrefix + path })
      }
    }
    await this.#area.update(entries)
  }

  /** Reports and removes what the command has left. */
  collect(changes: ChangeSet): void {
    const { dir, staged } = this.#area
    const visit = (directory: string): void => {
      for (const path of listNamesIfReadable(dir + directory).map(name => join(directory, name))) {
        const [before, stats] = [staged.get(path), tryLstat(dir + path)]
        if (stats === undefined) continue
        if (before?.entry.kind === 'directory' && stats.isDirectory()) visit(path)
        else if (before === undefined || !isUntouched(before.stats, stats)) {
          if (stats.isDirectory()) makeAccessible(dir + path, stats)
          const left = stats.isDirectory() ? listTree(dir + path, path) : [{ path, stats }]
          for (const file of left)
            if (!file.stats.isDirectory() && changes.discarded.length < MAX_DISCARDED)
              changes.discard(file.path, file.stats)
          this.#area.remove(path)
        }
      }
    }
    for (const target of this.#targets) visit(target)
    for (const path of staged.keys()) if (tryLstat(dir + path) === undefined) staged.delete(path)
  }
}
