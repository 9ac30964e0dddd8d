import { both, type FilePair, Mismatch } from '../pair.ts'
import { IS_WORD_BYTE, LOOKAHEAD, TextCursor } from './text-cursor.ts'
import { syntaxOf, type TextSyntax } from './text-syntax.ts'
import { type Locate, mismatchAt, type NumberSink } from './survey.ts'
import { compareNumbers, namedCloseness } from './tolerance.ts'
import type { DifferenceSeverity } from '../../../model/comparison.ts'

const [NEWLINE, SPACE, PLUS, MINUS] = [0x0a, 0x20, 0x2b, 0x2d]
const MAX_PADDING = 32
const HEAD_BYTES = 64 * 1024

/** Text, CSV and JSON are equal if they differ only in floating-point numbers. Nothing is parsed into a tree. */
export async function compareText(pair: FilePair): Promise<void> {
  const newSyntax = syntaxOf(pair.name, pair.regions[0].read(0, HEAD_BYTES).toString())
  let syntax = newSyntax()
  await compareNumbers(pair, {
    walk: sink => walk(pair, (syntax = newSyntax()), sink),
    nameOf: column => syntax.nameOf(column),
    isTable: syntax.isTable
  })
}

function walk({ regions, rule, report, demandsIdentity }: FilePair, syntax: TextSyntax, sink: NumberSink): void {
  const [a, b] = both(regions, region => new TextCursor(region))
  const precision = { decimals: 0, digits: 0, hasInteger: false, fitsSingle: () => a.fitsSingle() && b.fitsSingle() }
  let line = 1
  let numbers = 0
  let column = 0
  let isInWord = false
  let watchesSpelling = rule.tolerance === 0
  const locate: Locate = () => ({
    place: `line ${line}, number ${numbers}`,
    numberLine: line,
    expected: a.numberText(),
    actual: b.numberText()
  })
  for (;;) {
    if (a.end - a.at < LOOKAHEAD) a.refill()
    if (b.end - b.at < LOOKAHEAD) b.refill()
    if (a.at === a.end && b.at === b.end) return
    if (!isInWord && syntax.allowsNumber && areNumbers(a, b, syntax.isTable)) {
      numbers++
      // an imaginary part has the rounding errors of its real part
      if (!a.isImaginary || numbers === 1) column = syntax.onNumber()
      if (a.isInteger && b.isInteger && (isSameText(a, b) || !namedCloseness(rule, syntax.nameOf(column)))) {
        if (!isSameText(a, b)) throw mismatchAt(locate(), severityAt(a, b))
      } else {
        precision.decimals = Math.max(a.decimals, b.decimals)
        precision.digits = Math.max(a.digits, b.digits)
        precision.hasInteger = a.isInteger || b.isInteger
        sink.add(column, a.value, b.value, locate, precision)
        // without a tolerance, even digits beyond double precision count
        if (watchesSpelling && !isSameText(a, b)) {
          if (a.value === b.value)
            report({
              severity: 'near',
              ...locate(),
              tolerance: Number.EPSILON,
              ...(demandsIdentity ? { noise: [] } : {})
            })
          watchesSpelling = false
        }
      }
      a.at = a.numberEnd
      b.at = b.numberEnd
      // only a sign starts the next number at once
      isInWord = a.bytes[a.at] !== MINUS && a.bytes[a.at] !== PLUS && b.bytes[b.at] !== MINUS
      continue
    }
    const byte = a.bytes[a.at] as number
    if (byte !== b.bytes[b.at] || a.at === a.end || b.at === b.end)
      throw new Mismatch(`line ${line}`, a.excerpt(), b.excerpt(), severityAt(a, b), line)
    a.at++
    b.at++
    syntax.onByte(byte)
    isInWord = IS_WORD_BYTE[byte] === 1
    if (byte === NEWLINE) {
      line++
      numbers = 0
    }
  }
}

/** Three decimals, after a point or after a comma in a line whose delimiter is something else. */
const ENDS_IN_FRACTION = /(\d\.|[;\t]"?-?\d+,)\d{3,}$/

/** Digits in a string, before a unit or after a decimal comma count as text, but rounding may have changed them. */
function severityAt(a: TextCursor, b: TextCursor): DifferenceSeverity {
  let shared = 0
  while (a.at + shared < a.end && a.bytes[a.at + shared] === b.bytes[b.at + shared]) shared++
  const next = String.fromCharCode(a.bytes[a.at + shared] ?? 0, b.bytes[b.at + shared] ?? 0)
  return /\d/.test(next) && ENDS_IN_FRACTION.test(a.textBefore(shared)) ? 'uncertain' : 'different'
}

/** In an aligned table, a number that gains a sign or a digit loses a space. */
function areNumbers(a: TextCursor, b: TextCursor, isTable: boolean): boolean {
  const isRealigned = isTable && (a.bytes[a.at] === SPACE) !== (b.bytes[b.at] === SPACE)
  if (!isRealigned) return a.parseNumber(a.at) && b.parseNumber(b.at) && a.spelling === b.spelling
  return a.parseNumber(afterSpaces(a)) && b.parseNumber(afterSpaces(b)) && a.numberEnd - a.at === b.numberEnd - b.at
}

function afterSpaces({ bytes, at }: TextCursor): number {
  let end = at
  while (bytes[end] === SPACE && end < at + MAX_PADDING) end++
  return end
}

function isSameText(a: TextCursor, b: TextCursor): boolean {
  const length = a.numberEnd - a.at
  if (length !== b.numberEnd - b.at) return false
  for (let i = 0; i < length; i++) if (a.bytes[a.at + i] !== b.bytes[b.at + i]) return false
  return true
}
