import { readFile } from 'node:fs/promises'
import { join } from 'node:path'

/** Stockfish at its lowest skill level is more than 1,000 Elo below its full strength. */
export async function check({ out }) {
  const { verdict } = JSON.parse(await readFile(join(out, 'match.json'), 'utf8'))
  const { is_stronger: isStronger, llr, pairs, points } = verdict
  return {
    checks: [
      { what: `the sequential test rejects the weak setting (LLR ${llr.toFixed(1)})`, holds: !isStronger },
      { what: `it has ${points} points from ${2 * pairs} games`, holds: points < 0.15 * 2 * pairs }
    ]
  }
}
