/** An exact decimal of any length: `units` / 10^`scale`. The scale is kept, so 1.10 + 2.20 is 3.30. */
export interface Decimal {
  readonly units: bigint
  readonly scale: number
}

/** The exponent has at most three digits, so that a short text cannot expand to a huge number. */
const DECIMAL = /^([+-]?)(?=\.?\d)(\d*)(?:\.(\d*))?(?:e([+-]?\d{1,3}))?$/i

export const isDecimal = (text: string): boolean => DECIMAL.test(text)

/** Parses a number as programs write it: -12.50, 1e-7. */
export function parseDecimal(text: string): Decimal | undefined {
  const match = DECIMAL.exec(text)
  if (match === null) return undefined
  const [, sign = '', whole = '', fraction = '', exponent = '0'] = match
  const value = { units: BigInt(sign + whole + fraction), scale: fraction.length - Number(exponent) }
  return value.scale < 0 ? { units: unitsAt(value, 0), scale: 0 } : value
}

/** The value in units of 10^-`target`; digits beyond are cut off. */
export function unitsAt({ units, scale }: Decimal, target: number): bigint {
  if (target === scale) return units
  return target > scale ? units * 10n ** BigInt(target - scale) : units / 10n ** BigInt(scale - target)
}

export function add(a: Decimal, b: Decimal): Decimal {
  const scale = Math.max(a.scale, b.scale)
  return { units: unitsAt(a, scale) + unitsAt(b, scale), scale }
}

/** floor(`value` / `step`) for a positive step. */
export function floorDivide(value: Decimal, step: Decimal): bigint {
  const scale = Math.max(value.scale, step.scale)
  const [dividend, divisor] = [unitsAt(value, scale), unitsAt(step, scale)]
  return dividend / divisor - (dividend % divisor < 0n ? 1n : 0n)
}

export const digitsOf = (units: bigint): string => String(units < 0n ? -units : units)

export function formatDecimal({ units, scale }: Decimal, mark = '.'): string {
  const digits = digitsOf(units).padStart(scale + 1, '0')
  return (units < 0n ? '-' : '') + (scale === 0 ? digits : digits.slice(0, -scale) + mark + digits.slice(-scale))
}

const MAGNITUDE_BIAS = 500_000_000

/** A text that sorts bytewise as the numbers do, and is equal for equal numbers. It starts with 1, 2 or 3. */
export function sortKey({ units, scale }: Decimal): string {
  if (units === 0n) return '2'
  const all = digitsOf(units)
  let end = all.length
  while (all[end - 1] === '0') end--
  const [magnitude, digits] = [all.length - scale, all.slice(0, end)]
  if (units > 0n) return `3${MAGNITUDE_BIAS + magnitude}${digits}`
  return `1${MAGNITUDE_BIAS - magnitude}${digits.replaceAll(/\d/g, digit => String(9 - Number(digit)))}~`
}
