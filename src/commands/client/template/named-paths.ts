import { normalize } from 'node:path'
import { type Arguments, type CommandTemplate, fill, type Value } from './replacement.ts'

const SHELL_WORD = /(?:'[^']*'|"[^"]*"|\\.|[^\s'"\\<>|&;()])+/g
const QUOTING = /'([^']*)'|"([^"]*)"|\\(.)/g

/**
 * The paths that a command may name, as an argument, an option value or part of a shell line. Input file names may
 * come from untrusted workers, so an input `a=json.py` does not declare `json.py`.
 */
export function namedPaths(template: CommandTemplate, args: Arguments): readonly string[] {
  const values = args.values.map(masked)
  const words = fill(template, { ...args, values })
  const inLines = words.flatMap(word => word.match(SHELL_WORD) ?? []).map(word => word.replaceAll(QUOTING, '$1$2$3'))
  return [...words, ...inLines]
    .flatMap(word => [word, word.slice(word.indexOf('=') + 1)])
    .map(path => normalize(unmasked(path)))
}

/** Masks the metacharacters in a file name, so that it is not split at them. */
function masked(value: Value): Value {
  const { text, file } = value
  if (file === undefined) return value
  return { file, text: text.replaceAll(/[^\w./-]/g, character => `\0${character.charCodeAt(0)}_`) }
}

function unmasked(path: string): string {
  return path.replaceAll(/\0(\d+)_/g, (_, code: string) => String.fromCharCode(Number(code)))
}
