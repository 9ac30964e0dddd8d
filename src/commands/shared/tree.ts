import { hash } from 'node:crypto'
import {
  accessSync,
  chmodSync,
  createReadStream,
  readdirSync,
  readlinkSync,
  rmdirSync,
  type Stats,
  unlinkSync
} from 'node:fs'
import { dirname, isAbsolute, join, resolve } from 'node:path'
import { isWithin, tryLstat, tryStat } from '../../fs/entries.ts'
import { isEnvironment } from '../../fs/project.ts'
import type { StdinPart } from '../../model/command.ts'
import type { SnapshotEntry } from '../../protocol/commands.ts'
import { decodeOsString, osPath } from '../../util/os-string.ts'
import { BLOCK_BYTES } from '../../protocol/caller-files.ts'
import { orUndefined } from '../../util/fallible.ts'

// Metadata calls are synchronous here: a round trip through the thread pool costs ten times as much as the call.

const MAX_SYMLINK_DEPTH = 40
const MAX_ENTRIES = 200_000
/** Machine-specific, so never transferred. */
export const MACHINE_DIRECTORIES = [
  '/usr',
  '/bin',
  '/sbin',
  '/lib',
  '/lib64',
  '/etc',
  '/dev',
  '/proc',
  '/sys',
  '/nix',
  '/snap'
]

/** See backups.ts. No view, snapshot or change set has an entry of this name. */
export const HIDDEN_BACKUPS = '.nightshift-old'

const allNames = (directory: string): string[] => readdirSync(osPath(directory), 'buffer').map(decodeOsString)

export function listNames(directory: string): string[] {
  return allNames(directory).filter(name => name !== HIDDEN_BACKUPS)
}

/** Empty for a directory that cannot be read. */
export function listNamesIfReadable(directory: string): string[] {
  return orUndefined(() => listNames(directory)) ?? []
}

/** An entry as a command sees it (`path`), and where it is on this machine (`file`). */
export interface FoundFile {
  readonly path: string
  readonly file: string
  readonly stats: Stats
}

/** The files, symlinks and directories below `directory`, parents first, without Python's bytecode caches. */
export function listTree(directory: string, path: string): FoundFile[] {
  return listNamesIfReadable(directory).flatMap(name => {
    const file = `${directory}/${name}`
    const stats = name === '__pycache__' ? undefined : tryLstat(file)
    if (stats === undefined) return []
    const found = { path: `${path}/${name}`, file, stats }
    if (stats.isDirectory()) return [found, ...listTree(file, found.path)]
    return stats.isFile() || stats.isSymbolicLink() ? [found] : []
  })
}

/** Whether this process has these rights on a path, as `access` tells. */
export function hasAccess(path: string, mode: number): boolean {
  try {
    accessSync(osPath(path), mode)
    return true
  } catch {
    return false
  }
}

export function readTarget(symlink: string): string {
  return decodeOsString(readlinkSync(osPath(symlink), 'buffer'))
}

export const permissions = ({ mode }: Stats): number => mode & 0o7777

export function isUntouched(before: Stats, after: Stats): boolean {
  if (after.isDirectory()) return before.mode === after.mode
  return (['mode', 'ino', 'size', 'mtimeMs', 'ctimeMs'] as const).every(field => before[field] === after[field])
}

/** Gives the owner access to what a command has left without it. */
export function makeAccessible(path: string, stats: Stats): void {
  const needed = stats.isDirectory() ? 0o700 : 0o400
  if ((stats.mode & needed) !== needed) chmodSync(osPath(path), stats.mode | needed)
}

export function removeEntry(path: string): void {
  const stats = tryLstat(path)
  if (stats === undefined) return
  if (!stats.isDirectory()) return unlinkSync(osPath(path))
  makeAccessible(path, stats)
  for (const name of allNames(path)) removeEntry(join(path, name))
  rmdirSync(osPath(path))
}

