// A job keeps its backups where no view shows them, and puts them in place when it ends. Otherwise a command that lists
// a directory would take them for input. Until then, `ROOT/in/a.old` is
//
//   ROOT/.nightshift-old/OWNER/in/.nightshift-old/a.old
//
// That is on the same file system, and it says all that another process needs to know after a crash.
import { renameSync, rmdirSync } from 'node:fs'
import { join } from 'node:path'
import { tryLstat } from '../../fs/entries.ts'
import { makeDirectories } from '../../fs/make-directories.ts'
import { backupName, withSuffix } from '../../fs/operations.ts'
import { syncPathsNow } from '../../fs/sync.ts'
import { isAlive } from '../../runtime/processes.ts'
import { orUndefined } from '../../util/fallible.ts'
import { osPath } from '../../util/os-string.ts'
import { HIDDEN_BACKUPS, listNamesIfReadable } from './tree.ts'

/** An owner is the id of a detached job, or else `JOB@PROCESS`. */
export function isOfEndedProcess(owner: string): boolean {
  return owner.includes('@') && !isAlive(owner.slice(owner.indexOf('@') + 1))
}

/** Puts the backups of some owners in place. */
export function releaseBackups(roots: Iterable<string>, isReleased: (owner: string) => boolean): void {
  for (const root of roots) {
    const store = join(root, HIDDEN_BACKUPS)
    if (!isOwnDirectory(store)) continue
    for (const owner of listNamesIfReadable(store).filter(isReleased)) moveOut(join(store, owner), root)
    orUndefined(() => rmdirSync(osPath(store)))
  }
}

export function isOwnDirectory(path: string): boolean {
  const info = tryLstat(path)
  return info?.isDirectory() === true && info.uid === process.getuid?.()
}

/** What cannot be moved stays, for the next call to try. */
function moveOut(mirror: string, directory: string): void {
  const leaf = join(mirror, HIDDEN_BACKUPS)
  const names = isOwnDirectory(leaf) ? listNamesIfReadable(leaf) : []
  for (const name of names) {
    const path = join(directory, name)
    orUndefined(() => {
      makeDirectories(directory)
      renameSync(osPath(join(leaf, name)), osPath(tryLstat(path) === undefined ? path : backupName(path)))
    })
  }
  if (names.length > 0) syncPathsNow([directory])
  for (const name of listNamesIfReadable(mirror).filter(entry => isOwnDirectory(join(mirror, entry)))) {
    // If a later command has removed the directory, these files belong in its backup.
    const candidates = [name, withSuffix(name, '.old')].map(candidate => join(directory, candidate))
    const existing = candidates.find(path => tryLstat(path)?.isDirectory() === true)
    moveOut(join(mirror, name), existing ?? backupName(join(directory, name)))
  }
  for (const path of [leaf, mirror]) orUndefined(() => rmdirSync(osPath(path)))
}
