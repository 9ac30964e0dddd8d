import { errorMessage, NightshiftError } from '../../../model/errors.ts'
import { findColumn } from '../input/fields.ts'
import { jsonAt, jsonFields, jsonText } from '../values/json.ts'
import { compileFormat, EPOCH, LOG_FORMATS } from '../values/time-formats.ts'
import { clockOf, hasYear, isPossible, type TimeFields, timeScanner } from '../values/times.ts'

// Detects from a sample where the lines of a log have their time, and how it is written.

/** Finds the time of a line, always at the same position and in the same format. */
export type LogLayout = (line: string) => TimeFields | undefined

export interface LayoutParams {
  readonly format?: string
  readonly pattern?: string
  readonly field?: string
}

const { raw } = String

/** A time is looked for in so many characters of a plain line. */
const MAX_TIME_OFFSET = 512
/** Not within a word, a file name or another date. */
const BOUNDARY = raw`(?<![\w.]|\d[-/])`
/** Brackets, a syslog priority or a color code may precede a leading time. */
const LINE_START = raw`^(?:<\d{1,3}>(?:1 )?|\x1b\[[\d;]*m|[[("']){0,3}`
const IS_LINE_START = new RegExp(`${LINE_START}$`)
const MAX_CANDIDATES = 12
/** Zones differ by multiples of this. */
const ZONE_STEP_SECONDS = 900

/** Field names that loggers use, the most telling first. */
const TIME_FIELDS = [
  /^[@_]*(ts|time|timestamp|t|t\.\$date|realtime_timestamp)$/i,
  /^(asctime|date_?time|date|(event|log)_?time(stamp)?|time_?(local|iso8601|millis|unix_?nano))$/i,
  /(^|\.)(ts|time|timestamp|epochSecond|(created|logged)(_?at)?)$/i
]

interface Candidate {
  /** pattern of what precedes the time */
  readonly anchor: string
  readonly format: string
  votes: number
  /** lines in which this epoch number has the minutes and seconds of a written-out time */
  confirmations: number
}

export class LayoutDetector {
  readonly #formats: readonly { readonly format: string; readonly search: RegExp }[]
  readonly #pattern: RegExp | undefined
  readonly #field: string | undefined

  constructor({ format, pattern, field }: LayoutParams) {
    const formats = format === undefined ? LOG_FORMATS : [compileFormat(format)]
    this.#formats = formats.map(format => ({ format, search: new RegExp(BOUNDARY + format, 'g') }))
    this.#field = field
    try {
      this.#pattern = pattern === undefined ? undefined : new RegExp(pattern.replaceAll('(?P<', '(?<'))
    } catch (error) {
      throw new NightshiftError('NS_E_PARAMS_INVALID', `"pattern" is invalid: ${errorMessage(error)}`, {
        remedy: raw`write a regular expression whose first group is the time, such as "at=(\S+)"`
      })
    }
  }

