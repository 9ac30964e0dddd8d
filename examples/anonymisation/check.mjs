import { readFile } from 'node:fs/promises'
import { join } from 'node:path'

/** Counts the personal data left in the synthetic letters, where all of it is known. */
export async function check({ dir, out }) {
  const before = (await readFile(join(dir, 'input/letters.csv'), 'utf8')).trim().split(/\r?\n/).slice(1)
  const after = (await readFile(join(out, 'rows.csv'), 'utf8')).trim().split(/\r?\n/).slice(1)
  const secrets = (await readFile(join(dir, 'expected/secrets.tsv'), 'utf8')).trim().split('\n').map(line => line.split('\t'))
  const all = secrets.flatMap((values, i) => values.map(value => ({ value, isLeft: after[i]?.includes(value) !== false })))
  const left = all.filter(({ isLeft }) => isLeft)
  const isNumber = ({ value }) => /[\d@]/.test(value)
  return {
    table: [0, 1, 2].map(i => ({ before: before[i].slice(0, 76), after: after[i].slice(0, 90) })),
    text: left.length === 0 ? '' : `left in the text: ${left.slice(0, 5).map(({ value }) => value).join(', ')}`,
    checks: [
      { what: `all ${before.length} letters are there`, holds: after.length === before.length },
      { what: 'no number, address of mail or account is left', holds: !left.some(isNumber) },
      { what: `${all.length - left.length} of ${all.length} secrets are gone`, holds: left.length <= 0.01 * all.length }
    ]
  }
}
