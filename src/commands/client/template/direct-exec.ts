import { existsSync } from 'node:fs'
import { delimiter, join } from 'node:path'
import { SHELL } from '../types.ts'

const PLAIN_LINE = /^\w[\w.+-]*(?: [\w@%+=:,./-]+)*$/
/** These may exist as programs too, which behave differently. */
const BUILTIN =
  /^(?:(?:un)?alias|bg|cd|command|echo|fc|fg|getopts|hash|jobs|kill|printf|pwd|read|test|time|type|ulimit|umask|wait)$/

/** Returns a function that turns a shell line of plain words into an argument vector, which saves starting bash. */
export function directExec(
  env: Readonly<Record<string, string | undefined>>
): (words: readonly string[]) => readonly string[] {
  const programs = new Map<string, boolean>()
  const isProgram = (name: string): boolean =>
    !BUILTIN.test(name) &&
    !(`BASH_FUNC_${name}%%` in env) &&
    (env['PATH'] ?? '').split(delimiter).some(directory => existsSync(join(directory, name)))
  return words => {
    const [first, , line = ''] = words
    if (first !== SHELL || words.length !== 3 || 'BASH_ENV' in env || !PLAIN_LINE.test(line)) return words
    const argv = line.split(' ')
    const [name = ''] = argv
    if (!programs.has(name)) programs.set(name, isProgram(name))
    return programs.get(name) === true ? argv : words
  }
}
