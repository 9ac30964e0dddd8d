import { constants } from 'node:fs'
import { dirname, join, relative, resolve } from 'node:path'
import { containsPath, tryLstat, tryStat } from '../../fs/entries.ts'
import { makeDirectories } from '../../fs/make-directories.ts'
import { LIMITS } from '../../model/limits.ts'
import { isEnvironment, projectFilter } from '../../fs/project.ts'
import { enclosingDirectory, realLocation, RootedDir } from '../../fs/rooted-dir.ts'
import { errorMessage, NightshiftError } from '../../model/errors.ts'
import { isHidden } from '../../model/paths.ts'
import { type NamedPath, SYSTEM_PATH, type PlannedTask, type TaskList } from './tasks.ts'
import { hasAccess } from '../shared/tree.ts'

// What commands see of the caller's files: where they may write, and what goes to other machines.

export const MAX_SNAPSHOT_BYTES = LIMITS.snapshotBytes
/** Each is a mount for every command, so more are merged into their parents. */
const MAX_IMPLIED_WRITABLE = 8

/**
 * The directories outside the working directory that commands name, and those in `write`.
 * @throws NS_E_OUTPUT_UNWRITABLE
 */
export function writableDirectories(
  { root, paths }: Pick<TaskList, 'root' | 'paths'>,
  write: readonly string[]
): readonly string[] {
  const named = new Set<string>()
  for (const { path, type, isAppendedTo, isTruncated } of paths.values()) {
    if (type === 'directory') named.add(realLocation(path))
    else if (type === 'file' && (isAppendedTo || isTruncated)) named.add(dirname(realLocation(path)))
    else if (!root.contains(path)) named.add(enclosingDirectory(path))
  }
  let implied = outermost([...named].filter(path => !root.contains(path) && isUserDirectory(path)))
  const depthOf = (path: string): number => path.split('/').length
  const deepest = implied.reduce((max, path) => Math.max(max, depthOf(path)), 0)
  for (let depth = deepest; implied.length > MAX_IMPLIED_WRITABLE && depth > 2; depth--)
    implied = outermost(implied.map(path => (depthOf(path) === depth ? dirname(path) : path)))
  return [...new Set([...write.map(path => ensureDirectory(resolve(root.path, path))), ...implied])]
}

/** Whether these commands need no writable directory beyond the given ones. */
export function canWriteWithin(
  { root }: TaskList,
  tasks: readonly PlannedTask[],
  writable: readonly string[]
): boolean {
  const paths = new Map(tasks.flatMap(({ named }) => named.map(entry => [entry.path, entry] as const)))
  return writableDirectories({ root, paths }, []).every(path => writable.some(given => containsPath(given, path)))
}

function outermost(paths: readonly string[]): readonly string[] {
  const all = new Set(paths)
  // An overlay does not reach into another file system.
  const isCovered = (path: string, above = dirname(path)): boolean =>
    above !== '/' && ((all.has(above) && tryStat(above)?.dev === tryStat(path)?.dev) || isCovered(path, dirname(above)))
  return [...all].filter(path => !isCovered(path))
}

function isUserDirectory(path: string): boolean {
  if (path === '/' || SYSTEM_PATH.test(path) || isEnvironment(dirname(path))) return false
  return hasAccess(path, constants.W_OK)
}

function ensureDirectory(path: string): string {
  try {
    makeDirectories(path)
    return path
  } catch (cause) {
    throw new NightshiftError('NS_E_OUTPUT_UNWRITABLE', `cannot write to ${path}: ${errorMessage(cause)}`, {
      remedy: 'give --write a directory that you may write to',
      cause
    })
  }
}

/** Whether a named path goes with its commands, instead of in the snapshot. */
function travelsWithCommand({ root, constants: fixed }: TaskList, { type, path, typed }: NamedPath): boolean {
  if (type === 'file') return true
  if (type === 'missing') return dirname(typed) !== root.path
  return !containsPath(path, root.path) && !(fixed.has(path) && root.contains(realLocation(path)))
}

/**
 * The paths that another machine needs for one command.
 * @param isSequential an earlier command may create what is missing now
 */
export function commandFiles(list: TaskList, { named, command }: PlannedTask, isSequential: boolean): string[] {
  return named
    .filter(entry => travelsWithCommand(list, entry) || (isSequential && entry.type === 'missing' && entry.users > 1))
    .map(({ typed }) => list.root.display(typed))
    .concat(command.inputPaths ?? [])
}

/**
 * The entries of the project that another machine needs for all commands, or why it cannot have them.
 * @param isOutput whether this run wrote a path
 */
export function listSnapshot(
  list: TaskList,
  isOutput: (path: string) => boolean
): { readonly paths: readonly string[] } | { readonly refused: string } {
  const { root } = list
  const isOfProject = projectFilter(root)
  const namedDirectories = [...list.constants].filter(
    path => path !== root.path && root.contains(path) && tryLstat(path)?.isDirectory() === true && !isEnvironment(path)
  )
  const paths = new Set<string>()
  let bytes = 0
  for (const top of [root.path, ...namedDirectories]) {
    if (top !== root.path) paths.add(relative(root.path, top))
    const tree = new RootedDir(top).walk(entry => {
      const named = list.paths.get(entry.hostPath)
      if (isOutput(entry.hostPath) || named?.type === 'file') return false
      const isInput = named !== undefined && list.isInputDirectory(named)
      if (top !== root.path ? !entry.path.includes('.nightshift-') : !isInput && isOfProject(entry)) return true
      // An ignored directory is often where results go: it exists there, empty.
      if (entry.type === 'directory' && !isHidden(entry.path) && !isEnvironment(entry.hostPath)) paths.add(entry.path)
      return false
    })
    for (const entry of tree) {
      const path = join(relative(root.path, top), entry.path)
      if (!paths.has(path) && entry.type !== 'directory') bytes += tryStat(entry.hostPath)?.size ?? 0
      paths.add(path)
      if (bytes > MAX_SNAPSHOT_BYTES || paths.size > LIMITS.snapshotPaths)
        return {
          refused:
            `without the inputs, ${root.path} has more than ${MAX_SNAPSHOT_BYTES / 1024 ** 3} GiB or ` +
            `${LIMITS.snapshotPaths} files (reached at ${path}); ` +
            'list what commands do not need in .nightshiftignore'
        }
    }
  }
  return { paths: [...paths] }
}
