import { posix } from 'node:path'
import { errorMessage, NightshiftError } from '../../../model/errors.ts'

/** What a replacement string does to a value: `{/.}` takes the base name without its extension. */
export type Modifier = (value: string) => string

/** By the suffix that follows the position or column name, longest first. */
export const PATH_MODIFIERS: readonly (readonly [suffix: string, modifier: Modifier])[] = [
  ['/...', path => stripExtensions(baseName(path), 3)],
  ['/..', path => stripExtensions(baseName(path), 2)],
  ['/.', path => stripExtensions(baseName(path), 1)],
  ['//', path => posix.dirname(path).replace(/(?<=.)\/+$/s, '')],
  ['/', baseName],
  ['...', path => stripExtensions(path, 3)],
  ['..', path => stripExtensions(path, 2)],
  ['.', path => stripExtensions(path, 1)],
  ['', path => path]
]

function baseName(path: string): string {
  return path.slice(path.lastIndexOf('/') + 1)
}

function stripExtensions(path: string, count: number): string {
  let rest = path
  for (let i = 0; i < count; i++) rest = rest.replace(/\.[^/.]*$/, '')
  return rest
}

function lastExtensions(path: string, count: number): string {
  const parts = baseName(path).split('.')
  return parts.length > count ? parts.slice(-count).join('.') : ''
}

/** The syntax that `--plus` adds. It resembles bash's parameter expansion, but takes regular expressions. */
const PLUS_MODIFIERS: readonly (readonly [syntax: RegExp, apply: (value: string, a: string, b: string) => string])[] = [
  [/^\+\/$/, value => value.slice(0, Math.max(0, value.lastIndexOf('/')))],
  [/^\+(\.{1,3})$/, (value, dots) => lastExtensions(value, dots.length)],
  [/^:-(.+)$/, (value, fallback) => value || fallback],
  [/^:(\d+)$/, (value, start) => value.slice(Number(start))],
  [/^:(\d+):(\d+)$/, (value, start, length) => value.slice(Number(start), Number(start) + Number(length))],
  [/^##(.+)$/, (value, prefix) => value.replace(userRegExp(`^${prefix}`), '')],
  [/^#(.+)$/, (value, prefix) => value.replace(userRegExp(`^${prefix.replaceAll(/(?<!\\)\*(?!\?)/g, '*?')}`), '')],
  [/^%%(.+)$/, (value, suffix) => value.replace(userRegExp(`${suffix}$`), '')],
  [/^%(.+)$/, (value, suffix) => value.replace(userRegExp(`(.*)${suffix}$`), '$1')],
  [/^\/\/(.+?)\/(.*)$/, (value, from, to) => value.replace(userRegExp(from, 'g'), to)],
  [/^\/#(.+?)\/(.*)$/, (value, from, to) => value.replace(userRegExp(`^${from}`), to)],
  [/^\/%(.+?)\/(.*)$/, (value, from, to) => value.replace(userRegExp(`${from}$`), to)],
  [/^\/(.+?)\/(.*)$/, (value, from, to) => value.replace(userRegExp(from), to)],
  [/^\^\^(.+)$/, (value, part) => value.replace(userRegExp(part, 'g'), match => match.toUpperCase())],
  [/^\^(.+)$/, (value, part) => value.replace(userRegExp(`^${part}`), match => match.toUpperCase())],
  [/^,,(.+)$/, (value, part) => value.replace(userRegExp(part, 'g'), match => match.toLowerCase())],
  [/^,(.+)$/, (value, part) => value.replace(userRegExp(`^${part}`), match => match.toLowerCase())]
]

export function plusModifier(text: string): Modifier | undefined {
  for (const [syntax, apply] of PLUS_MODIFIERS) {
    const match = syntax.exec(text)
    if (match !== null) return value => apply(value, match[1] ?? '', match[2] ?? '')
  }
  return undefined
}

/** Perl syntax that JavaScript accepts with another meaning. */
const PERL_ONLY = /\[:[a-z]+:\]|(?<!\\)\\[AEGHKQRZhpz]/

/** @throws NS_E_USAGE */
export function userRegExp(source: string, flags = ''): RegExp {
  try {
    const [perl] = PERL_ONLY.exec(source) ?? []
    if (perl !== undefined) throw new Error(`${perl} is not supported in the regular expression ${source}`)
    return new RegExp(source, flags)
  } catch (cause) {
    throw new NightshiftError('NS_E_USAGE', errorMessage(cause), {
      remedy: 'use JavaScript syntax, such as \\s or [a-z]; escape a literal metacharacter with a backslash',
      cause
    })
  }
}