  /** Undefined if the lines have no recognizable time. */
  detect(lines: readonly string[]): LogLayout | undefined {
    const pattern = this.#pattern
    if (pattern !== undefined)
      return this.#within(lines, line => {
        const match = pattern.exec(line)
        return match?.groups?.['time'] ?? match?.[1] ?? match?.[0]
      })
    const records = lines.filter(line => /^\{\s*"/.test(line))
    if (this.#field !== undefined) return this.#json(records)
    const others = lines.filter(line => !/^\{\s*"/.test(line))
    // either kind may be a stray line or a payload within the other
    return records[0] === lines[0] || records.length > 4 * others.length
      ? (this.#json(records) ?? this.#plain(others))
      : (this.#plain(others) ?? this.#json(records))
  }

  startsWithTime(line: string): boolean {
    return /^\S*\s*\S*\s*\d/.test(line.slice(0, 16)) && this.#candidatesOf(line.slice(0, 48))[0]?.anchor === LINE_START
  }

  /** The layout of times in a known part of each line. */
  #within(lines: readonly string[], partOf: (line: string) => string | undefined): LogLayout | undefined {
    const layout = this.#plain(lines.flatMap(line => partOf(line) ?? []))
    return layout && (line => layout(partOf(line) ?? ''))
  }

  #json(records: readonly string[]): LogLayout | undefined {
    const found = new Map<string, { path: readonly string[]; count: number; rank: number }>()
    for (const { path, value } of records.flatMap(record => jsonFields(record))) {
      const name = path.join('.')
      if (/^[[{]/.test(value) || !this.startsWithTime(jsonText(value))) continue
      // an unnamed number is more likely an id than an unnamed date is
      const rank = TIME_FIELDS.findIndex(known => known.test(name)) + 1 || (/^"?[\d.]+"?$/.test(value) ? 5 : 4)
      found.set(name, { path, rank, count: (found.get(name)?.count ?? 0) + 1 })
    }
    const fields = [...found.values()]
    const isCommon = (count: number): number => Number(2 * count > records.length)
    const field =
      this.#field === undefined
        ? fields.sort((a, b) => isCommon(b.count) - isCommon(a.count) || a.rank - b.rank || b.count - a.count)[0]
        : fields[findColumn([...found.keys()], this.#field)]
    return field && this.#within(records, line => jsonText(jsonAt(line, field.path) ?? '') || undefined)
  }

  #plain(lines: readonly string[]): LogLayout | undefined {
    // indented lines continue an entry, unless only they have times
    return this.#vote(lines.filter(line => /^\S/.test(line))) ?? this.#vote(lines)
  }

  #vote(lines: readonly string[]): LogLayout | undefined {
    const candidates = new Map<string, Candidate>()
    for (const candidate of lines.flatMap(line => this.#candidatesOf(line.slice(0, MAX_TIME_OFFSET)))) {
      const key = `${LOG_FORMATS.indexOf(candidate.format)} ${candidate.anchor}`
      const known = candidates.get(key)
      if (known === undefined) candidates.set(key, candidate)
      else {
        known.votes++
        known.confirmations += candidate.confirmations
      }
    }
    const [best] = [...candidates.values()]
      .sort((a, b) => b.votes - a.votes)
      .slice(0, MAX_CANDIDATES)
      .map(candidate => evaluate(candidate, lines))
      .sort((a, b) => b.score - a.score)
    return best !== undefined && best.score > 0 ? best.layout : undefined
  }

  /** The first written-out time of a line, and the numbers before it that could be one. */
  #candidatesOf(line: string): readonly Candidate[] {
    const found: { format: string; index: number; time: TimeFields }[] = []
    for (const { format, search } of this.#formats) {
      search.lastIndex = 0
      for (let match = search.exec(line); match !== null; match = search.exec(line)) {
        const { index, groups = {} } = match
        const isPlausible = format !== EPOCH || index === 0 || /^(1|2[01])/.test(match[0])
        if (isPlausible && isPossible(groups)) found.push({ format, index, time: groups })
        if (match[0] === '') break
      }
      if (found.some(({ index }) => index === 0)) break
    }
    found.sort((a, b) => a.index - b.index)
    const written = found.find(({ format }) => format !== EPOCH)
    const clock = written && clockOf(written.time)
    return found.slice(0, written && found.indexOf(written) + 1).flatMap(({ format, index, time }) => {
      const confirmations = Number((Number(time.epoch) - Number(clock)) % ZONE_STEP_SECONDS === 0)
      return anchorsOf(line.slice(0, index)).map(anchor => ({ anchor, format, votes: 1, confirmations }))
    })
  }
}

/** Ways to describe the position after a prefix, the strictest first: by field number, or by the label before it. */
function anchorsOf(prefix: string): readonly string[] {
  if (IS_LINE_START.test(prefix)) return [LINE_START]
  const delimiter = /([,;|\t]) ?"?$/.exec(prefix)?.[1]
  const label = /(?:[A-Za-z_]{1,32}[=(:] ?["']?|[^\w\s] ?)$/.exec(prefix)?.[0]
  const words = prefix.match(/\S\s/g)?.length ?? 0
  const indent = /^\s/.test(prefix) ? raw`\s*` : ''
  const byWord = raw`^${indent}(?:\S+\s+){${words}}${/\s$/.test(prefix) ? '' : raw`\S*?`}`
  if (delimiter !== undefined) {
    const fields = prefix.replaceAll(/"[^"]*"/g, '').split(delimiter).length - 1
    return [`^(?:(?:"[^"]*")*[^"${delimiter}]*[${delimiter}]){${fields}} ?"?`]
  }
  if (label === undefined) return [byWord]
  // an address list or a thread name with spaces can shift the words at any line, also beyond the sample
  const isKey = /^\w/.test(label)
  const byLabel = raw`^${indent}(?=\S).*?${isKey ? '(?<![A-Za-z_])' : ''}${RegExp.escape(label)}`
  return [...(isKey ? [] : [`(?:${byWord}|${byLabel})`]), byLabel, byWord]
}

function evaluate(
  { anchor, format, votes, confirmations }: Candidate,
  lines: readonly string[]
): { layout: LogLayout; score: number } {
  const scan = timeScanner(anchor + (anchor === LINE_START ? '' : BOUNDARY) + format)
  const find: LogLayout = line => scan(line.length > MAX_TIME_OFFSET ? line.slice(0, MAX_TIME_OFFSET) : line)
  const times = lines.flatMap(line => find(line) ?? [])
  const share = (test: (time: TimeFields, i: number) => boolean): number =>
    times.filter(test).length / times.length || 0
  let weight = anchor === LINE_START ? 4 : share(hasYear) > 0 ? 1 : 0.8
  if (format === EPOCH) {
    // ids look the same, but are rare or unordered
    const rising = share(({ epoch = '' }, i) => epoch >= (times[i - 1]?.epoch ?? ''))
    const isConstant = times.length > 1 && share(({ epoch }) => epoch === times[0]?.epoch) === 1
    // of two spellings of one time, all files must choose the same, whatever the order of their lines
    const trust = 2 * confirmations > votes ? 1 : rising * (isConstant ? 0.5 : 1)
    weight = trust * (anchor === LINE_START ? 1 : 4 * votes < lines.length ? 0 : 0.9)
  }
  // what only a few lines have after their time, such as "-12" or "PM:", is the start of their message
  const hasZone = share(({ zone }) => zone !== undefined) > 0.5
  const hasMeridiem = share(({ meridiem }) => meridiem !== undefined) > 0.5
  const layout: LogLayout = line => {
    let time = find(line)
    if (!hasZone && time?.zone !== undefined && time.zone.length < 5 && line.includes(` ${time.zone}`))
      time = { ...time, zone: undefined }
    if (!hasMeridiem && time?.meridiem !== undefined) time = { ...time, meridiem: undefined }
    return time
  }
  return { layout, score: Math.min(votes, times.length) * weight }
}
