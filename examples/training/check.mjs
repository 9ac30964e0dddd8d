import { readFile } from 'node:fs/promises'
import { join } from 'node:path'

/** Evaluates on held-out texts, whose ratings stay on this machine. */
export async function check({ dir, out }) {
  const people = JSON.parse(await readFile(join(dir, 'expected/ratings.json'), 'utf8'))
  const texts = (await readFile(join(dir, 'average/app/test.txt'), 'utf8')).trim().split('\n')
  const model = (await readFile(join(out, 'ratings.txt'), 'utf8')).trim().split('\n').map(Number)
  const right = people.filter((rating, i) => rating > 0 === model[i] > 0).length / people.length
  const good = people.filter(rating => rating > 0).length / people.length
  const percent = share => `${(100 * share).toFixed(1)} %`
  return {
    table: texts.slice(0, 6).map((text, i) => ({ model: model[i] > 0 ? 'good' : 'bad', people: people[i] > 0 ? 'good' : 'bad', review: text.slice(0, 80) })),
    files: [{ path: 'model.npz', about: 'the trained model' }],
    checks: [
      { what: `it rates ${percent(right)} of ${people.length} new reviews as people did; always the same answer would have ${percent(Math.max(good, 1 - good))}`, holds: right > 0.72 }
    ]
  }
}
