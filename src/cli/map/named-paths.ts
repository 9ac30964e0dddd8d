import { join, normalize } from 'node:path'
import { type Arguments, type CommandTemplate, fill, type Value } from './replacement.ts'

const SHELL_WORD = /(?:'[^']*'|"[^"]*"|\\.|[^\s'"\\<>|&;()])+/g
const QUOTING = /'([^']*)'|"([^"]*)"|\\(.)/g

/** Stands for the folder of an input that is not below the current one. No name has this sign. */
const ELSEWHERE = '\0/'

/**
 * The paths below a folder that a command may name: as a word, as the value of an option, or in a line for a shell.
 * The inputs may be earlier results of those who run it, so `a=json.py` and `../out/json.py` name no `json.py` here.
 */
export function namedPaths(template: CommandTemplate, args: Arguments, cwd: string): readonly string[] {
  const values = args.values.map(value => masked(value, cwd))
  const words = fill(template, { ...args, values })
  const inLines = words.flatMap(word => word.match(SHELL_WORD) ?? []).map(word => word.replaceAll(QUOTING, '$1$2$3'))
  const elsewhere = new Set(values.map(({ text }) => text).filter(text => text.startsWith(ELSEWHERE)))
  return [...words, ...inLines]
    .flatMap(word => [word, word.slice(word.indexOf('=') + 1)])
    .filter(path => !elsewhere.has(normalize(path)))
    .map(path => normalize(unmasked(path)))
}

/** The name of a file without the signs at which words are cut. */
function masked(value: Value, cwd: string): Value {
  const { text, file } = value
  if (file === undefined) return value
  const start = file.hostPath === join(cwd, file.path) ? '' : ELSEWHERE
  return { file, text: start + text.replaceAll(/[^\w./-]/g, sign => `\0${sign.charCodeAt(0)}_`) }
}

function unmasked(path: string): string {
  return path.replaceAll(/\0(?:\/|(\d+)_)/g, (_, code?: string) =>
    code === undefined ? '' : String.fromCharCode(Number(code))
  )
}
