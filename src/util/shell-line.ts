import { NightshiftError } from '../model/errors.ts'
import { PLAIN_WORD } from '../model/shell-word.ts'

export interface ShellValue {
  readonly text: string
  /** the form to use at the start of a word */
  readonly atStart: string
}

/** Only the worker knows the value of `{%}`. No input can contain the marker, which has a null byte. */
export const JOB_SLOT = { marker: '\0%', variable: '${PARALLEL_JOBSLOT}' } as const

/** A here-document. Captures the delimiter's quote, the delimiter, the rest of that line, and the body. */
const HEREDOC = /(?<!<)<<-?[ \t]*(['"\\]?)([^\s'"<>|&;()]+)['"]?((?:[ \t<>|&;()].*)?\n)((?:.*\n)*?)\t*\2\n/dg

/** Cannot inject code even if quoted wrongly. Null bytes are the masks of `namedPaths`. */
// oxlint-disable-next-line no-control-regex
const HARMLESS = /^[\p{L}\p{M}\p{N} _@%+=:,./\0-]*$/u
/** Without these a line has no quotes, comments or here-documents, so the quoting context is certain. */
const COMPLEX_SYNTAX = /['"`$\\#(]|<</
/** Bash expands the file name after `>&` twice, even if it comes from a variable. */
const REDIRECT_BOTH = />&(?![\d-]+\b)[ \t]*("[^"]*("|$)|'[^']*('|$)|[^\s'"<>|&;()])*$/
/** Subscripts and offsets are arithmetic contexts like `$((`, where `a[$(…)]` executes even from a variable. */
const ARITHMETIC_INDEX = /(\$\[|\$\{[#!]?[\w@*]+(\[|:(?![-=?+])))[^\]}]*$|(^|[\s;&|(])\w+(\+?=\(([^)]*\s)?)?\[[^\]]*$/
/** An innermost pair of closed brackets. */
const CLOSED = /\[[^[\]{}]*\]|\{[^[\]{}]*\}/g
/** In arithmetic an identifier expands to its variable, which may hold another input value. */
const IDENTIFIER = /\b[a-z_]/i

/**
 * Builds a shell line, quoting each value for its context. Only a shell can determine that context reliably, so values
 * with metacharacters are passed in variables, whose content is not parsed as code under any quoting.
 * @throws NS_E_USAGE if a value could still be executed
 */
export function shellLine(parts: readonly (string | readonly ShellValue[])[]): string {
  if (parts.every(part => (typeof part === 'string' ? !COMPLEX_SYNTAX.test(part) : part.every(needsNoQuotes))))
    return parts.map(part => (typeof part === 'string' ? part : part.map(({ text }) => text).join(' '))).join('')
  const plain = parts.map(part => (typeof part === 'string' ? part : 'value'))
  const heredocs = [...`${plain.join('')}\n`.matchAll(HEREDOC)]
  const variables: string[] = []
  const variable = (content: string): string => {
    const name = `MAP_${variables.length + 1}`
    variables.push(`export ${name}=${quotedWithin([], content)}; `)
    return `\${${name}}`
  }
  const hasMetacharacters = parts.flat().some(part => typeof part !== 'string' && !HARMLESS.test(part.text))
  let context: QuotingContext = { open: [] }
  const line = parts
    .map((piece, i) => {
      if (typeof piece === 'string') {
        context = contextAfter(plain.slice(0, i + 1).join(''), heredocs)
        return context.backslash === undefined || i === parts.length - 1
          ? piece
          : piece.slice(0, -1) + context.backslash
      }
      const start = plain.slice(0, i).join('')
      const end = context.open.at(-1)
      // An assigned value starts a word wherever the variable is used.
      const isStart = (isQuote(end) ? /(^|[\s<>|&;(])(\w+=)?["']$/ : /(^|[\s<>|&;(])(\w+=)?$/).test(start)
      if (hasMetacharacters) for (const value of piece) checkArithmetic(value.text, start, context)
      const text = piece
        .map((value, n) => renderValue(isStart || n > 0 ? value.atStart : value.text, start, context, variable))
        .join(' ')
      // After a "$" these would form a command substitution or another variable.
      if (!start.endsWith('$') || !/^(?:[({[$]|$)/.test(text)) return text
      if (end === '\n') return ` ${text}`
      return isQuote(end) ? (end ?? '').repeat(2) + text : text
    })
    .join('')
  for (const [, , word = ''] of heredocs) checkHeredocEnd(word, line, plain.join(''))
  return variables.join('') + line
}

function needsNoQuotes({ text, atStart }: ShellValue): boolean {
  return text === atStart && /^[\w@%+=:,./-]+$/.test(text)
}

/** The slot is a number, so its variable needs no quotes, and works in arithmetic too. */
function slotVariable({ open, text }: QuotingContext): string {
  if (text === 'literal')
    throw new NightshiftError('NS_E_USAGE', '{%} is not supported in a quoted here-document', {
      remedy: 'read the environment variable PARALLEL_JOBSLOT there'
    })
  const end = open.at(-1)
  return text === undefined && (end === "'" || end === ANSI_C_QUOTE) ? `'${JOB_SLOT.variable}${end}` : JOB_SLOT.variable
}

/**
 * Returns the shell text for a value that follows the prefix `start`.
 * @param variable defines a variable and returns a reference to it
 */
function renderValue(
  value: string,
  start: string,
  { open, text }: QuotingContext,
  variable: (content: string) => string
): string {
  if (value === JOB_SLOT.marker) return slotVariable({ open, text })
  if (HARMLESS.test(value)) return quotedWithin(open, value)
  if (REDIRECT_BOTH.test(start))
    throw new NightshiftError('NS_E_USAGE', `bash could run the value ${JSON.stringify(value)} after ">&"`, {
      remedy: 'write "&>" in its place'
    })
  if (!COMPLEX_SYNTAX.test(start) || text === 'literal') return quotedWithin(open, value)
  // Keep the quotes, because the here-document may feed another shell.
  if (text === 'expanded') return variable(quotedWithin(open, value))
  const end = open.at(-1)
  if (end === '"') return variable(value)
  return end === "'" || end === ANSI_C_QUOTE ? `'"${variable(value)}"${end}` : `"${variable(value)}"`
}

/** Rejects injection through arithmetic evaluation. Applies to all values of a line if any has metacharacters. */
function checkArithmetic(value: string, start: string, { open }: QuotingContext): void {
  if (HARMLESS.test(value) && !IDENTIFIER.test(value)) return
  if (
    open.findLast(token => token !== '"') === ARITHMETIC ||
    (open.at(-1) !== "'" && ARITHMETIC_INDEX.test(withoutClosed(start)))
  )
    throw new NightshiftError('NS_E_USAGE', `bash could run the value ${JSON.stringify(value)} in arithmetic`, {
      remedy: 'pass only numbers to an arithmetic expression'
    })
}

function withoutClosed(start: string): string {
  const shorter = start.replaceAll(CLOSED, '_')
  return shorter === start ? start : withoutClosed(shorter)
}

/**
 * Rejects a value that would terminate a here-document.
 * @param plain the same line without its values
 */
function checkHeredocEnd(word: string, line: string, plain: string): void {
  // Inside "$(", bash also ends a here-document at a line that starts with the delimiter and contains ")".
  const isEnd = (row: string): boolean => row === word || (row.startsWith(word) && row.includes(')'))
  const endsIn = (text: string): number => text.split(/\n\t*/).filter(isEnd).length
  if (endsIn(line) > endsIn(plain))
    throw new NightshiftError('NS_E_USAGE', `a value would end the here-document <<${word}, and the rest would run`, {
      remedy: 'use another delimiter'
    })
}

interface QuotingContext {
  /** see `readShell` */
  readonly open: readonly string[]
  /** replaces a trailing backslash, which would escape the value's opening quote */
  readonly backslash?: string
  /** set directly inside a here-document: `<<EOF` expands variables, `<<'EOF'` does not */
  readonly text?: 'expanded' | 'literal'
}

/** Returns the quoting context after the prefix `start`, given all here-documents of the line. */
function contextAfter(start: string, heredocs: readonly RegExpExecArray[]): QuotingContext {
  // An apostrophe in a here-document opens no quote for what follows it.
  const whole = scanContext(start.replaceAll(HEREDOC, '$3'), [])
  for (const { 1: quote, index, indices } of heredocs) {
    const [from, to] = indices?.[4] ?? [0, 0]
    if (start.length < from || start.length >= to) continue
    if (quote !== '') return { ...whole, text: 'literal' }
    // Nor does it for a command substitution inside. Elsewhere in the body, quotes may be meant for its reader.
    const inner = scanContext(start.slice(from), [...contextAfter(start.slice(0, index), []).open, '<<'])
    return inner.open.at(-1) === '<<' ? { ...inner, open: whole.open, text: 'expanded' } : inner
  }
  return whole
}

function scanContext(text: string, open: string[]): QuotingContext {
  return readShell(text, open) ? { open, backslash: isInterpolating(open.at(-1)) ? '\\\\' : '' } : { open }
}

/** Contexts in which only backslashes, backquotes and "$" are special. */
function isInterpolating(token: string | undefined): boolean {
  return token === '"' || token === '<<'
}

/** Whether a position of a line lies between two of its quotes. */
export function isQuotedAt(line: string, index: number): boolean {
  const isOpen = (text: string): boolean => isQuote(scanContext(text, []).open.at(-1))
  return isOpen(line.slice(0, index)) && !isOpen(line)
}

function isQuote(token: string | undefined): boolean {
  return token === "'" || token === '"'
}

/** Opens ANSI-C quoting, which interprets backslash escapes. */
const ANSI_C_QUOTE = "$'"
/** Opens an arithmetic context. */
const ARITHMETIC = '(('

/**
 * Scans a prefix of a shell line, keeping the terminators of open quotes, comments and substitutions on the stack
 * `open`. Returns true if it ends with a backslash that escapes the next character.
 */
function readShell(text: string, open: string[]): boolean {
  let i = 0
  for (; i < text.length; i++) {
    const token = text.charAt(i)
    const end = open.at(-1)
    // A closing backquote takes precedence over anything opened inside.
    if (token === '`' && open.includes(token)) open.length = open.indexOf(token)
    else if (token === '\\' && open.includes('`') && /[\\`]/.test(text.charAt(i + 1))) i++
    else if (token === end || (token === "'" && end === ANSI_C_QUOTE) || (token === ')' && end === ARITHMETIC))
      open.pop()
    else if (end === "'" || end === '\n') continue
    else if (token === '\\') i++
    else if (end === ANSI_C_QUOTE) continue
    else if (token === '`' || (token === '"' && !isInterpolating(end))) open.push(token)
    else if (text.startsWith('$$', i)) i++
    else if (text.startsWith('$(', i)) {
      open.push(')')
      i++
    } else if (isInterpolating(end)) continue
    else if (token === '(') open.push(end === ARITHMETIC || text[i - 1] === '(' ? ARITHMETIC : ')')
    else if (text.startsWith(ANSI_C_QUOTE, i)) {
      open.push(ANSI_C_QUOTE)
      i++
    } else if (token === "'") open.push(token)
    else if (token === '#' && /(^|\n|(?<!\\)[\s;&|(])$/.test(text.slice(0, i))) open.push('\n')
    // The ")" after a case pattern does not close a substitution.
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
 * Quotes a value for the given open contexts. Quotes have no effect in a here-document, so special characters are also
 * backslash-escaped, and each continuation line starts with a quote so that it cannot match the delimiter.
 */
function quotedWithin(open: readonly string[], text: string): string {
  const end = open.at(-1)
  if (end === '\n') return text.replaceAll('\n', ' ').replaceAll(/[\\$`]/g, '\\$&')
  let safe = text.replaceAll(/['"\\$`]/g, `'\\$&'`).replaceAll('\n', `'"\n"'`)
  if (end === '"') safe = text.replaceAll(/["\\$`]/g, '\\$&').replaceAll('\n', `"'\n'"`)
  else if (end !== "'" && end !== ANSI_C_QUOTE) safe = PLAIN_WORD.test(text) ? text : `'${safe}'`
  // A command in backquotes is parsed twice.
  for (const token of open) if (token === '`') safe = safe.replaceAll(/[\\$`]/g, '\\$&')
  return safe
}
