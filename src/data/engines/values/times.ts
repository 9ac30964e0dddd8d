import { MONTHS } from './time-formats.ts'
import { DAY_SECONDS, type TimeZone } from './zones.ts'

type DateField = 'year' | 'month' | 'day' | 'ordinal' | 'a' | 'b' | 'c' | 'mark'
type ClockField = 'hour' | 'minute' | 'second' | 'fraction' | 'millis' | 'meridiem' | 'zone' | 'epoch'

/** A time as written. `a`, `b` and `c` are the numbers of a date such as 01/02/03, whose order is still open. */
export type TimeFields = Readonly<Partial<Record<DateField | ClockField, string>>>

export type TimeScanner = (text: string) => TimeFields | undefined

/** Compiles a time pattern. Its groups are read by number, since V8 builds a dictionary per match for named ones. */
export function timeScanner(source: string): TimeScanner {
  const names = Array.from(source.matchAll(/\(\?<(\w+)>/g), ([, name]) => name)
  // an absent field reads the last group, which never matches
  const at = (name: string): number => names.indexOf(name) + 1 || names.length + 1
  const numbered = source.replaceAll(/\(\?<\w+>/g, '(').replaceAll(/\\k<(\w+)>/g, (_, name: string) => `\\${at(name)}`)
  const pattern = new RegExp(`${numbered}([])?`)
  const [year, month, day, ordinal] = [at('year'), at('month'), at('day'), at('ordinal')]
  const [a, b, c, mark] = [at('a'), at('b'), at('c'), at('mark')]
  const [hour, minute, second, fraction] = [at('hour'), at('minute'), at('second'), at('fraction')]
  const [millis, meridiem, zone, epoch] = [at('millis'), at('meridiem'), at('zone'), at('epoch')]
  return text => {
    const match = pattern.exec(text)
    if (match === null) return undefined
    return {
      year: match[year],
      month: match[month],
      day: match[day],
      ordinal: match[ordinal],
      a: match[a],
      b: match[b],
      c: match[c],
      mark: match[mark],
      hour: match[hour],
      minute: match[minute],
      second: match[second],
      fraction: match[fraction],
      millis: match[millis],
      meridiem: match[meridiem],
      zone: match[zone],
      epoch: match[epoch]
    }
  }
}

export const DATE_ORDERS = ['dmy', 'mdy', 'ymd'] as const
export type DateOrder = (typeof DATE_ORDERS)[number]

export interface Instant {
  readonly seconds: number
  readonly nanos: number
}

/** Stands in for a missing year; a leap year, so that 29 February exists. */
export const DEFAULT_YEAR = 2000

const MONTH_NUMBERS = new Map(MONTHS.map((name, i) => [name.slice(0, 3).toLowerCase(), i + 1]))
const MONTH_DAYS = [31, 29, 31, 30, 31, 30, 31, 31, 30, 31, 30, 31]
/** The calendar repeats after 400 years. */
const CYCLE_DAYS = 146_097

export const hasYear = ({ year, c, epoch }: TimeFields): boolean => (year ?? c ?? epoch) !== undefined

function ordered(fields: TimeFields, order: DateOrder): TimeFields {
  const { a, b, c } = fields
  if (a === undefined) return fields
  if (order === 'ymd') return { year: a, month: b, day: a.length === 2 && c?.length === 2 ? c : '0' }
  return order === 'dmy' ? { year: c, month: b, day: a } : { year: c, month: a, day: b }
}

/** Days since 1970; undefined for a date that does not exist. Two-digit years are 1969 to 2068, as in POSIX. */
export function dayOf(fields: TimeFields, order: DateOrder, missingYear = DEFAULT_YEAR): number | undefined {
  if (fields.epoch !== undefined) return Math.floor(Number(fields.epoch) / DAY_SECONDS)
  const { year: yearText, month: monthText = '1', day: dayText = '1', ordinal } = ordered(fields, order)
  const written = Number(yearText ?? missingYear)
  const year = yearText?.length === 2 ? written + (written < 69 ? 2000 : 1900) : written
  const month = Number(monthText) || (MONTH_NUMBERS.get(monthText.slice(0, 3).toLowerCase()) ?? 0)
  const day = Number(dayText)
  if (day < 1 || day > (MONTH_DAYS[month - 1] ?? 0)) return undefined
  const isLeap = year % 4 === 0 && (year % 100 !== 0 || year % 400 === 0)
  if (month === 2 && day === 29 && !isLeap && yearText !== undefined) return undefined
  // Date.UTC takes years below 100 for 19xx
  return Date.UTC(year + 400, month - 1, Number(ordinal ?? day)) / (DAY_SECONDS * 1000) - CYCLE_DAYS
}

/** `Number` calls into V8's runtime for each new string. */
function digits(text: string): number {
  let value = 0
  for (let i = 0; i < text.length; i++) value = 10 * value + text.charCodeAt(i) - 0x30
  return value
}

/** Seconds since midnight; undefined for a time that does not exist. */
export function clockOf({ hour = '0', minute = '0', second = '0', meridiem }: TimeFields): number | undefined {
  const hours = digits(hour)
  const minutes = digits(minute)
  const seconds = digits(second)
  if (hours > 24 || minutes > 59 || seconds > 60) return undefined
  const isPm = meridiem === 'P' || meridiem === 'p'
  return (meridiem === undefined || hours > 12 ? hours : (hours % 12) + (isPm ? 12 : 0)) * 3600 + minutes * 60 + seconds
}

/** By the number of digits of a fraction. */
const NANOS_PER_UNIT = [1e9, 1e8, 1e7, 1e6, 1e5, 1e4, 1e3, 100, 10]

/** @param day as `dayOf` gives it */
export function instantOf(fields: TimeFields, day: number | undefined, zone: TimeZone): Instant | undefined {
  const { fraction, millis, epoch } = fields
  const clock = clockOf(fields)
  if (day === undefined || clock === undefined) return undefined
  return {
    seconds: epoch === undefined ? zone.toUtc(day * DAY_SECONDS + clock, fields.zone) : Number(epoch),
    nanos:
      fraction === undefined
        ? Number(millis ?? 0) * 1e6
        : digits(fraction.slice(0, 9)) * (NANOS_PER_UNIT[fraction.length] ?? 1)
  }
}

export const isPossible = (fields: TimeFields): boolean =>
  clockOf(fields) !== undefined && DATE_ORDERS.some(order => dayOf(fields, order) !== undefined)

/** How a set of dates reads in one order. */
export interface OrderReading {
  readonly order: DateOrder
  first: number
  last: number
  /** how often a date is earlier than the one before */
  reversals: number
  previous: number
}

export const spanOf = ({ first, last }: OrderReading): number => last - first

/** Collects what the dates of a column or log say about the order of day, month and year. */
export class OrderEvidence {
  /** the orders in which every date exists */
  readings: readonly OrderReading[] = DATE_ORDERS.map(order => ({
    order,
    first: Infinity,
    last: -Infinity,
    reversals: 0,
    previous: -Infinity
  }))
  /** a date on which day-first and month-first disagree, or the one that ruled out the last order */
  example: TimeFields | undefined

  add(fields: TimeFields): void {
    if (fields.a === undefined || this.readings.length === 0 || !isPossible(fields)) return
    this.readings = this.readings.filter(reading => {
      const day = dayOf(fields, reading.order)
      if (day === undefined) return false
      reading.first = Math.min(reading.first, day)
      reading.last = Math.max(reading.last, day)
      if (day < reading.previous) reading.reversals++
      reading.previous = day
      return true
    })
    if (this.readings.length === 0 || Number(this.example?.a ?? 0) === Number(this.example?.b ?? 0))
      this.example = fields
  }

  /** Starts another file, whose first date need not follow the last one. */
  restart(): void {
    for (const reading of this.readings) reading.previous = -Infinity
  }

  get exampleText(): string {
    const { a, b, c, mark } = this.example ?? {}
    return [a, b, c].filter(part => part !== undefined).join(mark)
  }

  formatFor(order: DateOrder): string {
    const { c, mark } = this.example ?? {}
    const letters = order.replace('y', c === undefined ? '' : c.length === 4 ? 'Y' : 'y')
    return `"${[...letters].map(letter => `%${letter}`).join(mark)}"`
  }
}

export const PERIODS = ['minute', 'hour', 'day', 'week', 'month', 'quarter', 'year'] as const
export type Period = (typeof PERIODS)[number]

/** Numbers the calendar period of an instant. Weeks begin on Monday. */
export function periodOf({ seconds }: Instant, period: Period, zone: TimeZone): number {
  const local = zone.toLocal(seconds)
  if (period === 'minute') return Math.floor(seconds / 60)
  // its start in UTC, so that an hour which the clocks repeat is two
  if (period === 'hour') return seconds - (local - Math.floor(local / 3600) * 3600)
  const day = Math.floor(local / DAY_SECONDS)
  if (period === 'day') return day
  if (period === 'week') return Math.floor((day + 3) / 7)
  const date = new Date(local * 1000)
  return Math.floor((date.getUTCFullYear() * 12 + date.getUTCMonth()) / { month: 1, quarter: 3, year: 12 }[period])
}
