import { chmodSync, constants, copyFileSync, lstatSync, mkdirSync, type Stats, symlinkSync, utimesSync } from 'node:fs'
import { copyFile } from 'node:fs/promises'
import { LIMITS } from '../../model/limits.ts'
import type { SnapshotEntry } from '../../protocol/commands.ts'
import { osPath } from '../../util/os-string.ts'
import { lineage, removeEntry } from '../shared/tree.ts'
import { yieldIfBusy } from '../../util/yield.ts'

/** `source` holds a file's content; default: its own path. */
export type SourcedEntry = SnapshotEntry & { readonly source?: string }

export function isSameEntry(a: SnapshotEntry, b: SnapshotEntry | undefined): boolean {
  if (a.kind === 'file') return b?.kind === 'file' && a.key === b.key
  if (a.kind === 'symlink') return b?.kind === 'symlink' && a.target === b.target
  return b?.kind === 'directory'
}

export function directoryEntries(paths: readonly string[]): SnapshotEntry[] {
  return paths.flatMap(lineage).map(path => ({ kind: 'directory', path, mode: 0o755, mtimeMs: Date.now() }))
}

/**
 * A directory that holds entries below their absolute paths. Files are reflinks or copies: a hard link would show in
 * the link count, and gzip refuses such files.
 */
export class StagingArea {
  readonly dir: string
  /** parents first */
  readonly staged = new Map<string, { readonly entry: SourcedEntry; readonly stats: Stats }>()

  constructor(dir: string) {
    this.dir = dir
    mkdirSync(dir, { recursive: true })
  }

  /**
   * Makes it hold exactly these entries, and returns the paths that changed.
   * @param entries parents first; the last one for a path counts
   */
  async update(entries: readonly SourcedEntry[]): Promise<readonly string[]> {
    const wanted = new Map(entries.map(entry => [entry.path, entry]))
    const stale = [...this.staged.values()]
      .map(({ entry }) => entry)
      .filter(entry => !isSameEntry(entry, wanted.get(entry.path)))
    for (const { path } of stale.toReversed()) this.remove(path)
    const missing = [...wanted.values()].filter(({ path }) => !this.staged.has(path))
    for (const entry of missing) {
      await this.#create(entry).catch((error: NodeJS.ErrnoException) => {
        // the client has committed the removal of one of the caller's files since it was listed
        if (error.code !== 'ENOENT' || entry.kind !== 'file' || entry.source !== undefined) throw error
      })
      await yieldIfBusy()
    }
    for (const entry of missing) if (entry.kind === 'directory') this.#setTime(entry)
    return [...stale, ...missing].map(({ path }) => path)
  }

  remove(path: string): void {
    removeEntry(this.dir + path)
    this.staged.delete(path)
  }

  async #create(entry: SourcedEntry): Promise<void> {
    const to = osPath(this.dir + entry.path)
    if (entry.kind === 'symlink') symlinkSync(osPath(entry.target), to)
    else if (entry.kind === 'directory') {
      mkdirSync(to, { recursive: true })
      chmodSync(to, entry.mode | 0o700)
    } else {
      const from = osPath(entry.source ?? entry.path)
      if (lstatSync(from).size <= LIMITS.commandInlineBytes) copyFileSync(from, to)
      else await copyFile(from, to, constants.COPYFILE_FICLONE)
      chmodSync(to, entry.mode)
      this.#setTime(entry)
    }
    this.staged.set(entry.path, { entry, stats: lstatSync(to) })
  }

  #setTime({ path, mtimeMs }: { readonly path: string; readonly mtimeMs: number }): void {
    // Node takes a negative number for "now"
    const time = mtimeMs < 0 ? new Date(mtimeMs) : mtimeMs / 1000
    utimesSync(osPath(this.dir + path), time, time)
  }
}
