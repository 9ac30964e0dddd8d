// The exported variables and functions that commands use: a run records them, and resuming compares them.
import { ABSENT, type Stamp } from '../../fs/entries.ts'
import { CommandCode, functionName } from './command-code.ts'
import type { Journal } from './journal.ts'
import { shortHash } from './json-lines-log.ts'
import type { PlannedTask, TaskList } from './tasks.ts'

/** These differ between two terminals of one user. */
const OF_SESSION =
  /^(_|PWD|OLDPWD|SHLVL|PATH|TERM|COLUMNS|LINES|DISPLAY|TMPDIR|TMUX|STY|(SSH|XDG|DBUS|SLURM|NIGHTSHIFT|PARALLEL)_.*)$/
/** Enough to notice a change, and too little to confirm a guess at a secret. */
const STAMP_CHARS = 6

export class VariableRecorder {
  readonly #list: TaskList
  readonly #journal: Journal
  readonly #code: CommandCode
  #recorded: Set<string> | undefined

  constructor(list: TaskList, journal: Journal) {
    this.#list = list
    this.#journal = journal
    this.#code = new CommandCode(list)
  }

  /** The first call writes a note even without variables, to tell this run from stored ones that have none. */
  record(tasks: readonly PlannedTask[]): void {
    const names = new Set<string>()
    for (const task of tasks)
      for (const name of this.#code.of(task).variables) if (this.#recorded?.has(name) !== true) names.add(name)
    if (names.size === 0 && this.#recorded !== undefined) return
    this.#recorded = new Set([...(this.#recorded ?? []), ...names])
    this.#journal.add([{ type: 'variables', stamps: [...names].map(name => [name, stampOf(this.#list, name)]) }])
  }
}

/** Compares the environment with that of an earlier run. */
export class ChangedVariables {
  readonly #list: TaskList
  readonly #before: ReadonlyMap<string, Stamp>
  readonly #code: CommandCode

  constructor(list: TaskList, before: ReadonlyMap<string, Stamp>) {
    this.#list = list
    this.#before = before
    this.#code = new CommandCode(list, before.keys())
  }

  /** One that the command uses and that was changed, set or unset: `$NAME`, or `the function NAME`. */
  usedBy(task: PlannedTask): string | undefined {
    const used = [...this.#code.of(task).variables]
    const changed = used.find(name => (this.#before.get(name) ?? ABSENT) !== stampOf(this.#list, name))
    if (changed === undefined) return undefined
    const name = functionName(changed)
    return name === undefined ? `$${changed}` : `the function ${name}`
  }
}

function stampOf({ env, root }: TaskList, name: string): Stamp {
  const value = env[name]
  return value === undefined || OF_SESSION.test(name) ? ABSENT : shortHash([root.path, value]).slice(0, STAMP_CHARS)
}
