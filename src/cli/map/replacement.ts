import { NightshiftError } from '../../model/errors.ts'
import type { LocalFile } from './files.ts'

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
  if (isShellLine(template)) return [SHELL, '-c', shellLine(pieces(words[0] ?? '', mark, args))]
  return words.flatMap(word => fillWord(word, args, mark))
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

/** A text behind `<<EOF`: the quote of that word, the word, the rest of its line, and the text. */
const TEXT = /(?<!<)<<-?[ \t]*(['"\\]?)([^\s'"<>|&;()]+)['"]?((?:[ \t<>|&;()].*)?\n)((?:.*\n)*?)\t*\2\n/dg

/** Values are quoted as the place asks where they stand: within the quotes of the line they must not end them. */
function shellLine(parts: readonly Piece[]): string {
  const plain = parts.map(part => (typeof part === 'string' ? part : 'value'))
  const texts = [...`${plain.join('')}\n`.matchAll(TEXT)]
  let open: readonly string[] = []
  const line = parts
    .map((piece, i) => {
      if (typeof piece === 'string') {
        const place = placeBehind(plain.slice(0, i + 1).join(''), texts)
        open = place.open
        return place.backslash === undefined || i === parts.length - 1 ? piece : piece.slice(0, -1) + place.backslash
      }
      checkQuotable(piece, plain.slice(0, i).join(''), texts)
      const before = parts[i - 1]
      const start = isQuote(open.at(-1)) ? /(^|[\s<>|&;(])["']$/ : /[\s<>|&;(]$/
      const isStart = before === undefined || (typeof before === 'string' && start.test(before))
      const text = piece.map(value => quotedWithin(open, isStart ? safePath(value) : value.text)).join(' ')
      // behind a "$" a value in brackets would be run
      const isCode = typeof before === 'string' && before.endsWith('$') && /^(?:[({[]|$)/.test(text)
      if (isCode && open.at(-1) === '\n') return ` ${text}`
      return isCode && isQuote(open.at(-1)) ? (open.at(-1) ?? '').repeat(2) + text : text
    })
    .join('')
  for (const [, , word = ''] of texts) {
    // within "$(" bash also ends a text at a line that only begins with the word, if a bracket follows
    const isEnd = (row: string): boolean => row === word || (row.startsWith(word) && row.includes(')'))
    const endsIn = (text: string): number => text.split(/\n\t*/).filter(isEnd).length
    if (endsIn(line) > endsIn(plain.join('')))
      throw new NightshiftError('NS_E_USAGE', `a value would end the text behind <<${word}, and the rest would run`, {
        remedy: 'end the text with another word'
      })
  }
  return line
}

/** Runs nothing, even where its quotes are the wrong ones. */
const HARMLESS = /^[\p{L}\p{M}\p{N} _@%+=:,./-]*$/u
/** Quotes have rules of their own within a `${…}`. One that is plain and has ended does no harm. */
const EXPANSION = /\$\{(?![^'"`\\\s(){}]*\})/
/** So they have within this one. */
const ESCAPES = "$'"
/** Stays first among what is open, once a line has had something that can be read in two ways. */
const DOUBT = 'doubt'
/** Within backquotes such a backslash goes before the command is read. */
const READ_TWICE = /^\\([\\`"]|\$\W)/
/** Behind these a "#" begins a comment, or is part of a word: `(a)#`, `$(a)#`, `=~ (a|#)`. */
const BEFORE_DOUBTFUL_COMMENT = /([)|]|(?<!\$)\(|\\\\[\s;&]|\\\n|[^\S \t\n])$/
/** Bash expands the name of a file behind `>&` a second time, when its quotes are gone. */
const TO_BOTH = />&(?![\d-]+\b)[ \t]*("[^"]*("|$)|'[^']*('|$)|[^\s'"<>|&;()])*$/

/**
 * Refuses values that could run where `readShell` may be wrong about the quotes.
 * @param start of the line, up to these values
 */
function checkQuotable(values: readonly Value[], start: string, texts: readonly RegExpExecArray[]): void {
  const risky = values.find(({ text }) => !HARMLESS.test(text))
  if (risky === undefined) return
  if (TO_BOTH.test(start))
    throw new NightshiftError('NS_E_USAGE', `bash could run the value ${JSON.stringify(risky.text)} behind ">&"`, {
      remedy: 'write "&>" in its place'
    })
  const isRead = (at: number): boolean =>
    texts.some(({ index, indices }) => {
      const [from, to] = indices?.[4] ?? [0, 0]
      return at === index ? !isQuote(placeBehind(start.slice(0, at), []).open.at(-1)) : from <= at && at < to
    })
  const unread = [...start.matchAll(/(?<!<)<<(?!<)(?=.*\n)/g)].find(({ index }) => !isRead(index))
  const { open } = placeBehind(start, texts)
  const from = unread?.index ?? (open.includes(ESCAPES) ? start.lastIndexOf(ESCAPES) : start.search(EXPANSION))
  if (from < 0 && !open.includes(DOUBT)) return
  const [value, form] = [risky.text, start.slice(Math.max(0, from))].map(text => JSON.stringify(text.slice(0, 40)))
  throw new NightshiftError('NS_E_USAGE', `the value ${value} cannot be quoted safely behind ${form}`, {
    remedy: 'begin the line with v={}; and write "$v" in that place'
  })
}

interface Place {
  /** see `readShell` */
  readonly open: readonly string[]
  /** what replaces a backslash at the end, which would take the first sign of a value, and with it the quotes */
  readonly backslash?: string
}

/** Where a value stands behind this start of a line, which has these texts in all. */
function placeBehind(start: string, texts: readonly RegExpExecArray[]): Place {
  // an "it's" in a text opens no quote for what follows the text
  const whole = placeIn(start.replaceAll(TEXT, '$3'), [])
  for (const { 1: quote, index, indices } of texts) {
    const [from, to] = indices?.[4] ?? [0, 0]
    if (quote !== '' || start.length < from || start.length >= to) continue
    // nor for a command in it. Elsewhere there, quotes may be for the program that reads it
    const inner = placeIn(start.slice(from), [...placeBehind(start.slice(0, index), []).open, '<<'])
    return inner.open.at(-1) === '<<' ? { ...inner, open: whole.open } : inner
  }
  return whole
}

function placeIn(text: string, open: string[]): Place {
  return readShell(text, open) ? { open, backslash: isText(open.at(-1)) ? '\\\\' : '' } : { open }
}

/** Only backslashes, backquotes and "$" mean something there. */
function isText(sign: string | undefined): boolean {
  return sign === '"' || sign === '<<'
}

function isQuote(sign: string | undefined): boolean {
  return sign === "'" || sign === '"'
}

/**
 * Reads the start of a shell line. `open` gets what would end the quotes, comments and commands it is in, as in
 * `"$(`. True where it ends with a backslash that belongs to what follows.
 */
function readShell(text: string, open: string[]): boolean {
  let i = 0
  for (; i < text.length; i++) {
    const sign = text.charAt(i)
    if (isInDoubt(text, i, open)) open.unshift(DOUBT)
    const end = open.at(-1)
    // a shell looks for the end of backquotes first, whatever is open within them
    if (sign === '`' && open.includes(sign)) open.length = open.indexOf(sign)
    else if (sign === '\\' && open.includes('`') && /[\\`]/.test(text.charAt(i + 1))) i++
    else if (sign === end || (sign === "'" && end === ESCAPES)) open.pop()
    else if (end === "'" || end === '\n') continue
    else if (sign === '\\') i++
    else if (end === ESCAPES) continue
    else if (sign === '`' || (sign === '"' && !isText(end))) open.push(sign)
    else if (text.startsWith('$$', i)) i++
    else if (text.startsWith('$(', i)) {
      open.push(')')
      i++
    } else if (isText(end)) continue
    else if (sign === '(') open.push(')')
    else if (text.startsWith(ESCAPES, i)) {
      open.push(ESCAPES)
      i++
    } else if (sign === "'") open.push(sign)
    else if (sign === '#' && /(^|\n|(?<!\\)[\s;&|(])$/.test(text.slice(0, i))) open.push('\n')
    // the bracket behind one of its patterns ends no command
    else if (isCommand('case', text, i)) open.push('esac')
    else if (end === 'esac' && isCommand(end, text, i)) open.pop()
  }
  return i > text.length
}

function isInDoubt(text: string, at: number, open: readonly string[]): boolean {
  if (text[at] !== '#') return open.includes('`') && READ_TWICE.test(text.slice(at, at + 3))
  const end = open.at(-1)
  return !isQuote(end) && !isText(end) && end !== '\n' && BEFORE_DOUBTFUL_COMMENT.test(text.slice(0, at))
}

function isCommand(word: string, text: string, at: number): boolean {
  if (!text.startsWith(word, at) || !/[\s;&|)<>`]/.test(text.charAt(at + word.length))) return false
  return /(^|[\n;&|({`!]|\b(do|then|else|if|elif|while|until)\s)\s*$/.test(text.slice(0, at))
}

/**
 * A value as a shell reads it back where these quotes and commands are open. In a text behind `<<EOF` quotes mean
 * nothing: so whatever a shell obeys there has a backslash, and a further line of a value begins with a quote, as it
 * could end the text.
 */
function quotedWithin(open: readonly string[], text: string): string {
  const end = open.at(-1)
  if (end === '\n') return text.replaceAll('\n', ' ').replaceAll(/[\\$`]/g, '\\$&')
  let safe = text.replaceAll(/['"\\$`]/g, `'\\$&'`).replaceAll('\n', `'"\n"'`)
  if (end === '"') safe = text.replaceAll(/["\\$`]/g, '\\$&').replaceAll('\n', `"'\n'"`)
  else if (end !== "'" && end !== ESCAPES) safe = PLAIN.test(text) ? text : `'${safe}'`
  // a command between backquotes is read twice
  for (const sign of open) if (sign === '`') safe = safe.replaceAll(/[\\$`]/g, '\\$&')
  return safe
}

function textOf({ text }: Value): string {
  return text
}

/** A file name with a leading dash must not look like an option. */
function safePath({ text, file }: Value): string {
  return file !== undefined && text.startsWith('-') ? `./${text}` : text
}

/** Nothing in it means something to a shell: `{}` does not, `{1..3}` would. */
const PLAIN = /^(?:[\w@%+=:,./-]|\{-?\w*[./#]{0,4}\})+$/

/** A word as every shell reads it back. Within quotes fish obeys a backslash before another, or before a quote. */
export function quoted(word: string): string {
  return PLAIN.test(word) ? word : `'${word.replaceAll(/'|\\(?=['\\]|$)/g, "'\\$&'")}'`
}

/** The command as a line that can be pasted into a shell. */
export function commandText(words: readonly string[]): string {
  return words[0] === SHELL ? (words[2] ?? '') : words.map(quoted).join(' ')
}
