// Keeps other local users from interfering through directories like /tmp, where anyone can take a name first
// ("squatting"). Whoever else has write access along a path that the user typed is trusted.

import { readlinkSync, type Stats } from 'node:fs'
import { basename, delimiter, dirname, isAbsolute, join, resolve } from 'node:path'
import { NightshiftError } from '../model/errors.ts'
import { decodeOsString, osPath } from '../util/os-string.ts'
import { containsPath, tryLstat, tryRealpath, tryStat } from './entries.ts'
import { makeDirectories } from './make-directories.ts'

/** Lists directories whose other writers the user trusts with state, such as a container's volume. */
export const TEAM_FOLDERS = 'NIGHTSHIFT_TEAM_FOLDERS'

const MAX_SYMLINKS = 40
const STICKY = 0o1000

interface Entry {
  readonly path: string
  readonly info: Stats
}

/** The existing entries that resolving a path visits, symlinks included; `end` is the real path that it reaches. */
export function tracePath(named: string): { readonly entries: readonly Entry[]; readonly end: string } {
  const names = (isAbsolute(named) ? named : `${process.cwd()}/${named}`).split('/')
  const entries: Entry[] = []
  let [end, symlinks] = ['/', 0]
  for (let name = names.shift(); name !== undefined && symlinks <= MAX_SYMLINKS; name = names.shift()) {
    const path = join(end, name)
    const info = tryLstat(path)
    if (info === undefined) break
    entries.push({ path, info })
    if (info.isSymbolicLink()) {
      const target = decodeOsString(readlinkSync(osPath(path), 'buffer'))
      names.unshift(...target.split('/'))
      if (isAbsolute(target)) end = '/'
      symlinks++
    } else end = path
  }
  return { entries, end }
}

/** Whether several users create entries in a directory and each controls only their own, as in /tmp. */
export function isSharedDirectory(path: string): boolean {
  const mode = tryStat(path)?.mode ?? 0
  return (mode & STICKY) !== 0 && (mode & 0o022) !== 0
}

export function hasOtherOwner({ uid }: Stats): boolean {
  return uid !== 0 && uid !== process.getuid?.()
}

function isSquatted({ path, info }: Entry): boolean {
  return hasOtherOwner(info) && isSharedDirectory(dirname(path))
}

function holdsWorkingDirectory({ path }: Entry): boolean {
  // Both now and at startup: its owner could move the working directory into it.
  return containsPath(path, tryRealpath('.') ?? '') && containsPath(path, process.cwd())
}

/** A colleague's project directory in /scratch, for example. */
function isOfOwnGroup({ info }: Entry): boolean {
  return info.isDirectory() && (info.mode & 0o022) === 0o020 && process.getgroups?.().includes(info.gid) === true
}

/** The first entry along a path that another user holds in a shared directory, unless this user works with them. */
export function squattedEntry(path: string): string | undefined {
  const squatted = tracePath(resolve(path)).entries.filter(isSquatted)
  return squatted.find(entry => !isOfOwnGroup(entry) && !holdsWorkingDirectory(entry))?.path
}

function squattedError(path: string): NightshiftError {
  return new NightshiftError('NS_E_PATH_UNSAFE', `${path} belongs to another user`, {
    remedy: 'choose another directory'
  })
}

/** @throws NS_E_PATH_UNSAFE if the existing part of the path has a `squattedEntry` */
export function checkOwner(path: string): void {
  const squatted = squattedEntry(path)
  if (squatted !== undefined) throw squattedError(squatted)
}

/** `mkdir -p` that throws as `checkOwner`. */
export async function makeDirectory(path: string): Promise<void> {
  checkOwner(path)
  makeDirectories(resolve(path))
  // Another user may have won the race.
  checkOwner(path)
}

/** Whether a squatter's symlink leads out of their own tree, or the path no longer resolves to `real`. */
export function isRedirected(named: string, real: string): boolean {
  const { entries, end } = tracePath(named)
  // Some file systems ignore case.
  if (process.platform === 'linux' && end.toLowerCase() !== real.toLowerCase()) return true
  return entries.some(entry => isSquatted(entry) && !isOfOwnGroup(entry) && !containsPath(entry.path, real))
}

export function redirectedError(named: string, real: string): NightshiftError {
  // Node decodes invalid bytes as U+FFFD, so `real` names something other than what the kernel resolved.
  if (real.includes('\uFFFD'))
    return new NightshiftError('NS_E_PATH_UNSAFE', `${named} leads to ${real}, a name that is not valid UTF-8`, {
      remedy: 'rename that file or directory'
    })
  return new NightshiftError('NS_E_PATH_UNSAFE', `${named} leads to ${real} through a symlink of another user`, {
    remedy: 'name the target itself, if you mean it'
  })
}

/**
 * Where to write a file that the user named, with its directory resolved once.
 * @throws NS_E_PATH_UNSAFE if the directory `isRedirected`
 */
export function resolveOutput(named: string): string {
  const path = resolve(named)
  const directory = tryRealpath(dirname(path))
  if (directory === undefined) return path
  if (isRedirected(dirname(path), directory)) throw redirectedError(dirname(path), directory)
  return join(directory, basename(path))
}

export function isTeamPath(path: string): boolean {
  const named = (process.env[TEAM_FOLDERS] ?? '').split(delimiter).filter(isAbsolute)
  return named.some(directory => containsPath(tryRealpath(directory) ?? directory, path))
}

function isWorldWritable({ path, info }: Entry): boolean {
  if ((info.mode & 0o002) === 0 || !(info.isDirectory() ? (info.mode & STICKY) === 0 : info.isFile())) return false
  return tracePath(dirname(path)).entries.every(parent => (parent.info.mode & 0o001) !== 0)
}

/**
 * The ownership check for keys, settings, databases and caches. The path need not exist. Group write access passes.
 * @throws NS_E_PATH_UNSAFE if an entry along it is squatted or world-writable, and `TEAM_FOLDERS` does not cover it
 */
export function checkStatePath(path: string): void {
  for (const entry of tracePath(resolve(path)).entries) {
    if (isSquatted(entry) && !holdsWorkingDirectory(entry) && !(isOfOwnGroup(entry) && isTeamPath(entry.path)))
      throw squattedError(entry.path)
    if (isWorldWritable(entry) && !isTeamPath(entry.path))
      throw new NightshiftError('NS_E_PATH_UNSAFE', `other users may write to ${entry.path}, and so replace ${path}`, {
        remedy: `choose another path, close it with "chmod o-w", or trust them with ${TEAM_FOLDERS}=${entry.path}`
      })
  }
}
