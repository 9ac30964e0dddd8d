import { readFileSync } from 'node:fs'
import { basename, dirname, join } from 'node:path'
import ignore, { type Ignore } from 'ignore'
import { tryStat } from './entries.ts'
import { markedEncoding } from '../util/decode-text.ts'
import { osPath } from '../util/os-string.ts'
import type { RootedDir, TreeEntry } from './rooted-dir.ts'

/** Later rules win, so `.nightshiftignore` can bring back with `!` what git ignores. */
const IGNORE_FILES = ['.gitignore', '.nightshiftignore']
/** Entries that mark a venv or a conda environment, which works only on the machine that made it. */
const ENVIRONMENT_MARKERS = ['pyvenv.cfg', 'conda-meta']

export function isEnvironment(directory: string): boolean {
  return ENVIRONMENT_MARKERS.some(name => tryStat(join(directory, name)) !== undefined)
}

/** Tells the entries of a project from dotfiles, Python environments and what its ignore files exclude. */
export function projectFilter(root: RootedDir): (entry: TreeEntry) => boolean {
  const top = repositoryAround(root.path) ?? root.path
  const cache = new Map<string, readonly { readonly prefix: string; readonly rules: Ignore }[]>()
  const rulesIn = (directory: string): NonNullable<ReturnType<typeof cache.get>> => {
    let found = cache.get(directory)
    if (found === undefined) {
      const rules = readIgnoreRules(directory, IGNORE_FILES)
      const prefix = join(directory, '/')
      // A repository that ignores the whole project says nothing about the files in it.
      const applies = root.contains(directory) || rules?.ignores(`${root.path.slice(prefix.length)}/`) === false
      const inherited = directory === top ? [] : rulesIn(dirname(directory))
      found = rules !== undefined && applies ? [{ prefix, rules }, ...inherited] : inherited
      cache.set(directory, found)
    }
    return found
  }
  return ({ hostPath, type }) => {
    if (type !== 'file' && isEnvironment(hostPath)) return false
    const name = basename(hostPath)
    for (const { prefix, rules } of rulesIn(dirname(hostPath))) {
      const { ignored, unignored } = rules.test(hostPath.slice(prefix.length) + (type === 'directory' ? '/' : ''))
      if (ignored || unignored) return unignored
    }
    return !name.startsWith('.') && name !== '__pycache__'
  }
}

function repositoryAround(directory: string): string | undefined {
  if (tryStat(join(directory, '.git')) !== undefined) return directory
  return directory === dirname(directory) ? undefined : repositoryAround(dirname(directory))
}

export function readIgnoreRules(
  directory: string,
  names: readonly string[],
  isWanted: (rule: string) => boolean = () => true
): Ignore | undefined {
  const files = names.map(name => join(directory, name)).filter(file => tryStat(file)?.isFile() === true)
  if (files.length === 0) return undefined
  const rules = files.flatMap(file => readText(file).split('\n')).filter(isWanted)
  return ignore({ ignorecase: false, allowRelativePaths: true }).add(rules)
}

function readText(file: string): string {
  try {
    const bytes = readFileSync(osPath(file))
    // Not fatal: a comment in another encoding must not switch off the rules.
    return new TextDecoder(markedEncoding(bytes)).decode(bytes).replaceAll(/\r\n?/g, '\n')
  } catch {
    // Git skips an unreadable ignore file too.
    return ''
  }
}
