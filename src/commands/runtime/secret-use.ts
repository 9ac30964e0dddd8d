// Notices on another machine that a run may depend on a withheld secret. In the caller's file system,
// `CallerFileSystem` also looks at all that the run reads.
import { readFileSync } from 'node:fs'
import { tryStat } from '../../fs/entries.ts'
import type { CommandFailure } from '../../model/command.ts'
import type { Variables } from '../../model/task.ts'
import { osPath } from '../../util/os-string.ts'
import { orUndefined } from '../../util/fallible.ts'
import { placeholderIn, secretUsedIn, withheldIn } from '../shared/secrets.ts'
import { observedFailure } from './caller/verdict.ts'
import type { SourcedEntry } from './staging-area.ts'

/** Larger files are data. */
const MAX_SCANNED_BYTES = 1024 ** 2

/** A quick command should not pay for a search of its environment. */
const withheldByJob = new WeakMap<Variables, readonly string[]>()

export class SecretUse {
  readonly #names: readonly string[]
  #used: string | undefined

  /**
   * @param env of the job, with the placeholders
   * @param own of the command, with the secrets that it names
   */
  constructor(env: Variables, own: Variables = {}) {
    const withheld = withheldByJob.getOrInsertComputed(env, () => withheldIn(env))
    this.#names = withheld.filter(name => own[name] === undefined)
    for (const [name, value] of this.#names.length === 0 ? [] : Object.entries(env))
      if (name.startsWith('BASH_FUNC_')) this.inCode(Buffer.from(value))
  }

  get isPossible(): boolean {
    return this.#names.length > 0
  }

  get failure(): CommandFailure | undefined {
    return this.#used === undefined ? undefined : observedFailure({ kind: 'secret', path: this.#used })
  }

  inCode(code: Buffer): void {
    this.#used ??= secretUsedIn(code, this.#names)
  }

  inOutput(bytes: Buffer): void {
    this.#used ??= placeholderIn(bytes, this.#names)
  }

  inEntries(entries: readonly SourcedEntry[]): void {
    for (const { source } of this.isPossible ? entries : []) if (source !== undefined) this.inCode(readIfSmall(source))
  }

  inWrittenFiles(list: () => readonly { readonly file: string }[]): void {
    for (const { file } of this.isPossible ? list() : []) this.inOutput(readIfSmall(file))
  }
}

/** Empty for anything but a small, readable file. */
export function readIfSmall(path: string): Buffer {
  const stats = tryStat(path)
  const isSmall = stats?.isFile() === true && stats.size <= MAX_SCANNED_BYTES
  return (isSmall ? orUndefined(() => readFileSync(osPath(path))) : undefined) ?? Buffer.alloc(0)
}
