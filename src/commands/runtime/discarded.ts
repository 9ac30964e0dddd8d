import { join } from 'node:path'
import { tryLstat } from '../../fs/entries.ts'
import type { ChangeSet } from './change-set.ts'
import { listNamesIfReadable } from '../shared/tree.ts'

const MAX_DISCARDED = 16

/**
 * Reports the first files that a persistent process has left in the upper layer of a temporary directory.
 * @param path the directory as the process sees it
 */
export function reportDiscarded(upper: string, path: string, changes: ChangeSet): void {
  for (const name of listNamesIfReadable(upper)) {
    if (changes.discarded.length >= MAX_DISCARDED) return
    const stats = tryLstat(join(upper, name))
    if (stats?.isDirectory() === true) reportDiscarded(join(upper, name), join(path, name), changes)
    else if (stats !== undefined) changes.discarded.push(join(path, name))
  }
}
