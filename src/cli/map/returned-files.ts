// Finds the `--return` names under which the files of tested commands go where the program wrote them.
import { normalize } from 'node:path'
import { type Arguments, type CommandTemplate, fillWord } from '../../commands/client/template/replacement.ts'
import { isHidden } from '../../model/paths.ts'

export interface TestedOutputs {
  readonly args: Arguments
  /** what the command wrote without naming it */
  readonly files: readonly string[]
}

const MODIFIERS = ['', '.', '/', '/.', '//']
/** Bounds the search in a name that has many short values in it. */
const MAX_CANDIDATES = 500

/** A name that no replacement string explains for all of the commands is left out. */
export function returnNames(
  template: Pick<CommandTemplate, 'words' | 'mark'>,
  tested: readonly TestedOutputs[]
): string[] {
  const [first] = tested
  if (first === undefined) return []
  const filled = (name: string, args: Arguments): string => normalize(fillWord(name, args, template).join('\0'))
  const positions = first.args.values.length === 1 ? [''] : first.args.values.map((_, i) => String(i + 1))
  const strings = positions.flatMap(position => MODIFIERS.map(modifier => `{${position}${modifier}}`))
  const isTyped = (string: string): number => Number(template.words.some(word => word.includes(string)))
  const replacements = [...strings.map(string => (string === '{}' ? (template.mark ?? string) : string)), '{#}']
    .map(string => ({ string, text: filled(string, first.args) }))
    .filter(({ text }) => text !== '.')
    // Where two give the same text here, the one that the command uses is right for other inputs too.
    .sort((a, b) => b.text.length - a.text.length || isTyped(b.string) - isTyped(a.string))
  const fitsAll = (name: string): boolean => tested.every(({ args, files }) => files.includes(filled(name, args)))
  const names = first.files.flatMap(file => {
    const candidates = spellings(file, replacements).take(MAX_CANDIDATES)
    return isHidden(file) ? [] : (candidates.find(name => filled(name, first.args) === file && fitsAll(name)) ?? [])
  })
  return [...new Set(names)]
}

/** All ways to write a text with replacement strings, those that use them early first. */
function* spellings(
  rest: string,
  replacements: readonly { readonly string: string; readonly text: string }[]
): Generator<string> {
  if (rest === '') {
    yield ''
    return
  }
  const literal = { string: rest.charAt(0), text: rest.charAt(0) }
  const starts = [...replacements.filter(({ text }) => rest.startsWith(text)), literal]
  for (const { string, text } of starts)
    for (const end of spellings(rest.slice(text.length), replacements)) yield string + end
}
