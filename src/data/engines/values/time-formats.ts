import { NightshiftError } from '../../../model/errors.ts'
import { ZONE } from './zones.ts'

// Spellings of dates and times, as regular expressions whose named groups are the fields of `TimeFields`.

const { raw } = String

export const MONTHS = 'January February March April May June July August September October November December'.split(' ')

const anyCase = (names: readonly string[]): string =>
  names.flatMap(name => [name, name.toUpperCase(), name.toLowerCase()]).join('|')

const MONTH_NAME = raw`(?<month>${anyCase([...MONTHS, 'Sept', ...MONTHS.map(name => name.slice(0, 3))])})`
const WEEKDAY = raw`(?:(?:Mon|Tue|Wed|Thu|Fri|Sat|Sun)[a-z]{0,6},? )?`
const [YEAR, MONTH, DAY] = [raw`(?<year>\d{4})`, raw`(?<month>\d\d?)`, raw`(?<day>\d\d?)`]
const NTH_DAY = `${DAY}(?:st|nd|rd|th)?`
const MERIDIEM = raw`(?<meridiem>[AaPp])\.?[Mm]\b\.?`
const FRACTION = raw`(?<fraction>\d{1,12})`
/** After a comma or colon, other digits are more likely the next field. */
const ANY_FRACTION = raw`(?:(?:\.|,(?=(?:\d{3}){1,3}\b|\d+(?:$|[Z+]))|:(?<millis>\d{1,3})\b|(?!\d))${FRACTION}?)`
const ANY_ZONE = `(?: ?(?<zone>${ZONE}))?`
const CLOCK =
  raw`(?<hour>\d\d?)(?<colon>[:.-])(?<minute>\d\d|\d(?=:))(?:\k<colon>(?<second>\d\d?)${ANY_FRACTION})?(?!\d)` +
  raw`(?:\s?${MERIDIEM})?${ANY_ZONE}`
const THEN_CLOCK = raw`(?:[Tt_:|;@-]|,?\s{1,2}|,| - | at )${CLOCK}`
const COMPACT_DATE = raw`(?<year>(?:19|20)\d\d)(?<month>[01]\d)(?<day>[0-3]\d)`
const COMPACT_CLOCK = raw`(?<hour>[0-2]\d)(?<minute>[0-5]\d)(?<second>[0-6]\d)(?:[.,]?${FRACTION})?${ANY_ZONE}`

const DATES = [
  raw`${YEAR}(?<mark>[-/.])${MONTH}\k<mark>${DAY}`,
  raw`(?<a>\d\d?)(?<mark>[-/.]) ?(?<b>\d\d?)\k<mark> ?(?<c>\d{4}|\d\d)`,
  raw`${NTH_DAY}\.?[-/ ]?${MONTH_NAME}[.,]?[-/ ]?(?<year>\d{4}|\d\d(?!:\d\d:\d\d(?!:)))`,
  raw`${MONTH_NAME}\.?[-/ ] ?${NTH_DAY},?[-/ ]${YEAR}`,
  raw`${YEAR}[-/ ]${MONTH_NAME}[-/ ] ?${DAY}`,
  raw`${YEAR}年${MONTH}月${DAY}日`
].map(date => WEEKDAY + date)

const SYSLOG = `${WEEKDAY}${MONTH_NAME} {1,2}${DAY} {1,2}${CLOCK}`
const CTIME = raw`${SYSLOG} (?<year>(?:19|20)\d\d)\b`

/** Seconds, milliseconds, microseconds or nanoseconds since 1970, told apart by their length. */
export const EPOCH = raw`(?<epoch>\d{10})(?:\.|(?=(?:\d{3}){0,3}\b))${FRACTION}?\b`

/** What a table cell may hold. Bare digits are numbers there. */
export const CELL_FORMATS: readonly string[] = [
  ...DATES.map(date => raw`${date}(?:${THEN_CLOCK}(?:\[[\w/+-]+\]| [A-Z]{3,4}| \([\w ]+\))?)?`),
  CTIME,
  `${COMPACT_DATE}T${COMPACT_CLOCK}`,
  raw`(?<year>(?:19|20)\d\d)[-/](?<month>0[1-9]|1[0-2])`,
  raw`${MONTH}/(?<year>(?:19|20)\d\d)`,
  `${MONTH_NAME}[- ]${YEAR}`
]

