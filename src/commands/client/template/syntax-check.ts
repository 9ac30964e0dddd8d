import { NightshiftError } from '../../../model/errors.ts'
import { type Arguments, COLUMN_NAME, type CommandTemplate, type Syntax, unreplaced } from './replacement.ts'
import { quoted } from '../../../model/shell-word.ts'

const PERL_EXPRESSION = /(?<!\$)\{-?\d*=.*?=\}/s
const UNSUPPORTED_PLUS = /(?<!\$)\{\d*(?:choose_k|uniq|host|sshlogin|hgrp|agrp|0%)\}/

/** @throws NS_E_USAGE for a replacement string of GNU parallel that would otherwise run as text */
export function refuseUnsupported(text: string, { plus }: Syntax): void {
  const [found] = PERL_EXPRESSION.exec(text) ?? (plus === true ? UNSUPPORTED_PLUS.exec(text) : null) ?? []
  if (found !== undefined)
    throw new NightshiftError('NS_E_USAGE', `the replacement string ${found} is not supported`, {
      remedy: "use --plus with {/old/new} or {%suffix}, or compute it in a shell line: 'x={}; echo ${x^^}'"
    })
}

/** Warns of braces that look like a column or position, but match none. */
export function unknownColumnWarnings(template: CommandTemplate, sample: Arguments): readonly string[] {
  const columns = (sample.names ?? []).filter(name => name !== undefined)
  return [...new Set(template.words.flatMap(word => unreplaced(word, template, sample)))].flatMap(inner => {
    if (/^-?[1-9]\d*[./]*$/.test(inner)) return `{${inner}} is left as text: the input has no such column`
    if (columns.length === 0 || !COLUMN_NAME.test(inner) || /^\s|\w\.\.\w/.test(inner)) return []
    return `{${inner}} is left as text: the columns are ${columns.join(', ')}`
  })
}

const SHELL_OPERATOR = /^(?:\|[|&]?|&&|;|[\d&]?>>?|<|2>&1)$|^(?:[\d&]?>>?|<) ?[{/]|^(?:\||&&|[\d&]?>>?) \S|\};$/
const SHELL_EXPANSION = /^\S*\$\(|^`|\}\/\*/

/** GNU parallel joins several words into a shell line. Here they are an argument vector, as with its `-q`. */
export function shellSyntaxWarnings(
  words: readonly string[],
  isExported: (name: string) => boolean
): readonly string[] {
  const found = words.find((word, i) => {
    // a delimiter or an inline script
    const isLiteral = (word.length === 1 ? /^-[dtFs]$/ : /^-[a-z]?[ce]$/).test(words[i - 1] ?? '')
    const variable = /\$\{?([A-Za-z]\w*)/.exec(word)?.[1]
    return (
      i > 0 &&
      !isLiteral &&
      (SHELL_OPERATOR.test(word) ||
        SHELL_EXPANSION.test(word) ||
        (variable !== undefined && (isExported(variable) || variable.startsWith('PARALLEL_'))))
    )
  })
  if (found === undefined) return []
  return [
    `${quoted(found)} is passed as an argument, not to a shell. ` +
      `For a shell line, quote the whole command: ${quoted(words.join(' '))}; -q silences this warning`
  ]
}
