import ms, { type StringValue } from 'ms'

const PART = /\s*(\d+\.?\d*|\.\d+)\s*([a-z]*)\s*/giy

/**
 * Parses a length of time such as `90s`, `1.5h`, `1 week` or `1h30m` into milliseconds. Returns NaN for other text.
 * @param bareUnit the unit of a number that has none; by default that is an error
 */
export function parseDuration(text: string, bareUnit?: 's'): number {
  const parts = [...text.matchAll(PART)]
  if (parts.length === 0 || parts.map(([part]) => part).join('') !== text) return NaN
  let total = 0
  for (const [i, [, amount, given]] of parts.entries()) {
    const isLast = i === parts.length - 1
    const unit = given || (isLast ? bareUnit : undefined)
    if (unit === undefined) return NaN
    total += Number(amount) * ms(`1${unit}` as StringValue)
  }
  return total
}
