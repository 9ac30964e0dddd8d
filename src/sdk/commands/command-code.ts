import { readFileSync } from 'node:fs'
import { tryStat } from '../../fs/entries.ts'
import { orUndefined } from '../../util/fallible.ts'
import { osPath } from '../../util/os-string.ts'
import type { PlannedTask, TaskList } from './tasks.ts'

const SCRIPT = /\.((ba|z)?sh|py|r|jl|[cm]?js|rb|pl|awk)$/i
const MAX_SCRIPT_BYTES = 1024 ** 2
/** A job may have 100,000 source files as its inputs. */
const MAX_SCRIPTS = 200
const IDENTIFIER = /[A-Za-z_]\w*/g

/** A script or an exported function. */
export interface Code {
  /** the file, or the variable that holds the function */
  readonly source: string
  readonly text: string
  /** the exported variables that it mentions, among them those of functions */
  readonly variables: readonly string[]
}

/** Finds the code that a command runs besides its line: the scripts that it names, and exported functions. */
export class CommandCode {
  readonly #list: TaskList
  readonly #exported: ReadonlySet<string>
  readonly #common: readonly string[]
  /** by source; undefined for a file that is no script */
  readonly #known = new Map<string, Code | undefined>()

  /** @param formerlyExported variables to look for, though they may be unset now */
  constructor(list: TaskList, formerlyExported: Iterable<string> = []) {
    this.#list = list
    this.#exported = new Set([...Object.keys(list.env), ...formerlyExported])
    this.#common = list.sharedFiles()
  }

  of({ command, named }: PlannedTask): readonly Code[] {
    const scripts = named.filter(
      ({ type, path }) => type === 'file' && (this.#list.constants.has(path) || SCRIPT.test(path))
    )
    const files = [...this.#common, ...scripts.map(({ path }) => path)].flatMap(path => this.#script(path) ?? [])
    const variables = new Set([...this.#variablesIn(command.words.join(' ')), ...files.flatMap(code => code.variables)])
    const functions: Code[] = []
    // The set grows while it is visited, as functions call others.
    for (const name of variables) {
      if (!name.startsWith('BASH_FUNC_')) continue
      const code = this.#function(name)
      functions.push(code)
      for (const used of code.variables) variables.add(used)
    }
    return [...files, ...functions]
  }

  /** The exported variables and functions that a command mentions, in its line or its code. */
  variablesOf(task: PlannedTask): readonly string[] {
    return [...this.#variablesIn(task.command.words.join(' ')), ...this.of(task).flatMap(({ variables }) => variables)]
  }

  #variablesIn(text: string): string[] {
    const names = [...new Set(text.match(IDENTIFIER))]
    return names.flatMap(name => [name, `BASH_FUNC_${name}%%`]).filter(name => this.#exported.has(name))
  }

  #function(name: string): Code {
    const text = this.#list.env[name] ?? ''
    const code = this.#known.get(name) ?? { source: name, text, variables: this.#variablesIn(text) }
    this.#known.set(name, code)
    return code
  }

  #script(path: string): Code | undefined {
    if (this.#known.has(path) || this.#known.size >= MAX_SCRIPTS) return this.#known.get(path)
    const isSmall = (tryStat(path)?.size ?? Infinity) <= MAX_SCRIPT_BYTES
    const text = isSmall ? orUndefined(() => readFileSync(osPath(path), 'utf8')) : undefined
    const isText = text !== undefined && !text.includes('\0')
    this.#known.set(path, isText ? { source: path, text, variables: this.#variablesIn(text) } : undefined)
    return this.#known.get(path)
  }
}
