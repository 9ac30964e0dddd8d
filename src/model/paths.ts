import { Buffer } from '#buffer'
import { NightshiftError } from './errors.ts'
import { LIMITS } from './limits.ts'

// Rules for the paths of inputs, results and the files of apps. Sandboxes check them too.

/**
 * Checks that a path is relative and cannot escape its directory on any OS.
 * @returns the path in NFC
 * @throws NS_E_PATH_UNSAFE
 */
export function checkRelativePath(path: string): string {
  // normalization is quadratic, and shrinks a path by at most a factor of four
  const normal = path.length > 4 * LIMITS.pathChars ? path : path.normalize('NFC')
  const problem = pathProblem(normal)
  if (problem === undefined) return normal
  throw new NightshiftError('NS_E_PATH_UNSAFE', `the path ${JSON.stringify(path.slice(0, 200))} ${problem}`, {
    remedy: 'use a relative path of ordinary names separated by "/"'
  })
}

/** Why a path is unsafe; undefined if it is relative and cannot escape its directory on any OS. */
export function pathProblem(path: string): string | undefined {
  if (path === '') return 'is empty'
  if (path.length > LIMITS.pathChars) return `has ${path.length} characters, ${LIMITS.pathChars} are allowed`
  if (path.startsWith('/') || /^[A-Za-z]:/.test(path)) return 'is absolute'
  if (/[\u0000-\u001f\u007f\\]/.test(path) || !path.isWellFormed())
    return 'contains characters that are not allowed in a file name'
  for (const name of path.split('/')) {
    if (name === '' || name === '.' || name === '..') return `has a part that is not a name ("${name}")`
    // fast path: a UTF-16 code unit takes at most three bytes
    if (3 * name.length > LIMITS.fileNameBytes && Buffer.byteLength(name) > LIMITS.fileNameBytes)
      return `has a name longer than ${LIMITS.fileNameBytes} bytes`
  }
  return undefined
}

/** Orders paths in the same way on every machine, by UTF-16 code unit. */
export function comparePaths(a: string, b: string): number {
  return a < b ? -1 : a > b ? 1 : 0
}

/**
 * Folds paths that some file system treats as equal to one uppercase form. macOS opens "manifest.json" as
 * "MANIFEſT.JSON", and Windows drops trailing dots and spaces.
 */
export function foldPathSpelling(path: string): string {
  const folded = path.normalize('NFD').toLowerCase().toUpperCase()
  return folded.replaceAll(/(?<=[^. /\\])[. ]+(?=$|[/\\])/g, '')
}

/** Windows 8.3 aliases of dotfiles, such as GIT~1. */
const SHORT_NAME = /^[^.]{1,6}~\d[. ]*$/

/**
 * True if any path component is a dotfile. These hold private keys, settings and history, and some are auto-loaded by
 * shells and other tools.
 */
export function isHidden(path: string): boolean {
  return path
    .split(/[/\\]/)
    .some(name => (name.startsWith('.') && name !== '.' && name !== '..') || SHORT_NAME.test(name))
}

/**
 * True if other programs may act on a file unasked: a dotfile, or a name that a glob turns into an option (wildcard
 * injection, as with tar). Numbers like `-0.5.txt` are exempt.
 */
export function isAutoLoadedPath(path: string): boolean {
  return isHidden(path) || path.split(/[/\\]/).some(name => /^-(?!\d+([._][\w.-]*)?$)/.test(name))
}

/**
 * Defuses Git metadata in an untrusted path. Git treats any directory with a HEAD as a repository and runs programs
 * from its config, even from a shell prompt; "git init" completes an existing .git. Allows for unzip dropping ";1" and
 * Windows dropping trailing dots and spaces.
 */
export function defuseGitPath(path: string): string {
  return path.replaceAll(/(?<=^|[/\\])(HEAD(?![. ]*[/\\])|\.git)(?=[. ]*(;\d*)?($|[/\\]))/gi, '$1.off')
}
