import { NightshiftError } from '../../../model/errors.ts'
import { type LocalFile, SHELL } from '../types.ts'
import { type Modifier, PATH_MODIFIERS, plusModifier } from './modifiers.ts'
import { isQuotedAt, JOB_SLOT, shellLine } from '../../../util/shell-line.ts'
import { quoted } from '../../../model/shell-word.ts'

/** One input value, with the file that it names, if any. */
export interface Value {
  readonly text: string
  readonly file?: LocalFile
}

export interface Arguments {
  /** counts from 1 */
  readonly seq: number
  readonly values: readonly Value[]
  /** column names, by position */
  readonly names?: readonly (string | undefined)[]
  /** positions up to this one are empty where a value is missing; higher ones are plain text, as in `a{3}` */
  readonly width?: number
  /** number of commands */
  readonly total?: number
}

/** Which replacement strings exist. */
export interface Syntax {
  /** stands for the whole input instead of `{}` */
  readonly mark?: string | undefined
  /** enables the replacement strings of GNU parallel's `--plus` */
  readonly plus?: boolean | undefined
  /** repeats the word around `{}` for each value, as `-X` and `-N` do */
  readonly repeatsContext?: boolean | undefined
}

/** A command before replacement: an argument vector, or one shell line. Without words, the input is the shell line. */
export interface CommandTemplate extends Syntax {
  readonly words: readonly string[]
  /** the first word is a function, builtin or assignment, which only a shell can run */
  readonly needsShell?: boolean | undefined
}

interface Replacement {
  readonly values: readonly Value[]
  /** stands for all values, not for one position */
  readonly isWholeInput?: boolean
}

type Piece = string | Replacement

export function isShellLine({ words }: CommandTemplate): boolean {
  return words.length === 1
}

/** Appends the input to a command that has no replacement string. */
export function completed(template: CommandTemplate, sample: Arguments): CommandTemplate {
  const { words, mark = '{}' } = template
  const isUsed = words.some(word => parse(word, template, sample).some(piece => typeof piece !== 'string'))
  if (isUsed || words.length === 0) return template
  return { ...template, words: isShellLine(template) ? [`${words[0] ?? ''} ${mark}`] : [...words, mark] }
}

/** The argument vector for this input; `[SHELL, '-c', line]` where a shell runs it. */
export function fill(template: CommandTemplate, args: Arguments): readonly string[] {
  const [first] = template.words
  if (first === undefined) return [SHELL, '-c', args.values.map(commandValue).join(' ')]
  if (isShellLine(template)) {
    const parts = withContext(parse(first, template, args), template).map(piece =>
      typeof piece === 'string' ? piece : piece.values.map(value => ({ text: value.text, atStart: safePath(value) }))
    )
    return [SHELL, '-c', shellLine(parts)]
  }
  const words = template.words.flatMap(word => fillWord(word, args, template))
  if (template.needsShell !== true && !words.some(word => word.includes(JOB_SLOT.marker))) return words
  return [SHELL, '-c', words.map(shellWord).join(' ')]
}

/** A file name is never shell code. */
function commandValue(value: Value): string {
  return value.file === undefined ? value.text : quoted(safePath(value))
}

/** Quotes a word so that an assignment stays one and the slot number expands. */
function shellWord(word: string): string {
  const [assignment = ''] = /^[A-Za-z_]\w*=/.exec(word) ?? []
  const parts = word.slice(assignment.length).split(JOB_SLOT.marker)
  return assignment + parts.map(part => part && quoted(part)).join(JOB_SLOT.variable) || "''"
}

/** Fills one word. It becomes several where it stands for several values. */
export function fillWord(word: string, args: Arguments, syntax: Syntax = {}): readonly string[] {
  const pieces = parse(word, syntax, args)
  const [first] = pieces
  if (pieces.length === 1 && typeof first === 'object') return first.values.map(safePath)
  const isRepeated = syntax.repeatsContext === true && !/\s/.test(word)
  return (isRepeated ? oncePerValue(pieces) : [withContext(pieces, syntax)]).map(joinPieces)
}

function joinPieces(pieces: readonly Piece[]): string {
  return pieces
    .map((piece, i) =>
      typeof piece === 'string' ? piece : piece.values.map(value => (i === 0 ? safePath(value) : value.text)).join(' ')
    )
    .join('')
}

/** Text in braces, except a shell variable like `${HOME}`: a value `(…)` in its place would run. */
const IN_BRACES = /\{(?:(?=\})|(?<!(?<!\\)(?:\\\\)*\$\{))([^{}\n]*)\}/g

/** The contents of braces that are not replacement strings. */
export function unreplaced(word: string, syntax: Syntax, args: Arguments): readonly string[] {
  return parse(word, syntax, args).flatMap(piece =>
    typeof piece === 'string' ? [...piece.matchAll(IN_BRACES)].map(([, inner = '']) => inner) : []
  )
}

function parse(word: string, { mark, plus }: Syntax, args: Arguments): readonly Piece[] {
  const pieces: Piece[] = []
  const addText = (text: string): void => {
    for (const [i, part] of (mark === undefined ? [text] : text.split(mark)).entries()) {
      if (i > 0) pieces.push({ values: args.values, isWholeInput: true })
      if (part !== '') pieces.push(part)
    }
  }
  let end = 0
  for (const { 0: match, 1: inner = '', index } of word.includes('{') ? word.matchAll(IN_BRACES) : []) {
    if (inner === '' && mark !== undefined) continue
    // between quotes, braces are often another language's, as in awk '{print}' beside a column "Print"
    const ignoresCase = (): boolean => !AWK_STATEMENT.test(inner) && !isQuotedAt(word, index)
    const replacement = resolve(inner, args, ignoresCase) ?? (plus === true ? resolvePlus(inner, args) : undefined)
    if (replacement === undefined) continue
    addText(word.slice(end, index))
    pieces.push(replacement)
    end = index + match.length
  }
  addText(word.slice(end))
  return pieces
}

