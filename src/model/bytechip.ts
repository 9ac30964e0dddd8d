import { NightshiftError } from './errors.ts'

/** A decimal ByteChip amount. */
export const BYC_PATTERN = /^\d{1,12}(\.\d{1,9})?$/

/** Amounts are whole units in a bigint. One ByteChip (BYC) pays for an hour of one core with one GiB. */
export const UNITS_PER_BYC = 3_600_000_000n

/** Largest amount that the wire format can carry. */
export const MAX_UNITS = 2n ** 63n - 1n

/** Suggested tariff: `750·cores + 250·GiB` units per millisecond, so that 1 core + 1 GiB for an hour is 1 BYC. */
export function tariff(cores: number, memoryMiB: number): bigint {
  return BigInt(Math.ceil(750 * cores + (250 * memoryMiB) / 1024))
}

const NANO_PER_BYC = 1_000_000_000n

/** Rounds to the nine decimals that users see. */
function toNano(units: bigint): bigint {
  return (units * NANO_PER_BYC + UNITS_PER_BYC / 2n) / UNITS_PER_BYC
}

/** Units as a decimal number of ByteChips, without trailing zeros: `0.00125`. */
export function formatByc(units: bigint): string {
  const sign = units < 0n ? '-' : ''
  const nano = toNano(units < 0n ? -units : units)
  const digits = (nano % NANO_PER_BYC).toString().padStart(9, '0').replace(/0+$/, '')
  return `${sign}${nano / NANO_PER_BYC}${digits === '' ? '' : '.' + digits}`
}

/** Compares amounts as they are printed, so that a user can give back a printed amount. Units are finer than that. */
export function isEnough(amount: bigint, needed: bigint): boolean {
  return toNano(amount) >= toNano(needed)
}

/**
 * Parses a decimal number of ByteChips.
 * @throws NS_E_USAGE for any other text, or more than nine decimals
 */
export function parseByc(text: string): bigint {
  const amount = text.trim()
  if (!BYC_PATTERN.test(amount)) {
    throw new NightshiftError('NS_E_USAGE', `"${text}" is not an amount of ByteChips`, {
      remedy: 'write a decimal number such as 2.5'
    })
  }
  const [whole = '', decimals = ''] = amount.split('.')
  const fraction = BigInt(decimals.padEnd(9, '0'))
  return BigInt(whole) * UNITS_PER_BYC + (fraction * UNITS_PER_BYC) / NANO_PER_BYC
}

/** Converts ByteChips to units, rounded to nine decimals. */
export function unitsOf(byc: number): bigint {
  return parseByc(byc.toFixed(9))
}
