import { NightshiftError } from '../../model/errors.ts'

/** A value for a shell line. */
export interface ShellValue {
  readonly text: string
  /** what takes its place at the start of a word */
  readonly atStart: string
}

/** Only the worker knows the value of `{%}`. No input can contain the marker, which has a null byte. */
export const JOB_SLOT = { marker: '\0%', variable: '${PARALLEL_JOBSLOT}' } as const

/** A text behind `<<EOF`: the quote of that word, the word, the rest of its line, and the text. */
const TEXT = /(?<!<)<<-?[ \t]*(['"\\]?)([^\s'"<>|&;()]+)['"]?((?:[ \t<>|&;()].*)?\n)((?:.*\n)*?)\t*\2\n/dg

/** Runs nothing, even where its quotes are the wrong ones. Null bytes are those of `namedPaths`. */
// oxlint-disable-next-line no-control-regex
const HARMLESS = /^[\p{L}\p{M}\p{N} _@%+=:,./\0-]*$/u
/** Without these a line has no quotes, comments or texts, and there is nothing to be wrong about. */
const INVOLVED = /['"`$\\#(]|<</
/** Bash expands the name of a file behind `>&` a second time, also where it comes from a variable. */
const TO_BOTH = />&(?![\d-]+\b)[ \t]*("[^"]*("|$)|'[^']*('|$)|[^\s'"<>|&;()])*$/
/** It calculates in these as in `$((`, and then runs a value such as `a[$(…)]`, from a variable too. */
const INDEX = /(\$\[|\$\{[#!]?[\w@*]+(\[|:(?![-=?+])))[^\]}]*$|(^|[\s;&|(])\w+(\+?=\(([^)]*\s)?)?\[[^\]]*$/
/** Brackets that were closed, with no others in them. */
const CLOSED = /\[[^[\]{}]*\]|\{[^[\]{}]*\}/g
/** There a name stands for what its variable holds, which may be another value of the line. */
const NAME = /\b[a-z_]/i

/**
 * A line for a shell with values in it, each quoted as its place asks. Only a shell knows that place for sure. So a
 * value that could run is set as a variable before the line: a shell takes no code from one, in whatever quotes.
 * @throws NS_E_USAGE where a value would run all the same
 */
export function shellLine(parts: readonly (string | readonly ShellValue[])[]): string {
  if (parts.every(part => (typeof part === 'string' ? !INVOLVED.test(part) : part.every(needsNoQuotes))))
    return parts.map(part => (typeof part === 'string' ? part : part.map(({ text }) => text).join(' '))).join('')
  const plain = parts.map(part => (typeof part === 'string' ? part : 'value'))
  const texts = [...`${plain.join('')}\n`.matchAll(TEXT)]
  const variables: string[] = []
  const variable = (content: string): string => {
    const name = `MAP_${variables.length + 1}`
    variables.push(`export ${name}=${quotedWithin([], content)}; `)
    return `\${${name}}`
  }
  const hasSigns = parts.flat().some(part => typeof part !== 'string' && !HARMLESS.test(part.text))
  let place: Place = { open: [] }
  const line = parts
    .map((piece, i) => {
      if (typeof piece === 'string') {
        place = placeBehind(plain.slice(0, i + 1).join(''), texts)
        return place.backslash === undefined || i === parts.length - 1 ? piece : piece.slice(0, -1) + place.backslash
      }
      const start = plain.slice(0, i).join('')
      const end = place.open.at(-1)
      // what a variable is set to begins a word where that is used
      const isStart = (isQuote(end) ? /(^|[\s<>|&;(])(\w+=)?["']$/ : /(^|[\s<>|&;(])(\w+=)?$/).test(start)
      if (hasSigns) for (const value of piece) checkCalculated(value.text, start, place)
      const text = piece
        .map((value, n) => placed(isStart || n > 0 ? value.atStart : value.text, start, place, variable))
        .join(' ')
      // behind a "$" these would be read as a command, or as another variable
      if (!start.endsWith('$') || !/^(?:[({[$]|$)/.test(text)) return text
      if (end === '\n') return ` ${text}`
      return isQuote(end) ? (end ?? '').repeat(2) + text : text
    })
    .join('')
  for (const [, , word = ''] of texts) checkTextEnd(word, line, plain.join(''))
  return variables.join('') + line
}

function needsNoQuotes({ text, atStart }: ShellValue): boolean {
  return text === atStart && /^[\w@%+=:,./-]+$/.test(text)
}

/** The slot is a number, so its variable needs no quotes, and works in arithmetic too. */
function slotVariable({ open, text }: Place): string {
  if (text === 'literal')
    throw new NightshiftError('NS_E_USAGE', '{%} is not supported in a quoted here-document', {
      remedy: 'read the environment variable PARALLEL_JOBSLOT there'
    })
  const end = open.at(-1)
  return text === undefined && (end === "'" || end === ESCAPES) ? `'${JOB_SLOT.variable}${end}` : JOB_SLOT.variable
}

/**
 * What stands for a value behind this start of a line.
 * @param variable sets one, and returns how it is named in the line
 */
function placed(value: string, start: string, { open, text }: Place, variable: (content: string) => string): string {
  if (value === JOB_SLOT.marker) return slotVariable({ open, text })
  if (HARMLESS.test(value)) return quotedWithin(open, value)
  if (TO_BOTH.test(start))
    throw new NightshiftError('NS_E_USAGE', `bash could run the value ${JSON.stringify(value)} behind ">&"`, {
      remedy: 'write "&>" in its place'
    })
  if (!INVOLVED.test(start) || text === 'literal') return quotedWithin(open, value)
  // with its quotes, as the text may be for another shell
  if (text === 'expanded') return variable(quotedWithin(open, value))
  const end = open.at(-1)
  if (end === '"') return variable(value)
  return end === "'" || end === ESCAPES ? `'"${variable(value)}"${end}` : `"${variable(value)}"`
}

/** For each value of a line in which one has signs of the shell. */
function checkCalculated(value: string, start: string, { open }: Place): void {
  if (HARMLESS.test(value) && !NAME.test(value)) return
  if (open.findLast(sign => sign !== '"') === SUM || (open.at(-1) !== "'" && INDEX.test(withoutClosed(start))))
    throw new NightshiftError('NS_E_USAGE', `bash could run the value ${JSON.stringify(value)} as it calculates`, {
      remedy: 'give only numbers for that place of the line'
    })
}

function withoutClosed(start: string): string {
  const shorter = start.replaceAll(CLOSED, '_')
  return shorter === start ? start : withoutClosed(shorter)
}

/** @param plain the same line without its values */
function checkTextEnd(word: string, line: string, plain: string): void {
  // within "$(" bash also ends a text at a line that only begins with the word, if a bracket follows
  const isEnd = (row: string): boolean => row === word || (row.startsWith(word) && row.includes(')'))
  const endsIn = (text: string): number => text.split(/\n\t*/).filter(isEnd).length
  if (endsIn(line) > endsIn(plain))
    throw new NightshiftError('NS_E_USAGE', `a value would end the text behind <<${word}, and the rest would run`, {
      remedy: 'end the text with another word'
    })
}

interface Place {
  /** see `readShell` */
  readonly open: readonly string[]
  /** what replaces a backslash at the end, which would take the first sign of a value, and with it the quotes */
  readonly backslash?: string
  /** in a text behind `<<EOF` itself, where a shell replaces variables; behind `<<'EOF'` it does not */
  readonly text?: 'expanded' | 'literal'
}

/** Where a value stands behind this start of a line, which has these texts in all. */
function placeBehind(start: string, texts: readonly RegExpExecArray[]): Place {
  // an "it's" in a text opens no quote for what follows the text
  const whole = placeIn(start.replaceAll(TEXT, '$3'), [])
  for (const { 1: quote, index, indices } of texts) {
    const [from, to] = indices?.[4] ?? [0, 0]
    if (start.length < from || start.length >= to) continue
    if (quote !== '') return { ...whole, text: 'literal' }
    // nor for a command in it. Elsewhere there, quotes may be for the program that reads it
    const inner = placeIn(start.slice(from), [...placeBehind(start.slice(0, index), []).open, '<<'])
    return inner.open.at(-1) === '<<' ? { ...inner, open: whole.open, text: 'expanded' } : inner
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

/** Begins quotes in which backslashes count. */
const ESCAPES = "$'"
/** A bracket within which a shell calculates. */
const SUM = '(('

/**
 * Reads the start of a shell line. `open` gets what would end the quotes, comments and commands it is in, as in
 * `"$(`. True where it ends with a backslash that belongs to what follows.
 */
function readShell(text: string, open: string[]): boolean {
  let i = 0
  for (; i < text.length; i++) {
    const sign = text.charAt(i)
    const end = open.at(-1)
    // a shell looks for the end of backquotes first, whatever is open within them
    if (sign === '`' && open.includes(sign)) open.length = open.indexOf(sign)
    else if (sign === '\\' && open.includes('`') && /[\\`]/.test(text.charAt(i + 1))) i++
    else if (sign === end || (sign === "'" && end === ESCAPES) || (sign === ')' && end === SUM)) open.pop()
    else if (end === "'" || end === '\n') continue
    else if (sign === '\\') i++
    else if (end === ESCAPES) continue
    else if (sign === '`' || (sign === '"' && !isText(end))) open.push(sign)
    else if (text.startsWith('$$', i)) i++
    else if (text.startsWith('$(', i)) {
      open.push(')')
      i++
    } else if (isText(end)) continue
    else if (sign === '(') open.push(end === SUM || text[i - 1] === '(' ? SUM : ')')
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

/** Nothing in it means something to a shell: `{}` does not, `{1..3}` would. */
const PLAIN = /^(?:[\w@%+=:,./-]|\{-?\w*[./#]{0,4}\})+$/

/** A word as every shell reads it back. Within quotes fish obeys a backslash before another, or before a quote. */
export function quoted(word: string): string {
  return PLAIN.test(word) ? word : `'${word.replaceAll(/'|\\(?=['\\]|$)/g, "'\\$&'")}'`
}
