import { NightshiftError } from '../../model/errors.ts'
import type { LocalFile } from '../commands/types.ts'
import { quoted, shellLine } from './shell-line.ts'

/** One argument of a command: text that the user gave, or the path of a file that travels with the command. */
export interface Value {
  readonly text: string
  readonly file?: LocalFile
}

/** The arguments of one run of the command. */
export interface Arguments {
  /** counts from 1, as GNU parallel does */
  readonly seq: number
  readonly values: readonly Value[]
  /** names of the values, where the input has them */
  readonly names?: readonly (string | undefined)[]
}

/** What replaces a path, by what follows the number or name in a replacement string. The longest come first. */
const PARTS: readonly (readonly [suffix: string, part: (path: string) => string])[] = [
  ['/...', path => withoutExtensions(baseName(path), 3)],
  ['/..', path => withoutExtensions(baseName(path), 2)],
  ['/.', path => withoutExtensions(baseName(path), 1)],
  ['//', path => (path.includes('/') ? path.slice(0, path.lastIndexOf('/')) || '/' : '.')],
  ['/', baseName],
  ['...', path => withoutExtensions(path, 3)],
  ['..', path => withoutExtensions(path, 2)],
  ['.', path => withoutExtensions(path, 1)],
  ['', path => path]
]

function baseName(path: string): string {
  return path.slice(path.lastIndexOf('/') + 1)
}

function withoutExtensions(path: string, count: number): string {
  let rest = path
  for (let i = 0; i < count; i++) rest = rest.replace(/\.[^/.]+$/s, '')
  return rest
}

/** What a replacement string stands for; undefined for text in braces that is none. */
function resolve(inner: string, { seq, values, names }: Arguments): readonly Value[] | undefined {
  if (inner === '#') return [{ text: String(seq) }]
  for (const [suffix, part] of PARTS) {
    if (!inner.endsWith(suffix)) continue
    const found = valuesOf(inner.slice(0, inner.length - suffix.length), values, names)
    if (found !== undefined) return found.map(value => ({ ...value, text: part(value.text) }))
  }
  return undefined
}

/** Those who made a table name its columns, and must not have a value put in the place of code like `{print $1}`. */
const COLUMN_NAME = /^[\p{L}\p{M}\p{N}_ .:()%#/-]+$/u

function valuesOf(
  reference: string,
  values: readonly Value[],
  names: Arguments['names']
): readonly Value[] | undefined {
  if (reference === '') return values
  const named = COLUMN_NAME.test(reference) ? (names?.indexOf(reference) ?? -1) : -1
  if (named >= 0 && names?.lastIndexOf(reference) !== named)
    throw new NightshiftError('NS_E_USAGE', `several values are named ${reference}`, {
      remedy: 'name the one that you mean by its number, as in {2}'
    })
  const place = named >= 0 ? named : /^-?[1-9]\d{0,5}$/.test(reference) ? Number(reference) : undefined
  if (place === undefined) return undefined
  const value = named >= 0 ? values[named] : values.at(place > 0 ? place - 1 : place)
  return value === undefined ? undefined : [value]
}

/** A command as the user wrote it: the words of one program, or one line for a shell. */
export interface CommandTemplate {
  readonly words: readonly string[]
  /** replaces `{}` as the string for the whole input */
  readonly mark?: string
}

/** True for a command that a shell runs: GNU parallel hands over every command in this way. */
export function isShellLine({ words }: CommandTemplate): boolean {
  return words.length === 1
}

/** Like GNU parallel, adds the input at the end of a command that does not say where it goes. */
export function completed(template: CommandTemplate, sample: Arguments): CommandTemplate {
  const isUsed = template.words.some(word =>
    pieces(word, template.mark, sample).some(piece => typeof piece !== 'string')
  )
  if (isUsed) return template
  const mark = template.mark ?? '{}'
  return {
    ...template,
    words: isShellLine(template) ? [`${template.words[0] ?? ''} ${mark}`] : [...template.words, mark]
  }
}

/** The words of the command for these arguments. A shell line gives `sh -c LINE`, with `SHELL` as its first word. */
export function fill(template: CommandTemplate, args: Arguments): readonly string[] {
  const { words, mark } = template
  if (!isShellLine(template)) return words.flatMap(word => fillWord(word, args, mark))
  const parts = pieces(words[0] ?? '', mark, args).map(piece =>
    typeof piece === 'string' ? piece : piece.map(value => ({ text: value.text, atStart: safePath(value) }))
  )
  return [SHELL, '-c', shellLine(parts)]
}

/** One word with its replacement strings replaced. */
export function fillWord(word: string, args: Arguments, mark?: string): readonly string[] {
  return filledWords(pieces(word, mark, args))
}

/** Stands for the shell of the machine that runs the command. */
export const SHELL = '\0shell'

type Piece = string | readonly Value[]

/** Text in braces, but for a variable like `${HOME}`: a value `(…)` in its place would be run. */
const IN_BRACES = /\{(?:(?=\})|(?<!(?<!\\)(?:\\\\)*\$\{))([^{}\n]*)\}/g

/** The text around replacement strings, and what these stand for. */
function pieces(word: string, mark: string | undefined, args: Arguments): readonly Piece[] {
  const found: Piece[] = []
  let end = 0
  for (const match of word.matchAll(IN_BRACES)) {
    const inner = match[1] ?? ''
    const values = inner === '' && mark !== undefined ? undefined : resolve(inner, args)
    if (values === undefined) continue
    found.push(...marked(word.slice(end, match.index), mark, args), values)
    end = match.index + match[0].length
  }
  return [...found, ...marked(word.slice(end), mark, args)]
}

function marked(text: string, mark: string | undefined, { values }: Arguments): readonly Piece[] {
  if (mark === undefined) return text === '' ? [] : [text]
  return text.split(mark).flatMap((part, i) => [...(i === 0 ? [] : [values]), ...(part === '' ? [] : [part])])
}

/** Several values that are a word of their own stay several words. */
function filledWords(parts: readonly Piece[]): readonly string[] {
  const [first] = parts
  if (parts.length === 1 && typeof first === 'object') return first.map(safePath)
  if (parts.length === 0) return ['']
  return [
    parts
      .map((piece, i) => (typeof piece === 'string' ? piece : piece.map(i === 0 ? safePath : textOf).join(' ')))
      .join('')
  ]
}

function textOf({ text }: Value): string {
  return text
}

/**
 * A file name must not look like an option. Behind "@" compilers and many others read their options from another file,
 * and vim and perl run what follows "+" and "|", perl also behind blanks.
 */
function safePath({ text, file }: Value): string {
  return file !== undefined && /^[-@+|\s]/.test(text) ? `./${text}` : text
}

/** The command as a line that can be pasted into a shell. */
export function commandText(words: readonly string[]): string {
  return words[0] === SHELL ? (words[2] ?? '') : words.map(quoted).join(' ')
}
