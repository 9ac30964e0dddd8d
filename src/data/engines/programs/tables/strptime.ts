import { MONTHS } from '../../values/time-formats.ts'
import { sqlMatches, sqlText } from './sql.ts'

const DIGITS = '[0-9]{1,2}'

/** What DuckDB reads as the value layer does. Unguarded, it would take "26" for the year 26, and "epoch" for a date. */
const DIRECTIVES: Readonly<Record<string, string>> = {
  ...{ Y: '[1-9][0-9]{3}', y: '[0-9]{2}', m: DIGITS, d: DIGITS, H: DIGITS, I: DIGITS, M: DIGITS, S: DIGITS },
  ...{ f: '[0-9]{6}', p: '[AP]M', b: MONTHS.map(name => name.slice(0, 3)).join('|'), B: MONTHS.join('|') }
}

/** SQL for the timestamp of a value that has exactly this format, else NULL. Undefined for formats beyond DuckDB. */
export function sqlStrptime(text: string, given: string): string | undefined {
  const format = given.replace('%F', '%Y-%m-%d').replace('%T', '%H:%M:%S').replaceAll('%-', '%')
  const letters = Array.from(format.matchAll(/%(.?)/g), ([, letter]) => letter || '%')
  const fields = letters.join('').replace('y', 'Y').replace(/[bB]/, 'm')
  // each field once, and a 12-hour clock with its AM or PM
  if (format !== format.trim() || !/^(H?M?S?Yd?f?m|IM?S?Yd?f?mp)$/.test([...fields].sort().join(''))) return undefined
  // DuckDB's dialect has no \u escapes, so only ASCII is escaped
  const pattern = format.replaceAll(/%(.)|[ -~]/g, (char, letter?: string) =>
    letter === undefined ? RegExp.escape(char) : `(?:${DIRECTIVES[letter]})`
  )
  // without separators, DuckDB divides unpadded digits differently
  const guard = /%.%|\d/.test(format) ? pattern.replaceAll(DIGITS, '[0-9]{2}') : pattern
  const parsed = `try_strptime(${text}, ${sqlText(format)})`
  return `case when ${sqlMatches(text, guard)} then ${parsed} end`
}
