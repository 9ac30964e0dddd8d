import { renameSync } from 'node:fs'
import { basename, dirname, join, relative } from 'node:path'
import { containsPath, outermost, tryLstat, tryRealpath } from '../../fs/entries.ts'
import { makeDirectories } from '../../fs/make-directories.ts'
import { processMark } from '../../runtime/processes.ts'
import { orUndefined } from '../../util/fallible.ts'
import { osPath } from '../../util/os-string.ts'
import { isOfEndedProcess, isOwnDirectory, releaseBackups } from '../shared/backups.ts'
import { HIDDEN_BACKUPS, lineage, listNamesIfReadable } from '../shared/tree.ts'
import { isUnfinishedJob } from './jobs/job-directory.ts'
import type { Journal } from './journal.ts'

/** Puts the backups of jobs in place that were killed, and that no process will continue. */
export function releaseAbandonedBackups(journal: Journal, cwd: string): void {
  const hasEnded = (owner: string): boolean =>
    owner.includes('@') ? isOfEndedProcess(owner) : orUndefined(() => isUnfinishedJob(owner)) !== true
  releaseBackups([...lineage(cwd), ...journal.backupRoots], hasEnded)
}

/** The backups of one job; see shared/backups.ts. */
export class HiddenBackups {
  readonly #journal: Journal
  readonly #cwd: string
  readonly #writable: () => readonly string[]
  readonly #owner: string
  /** the directories at which views begin */
  #roots: readonly string[] = []

  constructor(journal: Journal, cwd: string, writable: () => readonly string[]) {
    const { id, isDetached } = journal.job
    this.#journal = journal
    this.#cwd = cwd
    this.#writable = writable
    this.#owner = isDetached === true ? id : `${id}@${processMark() ?? process.pid}`
  }

  /** Where a backup is while the job runs. */
  pathOf(backup: string): string {
    const directory = dirname(backup)
    const root = this.#rootOf(directory)
    const { dev } = tryLstat(directory) ?? {}
    const top = lineage(directory).find(path => containsPath(root, path) && tryLstat(path)?.dev === dev) ?? directory
    const store = join(top, HIDDEN_BACKUPS)
    if (tryLstat(store) !== undefined && !isOwnDirectory(store)) return backup
    this.#journal.noteBackups(top)
    return join(store, this.#owner, relative(top, directory), HIDDEN_BACKUPS, basename(backup))
  }

  /** For the backups of the runs that this one continues. One that cannot be moved stays. */
  hide(backup: string): void {
    const hidden = this.pathOf(backup)
    if (tryLstat(backup) === undefined || tryLstat(hidden) !== undefined) return
    orUndefined(() => {
      makeDirectories(dirname(hidden), 0o700)
      renameSync(osPath(backup), osPath(hidden))
    })
  }

  /** Puts this job's backups in place. */
  release(): void {
    releaseBackups([...lineage(this.#cwd), ...this.#journal.backupRoots], owner => owner === this.#owner)
  }

  #rootOf(directory: string): string {
    const isAbove = (root: string): boolean => root !== '/' && containsPath(root, directory)
    if (!this.#roots.some(isAbove)) {
      // A symlink in the working directory makes its target writable too.
      const entries = isAbove(this.#cwd) ? [] : listNamesIfReadable(this.#cwd).map(name => join(this.#cwd, name))
      const writable = [this.#cwd, ...this.#writable(), ...entries].flatMap(path => tryRealpath(path) ?? [])
      this.#roots = outermost([...this.#roots, ...[...writable, directory].filter(isAbove)])
    }
    return this.#roots.find(isAbove) ?? directory
  }
}
