import { lstatSync, realpathSync, type Stats, statSync } from 'node:fs'
import { decodeOsString, osPath } from '../util/os-string.ts'
import { foldPathSpelling } from '../model/paths.ts'
import { orUndefined } from '../util/fallible.ts'

// These calls are synchronous: a run looks at 100,000 paths, and a trip to the thread pool costs ten times a stat.

export function tryStat(path: string): Stats | undefined {
  return orUndefined(() => statSync(osPath(path), { throwIfNoEntry: false }))
}

export function tryLstat(path: string): Stats | undefined {
  return orUndefined(() => lstatSync(osPath(path), { throwIfNoEntry: false }))
}

export function tryRealpath(path: string): string | undefined {
  // realpath(3) alone would follow a symlink that the kernel refuses to, such as another user's in /tmp.
  if (tryStat(path) === undefined) return undefined
  return orUndefined(() => decodeOsString(realpathSync.native(osPath(path), 'buffer')))
}

/** Identifies a version of a file by size and modification time. */
export type Stamp = string

export const ABSENT: Stamp = ''

export function stampOf(info: Stats | undefined): Stamp {
  if (info === undefined) return ABSENT
  return info.isDirectory() ? 'directory' : `${info.size}:${info.mtimeMs}`
}

export function stampAt(path: string): Stamp {
  return stampOf(tryStat(path) ?? tryLstat(path))
}

/** Whether `path` is `directory` or below it. Both are absolute and normalized. */
export function containsPath(directory: string, path: string): boolean {
  return path.startsWith(directory) && (directory.endsWith('/') || (path[directory.length] ?? '/') === '/')
}

export function isWithin(path: string, directories: readonly string[]): boolean {
  return directories.some(directory => containsPath(directory, path))
}

export function outermost(paths: readonly string[]): readonly string[] {
  const all = [...new Set(paths)]
  return all.filter(path => !all.some(other => other !== path && containsPath(other, path)))
}

/** `containsPath` for an untrusted path, treating equivalent spellings as equal. */
export function mayContain(dir: string, resolved: string): boolean {
  return containsPath(foldPathSpelling(dir), foldPathSpelling(resolved))
}
