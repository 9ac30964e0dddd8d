// A workbook stores dates, times and durations as numbers of days. Only a cell's display format tells them apart.

export type NumberKind = 'number' | 'date' | 'time' | 'duration'

/** Formats that a workbook names only by their id (ECMA-376, 18.8.30), including the East Asian and Thai ones. */
const BUILT_IN: readonly (readonly [first: number, last: number, kind: NumberKind])[] = [
  [46, 46, 'duration'],
  [79, 79, 'duration'],
  [18, 21, 'time'],
  [32, 33, 'time'],
  [45, 47, 'time'],
  [14, 22, 'date'],
  [27, 36, 'date'],
  [50, 58, 'date'],
  [71, 81, 'date']
]

export function kindOfFormat(id: number, code: string | undefined): NumberKind {
  if (code === undefined) return BUILT_IN.find(([first, last]) => id >= first && id <= last)?.[2] ?? 'number'
  // quoted and escaped text, padding, colours, conditions and locales show nothing of the value
  const [symbols = ''] = code.replaceAll(/"[^"]*"|[\\_*].|\[(?!(?:h+|m+|s+)\])[^[\]]*\]|general/gi, '').split(';')
  if (/\[[hms]/i.test(symbols)) return 'duration'
  if (/[dy]/i.test(symbols)) return 'date'
  if (/[hs]/i.test(symbols)) return 'time'
  return /m/i.test(symbols) ? 'date' : 'number'
}

const DAY_MS = 86_400_000
const EPOCHS = { 1900: Date.UTC(1899, 11, 30), 1904: Date.UTC(1904, 0, 1) }
/** Excel counts a 29 February 1900, which did not exist. Earlier days are one off. */
const FALSE_LEAP_DAY = 60
const [FIRST_MS, END_MS] = [Date.parse('0001-01-01'), Date.parse('+010000-01-01')]

export type DateSystem = keyof typeof EPOCHS

/** A stored number as text. Dates are in ISO 8601, to the millisecond. */
export function numberText(stored: string, kind: NumberKind, system: DateSystem): string {
  const days = Number(stored)
  if (!Number.isFinite(days)) return stored
  const ms = Math.round(days * DAY_MS)
  const instant = EPOCHS[system] + ms + (system === 1900 && days >= 1 && days < FALSE_LEAP_DAY ? DAY_MS : 0)
  // Excel stores the double 2.2 as 2.2000000000000002
  if (kind === 'number' || instant < FIRST_MS || instant >= END_MS)
    return /^-?\d+$/.test(stored) ? stored : String(days)
  const isTimeOfDay = ms >= 0 && ms < DAY_MS && (kind === 'time' || system === 1900)
  const isNegativeTime = ms < 0 && kind === 'time'
  if (kind === 'duration' || isTimeOfDay || isNegativeTime) return clockText(ms)
  return isoText(new Date(instant).toISOString())
}

/** Hours do not wrap at 24. */
function clockText(ms: number): string {
  const hours = String(Math.floor(Math.abs(ms) / 3_600_000)).padStart(2, '0')
  const rest = new Date(Math.abs(ms) % 3_600_000).toISOString().slice(13, -1)
  return `${ms < 0 ? '-' : ''}${hours}${rest.replace(/\.000$/, '')}`
}

/** A cell of the type "d" holds a date, a time or a duration in ISO 8601. It is spelled like those from numbers. */
export function isoText(stored: string): string {
  const duration = /^(-?)P(?:(\d+)D)?(?:T(?:(\d+)H)?(?:(\d+)M)?(?:([\d.]+)S)?)?$/.exec(stored)
  if (duration === null) {
    const plain = stored
      .replace(/Z$/, '')
      .replace(/\.0+$/, '')
      .replace(/^(1899-12-30)?T/, '')
    return plain.replace(/T00:00:00$/, '').replace('T', ' ')
  }
  const [, sign, days = 0, hours = 0, minutes = 0, seconds = 0] = duration
  const ms = Math.round((((Number(days) * 24 + Number(hours)) * 60 + Number(minutes)) * 60 + Number(seconds)) * 1000)
  return Number.isSafeInteger(ms) ? clockText(sign === '-' ? -ms : ms) : stored
}
