import { existsSync } from 'node:fs'
import { access, constants, lstat, readdir, realpath, stat } from 'node:fs/promises'
import { homedir } from 'node:os'
import { dirname, join, relative, resolve, sep } from 'node:path'
import { NightshiftError } from '../model/errors.ts'
import { foldPathSpelling, checkRelativePath, comparePaths, isHidden } from '../model/paths.ts'
import { containsPath } from './entries.ts'
import { RootedDir } from './rooted-dir.ts'
import { checkInputPath } from './read-file.ts'

export interface DirectoryFile {
  /** relative to the directory, in NFC */
  readonly path: string
  readonly hostPath: string
  readonly size: number
}

const MAX_DEPTH = 64
/** A few symlinks can create exponentially many paths to one directory. */
const MAX_DIRECTORY_VISITS = 1000

interface Listing {
  readonly root: string
  readonly ignored: ReadonlySet<string>
  readonly most: number
  readonly files: DirectoryFile[]
  /** visit count by device and inode */
  readonly visits: Map<string, number>
}

/**
 * Lists files recursively, sorted by path, following symlinks that stay inside the directory.
 * @param ignored file and directory names to skip
 * @param most the listing stops at one file more than this
 * @throws a user-facing error for an unreadable or special file, or an escaping symlink
 */
export async function listDirectoryFiles(
  folder: string,
  { ignored, most }: Pick<Listing, 'ignored' | 'most'>
): Promise<readonly DirectoryFile[]> {
  const files: DirectoryFile[] = []
  const root = await realpath(folder)
  await list('', 0, { root, ignored, most, files, visits: new Map() })
  checkInputPath(
    folder,
    root,
    files.map(file => file.hostPath)
  )
  return files.sort((a, b) => comparePaths(a.path, b.path))
}

async function list(folder: string, depth: number, listing: Listing): Promise<void> {
  const { root, ignored, most, files, visits } = listing
  if (depth > MAX_DEPTH)
    throw new Error(`${folder} is nested deeper than ${MAX_DEPTH} levels; is there a symlink loop?`)
  for (const name of await readdir(join(root, folder))) {
    if (ignored.has(name)) continue
    if (files.length > most) return
    const path = folder === '' ? name : `${folder}/${name}`
    const hostPath = join(root, path)
    await checkSymlinkConfined(root, path)
    const info = await stat(hostPath)
    if (info.isDirectory()) {
      const visitCount = (visits.get(`${info.dev}/${info.ino}`) ?? 0) + 1
      if (visitCount > MAX_DIRECTORY_VISITS) throw new Error(`too many symlinks lead to the directory ${path}`)
      visits.set(`${info.dev}/${info.ino}`, visitCount)
      await list(path, depth + 1, listing)
    } else if (info.isFile()) {
      await access(hostPath, constants.R_OK)
      files.push({ path: checkRelativePath(path), hostPath, size: info.size })
    } else throw new Error(`${path} is neither a file nor a directory`)
  }
}

/** Rejects a symlink that escapes an untrusted directory, which would leak the user's files. `path` is relative. */
export async function checkSymlinkConfined(folder: string, path: string): Promise<void> {
  const full = join(folder, path)
  if ((await lstat(full).catch(() => undefined))?.isSymbolicLink() !== true) return
  const target = await realpath(full).catch(() => undefined)
  if (target === undefined) throw new Error(`${path} is a dangling symlink`)
  const root = new RootedDir(folder)
  if (!root.contains(dirname(target))) throw new Error(`${path} is a symlink that leaves its directory`)
  // .git is local state: its config may hold the credentials used to clone.
  if (root.display(target).split(sep).includes('.git') && !path.split('/').includes('.git'))
    throw new Error(`${path} is a symlink into .git`)
}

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

/** `containsPath` for an untrusted path, treating equivalent spellings as equal. */
export function mayContain(folder: string, resolved: string): boolean {
  return containsPath(foldPathSpelling(folder), foldPathSpelling(resolved))
}

/** The path itself, or its nearest existing ancestor. */
export function nearestExistingPath(path: string): string {
  return existsSync(path) ? path : nearestExistingPath(dirname(path))
}

/** Resolves only system symlinks: the home directory and top-level ones, such as /tmp and /var on macOS. */
async function resolveSystemSymlinks(named: string): Promise<string> {
  const path = resolve(named)
  const home = resolve(homedir())
  const start = containsPath(home, path) ? home : path.split(sep, 2).join(sep)
  return join(await realpath(start).catch(() => start), path.slice(start.length))
}

/** The error for an output path that a symlink redirects to a disallowed location. */
export function symlinkRedirectError(named: string, resolved: string): NightshiftError {
  return new NightshiftError('NS_E_PATH_UNSAFE', `${named} leads to ${resolved} by a link`, {
    remedy: 'specify the target path directly if this is intended'
  })
}
