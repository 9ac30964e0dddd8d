import { badInput } from '../input/streams.ts'
import type { Warn } from '../warnings.ts'
import type { TextOptions } from '../input/text.ts'
import {
  type DateOrder,
  dayOf,
  DEFAULT_YEAR,
  hasYear,
  type Instant,
  instantOf,
  isPossible,
  OrderEvidence,
  spanOf,
  type TimeFields
} from '../values/times.ts'
import { DAY_SECONDS, TimeZone } from '../values/zones.ts'
import { LayoutDetector, type LayoutParams, type LogLayout } from './layout.ts'
import { type LogFile, logLines } from './log-file.ts'
import { type Lose, lossHandler } from '../losses.ts'
import { TIME_REMEDY } from './parameters.ts'

// Settles, for all logs of a job together, what their lines leave open: the order of day and month, and the year.

export interface LogParams extends LayoutParams, TextOptions {
  readonly timezone?: string
  readonly year?: number
  readonly lossy?: boolean
}

export interface LogContext {
  readonly signal: AbortSignal
  readonly warn?: Warn | undefined
}

export interface LogClock {
  /** of the first line with a time */
  readonly start: Instant | undefined
  /** Call it for each line in order, without its ending. Undefined for a line without a time. */
  readonly timeOf: (line: string) => Instant | undefined
}

interface Sampled {
  readonly file: LogFile
  readonly layout: LogLayout
  readonly first: TimeFields
  order: DateOrder
  /** of the first line, if it has none */
  year: number
}

const SAMPLE_LINES = 200
const SAMPLE_CHARS = 1024 * 1024
/** A file with no time in so many samples has none. */
const MAX_SAMPLES = 100

/** A clock for each file that has times. */
export async function logClocks(
  files: readonly LogFile[],
  params: LogParams,
  { signal, warn }: LogContext
): Promise<ReadonlyMap<LogFile, LogClock>> {
  const detector = new LayoutDetector(params)
  const lose = lossHandler(params, warn)
  const zone = new TimeZone(params.timezone, lose)
  const logs: Sampled[] = []
  for (const file of files) {
    signal.throwIfAborted()
    for await (const lines of samples(file, params)) {
      const layout = detector.detect(lines)
      const times = lines.flatMap(line => layout?.(line) ?? [])
      const first = times.find(isPossible)
      if (layout === undefined || first === undefined) continue
      if (2 * times.length < lines.filter(line => /^\S/.test(line)).length)
        warn?.(`most lines at the start of ${file.path} have no recognized time, and stay with the line before`)
      // a clone, since substrings would keep the whole sample in memory
      logs.push({ file, layout, first: structuredClone(first), order: 'dmy', year: params.year ?? DEFAULT_YEAR })
      break
    }
  }
  const unordered = logs.filter(({ first }) => first.a !== undefined)
  const spelling = ({ first }: Sampled): string => `${first.mark} ${first.c?.length}`
  for (const each of new Set(unordered.map(spelling)))
    await settleOrder(
      unordered.filter(log => spelling(log) === each),
      params,
      { signal, warn, lose }
    )
  if (params.year === undefined) settleYears(logs, lose)
  return new Map(logs.map(log => [log.file, clockOf(log, detector, zone, lose)]))
}

async function* samples(file: LogFile, options: TextOptions): AsyncIterable<readonly string[]> {
  const sample: string[] = []
  let [count, chars] = [0, 0]
  for await (const lines of logLines(file, options))
    for (const line of lines) {
      chars += line.length
      if (sample.push(line) < SAMPLE_LINES && chars < SAMPLE_CHARS) continue
      yield sample.splice(0)
      chars = 0
      if (++count === MAX_SAMPLES) return
    }
  yield sample
}

/** One order is preferred if it puts the dates this many times closer together than the others. */
const DECISIVE_SPAN_RATIO = 5

