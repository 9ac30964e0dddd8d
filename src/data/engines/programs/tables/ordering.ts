import { NightshiftError } from '../../../../model/errors.ts'
import { type ColumnReader, PLAIN_NUMBERS, cited } from '../../values/column.ts'
import { sortKey } from '../../values/decimal.ts'
import { MONTHS } from '../../values/time-formats.ts'
import { lose } from '../lose.ts'
import type { Field, TableSession } from './session.ts'
import { sqlMatches, sqlText } from './sql.ts'

// The order of values, in either direction: numbers, then instants, then text, then missing values.

const { raw } = String

export interface SortKey {
  readonly field: Field
  readonly isDescending?: boolean
  /** true if the user did not ask for this order, so an ambiguous column is ordered as text instead of refused */
  readonly isIncidental?: boolean
}

const ISO_CLOCK = raw`[T ](?:[01]\d|2[0-3]):\d\d:\d\d(?:\.\d{1,6})?`

/** SQL for the UTC timestamp or date of a value in ISO 8601, else NULL. */
export function isoTimestamp(text: string, type: 'timestamp' | 'date' = 'timestamp'): string {
  const date = raw`\d{4}-\d\d-\d\d`
  return (
    `case when ${text} like '____-__-__' then try_cast(${text} as date)::${type} ` +
    `when ${sqlMatches(text, `${date}${ISO_CLOCK}Z?`)} then try_cast(${text} as timestamp)::${type} ` +
    `when ${sqlMatches(text, raw`${date}${ISO_CLOCK}[+-]\d\d(?::\d\d)?`)} ` +
    `then make_timestamp(epoch_us(try_cast(${text} as timestamptz)))::${type} end`
  )
}

/** Pattern of an optional fraction whose point cannot be a thousands separator. */
export const plainFraction = ({ mayGroupWithPoints }: TableSession, maxDigits: number): string =>
  mayGroupWithPoints ? raw`(?:\.\d\d?|\.\d{4,${maxDigits}})?` : raw`(?:\.\d{1,${maxDigits}})?`

/** SQL for whether a value is a number that no other such number shares its double with. */
export function fitsDouble(session: TableSession, text: string): string {
  const isNumber = sqlMatches(text, raw`-?\d{1,15}${plainFraction(session, 24)}(?:e-\d\d)?`)
  return `${isNumber} and (strlen(${text}) <= 15 or try_cast(${text} as double)::varchar = ${text})`
}

const DATE_WORDS = [...MONTHS.map(name => name.slice(0, 3)), 'mon|tue|wed|thu|fri|sat|sun'].join('|')
/** Anything that the value layer might read as more than text. */
const MAYBE_VALUE = raw`(?is)^(?:(?:[^\pL\d]*|\s*(?:${DATE_WORDS})\D{0,24})\p{Nd}|[+-]?inf(?:inity)?$|\s*$)`
const HEX_ID = '(?i)[0-9e-]*[a-df][0-9a-f-]*'

/**
 * A query for the rows of `from` in order.
 * @param ties SQL terms that order rows with equal keys
 */
export async function sortedRows(
  session: TableSession,
  { columns, from, ties }: { readonly columns: string; readonly from: string; readonly ties: readonly string[] },
  keys: readonly SortKey[]
): Promise<string> {
  const [texts, ranks, terms] = [['*'], ['*'], [] as string[]]
  for (const [i, key] of keys.entries()) {
    const { field, isDescending = false } = key
    const add = (...sql: string[]): number =>
      terms.push(...sql.map(term => `${term}${isDescending ? ' desc' : ''} nulls last`))
    const bailout = session.bailout(field)
    if (field.typed !== undefined || bailout === undefined) {
      add(field.typed ?? session.formattedTime(field) ?? (await exactKey(session, key)))
      continue
    }
    const uniform = await uniformKey(session, field)
    if (uniform !== undefined) {
      add(uniform)
      continue
    }
    const [text, rank] = [`nightshift_text_${i}`, `nightshift_rank_${i}`]
    texts.push(`${field.text} as ${text}`)
    ranks.push(
      `case when ${text} >= ':' then case when regexp_matches(${text}, ${sqlText(MAYBE_VALUE)}) then ${bailout} end ` +
        `when ${fitsDouble(session, text)} then ${text}::double ` +
        `when ${isoTimestamp(text)} is not null then '${isDescending ? '-' : ''}inf'::double ` +
        `when try_cast(${text} as bigint)::varchar = ${text} then ${text}::double ` +
        `when strlen(${text}) >= 24 and ${sqlMatches(text, HEX_ID)} then null ` +
        `when regexp_matches(${text}, ${sqlText(MAYBE_VALUE)}) then ${bailout} end as ${rank}`
    )
    // the second term orders what the double leaves equal: instants, and 64-bit integers
    add(
      rank,
      `case when isinf(${rank}) then epoch_us(${isoTimestamp(text)}) ` +
        `when abs(${rank}) >= 1e15 then ${text}::bigint end`,
      `case when ${rank} is null then ${text} end`
    )
  }
  const ranked = `select ${ranks.join(', ')} from (select ${texts.join(', ')} from ${from})`
  return `select ${columns} from (${ranked}) order by ${[...terms, ...ties].join(', ')}`
}

/** A column of one kind needs one sort term instead of three, so the sort compares and spills less. */
async function uniformKey(session: TableSession, field: Field): Promise<string | undefined> {
  // each mention of a JSON field would parse it again
  if (session.table.format.startsWith('json')) return undefined
  const { text } = field
  return await session.speculate(field, [
    { when: `try_cast(${text} as bigint)::varchar = ${text}`, value: `${text}::bigint` },
    { when: fitsDouble(session, text), value: `${text}::double` },
    { when: `${text} >= ':' and not regexp_matches(${text}, ${sqlText(MAYBE_VALUE)})`, value: text }
  ])
}

/** Makes the seconds of the years 0 to 9999 positive and equally long. */
const SECONDS_BIAS = 2e11

/** SQL for a text that sorts as the value does. */
export async function exactKey(session: TableSession, key: SortKey): Promise<string> {
  const reader = await readerFor(session, key)
  const [numbers, texts] = key.isDescending === true ? ['c', 'a'] : ['a', 'c']
  return session.db.call(text => {
    const number = reader.number(text)
    if (number !== undefined) return numbers + sortKey(number)
    const instant = reader.instant(text)
    if (instant !== undefined) return `b${instant.seconds + SECONDS_BIAS}${1e9 + instant.nanos}`
    if (reader.hasNumbers && /^[+-]?inf(inity)?$/i.test(text)) return numbers + (text.startsWith('-') ? '0' : '4')
    return text.trim() === '' ? undefined : texts + text
  }, key.field.text)
}

async function readerFor(session: TableSession, { field, isIncidental = false }: SortKey): Promise<ColumnReader> {
  const profile = await session.profile(field, true)
  const { unread, number, date } = profile.examples
  if (
    !isIncidental &&
    unread !== undefined &&
    !profile.isText &&
    ((number ?? date) !== undefined || /^\P{L}/u.test(unread))
  )
    lose(
      `values such as ${cited(unread)} in the column "${field.name}" are compared as text`,
      'say in "format" how they are written, or set it to "text"'
    )
  try {
    return profile.decide()
  } catch (error) {
    if (isIncidental && error instanceof NightshiftError) return PLAIN_NUMBERS
    throw error
  }
}
