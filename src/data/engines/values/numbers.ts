import { isDecimal } from './decimal.ts'

// Numbers as people and spreadsheets write them: 1,234.50, 1.234,50 €, 1'234, (12.00), 12,34,567.

export type DecimalMark = '.' | ','

export interface WrittenNumber {
  /** the number in program notation under each decimal mark; undefined where that mark cannot be meant */
  readonly '.': string | undefined
  readonly ',': string | undefined
  /** a currency or percent sign */
  readonly unit: string
}

const AMOUNT =
  /^(\()?([-+−])?(?:(\p{Sc})\s?)?([-−])?([\d.,](?:[\d.,'’\s]*\d)?\.?(?:e[-+]?\d+)?)(-)?\s?([\p{Sc}%])?(\))?$/iu
const FULL_WIDTH = /[\uFF01-\uFF5E]/g
const GROUPED = /^[1-9]\d{0,2}(?:([.,'’\s])\d{3}(?:\1\d{3})*|(?:,\d\d)+,\d{3})$/

export function scanNumber(text: string): WrittenNumber | undefined {
  if (/^-?\d+$/.test(text)) return { '.': text, ',': text, unit: '' }
  const match = AMOUNT.exec(text.replaceAll(FULL_WIDTH, sign => sign.normalize('NFKC')))
  if (match === null) return undefined
  const [, open, outerSign, prefix, innerSign, body = '', trailingSign, suffix, close] = match
  const signs = [open, outerSign, innerSign, trailingSign].filter(sign => sign !== undefined)
  if (signs.length > 1 || (open === undefined) !== (close === undefined)) return undefined
  const sign = signs.length === 0 || outerSign === '+' ? '' : '-'
  const number = { '.': plain(sign, body, '.'), ',': plain(sign, body, ','), unit: prefix ?? suffix ?? '' }
  return (number['.'] ?? number[',']) === undefined ? undefined : number
}

function plain(sign: string, body: string, mark: DecimalMark): string | undefined {
  const [whole = '', fraction, surplus] = body.split(mark)
  const digits = GROUPED.test(whole) ? whole.replaceAll(/\D/g, '') : whole
  const text = sign + digits + (fraction === undefined ? '' : `.${fraction}`)
  return surplus === undefined && !digits.includes('.') && isDecimal(text) ? text : undefined
}