/** From the outermost directory below `/` to the path itself. */
export function lineage(path: string): string[] {
  return path === '/' ? [] : [...lineage(dirname(path)), path]
}

/** Equal on two machines for a file that they share or have synchronized. */
export function portableVersion(path: string): string | undefined {
  const stats = tryStat(path)
  return stats && `${stats.size}:${stats.mtimeMs}`
}

/** Undefined for a missing path, a device, a socket or a FIFO. */
export function entryAt(path: string, stats = tryLstat(path)): SnapshotEntry | undefined {
  if (stats === undefined) return undefined
  if (stats.isSymbolicLink()) return { kind: 'symlink', path, target: readTarget(path) }
  const { mtimeMs, ctimeMs, ino, size } = stats
  const mode = permissions(stats)
  if (stats.isDirectory()) return { kind: 'directory', path, mode, mtimeMs }
  if (!stats.isFile()) return undefined
  // as in git's index, metadata identifies the version, so that a cached file need not be read
  const key = hash('sha256', JSON.stringify([path, ino, size, mtimeMs, ctimeMs]))
  return { kind: 'file', path, mode, mtimeMs, key, size }
}

/**
 * Lists what is needed to open these paths elsewhere: each directory and symlink on the way, parents first.
 * @param options.hidden directories that are left out
 */
export function listEntries(
  paths: readonly string[],
  options: { readonly cwd: string; readonly hidden: readonly string[]; readonly isRecursive: boolean }
): SnapshotEntry[] {
  const { cwd, hidden, isRecursive } = options
  const excluded = [...MACHINE_DIRECTORIES, ...hidden].filter(directory => !isWithin(cwd, [directory]))
  const entries = new Map<string, SnapshotEntry>()
  const expanded = new Set<string>()
  const add = (path: string): SnapshotEntry | undefined => {
    if (entries.has(path)) return entries.get(path)
    const entry = excluded.includes(path) ? undefined : entryAt(path)
    if (entry === undefined) return undefined
    if (entry.kind === 'directory' && !isWithin(cwd, [path]) && isEnvironment(path)) return undefined
    if (entries.size === MAX_ENTRIES) throw new Error(`it names more than ${MAX_ENTRIES} files`)
    entries.set(path, entry)
    return entry
  }
  const follow = (from: string, path: string, depth: number): string | undefined => {
    let at: string | undefined = isAbsolute(path) ? '/' : from
    for (const name of path.split('/')) {
      const next: string = join(at, name)
      const entry = next === '/' ? undefined : add(next)
      if ((entry === undefined && next !== '/') || depth > MAX_SYMLINK_DEPTH) return undefined
      at = entry?.kind === 'symlink' ? follow(at, entry.target, depth + 1) : next
      if (at === undefined) return undefined
    }
    return at
  }
  const visit = (from: string, path: string): void => {
    const real = follow(from, path, 0)
    if (!isRecursive || real === undefined || entries.get(real)?.kind !== 'directory' || expanded.has(real)) return
    // "." and ".." stand for the snapshot, not for everything that it leaves out
    if (isWithin(cwd, [real])) return
    expanded.add(real)
    for (const name of listNames(real)) visit(real, name)
  }
  follow('/', cwd, 0)
  for (const path of paths) visit(cwd, path)
  return [...entries.values()]
}

export async function* readStdin(parts: readonly StdinPart[], cwd: string): AsyncGenerator<Uint8Array> {
  for (const part of parts) {
    if ('data' in part) yield Buffer.from(part.data, 'base64')
    else if (part.size > 0) {
      const range = { start: part.offset, end: part.offset + part.size - 1 }
      const stream = createReadStream(osPath(resolve(cwd, part.path)), { ...range, highWaterMark: BLOCK_BYTES })
      yield* stream as AsyncIterable<Buffer>
      if (stream.bytesRead < part.size) throw new Error(`${part.path} has become shorter`)
    }
  }
}
