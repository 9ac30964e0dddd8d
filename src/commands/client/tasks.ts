import { createHash } from 'node:crypto'
import { basename, delimiter, dirname, join, resolve } from 'node:path'
import picomatch from 'picomatch'
import { ABSENT, containsPath, type Stamp, stampAt, stampOf, tryStat } from '../../fs/entries.ts'
import { realLocation, RootedDir } from '../../fs/rooted-dir.ts'
import type { Stamps } from './journal.ts'
import { shortHash } from './json-lines-log.ts'
import { type PathWord, pathWords } from './path-words.ts'
import type { FilledCommand, CommandRequest, CommandStdin } from './types.ts'

/** A path that commands name, as it was before the run. Commands that name the same path share the object. */
export interface NamedPath {
  /** absolute, with the symlinks that the user typed */
  readonly typed: string
  /** see `RootedDir.locate` */
  readonly path: string
  type: 'file' | 'directory' | 'missing'
  stamp: Stamp
  /** number of commands that name it */
  users: number
  isAppendedTo: boolean
  isTruncated: boolean
}

/** A command with its identity and the paths it names. */
export interface PlannedTask<C extends FilledCommand = FilledCommand> {
  /** the same in a later run, wherever the command then stands in the input */
  readonly key: string
  readonly command: C
  readonly named: readonly NamedPath[]
}

const KERNEL_PATH = /^\/(dev(?!\/shm)|proc|sys)(\/|$)|^\/$/
const TOO_LONG = /\/[^/]{256}|^.{4096}/s
export const SYSTEM_PATH = /^\/(usr|s?bin|lib\w*|etc|nix|snap|System|opt\/homebrew)(\/|$)/
/** Entries of one directory or pattern that are looked at. */
const MAX_TRACKED_ENTRIES = 10_000
/** Matches of a pattern, times the number of commands. */
const MAX_PATTERN_MATCHES = 500_000

/** The commands of a request, and what they name. */
export class TaskList<C extends FilledCommand = FilledCommand> {
  readonly root: RootedDir
  readonly tasks: PlannedTask<C>[] = []
  /** by located path */
  readonly paths = new Map<string, NamedPath>()
  /** paths that the template names, whatever the input is */
  readonly constants: ReadonlySet<string>
  readonly env: NonNullable<CommandRequest['env']>
  readonly #request: Pick<CommandRequest, 'commands' | 'base' | 'more'>
  readonly #byTyped = new Map<string, NamedPath>()
  readonly #realDirectories = new Map<string, string>()
  readonly #matches = new Map<string, readonly string[]>()
  readonly #programs: readonly string[]
  readonly #keyCounts = new Map<string, number>()

  constructor(request: CommandRequest<C>) {
    this.#request = request
    this.env = request.env ?? { ...process.env }
    this.root = new RootedDir(request.cwd)
    const { words } = request.template
    const constant = pathWords(words.length === 1 ? ['-c', ...words] : words, this.env).map(({ text }) => text)
    this.constants = new Set(constant.map(text => this.root.locate(text)))
    this.#programs = constant.flatMap(text => this.#ownProgram(text) ?? [])
    this.add(request.commands)
  }