/** What a log line may hold. Of two that match at the same place, the earlier is meant. */
export const LOG_FORMATS: readonly string[] = [
  ...DATES.map(date => date + THEN_CLOCK),
  CTIME,
  SYSLOG,
  `${DAY}[-/ ]${MONTH_NAME} ${CLOCK}`,
  `[IWEF]?${COMPACT_DATE}${THEN_CLOCK}`,
  `${COMPACT_DATE}[T _-]?${COMPACT_CLOCK}`,
  raw`(?<year>\d\d)(?<month>[01]\d)(?<day>[0-3]\d) {1,2}${CLOCK}`,
  raw`(?<year>\d\d)(?<month>[01]\d)(?<day>[0-3]\d)[ _-]${COMPACT_CLOCK}`,
  raw`[IWEF](?<month>[01]\d)(?<day>[0-3]\d) ${CLOCK}`,
  raw`(?<a>\d\d?)(?<mark>[-/.])(?<b>\d\d?)\.?[ -](?=\d\d?:)${CLOCK}`,
  EPOCH
]

const DIRECTIVES: Readonly<Record<string, string>> = {
  Y: YEAR,
  y: raw`(?<year>\d\d)`,
  m: MONTH,
  b: MONTH_NAME,
  B: MONTH_NAME,
  d: DAY,
  e: ` ?${DAY}`,
  j: raw`(?<ordinal>\d{1,3})`,
  a: '[A-Za-z]{2,9}',
  A: '[A-Za-z]{2,9}',
  H: raw`(?<hour>\d\d?)`,
  I: raw`(?<hour>\d\d?)`,
  M: raw`(?<minute>\d\d?)`,
  S: raw`(?<second>\d\d?)`,
  f: FRACTION,
  p: MERIDIEM,
  z: `(?<zone>${ZONE})`,
  Z: `(?<zone>${ZONE})`,
  s: raw`(?<epoch>\d{1,10})(?:\.?${FRACTION})?`,
  '%': '%'
}

/**
 * Translates a strptime format. A clock, fraction or zone that follows it in the data is read too, not ignored.
 * @throws NS_E_PARAMS_INVALID
 */
export function compileFormat(format: string): string {
  const invalid = (problem: string): NightshiftError =>
    new NightshiftError('NS_E_PARAMS_INVALID', `the format "${format}" ${problem}`, {
      remedy: `write it as for strptime, such as "%d/%m/%Y %H:%M:%S", with %${Object.keys(DIRECTIVES).join(' %')}`
    })
  const expanded = format.replace('%F', '%Y-%m-%d').replace('%T', '%H:%M:%S').replace('%s.%f', '%s')
  const source = expanded.replaceAll(/%-?(.?)| +|[^% ]+/g, (text, letter?: string) => {
    if (letter === undefined) return text.startsWith(' ') ? raw`\s{1,9}` : RegExp.escape(text)
    const pattern = DIRECTIVES[letter]
    if (pattern === undefined) throw invalid(`has the unknown directive ${text}`)
    return pattern
  })
  const groups = source.match(/\(\?<\w+>/g) ?? []
  if (groups.length === 0) throw invalid('has no directive')
  if (new Set(groups).size < groups.length) throw invalid('names a field twice')
  if (!/%-?[HIMSfpzZs]/.test(expanded)) return raw`${source}(?!\d)(?:${THEN_CLOCK})?`
  const fraction = expanded.endsWith('%S') && !expanded.includes('%f') ? `${ANY_FRACTION}?` : ''
  const meridiem = expanded.includes('%p') ? '' : raw`(?:\s?${MERIDIEM})?`
  return source + fraction + meridiem + (/%z/i.test(expanded) ? '' : ANY_ZONE)
}