/** Reads on until one order is left. Failing that, logs run forward and their days are close together. */
async function settleOrder(
  logs: readonly Sampled[],
  options: TextOptions,
  { signal, warn, lose }: LogContext & { readonly lose: Lose }
): Promise<void> {
  const evidence = new OrderEvidence()
  for (const { file, layout } of logs) {
    evidence.restart()
    for await (const lines of logLines(file, options)) {
      signal.throwIfAborted()
      for (const line of lines) evidence.add(layout(line) ?? {})
      if (evidence.readings.length < 2) break
    }
  }
  const { readings, example, exampleText } = evidence
  const usual = example?.mark === '.' ? 'dmy mdy ymd' : 'mdy ymd dmy'
  // without a year, December to January is a reversal too
  const allowed = example?.c === undefined ? 1 : 0
  const reversals = (count: number): number => Math.max(allowed, count)
  const [best, rival] = readings.toSorted(
    (a, b) =>
      reversals(a.reversals) - reversals(b.reversals) ||
      spanOf(a) - spanOf(b) ||
      usual.indexOf(a.order) - usual.indexOf(b.order)
  )
  const dates = `dates such as "${exampleText}" in ${logs[0]?.file.path}`
  if (best === undefined)
    throw badInput(`${dates} mix day-first and month-first order`, 'give logs of each kind a job of their own')
  for (const log of logs) log.order = best.order
  if (rival === undefined || (rival.first === best.first && spanOf(best) === 0 && readings.length === 2)) return
  const remedy = `set "format" to ${readings.map(({ order }) => evidence.formatFor(order)).join(' or ')}`
  if (reversals(rival.reversals) === reversals(best.reversals) && spanOf(rival) < DECISIVE_SPAN_RATIO * spanOf(best))
    throw badInput(`the order of day, month and year is ambiguous for ${dates}`, remedy)
  const guess = `${dates} seem to be ${evidence.formatFor(best.order)}, but fit another order too`
  // only dates with dots have a convention
  if (example?.mark === '.' && best.order === 'dmy') warn?.(`${guess}; ${remedy}`)
  else lose(guess, remedy)
}

const firstDay = ({ first, order }: Sampled, year?: number): number => dayOf(first, order, year) ?? 0
const dayName = (day: number): string => new Date(day * DAY_SECONDS * 1000).toUTCString().slice(5, 11)
const YEAR_DAYS = 365.25

/** Logs without years lie near those that have them, or else as close to each other as possible. */
function settleYears(logs: readonly Sampled[], lose: Lose): void {
  const yearless = logs.filter(({ first }) => !hasYear(first))
  const dated = logs.filter(({ first }) => hasYear(first)).map(log => firstDay(log))
  const reference = dated.sort((a, b) => a - b)[dated.length >> 1]
  if (reference !== undefined) {
    for (const log of yearless) log.year += Math.round((reference - firstDay(log)) / YEAR_DAYS)
    return
  }
  const days = yearless.map(log => firstDay(log)).sort((a, b) => a - b)
  const overNewYear = (days[0] ?? 0) + YEAR_DAYS - (days.at(-1) ?? 0)
  const [widest] = days.map((day, i) => ({ day, gap: day - (days[i - 1] ?? day) })).sort((a, b) => b.gap - a.gap)
  if (widest === undefined || widest.gap < 1.5 * overNewYear) return
  for (const log of yearless) if (firstDay(log) >= widest.day) log.year--
  const from = dayName(widest.day)
  if (overNewYear > MAX_LATE_DAYS)
    lose(`the logs have no years, and read as running from ${from} into the next year`, 'set "year" to put them in one')
}

/** A December line this shortly before a January one is late, and not eleven months ahead. */
const MAX_LATE_DAYS = 31

function clockOf(log: Sampled, detector: LayoutDetector, zone: TimeZone, lose: Lose): LogClock {
  const { file, layout, first, order } = log
  let { year } = log
  let day = firstDay(log, year)
  let last = first
  let hasWarned = false
  const dayAt = (fields: TimeFields): number | undefined => {
    if (isSameDate(fields, last)) return day
    const found = dayOf(fields, order, year)
    if (found === undefined) return undefined
    const isNextYear = found < day - YEAR_DAYS / 2
    if (!hasYear(fields) && day - found > MAX_LATE_DAYS && day - found < YEAR_DAYS - MAX_LATE_DAYS)
      lose(
        `${file.path} has no years, and goes from ${dayName(day)} to ${dayName(found)}, ` +
          `which reads as in the ${isNextYear ? 'next' : 'same'} year`,
        'split the file there'
      )
    if (isNextYear) year++
    else if (found > day + YEAR_DAYS - MAX_LATE_DAYS) year--
    last = fields
    return (day = dayOf(fields, order, year) ?? found)
  }
  const timeOf = (line: string): Instant | undefined => {
    const fields = layout(line)
    const instant = fields && instantOf(fields, dayAt(fields), zone)
    if (instant === undefined && !hasWarned && (fields !== undefined || detector.startsWithTime(line))) {
      hasWarned = true
      const text = JSON.stringify(line.slice(0, 60))
      lose(
        `${file.path} has times in another format, such as ${text}; these lines stay with the line before`,
        TIME_REMEDY
      )
    }
    return instant
  }
  return { start: instantOf(first, day, zone), timeOf }
}

const isSameDate = (x: TimeFields, y: TimeFields): boolean =>
  x.day === undefined
    ? x.a !== undefined && x.a === y.a && x.b === y.b && x.c === y.c
    : x.day === y.day && x.month === y.month && x.year === y.year