function resolve(inner: string, args: Arguments, ignoresCase: () => boolean): Replacement | undefined {
  if (inner === '#') return constant(args.seq)
  if (inner === '%') return constant(JOB_SLOT.marker)
  for (const [suffix, modifier] of PATH_MODIFIERS) {
    if (!inner.endsWith(suffix)) continue
    const found = select(inner.slice(0, inner.length - suffix.length), modifier, args, ignoresCase)
    if (found !== undefined) return found
  }
  return undefined
}

function resolvePlus(inner: string, args: Arguments): Replacement | undefined {
  const { seq, total = seq } = args
  if (inner === '##') return constant(total)
  if (inner === '0#') return constant(String(seq).padStart(String(total).length, '0'))
  if (inner === 'slot') return constant(JOB_SLOT.marker)
  const [position = ''] = /^-?\d+/.exec(inner) ?? []
  const modifier = plusModifier(inner.slice(position.length))
  return modifier === undefined ? undefined : select(position, modifier, args, () => false)
}

function constant(value: string | number): Replacement {
  return { values: [{ text: String(value) }] }
}

/** @param reference a column name, a position, or empty for all values */
function select(
  reference: string,
  modifier: Modifier,
  args: Arguments,
  ignoresCase: () => boolean
): Replacement | undefined {
  const { values, names = [], width = values.length } = args
  const modified = (value: Value): Value => ({ ...value, text: modifier(value.text) })
  if (reference === '') return { values: values.map(modified), isWholeInput: true }
  const position =
    columnPosition(reference, names, ignoresCase) ?? (/^-?[1-9]\d{0,5}$/.test(reference) ? Number(reference) : 0)
  if (position === 0 || Math.abs(position) > width) return undefined
  const value = values.at(position > 0 ? position - 1 : position)
  return { values: value === undefined ? [] : [modified(value)] }
}

/** A header must not be able to turn code like `{print $1}` into a replacement string. */
export const COLUMN_NAME = /^[\p{L}\p{M}\p{N}_ .:()%#/-]+$/u

/** As a separate argument, an awk program has lost the quotes that would tell it from a column. */
const AWK_STATEMENT = /^(print|next|exit|getline)$/

/** @param ignoresCase is asked only if no column matches exactly */
function columnPosition(
  reference: string,
  names: readonly (string | undefined)[],
  ignoresCase: () => boolean
): number | undefined {
  if (names.length === 0 || !COLUMN_NAME.test(reference)) return undefined
  const fold = names.includes(reference) || !ignoresCase() ? String : (name: string) => name.normalize().toLowerCase()
  const positions = names.flatMap((name, i) => (name !== undefined && fold(name) === fold(reference) ? [i + 1] : []))
  if (positions.length > 1)
    throw new NightshiftError('NS_E_USAGE', `several values are named ${reference}`, {
      remedy: 'refer to the one you mean by its position, as in {2}'
    })
  return positions[0]
}

/** One copy of a word for each value of the input. */
function oncePerValue(word: readonly Piece[]): readonly (readonly Piece[])[] {
  const isWhole = (piece: Piece): piece is Replacement => typeof piece !== 'string' && piece.isWholeInput === true
  const count = word.find(isWhole)?.values.length ?? 0
  if (count < 2 || word.length === 1) return [word]
  return Array.from({ length: count }, (_, i) =>
    word.map(piece => (isWhole(piece) ? { values: piece.values.slice(i, i + 1) } : piece))
  )
}

/** Includes quotes only where they open and close within the word, so that a repetition keeps them balanced. */
const CONTEXT_WORD = /((?:[^\s<>|&;()`'"]|"[^\s"]*"|'[^\s']*')+)/

/** Turns `cp a{} dir` into `cp a1 a2 dir`. */
function withContext(pieces: readonly Piece[], { repeatsContext }: Syntax): readonly Piece[] {
  if (repeatsContext !== true) return pieces
  const text = pieces.map((piece, i) => (typeof piece === 'string' ? piece : `\0${i}\0`)).join('')
  const result: Piece[] = []
  for (const token of text.split(CONTEXT_WORD)) {
    const word = token.split('\0').map((part, i) => (i % 2 === 0 ? part : (pieces[Number(part)] ?? '')))
    const copies = oncePerValue(word.filter(piece => piece !== ''))
    for (const piece of copies.flatMap((copy, i) => (i === 0 ? copy : [' ', ...copy]))) {
      const last = result.at(-1)
      if (typeof piece === 'string' && typeof last === 'string') result[result.length - 1] = last + piece
      else result.push(piece)
    }
  }
  return result
}

/**
 * Keeps a file name from being read as an option (`-`), a response file (`@`), or a command of vim or perl (`+`, `|`,
 * also after whitespace).
 */
function safePath({ text, file }: Value): string {
  return file !== undefined && /^[-@+|\s]/.test(text) ? `./${text}` : text
}

/** The command as a line that can be pasted into a shell. */
export function commandText(words: readonly string[]): string {
  return words[0] === SHELL ? (words[2] ?? '') : words.map(quoted).join(' ')
}
