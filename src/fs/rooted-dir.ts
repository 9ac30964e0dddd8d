import { type Dirent, lstatSync, readdirSync } from 'node:fs'
import { basename, dirname, isAbsolute, join, relative, resolve } from 'node:path'
import { NightshiftError } from '../model/errors.ts'
import { containsPath, tryLstat, tryRealpath, tryStat } from './entries.ts'
import { decodeOsString, osPath } from '../util/os-string.ts'
import { checkOwner, isRedirected, makeDirectory, redirectedError, isSharedDirectory } from './ownership.ts'

export interface TreeEntry {
  /** relative to the root */
  readonly path: string
  readonly hostPath: string
  readonly type: 'file' | 'directory' | 'symlink'
}

const IN_GIT = /(^|\/)\.git(\/|$)/

/**
 * A directory that the user named. Its own path is trusted, symlinks included, and is resolved once. A path below it
 * is either the user's too (`locate`), or chosen by someone else and must stay inside (`confine`).
 */
export class RootedDir {
  /** the real path; the directory need not exist yet */
  readonly path: string
  readonly #named: string

  constructor(named: string) {
    this.#named = resolve(named)
    this.path = realLocation(this.#named)
  }

  /** The absolute path of an entry, with symlinks resolved in all but its last component. */
  locate(path: string): string {
    const full = resolve(this.path, path)
    const parent = dirname(full)
    return parent === this.path ? full : join(realLocation(parent), basename(full))
  }

  /**
   * `locate` for an untrusted path. Replace the entry instead of opening it: it may itself be a symlink.
   * @param trustsSymlinks the user typed this path too, so the symlinks along it are theirs
   * @throws NS_E_PATH_UNSAFE if the path leaves the directory, by its text or through a symlink
   */
  confine(path: string, { trustsSymlinks = false } = {}): string {
    if (isAbsolute(path) || /\0|(^|\/)\.\.(\/|$)|(^|\/)\.?$/.test(path))
      throw new NightshiftError('NS_E_PATH_UNSAFE', `${JSON.stringify(path)} is not a file below ${this.path}`, {
        remedy: 'write results to relative paths without ".."'
      })
    const located = this.locate(path)
    const parent = existingAncestor(located)
    // A dangling symlink could lead anywhere once its target exists.
    if ((trustsSymlinks || this.contains(dirname(located))) && tryRealpath(parent) === parent) return located
    throw new NightshiftError(
      'NS_E_PATH_UNSAFE',
      `${path} passes a symlink that leaves ${this.path}, or an unreadable directory`,
      { remedy: 'remove the symlink, or choose another output directory' }
    )
  }

  /**
   * `confine` for a file about to be written; creates its directory.
   * @throws NS_E_PATH_UNSAFE also if another user holds part of the path in a directory like /tmp
   */
  async prepare(path: string): Promise<string> {
    const located = this.confine(path)
    checkOwner(dirname(join(this.#named, path)))
    await makeDirectory(dirname(located))
    // A squatter may have removed the symlink through which the constructor resolved the root.
    if (isRedirected(this.#named, this.path)) throw redirectedError(this.#named, this.path)
    return located
  }

  /**
   * Resolves a symlink below the directory. A target in .git counts as external: that is local state, and may hold
   * the credentials used to clone.
   * @throws a user-facing error if it dangles, or is external and that is not allowed
   */
  followSymlink(path: string, { allowsExternal = false } = {}): { target: string; isExternal: boolean } {
    const target = tryRealpath(join(this.path, path))
    if (target === undefined) throw new Error(`${path} is a dangling symlink`)
    if (!target.isWellFormed()) throw new Error(`${path} is a symlink to a name that is not valid UTF-8`)
    const leaves = !this.contains(dirname(target))
    const isExternal = leaves || (IN_GIT.test(this.display(target)) && !IN_GIT.test(path))
    if (isExternal && !allowsExternal)
      throw new Error(`${path} is a symlink ${leaves ? 'that leaves its directory' : 'into .git'}`)
    return { target, isExternal }
  }

  /**
   * Guards a long-lived directory: once it is removed from a place like /tmp, any user can recreate it.
   * @returns a check that gives an error message if any owner along the path has changed
   */
  ownerChangeCheck(): () => string | undefined {
    const ancestors = this.#existingAncestors()
    const owners = (): string => ancestors.map(at => tryLstat(at)?.uid).join()
    const first = owners()
    return () => (owners() === first ? undefined : `${this.#named} was removed: start the node again`)
  }

  /**
   * `ownerChangeCheck` for every access. Only entries of shared directories can be squatted, so others cost nothing.
   * @returns a getter for the path, which throws NS_E_PATH_UNSAFE once another user may control it
   */
  ownerGuardedPath(): () => string {
    const checks = this.#existingAncestors()
      .filter(at => isSharedDirectory(dirname(at)))
      .map(at => new RootedDir(at).ownerChangeCheck())
    return () => {
      if (checks.every(check => check() === undefined)) return this.#named
      throw new NightshiftError('NS_E_PATH_UNSAFE', 'the directory for data was removed', { remedy: 'start again' })
    }
  }

  /** Includes the directory itself, but not /, which cannot be removed. */
  #existingAncestors(): readonly string[] {
    const ancestors = new Set([this.#named, this.path])
    for (const at of ancestors) ancestors.add(dirname(at))
    return [...ancestors].filter(at => at !== dirname(at) && tryLstat(at) !== undefined)
  }

  contains(realPath: string): boolean {
    return containsPath(this.path, realPath)
  }

  /** A located path as the user would write it: relative if it is inside. */
  display(located: string): string {
    return this.contains(located) ? relative(this.path, located) || '.' : located
  }

  /**
   * The entries below it, breadth first. Symlinks are not followed; special files and the content of unreadable
   * directories are skipped.
   * @param include a directory that it rejects is not entered
   * @param isStrict throw instead of skipping
   */
  *walk(include: (entry: TreeEntry) => boolean = () => true, { isStrict = false } = {}): Generator<TreeEntry> {
    const prefixes = ['']
    const root = join(this.path, '/')
    for (const prefix of prefixes)
      for (const [name, type] of listDirectory(root + prefix, isStrict)) {
        if (type === undefined && isStrict) throw new Error(`${root}${prefix}${name} is neither a file nor a directory`)
        if (type === undefined) continue
        const entry = { path: prefix + name, hostPath: root + prefix + name, type }
        if (!include(entry)) continue
        if (type === 'directory') prefixes.push(`${entry.path}/`)
        yield entry
      }
  }
}

function listDirectory(
  directory: string,
  isStrict: boolean
): readonly (readonly [string, TreeEntry['type'] | undefined])[] {
  try {
    const entries = readdirSync(osPath(directory), { withFileTypes: true })
    if (!entries.some(({ name }) => name.includes('\uFFFD'))) return entries.map(entry => [entry.name, typeOf(entry)])
    const names = readdirSync(osPath(directory), 'buffer').map(decodeOsString)
    return names.map(name => [name, typeOf(tryLstat(directory + name))])
  } catch (error) {
    if (isStrict) throw error
    return []
  }
}

function typeOf(entry?: Pick<Dirent, 'isFile' | 'isDirectory' | 'isSymbolicLink'>): TreeEntry['type'] | undefined {
  if (entry === undefined) return undefined
  return entry.isFile() ? 'file' : entry.isDirectory() ? 'directory' : entry.isSymbolicLink() ? 'symlink' : undefined
}

/** The real path that an absolute path has, or will have once it exists. */
export function realLocation(path: string): string {
  return tryRealpath(path) ?? join(realLocation(dirname(path)), basename(path))
}

/** One that cannot be examined counts as existing: it may be a symlink. */
function existingAncestor(path: string): string {
  const parent = dirname(path)
  try {
    lstatSync(osPath(parent))
  } catch (error) {
    if (['ENOENT', 'ENOTDIR'].includes((error as NodeJS.ErrnoException).code ?? '')) return existingAncestor(parent)
  }
  return parent
}

/** The nearest existing directory above an absolute path. */
export function enclosingDirectory(path: string): string {
  const parent = dirname(path)
  return tryStat(parent)?.isDirectory() === true ? parent : enclosingDirectory(parent)
}
