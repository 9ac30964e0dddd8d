import { type Dirent, lstatSync, readdirSync, realpathSync, type Stats, statSync } from 'node:fs'
import { basename, dirname, isAbsolute, join, relative, resolve } from 'node:path'
import { NightshiftError } from '../../../model/errors.ts'
import { comparePaths } from '../../../model/paths.ts'
import type { LocalFile } from '../types.ts'
import type { Value } from './replacement.ts'
import { orUndefined } from '../../../util/fallible.ts'

/** Where isolated commands find inputs from outside the working directory. Python cannot import from this name. */
export const FROM_OUTSIDE = 'from-outside'

const MAX_DEPTH = 64
const GLOB_START = /[*?[{]/
/** What Node decodes invalid UTF-8 to. */
const REPLACEMENT_CHARACTER = '\uFFFD'

/** Lone surrogates, which no name contains, stand in for the metacharacters of a value. */
const [MASKED, FIRST_MASK] = [/[\udc00-\udc7f]/gu, 0xdc00]

/** Masks a value so that it matches only itself inside a glob. */
export function literally(value: Value): Value {
  const mask = (character: string): string => String.fromCharCode(FIRST_MASK + character.charCodeAt(0))
  return { ...value, text: value.text.replaceAll(/(?![\w./])[ -~]/g, mask) }
}

function unmasked(name: string, spell: (code: number) => string = String.fromCharCode): string {
  return name.replaceAll(MASKED, mask => spell(mask.charCodeAt(0) - FIRST_MASK))
}

type FileValue = Required<Value>

/**
 * Resolves file names and globs against a working directory. It uses synchronous calls, which are several times faster
 * for many small files.
 */
export class FileFinder {
  readonly #cwd: string
  readonly #isIsolated: boolean
  /** directories and broken symlinks that were left out */
  readonly skipped: string[] = []

  /** @param isIsolated commands see only their own directory, so files from elsewhere get a path inside it */
  constructor(cwd: string, isIsolated: boolean) {
    this.#cwd = cwd
    this.#isIsolated = isIsolated
  }

  /**
   * The files that these names and globs match, each once.
   * @throws NS_E_INPUT_UNREADABLE where one matches nothing, or all are directories
   */
  async named(names: readonly string[], directories: 'skip' | 'recurse' = 'skip'): Promise<readonly FileValue[]> {
    const found = new Map<string, FileValue>()
    for (const name of names)
      for (const value of await this.#expand(name, directories)) found.set(value.file.hostPath, value)
    const [first] = names
    if (found.size === 0 && first !== undefined && directories === 'skip')
      throw new NightshiftError('NS_E_INPUT_UNREADABLE', `${first} is a directory`, {
        remedy: `write '${join(first, '*')}' for its files, or pass the directory after the command: ::: ${first}`
      })
    return [...found.values()]
  }

  /** The files for a name like `{.}.srt`, after it was filled with values masked by `literally`. */
  async filledIn(name: string, filled: readonly string[]): Promise<readonly LocalFile[]> {
    const root = resolve(this.#cwd, fixedPrefix(name))
    // a base name that the user typed is safe beside the script
    return (await this.named(filled, this.#isIsolated ? 'skip' : 'recurse')).map(({ file }) => ({
      ...(file.path === basename(name) ? file : this.#relocated(file)),
      root
    }))
  }

  /** The value as a command gets it, with the file that it names below the working directory. */
  input(value: Value): Value {
    if (value.file === undefined) {
      const file = this.below(value.text)
      return file === undefined ? value : { text: value.text, file }
    }
    const file = this.#relocated(value.file)
    return file === value.file ? value : { text: file.path, file }
  }

  /** The regular file of this name, if it is below the working directory. */
  below(name: string): LocalFile | undefined {
    if (name.includes('://') || (this.#isIsolated && (isAbsolute(name) || name.startsWith('../')))) return undefined
    const hostPath = this.#hostPath(name)
    const info = statOf(hostPath)
    if (info?.isFile() !== true) return undefined
    const path = this.#relative(hostPath)
    return path === undefined ? undefined : localFile(path, hostPath, info)
  }

  exists(name: string): boolean {
    return name !== '' && statOf(this.#hostPath(name)) !== undefined
  }

  /** A file that values are read from; undefined for standard input and process substitutions. */
  list(name: string): Pick<LocalFile, 'path' | 'hostPath'> | undefined {
    if (/^(-|\/dev\/stdin|\/(dev|proc\/self)\/fd\/\d+)$/.test(name)) return undefined
    const hostPath = this.#hostPath(name)
    return { path: this.#relative(hostPath) ?? basename(hostPath), hostPath }
  }

  /** Keeps an outside file away from the user's script, which could load it by its name, as with `json.py`. */
  #relocated(file: LocalFile): LocalFile {
    if (!this.#isIsolated || file.hostPath === join(this.#cwd, file.path)) return file
    return { ...file, path: join(FROM_OUTSIDE, file.path) }
  }

  async #expand(given: string, directories: 'skip' | 'recurse'): Promise<readonly FileValue[]> {
    const name = unmasked(given)
    const hostPath = this.#hostPath(name)
    const info = statOf(hostPath)
    if (info?.isFile() === true) return [this.#value(name, basename(hostPath), info)]
    if (info?.isDirectory() === true) {
      if (directories === 'recurse') return this.#files(`${name}/`, walk(hostPath), basename(hostPath))
      this.skipped.push(name)
      return []
    }
    if (name.includes(REPLACEMENT_CHARACTER)) throw notUtf8(name)
    // a broken symlink was matched by the shell already
    const isGlob = GLOB_START.test(given) && statOf(hostPath, lstatSync) === undefined
    const values = isGlob ? await this.#glob(given) : []
    if (values.length > 0) return values
    const missing = isGlob ? `no file matches ${name}` : `there is no file ${name}`
    throw new NightshiftError('NS_E_INPUT_UNREADABLE', info === undefined ? missing : `${name} is not a regular file`, {
      remedy: `check the name; values that are not files go after the command, as in ::: ${name}`
    })
  }

  async #glob(pattern: string): Promise<readonly FileValue[]> {
    const { default: picomatch } = await import('picomatch')
    const prefix = unmasked(fixedPrefix(pattern))
    const rest = pattern.slice(prefix.length)
    // extglob characters are common in file names
    const escaped = rest.replaceAll(/[()!+@|]/g, '\\$&').replaceAll('[\\!', '[^')
    // the fast path would escape each mask
    const { source } = picomatch.makeRe(escaped, { fastpaths: unmasked(rest) === rest })
    const wanted = new RegExp(
      unmasked(source, code => `\\x${code.toString(16)}`),
      's'
    )
    const paths = walk(this.#hostPath(prefix), rest.includes('**') ? undefined : rest.split('/').length)
    return this.#files(
      prefix,
      paths.filter(path => wanted.test(path))
    )
  }

  #files(prefix: string, paths: readonly string[], isolatedPrefix = ''): readonly FileValue[] {
    return [...paths].sort(comparePaths).flatMap(path => {
      const name = prefix + path
      const info = statOf(this.#hostPath(name))
      if (info?.isFile() === true) return this.#value(name, join(isolatedPrefix, path), info)
      if (info === undefined && name.includes(REPLACEMENT_CHARACTER)) throw notUtf8(name)
      if (info === undefined) this.skipped.push(name)
      return []
    })
  }

  /** @param isolatedPath where an isolated command finds the file if it is outside the working directory */
  #value(name: string, isolatedPath: string, info: Stats): FileValue {
    const hostPath = this.#hostPath(name)
    const path = this.#relative(hostPath) ?? (this.#isIsolated ? isolatedPath : name)
    return { text: path, file: localFile(path, hostPath, info) }
  }

  #hostPath(name: string): string {
    if (this.#isIsolated || !/[^./]\/\.\.\//.test(name)) return resolve(this.#cwd, name)
    // `symlink/..` is the parent of the target, which `resolve` does not know
    const parent = dirname(isAbsolute(name) ? name : `${this.#cwd}/${name}`)
    return join(statOf(parent) === undefined ? parent : realpathSync.native(parent), basename(name))
  }

  #relative(hostPath: string): string | undefined {
    if (hostPath.startsWith(`${this.#cwd}/`)) return hostPath.slice(this.#cwd.length + 1)
    const path = relative(this.#cwd, hostPath)
    return path.startsWith('../') ? undefined : path
  }
}

export function notUtf8(name: string): NightshiftError {
  return new NightshiftError('NS_E_INPUT_UNREADABLE', `the name ${name} is not valid UTF-8`, {
    remedy: 'rename it, for example with: convmv -f latin1 -t utf8 -r --notest DIRECTORY'
  })
}

/** The directories before the first glob character or replacement string. */
function fixedPrefix(name: string): string {
  const [plain = ''] = name.split(GLOB_START)
  return plain.slice(0, plain.lastIndexOf('/') + 1)
}

/** Most values are not paths, and may be too long or otherwise invalid as one. */
function statOf(path: string, stat = statSync): Stats | undefined {
  return orUndefined(() => stat(path, { throwIfNoEntry: false }))
}

function localFile(path: string, hostPath: string, info: Stats): LocalFile {
  return { path, hostPath, size: info.size, modifiedMs: info.mtimeMs, isExecutable: (info.mode & 0o100) !== 0 }
}

/**
 * Everything but directories below `root`. Like bash, it skips unreadable directories, and follows symlinks only where
 * the depth is fixed.
 */
function walk(root: string, depth?: number): readonly string[] {
  const paths: string[] = []
  const visit = (directory: Buffer, prefix: string, levels: number): void => {
    for (const entry of entriesOf(directory)) {
      const path = prefix + entry.name.toString()
      if (!entry.isDirectory()) paths.push(path)
      if (levels > 1 && (entry.isDirectory() || (entry.isSymbolicLink() && depth !== undefined)))
        visit(Buffer.concat([directory, Buffer.from('/'), entry.name]), `${path}/`, levels - 1)
    }
  }
  visit(Buffer.from(root), '', depth ?? MAX_DEPTH)
  return paths
}

/** Names are bytes, so that a directory whose name is not UTF-8 is entered, and its matches are reported. */
function entriesOf(directory: Buffer): readonly Dirent<Buffer>[] {
  return orUndefined(() => readdirSync(directory, { withFileTypes: true, encoding: 'buffer' })) ?? []
}
