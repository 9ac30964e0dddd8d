import { join } from 'node:path'
import { tryLstat } from '../../fs/entries.ts'
import type { ChangeSet } from './change-set.ts'
import { listNamesIfReadable } from '../shared/tree.ts'

export const MAX_DISCARDED = 16
/** File times come from a clock that lags by up to one tick of the kernel. */
const CLOCK_TICK_MS = 10

/**
 * Reports the first files in the upper layer of a directory whose changes are not kept.
 * @param path the directory as commands see it
 * @param since for a cache: only files with data that were written after this time count
 */
export function reportDiscarded(upper: string, path: string, changes: ChangeSet, since?: number): void {
  for (const name of listNamesIfReadable(upper)) {
    if (changes.discarded.length >= MAX_DISCARDED) return
    const stats = tryLstat(join(upper, name))
    if (stats === undefined) continue
    if (stats.isDirectory()) reportDiscarded(join(upper, name), join(path, name), changes, since)
    else if (since === undefined || (stats.size > 0 && stats.ctimeMs >= since - CLOCK_TICK_MS))
      changes.discard(join(path, name), stats)
  }
}
