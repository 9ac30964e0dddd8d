import { Buffer } from 'node:buffer'
import { NightshiftError } from './errors.ts'

// Rules for the paths of inputs, results and the files of apps. Sandboxes check them too.

const PATH_CHARS = 1024
const NAME_BYTES = 255

/**
 * Checks that a path is relative and stays inside its folder on every system.
 * @returns the path in NFC
 * @throws NS_E_PATH_UNSAFE
 */
export function checkRelativePath(path: string): string {
  // the time for that grows with the square of the length, and no character has more than four
  const normal = path.length > 4 * PATH_CHARS ? path : path.normalize('NFC')
  const problem = pathProblem(normal)
  if (problem === undefined) return normal
  throw new NightshiftError('NS_E_PATH_UNSAFE', `the path ${JSON.stringify(path.slice(0, 200))} ${problem}`, {
    remedy: 'use a relative path of ordinary names separated by "/"'
  })
}

/** What is wrong with a path; undefined when it is relative and stays inside its folder on every system. */
export function pathProblem(path: string): string | undefined {
  if (path === '') return 'is empty'
  if (path.length > PATH_CHARS) return `has ${path.length} characters, ${PATH_CHARS} are allowed`
  if (path.startsWith('/') || /^[A-Za-z]:/.test(path)) return 'is absolute'
  if (/[\u0000-\u001f\u007f\\]/.test(path) || !path.isWellFormed())
    return 'contains characters that are not allowed in a file name'
  for (const name of path.split('/')) {
    if (name === '' || name === '.' || name === '..') return `has a part that is not a name ("${name}")`
    // counting takes long, and no character of a text takes more than three
    if (3 * name.length > NAME_BYTES && Buffer.byteLength(name) > NAME_BYTES)
      return `has a name longer than ${NAME_BYTES} bytes`
  }
  return undefined
}

/** Orders paths in the same way on every machine, by UTF-16 code unit. */
export function comparePaths(a: string, b: string): number {
  return a < b ? -1 : a > b ? 1 : 0
}

/**
 * One spelling, in capitals, for all paths that some disk takes for the same: that of a Mac finds "manifest.json" as
 * "MANIFEſT.JSON" too, and those of Windows drop dots and blanks at the end of a name.
 */
export function anySpelling(path: string): string {
  const folded = path.normalize('NFD').toLowerCase().toUpperCase()
  return folded.replaceAll(/(?<=[^. /\\])[. ]+(?=$|[/\\])/g, '')
}

/** Disks of Windows give each name with a dot at its start a second one, such as GIT~1. */
const SHORT_NAME = /^[^.]{1,6}~\d[. ]*$/

/**
 * Whether a name in a path begins with a dot. Such files are keys, settings and history: none is meant for others, and
 * shells and other programs obey some without being asked.
 */
export function isHidden(path: string): boolean {
  return path
    .split(/[/\\]/)
    .some(name => (name.startsWith('.') && name !== '.' && name !== '..') || SHORT_NAME.test(name))
}

/**
 * Whether other programs obey a file without being asked: a hidden one, or one whose name a `*` in a command hands over
 * as an option. Of tar, for one, some options run programs. Names like `-0.5.txt` are numbers.
 */
export function isObeyed(path: string): boolean {
  return isHidden(path) || path.split(/[/\\]/).some(name => /^-(?!\d+([._][\w.-]*)?$)/.test(name))
}

/**
 * The name under which a stranger's file is kept. Git takes any folder with a HEAD for a repository, and runs programs
 * that the settings there name: as soon as one enters the folder, where the prompt of the shell asks it. And
 * "git init" adds the HEAD to a .git that it finds. Unzip drops an ending like ";1", and Windows dots and blanks.
 */
export function keptName(path: string): string {
  return path.replaceAll(/(?<=^|[/\\])(HEAD(?![. ]*[/\\])|\.git)(?=[. ]*(;\d*)?($|[/\\]))/gi, '$1.off')
}