  add(commands: readonly C[]): readonly PlannedTask<C>[] {
    const hashes = commands.map(({ words, stdin = [] }) => shortHash([words, ...stdin.map(stdinKey)]))
    const keys = numbered(hashes, this.#keyCounts)
    const added = commands.map((command, i) => ({ key: keys[i] ?? '', command, named: this.#namedBy(command) }))
    for (const task of added) this.tasks.push(task)
    return added
  }

  /** The keys that releases up to data format 2 gave the commands, in input order. */
  legacyKeys(): readonly string[] {
    return numbered(
      this.#request.commands.map(({ words, files }) =>
        shortHash([words, files.map(({ path, hostPath, size, modifiedMs }) => [path, hostPath, size, modifiedMs])])
      )
    )
  }

  /** Files that every command depends on, without naming their paths. */
  sharedFiles(): readonly string[] {
    const files = [...(this.#request.base ?? []).map(({ hostPath }) => hostPath), ...this.#programs]
    return files.map(file => this.root.locate(file))
  }

  /** Whether a directory is one command's input, and not a place that all of them use. */
  isInputDirectory({ type, path, users }: NamedPath): boolean {
    return type === 'directory' && users === 1 && !this.constants.has(path) && !containsPath(path, this.root.path)
  }

  /** The files that a command names, and those in its input directories. */
  reads({ named }: PlannedTask<C>): Stamps {
    return named.flatMap((entry): Stamps => {
      if (entry.type === 'file') return [[entry.path, entry.stamp]]
      if (!this.isInputDirectory(entry)) return []
      const tree = new RootedDir(entry.path).walk(({ path }) => !/(^|\/)(\.git|__pycache__)$/.test(path))
      const files = take(tree, MAX_TRACKED_ENTRIES).filter(({ type }) => type !== 'directory')
      return files.map(({ hostPath }) => [hostPath, stampAt(hostPath)])
    })
  }

  /** Re-stats a command's paths. */
  refresh({ named }: PlannedTask<C>): void {
    for (const entry of named) Object.assign(entry, inspect(entry.path))
  }

  #namedBy({ words, files, outputDirectories }: FilledCommand): readonly NamedPath[] {
    const named = new Set(files.map(({ hostPath }) => this.#entry(hostPath)))
    const texts: readonly PathWord[] = outputDirectories?.map(text => ({ text })) ?? pathWords(words, this.env)
    for (const { text, redirect, isPattern } of texts) {
      const typed = resolve(this.root.path, text)
      if (KERNEL_PATH.test(typed) || TOO_LONG.test(typed)) continue
      const entry = this.#entry(typed)
      entry.isAppendedTo ||= redirect === 'append'
      entry.isTruncated ||= redirect === 'truncate'
      named.add(entry)
      if (isPattern === true) for (const match of this.#expand(text)) named.add(this.#entry(match))
    }
    for (const entry of named) entry.users++
    return [...named]
  }

  #entry(typed: string): NamedPath {
    const known = this.#byTyped.get(typed)
    if (known !== undefined) return known
    const parent = dirname(typed)
    const real = this.#realDirectories.getOrInsertComputed(parent, () => realLocation(parent))
    const path = real === parent ? typed : join(real, basename(typed))
    const { type, stamp } = inspect(path)
    // Commands that have yet to arrive will name it too.
    const users = this.#request.more !== undefined && this.constants.has(path) ? 1 : 0
    const entry = { typed, path, type, stamp, users, isAppendedTo: false, isTruncated: false }
    this.#byTyped.set(typed, entry)
    this.paths.set(path, entry)
    return entry
  }

  /** The paths that a shell pattern matches; its directory if they are too many. */
  #expand(pattern: string): readonly string[] {
    const known = this.#matches.get(pattern)
    if (known !== undefined) return known
    const prefix = /^[^*?[]*\//.exec(pattern)?.[0] ?? ''
    const rest = pattern.slice(prefix.length)
    const base = resolve(this.root.path, prefix)
    const depth = rest.split('/').length
    const commands = Math.max(this.#request.commands.length, this.tasks.length)
    const listing = `\0${depth}${base}`
    const tree = new RootedDir(base).walk(({ path }) => path.split('/').length <= depth)
    const paths = this.#matches.getOrInsertComputed(listing, () =>
      take(tree, MAX_TRACKED_ENTRIES).map(({ path }) => path)
    )
    const isMatch = picomatch(rest || '*', { noextglob: true })
    const literal = /^[^*?[{]*/.exec(rest)?.[0] ?? ''
    const found = paths.filter(path => path.startsWith(literal) && isMatch(path)).map(path => join(base, path))
    const matches = found.length * commands > MAX_PATTERN_MATCHES ? [base] : found
    this.#matches.set(pattern, matches)
    return matches
  }

  /** Where PATH finds a program that did not come with the system. */
  #ownProgram(name: string): string | undefined {
    if (!/^\w[\w.+-]*$/.test(name)) return undefined
    const candidates = (this.env['PATH'] ?? '').split(delimiter).map(bin => resolve(this.root.path, bin, name))
    const found = candidates.find(path => tryStat(path)?.isFile() === true)
    return found === undefined || SYSTEM_PATH.test(realLocation(found)) ? undefined : found
  }
}

function inspect(path: string): Pick<NamedPath, 'type' | 'stamp'> {
  const info = tryStat(path)
  const type = info?.isFile() === true ? 'file' : info?.isDirectory() === true ? 'directory' : 'missing'
  return { type, stamp: type === 'missing' ? ABSENT : stampOf(info) }
}

function stdinKey(part: CommandStdin): unknown {
  if (part instanceof Uint8Array) return createHash('sha256').update(part).digest('hex')
  return part.sha256 ?? [part.hostPath, stampAt(part.hostPath), part.start, part.end]
}

/** Makes equal keys distinct. */
function numbered(keys: readonly string[], counts = new Map<string, number>()): readonly string[] {
  return keys.map(key => {
    const count = (counts.get(key) ?? 0) + 1
    counts.set(key, count)
    return count === 1 ? key : `${key}-${count}`
  })
}

export function take<T>(items: Iterable<T>, max: number): readonly T[] {
  const taken: T[] = []
  for (const item of items) if (taken.push(item) >= max) break
  return taken
}
