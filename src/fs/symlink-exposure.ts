import { lstat, realpath } from 'node:fs/promises'
import { homedir } from 'node:os'
import { dirname, join, relative, resolve, sep } from 'node:path'
import { NightshiftError } from '../model/errors.ts'
import { isHidden } from '../model/paths.ts'
import { containsPath } from './entries.ts'

/**
 * Whether a user-supplied path has a symlink that escapes its parent, as one from an untrusted archive might. Symlinks
 * directly in / or the home directory are trusted.
 */
export async function escapesViaSymlink(named: string): Promise<boolean> {
  const home = await resolveSystemSymlinks(homedir())
  for (let path = await resolveSystemSymlinks(named); dirname(path) !== dirname(dirname(path)); path = dirname(path)) {
    const parent = dirname(path)
    if (parent === home || (await lstat(path).catch(() => undefined))?.isSymbolicLink() !== true) continue
    const target = await realpath(path).catch(() => undefined)
    // A symlink to the parent itself counts too: it exposes everything next to an unpacked archive.
    if (target !== undefined && !containsPath(await realpath(parent), dirname(target))) return true
  }
  return false
}

/** Whether a symlink redirects `named` to a hidden entry. `resolved` is its real path. */
export async function isHiddenViaSymlink(named: string, resolved: string): Promise<boolean> {
  return isHidden(relative(await resolveSystemSymlinks(named), resolved))
}

/** The real path, if a possibly untrusted symlink escapes its parent or leads to a hidden entry. */
export async function suspiciousSymlinkTarget(named: string): Promise<string | undefined> {
  const resolved = await realpath(named)
  // ".." after a symlink resolves differently from the normalized path.
  const isPlain = resolved === (await realpath(resolve(named)).catch(() => undefined))
  return !isPlain || (await isHiddenViaSymlink(named, resolved)) || (await escapesViaSymlink(named))
    ? resolved
    : undefined
}

/** Resolves only system symlinks: the home directory and top-level ones, such as /tmp and /var on macOS. */
async function resolveSystemSymlinks(named: string): Promise<string> {
  const path = resolve(named)
  const home = resolve(homedir())
  const start = containsPath(home, path) ? home : path.split(sep, 2).join(sep)
  return join(await realpath(start).catch(() => start), path.slice(start.length))
}

export function symlinkRedirectError(named: string, resolved: string): NightshiftError {
  return new NightshiftError('NS_E_PATH_UNSAFE', `${named} leads to ${resolved} by a link`, {
    remedy: 'specify the target path directly if this is intended'
  })
}
