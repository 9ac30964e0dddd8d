import { existsSync } from 'node:fs'
import { basename, dirname, join, resolve } from 'node:path'
import { isWithin } from '../../fs/entries.ts'
import type { Variables } from '../../model/task.ts'
import { lineage } from '../shared/tree.ts'
import { importedModules, readSourceText, shebangWords } from './source-text.ts'
import { isExecutableFile } from './tools.ts'

const INTERPRETER = /^(python|pypy)(3(\.\d+t?)?)?$/
const SHELL = /^(ba|da|z|k)?sh$/
/** The command follows directly. */
const PREFIX = /^(\w+=.*|if|then|elif|else|while|until|do|!|\{)$/s
/** The command is one of the arguments. */
const WRAPPER = /^(env|exec|command|time|timeout|nice|ionice|nohup|stdbuf|taskset|flock|xargs|xvfb-run)$/
/** The operating system's tools are each machine's own, even those written in Python. */
export const SYSTEM_PROGRAMS = ['/usr/bin', '/usr/sbin', '/bin', '/sbin', '/snap']
const TOKEN = /#.*|[;&|()`\n]|(?:[^\s;&|()`<>'"\\]|\\.|'[^']*'|"(?:[^"\\]|\\[^])*")+/g

interface Word {
  readonly value: string
  /** as it is written in the command; absent in a script, where it cannot be replaced */
  readonly spelling?: string | undefined
}

/** Finds out which Python interpreters commands start, without running anything. */
export class PythonUsage {
  readonly executables = new Set<string>()
  /** paths into the environment's `bin` as commands spell them, with the name of that program */
  readonly spellings = new Map<string, string>()
  /** such paths in scripts */
  readonly hardCoded = new Set<string>()
  readonly consoleScripts = new Set<string>()
  readonly modules = new Set<string>()
  usesUv = false
  readonly #cwd: string
  readonly #env: Record<string, string>
  readonly #seen = new Set<string>()

  constructor(cwd: string, env: Variables) {
    this.#cwd = cwd
    this.#env = { ...env, PWD: cwd }
  }

  add(argv: readonly string[]): void {
    this.#command(argv.map(value => ({ value, spelling: value })))
    if (this.executables.size > 0) this.#addImports(argv.join(' '))
  }

  #command(words: readonly Word[]): void {
    const start = words.findIndex(({ value }) => !PREFIX.test(value))
    if (start < 0 || words[0]?.value === 'export') return this.#assign(words)
    const [program = { value: '' }, ...args] = words.slice(start)
    const name = basename(program.value)
    const operand = args.find(({ value }) => !/^(-|pipefail$)/.test(value))
    if (WRAPPER.test(name)) {
      const inner = args.findIndex(({ value }) => this.#locate(value) !== undefined)
      if (inner >= 0) this.#command(args.slice(inner))
    } else if (SHELL.test(name) || name === 'source' || name === '.') {
      if (operand === undefined) return
      const isLine = args.slice(0, args.indexOf(operand)).some(({ value }) => /^-\w*c$/.test(value))
      if (isLine) this.#shell(operand.value, operand.spelling !== undefined)
      else this.#source(operand)
    } else if (/^(uv|poetry|pipenv|pdm|hatch|conda|mamba)$/.test(name)) {
      if (operand?.value === 'run' && this.#isNew(name)) this.#projectRunner(name)
      for (const { value } of args) this.consoleScripts.add(value)
    } else if (this.#isNew(`${program.value}\0${program.spelling}\0${this.#env['PATH']}`)) this.#program(program)
  }

  #shell(text: string, isInCommand: boolean): void {
    let words: Word[] = []
    for (const [token] of `${text.replaceAll('\\\n', ' ')}\n`.matchAll(TOKEN)) {
      if (/^[#;&|()`\n]/.test(token)) {
        this.#command(words)
        words = []
        continue
      }
      const substitution = /^[^']*?\$\((.*)\)/s.exec(token)?.[1]
      if (substitution !== undefined) this.#shell(substitution, isInCommand)
      words.push({ value: this.#expand(token), spelling: isInCommand ? token : undefined })
    }
    this.#addImports(text)
  }

  #expand(token: string): string {
    return token
      .replace(/^(\w+=)?~(?=\/)/, '$1$$HOME')
      .replaceAll(
        /\$(?:(\w+)|\{(\w+)(?::?-([^}]*))?\})/g,
        (all, plain?: string, braced?: string, fallback?: string) => {
          return this.#env[plain ?? braced ?? ''] ?? fallback ?? all
        }
      )
      .replaceAll(/'([^']*)'|"([^"]*)"|\\(.)/g, '$1$2$3')
  }

  #assign(words: readonly Word[]): void {
    for (const word of words) {
      const [, name, value = ''] = /^(\w+)=(.{0,4096})$/.exec(word.value) ?? []
      if (name !== undefined) this.#env[name] = value
    }
  }

  #source(script: Word): void {
    const path = resolve(this.#cwd, script.value)
    if (!this.#isNew(path)) return
    if (!path.endsWith('/bin/activate')) return this.#shell(readSourceText(path), false)
    this.#env['PATH'] = `${dirname(path)}:${this.#env['PATH']}`
    this.#addPath(script)
  }

  #projectRunner(name: string): void {
    const project = lineage(this.#cwd).findLast(directory => existsSync(join(directory, 'pyproject.toml')))
    const nearest = lineage(this.#cwd)
      .map(directory => join(directory, '.venv'))
      .findLast(existsSync)
    let prefix = this.#env['VIRTUAL_ENV'] ?? nearest
    if (name === 'uv' && project !== undefined) {
      // the members of a workspace share the lock and the environment
      const root = lineage(project).findLast(directory => existsSync(join(directory, 'uv.lock'))) ?? project
      prefix = resolve(root, this.#env['UV_PROJECT_ENVIRONMENT'] ?? '.venv')
    }
    if (prefix === undefined || (name !== 'uv' && name !== 'poetry')) return
    this.usesUv ||= name === 'uv'
    this.executables.add(join(prefix, 'bin/python'))
  }

  #program(word: Word): void {
    const exported = this.#env[`BASH_FUNC_${word.value}%%`]
    if (exported !== undefined) return this.#shell(exported, false)
    const path = this.#locate(word.value)
    if (path === undefined) return
    if (INTERPRETER.test(basename(path))) {
      this.executables.add(path)
      return this.#addPath(word)
    }
    const script = isWithin(path, SYSTEM_PROGRAMS) ? '' : readSourceText(path)
    const shebang = shebangWords(script)
    const [interpreter] = shebang
    if (interpreter === undefined) return
    this.#addImports(script)
    const isInstalled = dirname(interpreter) === dirname(path) || /sys\.argv\[0\] = |load_entry_point/.test(script)
    if (!isInstalled || !INTERPRETER.test(basename(interpreter)))
      return this.#command([...shebang, path].map(value => ({ value })))
    this.executables.add(interpreter)
    this.consoleScripts.add(basename(path))
    this.#addPath(word)
  }

  #addPath({ value, spelling }: Word): void {
    if (!value.includes('/')) return
    if (spelling === undefined) this.hardCoded.add(resolve(this.#cwd, value))
    else this.spellings.set(spelling, basename(value))
  }

  #addImports(text: string): void {
    for (const name of importedModules(text)) this.modules.add(name)
  }

  #locate(program: string): string | undefined {
    const directories = program.includes('/') ? [''] : (this.#env['PATH'] ?? '').split(':')
    return directories.map(directory => resolve(this.#cwd, directory, program)).find(isExecutableFile)
  }

  #isNew(key: string): boolean {
    return this.#seen.size < this.#seen.add(key).size
  }
}

/** Points the paths that `PythonUsage` found in a command to the same programs in `bin`. */
export function redirectPrograms(
  argv: readonly string[],
  spellings: ReadonlyMap<string, string>,
  bin: string
): readonly string[] {
  if (spellings.size === 0) return argv
  const inLine = (line: string): string =>
    line.replaceAll(TOKEN, (token, offset: number) => {
      const name = spellings.get(token)
      if (name !== undefined) return join(bin, name).replaceAll(/[^\w/.-]/gu, '\\$&')
      // the line of an inner shell, or a command substitution
      return token.replace(
        /sh +-\w*c +$/.test(line.slice(0, offset)) ? /^(["'])(.*)(\1)$/s : /^([^']*?\$\()(.*)(\).*)$/s,
        (_, before: string, inner: string, after: string) => before + inLine(inner) + after
      )
    })
  const shell = argv.findIndex(word => SHELL.test(basename(word)))
  return argv.map((word, i) => {
    const name = spellings.get(word)
    if (name !== undefined) return join(bin, name)
    return shell >= 0 && i > shell && /^-\w*c$/.test(argv[i - 1] ?? '') ? inLine(word) : word
  })
}
