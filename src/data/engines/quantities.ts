import { parseDuration } from '../../util/duration.ts'

/** JSON Schema of a size: a number of bytes, or text with a unit. */
export const SIZE = {
  anyOf: [
    { type: 'integer', minimum: 1, maximum: 2 ** 50 },
    { type: 'string', pattern: '^\\s*[1-9][0-9]{0,11}\\s*([kKmMgG][iI]?)?[bB]?\\s*$' }
  ]
} as const

const UNITS: Readonly<Record<string, number>> = {
  '': 1,
  b: 1,
  kb: 1e3,
  mb: 1e6,
  gb: 1e9,
  kib: 1024,
  mib: 1024 ** 2,
  gib: 1024 ** 3
}

/** The bytes of a valid size: `65536`, `"64 KiB"`, `"10MB"`. */
export function parseSize(value: unknown): number {
  if (typeof value === 'number') return value
  const [, digits = '', unit = ''] = /^\s*(\d+)\s*([a-z]*)\s*$/i.exec(String(value)) ?? []
  const name = unit.toLowerCase()
  return Number(digits) * (UNITS[name] ?? UNITS[`${name}b`] ?? 1)
}

/** JSON Schema of a length of time: a number of seconds, or text with a unit. */
export const DURATION = {
  anyOf: [
    { type: 'number', exclusiveMinimum: 0, maximum: 1e10 },
    {
      type: 'string',
      maxLength: 32,
      pattern:
        '^(?=.*[1-9])\\s*([0-9]+(\\.[0-9]+)?\\s*|([0-9]+(\\.[0-9]+)?\\s*' +
        '(ms|s|secs?|seconds?|m|mins?|minutes?|h|hours?|d|days?|w|weeks?)\\s*)+)$'
    }
  ]
} as const

/** The seconds of a valid length of time: `90`, `"90s"`, `"1h30m"`, `"1 week"`. */
export function parseSeconds(value: unknown): number {
  return typeof value === 'number' ? value : parseDuration(String(value), 's') / 1000
}
