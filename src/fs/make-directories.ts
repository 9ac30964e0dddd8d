import { mkdirSync } from 'node:fs'
import { dirname } from 'node:path'
import { osPath } from '../util/os-string.ts'
import { tryStat } from './entries.ts'

/** `mkdir -p`. Node's own never returns where `mkdir` fails with ENOENT although the parent exists, as in /proc. */
export function makeDirectories(path: string, mode?: number): void {
  if (tryStat(path)?.isDirectory() === true) return
  const parent = dirname(path)
  if (parent !== path && tryStat(parent) === undefined) makeDirectories(parent, mode)
  try {
    mkdirSync(osPath(path), mode)
  } catch (error) {
    // Another process may have created it meanwhile.
    if (tryStat(path)?.isDirectory() !== true) throw error
  }
}
