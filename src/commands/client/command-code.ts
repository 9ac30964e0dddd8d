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

/** The name of the function that bash has exported as this variable. */
export function functionName(variable: string): string | undefined {
  return /^BASH_FUNC_(.*)%%$/.exec(variable)?.[1]
}

/** Finds the code that a command runs besides its line: the scripts that it names, and exported functions. */
export class CommandCode {
  readonly #list: TaskList
  /** variables by the word that mentions them */
  readonly #exported = new Map<string, string[]>()
  readonly #common: readonly string[]
  /** by source; undefined for a file that is no script */
  readonly #known = new Map<string, Code | undefined>()

  /** @param formerlyExported variables to look for, though they may be unset now */
  constructor(list: TaskList, formerlyExported: Iterable<string> = []) {
    this.#list = list
    for (const name of new Set([...Object.keys(list.env), ...formerlyExported])) {
      const word = functionName(name) ?? name
      this.#exported.set(word, [...(this.#exported.get(word) ?? []), name])
    }
    this.#common = list.sharedFiles()
  }

  /** Also returns the exported variables and functions that the command mentions, in its line or its code. */
  of({ command, named }: PlannedTask): { readonly code: readonly Code[]; readonly variables: ReadonlySet<string> } {
    const scripts = named.filter(
      ({ type, path }) => type === 'file' && (this.#list.constants.has(path) || SCRIPT.test(path))
    )
    const files = [...this.#common, ...scripts.map(({ path }) => path)].flatMap(path => this.#script(path) ?? [])
    const variables = new Set([...this.#variablesIn(command.words.join(' ')), ...files.flatMap(code => code.variables)])
    const functions: Code[] = []
    // The set grows while it is visited, as functions call others.
    for (const name of variables) {
      if (functionName(name) === undefined) continue
      const code = this.#function(name)
      functions.push(code)
      for (const used of code.variables) variables.add(used)
    }
    return { code: [...files, ...functions], variables }
  }

  #variablesIn(text: string): string[] {
    return [...new Set(text.match(IDENTIFIER))].flatMap(word => this.#exported.get(word) ?? [])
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
