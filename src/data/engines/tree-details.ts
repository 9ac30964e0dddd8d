import { constants } from 'node:fs'
import { realpath, stat } from 'node:fs/promises'
import { posix } from 'node:path'
import { RootedDir } from '../../fs/rooted-dir.ts'
import type { SourceFile } from '../../model/block.ts'
import { LIMITS } from '../../model/limits.ts'
import { comparePaths, isHidden } from '../../model/paths.ts'
import type { Warn } from './warnings.ts'

/**
 * What a directory has beyond the paths and bytes of its files, which are all that a job's input holds. The client
 * passes it to the partitioner "code" as the parameter `tree`.
 */
export interface TreeDetails {
  readonly executables?: readonly string[]
  readonly symlinks?: readonly string[]
  readonly emptyDirectories?: readonly string[]
  /** true if the paths did not all fit */
  readonly isPartial?: boolean
}

export const LOSSES = {
  copied: 'symlinks became copies of their targets',
  empty: 'empty directories are left out',
  links: 'links and special files in the results are left out',
  unlisted: 'the input has too many executables, symlinks and empty directories to list; some lose their mode or kind'
} as const

const MAX_NAMED_PATHS = 10
/** Leaves room for the other parameters. */
const MAX_LIST_CHARS = LIMITS.paramsChars / 2

export function warnOfPaths(warn: Warn | undefined, loss: string, paths: readonly string[]): void {
  const more = paths.length > MAX_NAMED_PATHS ? ` and ${paths.length - MAX_NAMED_PATHS} more` : ''
  if (paths.length > 0) warn?.(`${loss}: ${paths.slice(0, MAX_NAMED_PATHS).join(', ')}${more}`)
}

/** The directories that contain neither one of these paths nor each other. */
export function withoutParents(directories: readonly string[], paths: readonly string[]): readonly string[] {
  const parents = parentsOf([...directories, ...paths])
  return directories.filter(directory => !parents.has(directory))
}

function parentsOf(paths: readonly string[]): ReadonlySet<string> {
  const parents = new Set(['.'])
  for (const path of paths)
    for (let parent = posix.dirname(path); !parents.has(parent); parent = posix.dirname(parent)) parents.add(parent)
  return parents
}

/**
 * Adds `tree` to the parameters of "code", unless it is given or the input has nothing to tell.
 * @param input a local file or directory
 * @param files those of its files that the job gets
 */
export async function withTreeDetails(
  params: Readonly<Record<string, unknown>>,
  input: string,
  files: readonly SourceFile[]
): Promise<Readonly<Record<string, unknown>>> {
  if (params['tree'] !== undefined || input === '-') return params
  const executables: string[] = []
  for (const { path, hostPath } of files)
    if (hostPath !== undefined && ((await stat(hostPath)).mode & constants.S_IXUSR) !== 0) executables.push(path)
  const others = (await stat(input)).isDirectory() ? otherEntries(await realpath(input), files) : {}
  const tree = bounded({ executables, ...others })
  return Object.keys(tree).length === 0 ? params : { ...params, tree }
}

/** Hidden entries are named only if the job gets their files anyway. */
function otherEntries(directory: string, files: readonly SourceFile[]): Record<string, readonly string[]> {
  const paths = files.map(({ path }) => path)
  const sent = new Set([...paths, ...parentsOf(paths)])
  const entries = [...new RootedDir(directory).walk(({ path }) => !isHidden(path) || sent.has(path.normalize()))]
  const ofType = (type: string): string[] =>
    entries.filter(entry => entry.type === type).map(({ path }) => path.normalize())
  const symlinks = ofType('symlink')
  return { symlinks, emptyDirectories: withoutParents(ofType('directory'), [...paths, ...symlinks]) }
}

function bounded(lists: Readonly<Record<string, readonly string[]>>): TreeDetails {
  let chars = 0
  const fits = (path: string): boolean => (chars += JSON.stringify(path).length + 1) <= MAX_LIST_CHARS
  const kept = Object.entries(lists).map(([name, paths]) => [name, paths.toSorted(comparePaths).filter(fits)] as const)
  const tree = Object.fromEntries(kept.filter(([, paths]) => paths.length > 0))
  return chars > MAX_LIST_CHARS ? { ...tree, isPartial: true } : tree
}
