import { existsSync } from 'node:fs'
import { basename, dirname, isAbsolute, join } from 'node:path'
import { BoundedMap } from '../../../util/bounded-map.ts'
import { lineage } from '../../shared/tree.ts'

const MAX_ABSENT_PATHS = 5000
const MAX_WORDS = 500
const PROGRAM_DIRECTORY = /\/(s?bin|shims)$/

/** Notices when a command has failed for want of a program or path that only this machine has. */
export class OwnPrograms {
  readonly #absentPaths = new BoundedMap<string, true>(MAX_ABSENT_PATHS)
  /** by name: whether one of the caller's directories has it */
  readonly #programs = new Map<string, boolean>()

  recordLookup(path: string, isPresent: boolean): void {
    if (!isPresent) this.#absentPaths.set(path, true)
    const name = basename(path)
    if (PROGRAM_DIRECTORY.test(dirname(path))) this.#programs.set(name, isPresent || this.#programs.get(name) === true)
  }

  /** One that was looked for in vain, and that the errors name, in whatever language. */
  blamedBy(errors: string, exitCode: number): string | undefined {
    const isSilent = exitCode === 127 && errors === ''
    const words = isSilent ? [...this.#programs.keys()] : [...new Set(errors.match(/[\w./+@-]*\w/g))].slice(-MAX_WORDS)
    const searched = (process.env['PATH'] ?? '').split(':').filter(isAbsolute)
    return words.find(word =>
      isAbsolute(word)
        ? lineage(word).some(path => this.#absentPaths.has(path)) && existsSync(word)
        : this.#programs.get(word) === false && searched.some(directory => existsSync(join(directory, word)))
    )
  }
}
