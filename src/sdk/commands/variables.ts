// The exported variables and functions that commands use, as stamps beside those of the project's files.
import { ABSENT, type Stamp } from '../../fs/entries.ts'
import { CommandCode } from './command-code.ts'
import type { Stamps } from './journal.ts'
import { shortHash } from './json-lines-log.ts'
import type { PlannedTask, TaskList } from './tasks.ts'

/** Starts the key of a variable's stamp. Alone, it marks a run that recorded its variables. */
const PREFIX = '$'
/** These differ between two terminals of one user. */
const OF_SESSION =
  /^(_|PWD|OLDPWD|SHLVL|PATH|TERM|COLUMNS|LINES|DISPLAY|TMPDIR|TMUX|STY|(SSH|XDG|DBUS|SLURM|NIGHTSHIFT|PARALLEL)_.*)$/
/** Enough to notice a change, and too little to confirm a guess at a secret. */
const STAMP_CHARS = 6

export function isVariableKey(key: string): boolean {
  return key.startsWith(PREFIX)
}

/** `$NAME`, or `the function NAME`. */
export function describeVariable(key: string): string {
  const name = /^\$BASH_FUNC_(.*)%%$/.exec(key)?.[1]
  return name === undefined ? key : `the function ${name}`
}

export function variableStamps(list: TaskList): Stamps {
  const code = new CommandCode(list)
  const used = new Set(list.tasks.flatMap(task => code.variablesOf(task)))
  return [[PREFIX, ABSENT], ...[...used].map(name => [PREFIX + name, stampOfVariable(list, name)] as const)]
}

/** Compares the environment with that of an earlier run. */
export class ChangedVariables {
  readonly #list: TaskList
  readonly #before: ReadonlyMap<string, Stamp>
  readonly #code: CommandCode

  constructor(list: TaskList, earlier: Stamps) {
    this.#list = list
    this.#before = new Map(earlier.flatMap(([key, stamp]) => (isVariableKey(key) ? [[key.slice(1), stamp]] : [])))
    this.#code = new CommandCode(list, this.#before.keys())
  }

  /** The key of one that the command uses, and that was changed, set or unset. */
  usedBy(task: PlannedTask): string | undefined {
    if (!this.#before.has('')) return undefined
    const changed = this.#code
      .variablesOf(task)
      .find(name => (this.#before.get(name) ?? ABSENT) !== stampOfVariable(this.#list, name))
    return changed === undefined ? undefined : PREFIX + changed
  }
}

function stampOfVariable({ env, root }: TaskList, name: string): Stamp {
  const value = env[name]
  return value === undefined || OF_SESSION.test(name) ? ABSENT : shortHash([root.path, value]).slice(0, STAMP_CHARS)
}
