import { SHELL } from './types.ts'

/** A word of a command that may be a path. */
export interface PathWord {
  readonly text: string
  /** the shell, or `tee`, opens it for this */
  readonly redirect?: 'append' | 'truncate' | undefined
  /** the shell expands it as a pattern */
  readonly isPattern?: boolean
}

type Environment = Readonly<Record<string, string | undefined>>

const TOKEN = />>|>\|?|[<|&;()`\n]|(?:'[^']*'|"(?:[^"\\]|\\.)*"|\\.|[^\s'"\\<>|&;()`])+/gs
const QUOTED = /'([^']*)'|"((?:[^"\\]|\\.)*)"|\\(.)|\$\{(\w+)\}|\$(\w+)/gs
const IN_DOUBLE_QUOTES = /\\(["\\$`])|\$\{(\w+)\}|\$(\w+)/g
const MAX_PATH_CHARS = 4096
const MAX_NESTING = 3

/**
 * The words of a command that may be paths: arguments, values of options, and words of shell lines and inline scripts.
 * It errs towards too many; callers check what exists.
 */
export function pathWords(words: readonly string[], env: Environment): readonly PathWord[] {
  const found: PathWord[] = []
  const assigned = new Map<string, string>()
  const variable = (name = ''): string => assigned.get(name) ?? env[name] ?? `$${name}`

  const add = (word: PathWord, previous: string, depth: number): void => {
    const { text } = word
    found.push(word)
    const value = /^[^=/]*=(.+)$|^-[A-Za-z](.*[./].*)$|^@(.+)$/s.exec(text)?.slice(1).join('')
    if (value !== undefined) found.push({ text: value })
    if (depth < MAX_NESTING && (/^-\w*[ce]$/.test(previous) || /\$\(|`/.test(text))) scanLine(text, depth + 1)
  }

  const scanLine = (line: string, depth: number): void => {
    let previous = ''
    let tee: PathWord['redirect']
    for (const token of line.match(TOKEN) ?? []) {
      if (/^[<>|&;()`\n]/.test(token)) tee = undefined
      else if (token === 'tee') tee = 'truncate'
      else if (tee !== undefined && /^(-a|--append)$/.test(token)) tee = 'append'
      else {
        const text = unquote(token.replace(/^(\w+=)?~(?=\/|$)/, '$1${HOME}'), variable)
        const name = /^(\w+)=/.exec(token)?.[1]
        if (name !== undefined) assigned.set(name, text.slice(name.length + 1))
        const redirect = previous === '>>' ? 'append' : previous.startsWith('>') ? 'truncate' : tee
        add({ text, redirect, isPattern: /[*?[]/.test(token.replaceAll(QUOTED, '')) }, previous, depth)
        // as in open('in.txt','w')
        if (depth > 0) for (const [, , inner = ''] of token.matchAll(/(['"])(.*?)\1,/g)) found.push({ text: inner })
      }
      previous = token
    }
  }

  if (words[0] === SHELL) scanLine(words[2] ?? '', 0)
  else for (const [i, text] of words.entries()) add({ text }, words[i - 1] ?? '', 0)
  return found.filter(({ text }) => text !== '' && text.length < MAX_PATH_CHARS && !/\0|:\/\//.test(text))
}

function unquote(token: string, variable: (name?: string) => string): string {
  const expand = (_: string, escaped?: string, braced?: string, bare?: string): string =>
    escaped ?? variable(braced ?? bare)
  return token.replaceAll(
    QUOTED,
    (all, single?: string, double?: string, escaped?: string, braced?: string, bare?: string) =>
      single ?? double?.replaceAll(IN_DOUBLE_QUOTES, expand) ?? expand(all, escaped, braced, bare)
  )
}
