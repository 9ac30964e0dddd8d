export interface NumberRules {
  readonly min?: number | undefined
  readonly max?: number | undefined
  readonly isInteger?: boolean | undefined
  readonly maxDecimals?: number | undefined
  readonly isRequired?: boolean | undefined
}

/** An empty field has neither a value nor a problem. */
export interface NumberReading {
  readonly value?: number
  readonly problem?: string
}

const NUMBER = /^[+-]?(\d+[.,]?\d*|[.,]\d+)(e[+-]?\d+)?$/i
/** 1,500 is one and a half in some countries, and fifteen hundred in others. */
const AMBIGUOUS = /^[+-]?[1-9]\d{0,2},\d{3}$/

/** Reads a number as people type it, with a decimal point or comma. */
export function readNumber(typed: string, rules: NumberRules = {}): NumberReading {
  const { min, max, isInteger, maxDecimals, isRequired } = rules
  const text = typed.trim()
  if (text === '') return isRequired === true ? { problem: 'Enter a number.' } : {}
  if (AMBIGUOUS.test(text)) return { problem: `Write ${text.replace(',', '')} or ${text.replace(',', '.')}.` }
  const value = NUMBER.test(text) ? Number(text.replace(',', '.')) : NaN
  if (!Number.isFinite(value)) return { problem: 'Enter a number, such as 12 or 0.5.' }
  if (isInteger === true && !Number.isInteger(value)) return { problem: 'Enter a whole number.' }
  if (maxDecimals !== undefined && Number(value.toFixed(maxDecimals)) !== value)
    return { problem: `Enter at most ${maxDecimals} decimals.` }
  if (min !== undefined && value < min) return { problem: `Enter at least ${min}.` }
  if (max !== undefined && value > max) return { problem: `Enter at most ${max}.` }
  return { value }
}

/** What the API takes as an amount of ByteChips. */
export const AMOUNT_RULES = { min: 0, max: 999_999_999_999, maxDecimals: 9 } as const

/** An amount of ByteChips as the API takes it: never with an exponent. */
export function decimalText(amount: number): string {
  return amount.toLocaleString('en', { useGrouping: false, maximumFractionDigits: 20 })
}
