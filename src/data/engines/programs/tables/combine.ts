import { cited } from '../../values/column.ts'
import { digitsOf, formatDecimal, unitsAt } from '../../values/decimal.ts'
import { ReportedFailure, warn } from '../program.ts'
import { exactKey, fitsDouble, plainFraction } from './ordering.ts'
import type { Field, TableSession } from './session.ts'
import type { SqlColumn, Table } from './table.ts'
import { sqlMatches, sqlText } from './sql.ts'

// SQL aggregates that turn the values of a column into one for each key.

export type Combine = 'same' | 'first' | 'last' | 'sum' | 'min' | 'max'

/** In CSV an empty field has no value, with or without quotes. */
const valueOf = ({ format }: Table, { sql }: SqlColumn): string => (format === 'csv' ? `nullif(${sql}, '')` : sql)

/** What must be equal for two values to be the same. The JSON numbers 1 and 1.0 are. */
export function identityOf(table: Table, column: SqlColumn): string {
  const value = valueOf(table, column)
  if (table.format !== 'json-cells') return value
  return `case when ${sqlMatches(value, '-?[0-9]+[.][0-9]*0')} then rtrim(rtrim(${value}, '0'), '.') else ${value} end`
}

export async function combined(
  session: TableSession,
  column: SqlColumn,
  rule: Combine,
  keys: readonly SqlColumn[]
): Promise<string> {
  const { table } = session
  const [value, field] = [valueOf(table, column), session.fieldOf(column)]
  if (rule === 'first' || rule === 'last') return `arg_${rule === 'first' ? 'min' : 'max'}(${value}, nightshift_row)`
  if (rule === 'same') {
    const identity = identityOf(table, column)
    const problem = sqlText(`the column "${column.name}" has different values for the key `)
    const key = `concat_ws(', ', ${keys.map(each => identityOf(table, each)).join(', ')})`
    return `case when min(${identity}) <> max(${identity}) then error(${problem} || ${key}) else min(${value}) end`
  }
  if (field.typed !== undefined)
    // a sum of integers has 128 bits, which DuckDB would write to Parquet as a double
    return `${rule}(${value})${rule === 'sum' && /INT|BOOL/.test(column.type) ? '::decimal(38, 0)' : ''}`
  const bailout = session.bailout(field)
  if (rule === 'sum') {
    const text =
      table.format === 'json-cells'
        ? `(case ${value} when 'true' then '1' when 'false' then '0' else ${field.text} end)`
        : field.text
    return bailout === undefined ? await exactSum(session, { ...field, text }) : fastSum(session, text, bailout)
  }
  const { text } = field
  const rank =
    bailout === undefined
      ? await exactKey(session, { field, isDescending: rule === 'max' })
      : `case when ${fitsDouble(session, text)} then ${text}::double when ${text} is not null then ${bailout} end`
  return `arg_${rule}(${value}, ${rank})`
}

/** Adds with six decimals, and keeps as many as the longest term has. */
function fastSum(session: TableSession, text: string, bailout: string): string {
  const fits = sqlMatches(text, `-?[0-9]{1,12}${plainFraction(session, 6)}`)
  const sum = `sum(case when ${fits} then ${text}::decimal(18, 6) when ${text} is not null then ${bailout} end)`
  const scale = `max(case when contains(${text}, '.') then strlen(${text}) - instr(${text}, '.') else -1 end)`
  return `left(${sum}::varchar, strlen(${sum}::varchar) - 6 + ${scale})`
}

/** Leaves room for 10^12 terms in a 128-bit integer. */
const LIMB_DIGITS = 26
const LIMB = 10n ** BigInt(LIMB_DIGITS)
const MAX_SUM_DIGITS = 10_000

/** Splits numbers into limbs that DuckDB adds separately, so sums of any length need no memory per row. */
async function exactSum(session: TableSession, field: Field): Promise<string> {
  const { db, table } = session
  const profile = await session.profile(field, false)
  const { text, unread, date } = profile.examples
  const units = [...profile.units]
  const refuse = (problem: string): ReportedFailure =>
    new ReportedFailure(
      `the column "${field.name}" cannot be added: it ${problem}`,
      'correct its values or "format", or name the columns to add in "combine": {"count": "sum", "note": "first"}'
    )
  if ((text ?? unread ?? date) !== undefined) throw refuse(`holds text such as ${cited(text ?? unread ?? date)}`)
  if (units.length > 1) throw refuse(`mixes ${units.join(' and ')}`)
  if (units.length > 0) warn(`the sums of the column "${field.name}" are written without ${units.join()}`)
  const reader = profile.decide()
  let [scale, wholeDigits] = [0, 1]
  await db.visit(field.text, table.from, value => {
    const number = reader.number(value)
    if (number === undefined) return
    scale = Math.max(scale, number.scale)
    wholeDigits = Math.max(wholeDigits, digitsOf(number.units).length - number.scale)
  })
  if (wholeDigits + scale > MAX_SUM_DIGITS) throw refuse(`needs more than ${MAX_SUM_DIGITS} digits`)
  const weights = Array.from({ length: Math.ceil((wholeDigits + scale) / LIMB_DIGITS) }, (_, i) => LIMB ** BigInt(i))
  const parts = db.call(value => {
    const number = reader.number(value)
    return number && [number.scale, ...weights.map(weight => (unitsAt(number, scale) / weight) % LIMB)].join(' ')
  }, field.text)
  const part = (i: number): string => `string_split(${parts}, ' ')[${i + 1}]::hugeint`
  const totals = [`max(${part(0)})`, ...weights.map((_, i) => `sum(${part(i + 1)})`)]
  return db.call(
    joined => {
      if (joined === '') return undefined
      const [ownScale, ...limbs] = joined.split(' ').map(BigInt)
      const total = { units: limbs.reduceRight((sum, limb) => sum * LIMB + limb, 0n), scale }
      const mark = table.format === 'json-cells' ? '.' : reader.mark
      return formatDecimal({ units: unitsAt(total, Number(ownScale)), scale: Number(ownScale) }, mark)
    },
    `concat_ws(' ', ${totals.join(', ')})`
  )
}
