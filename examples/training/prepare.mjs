import { createHash } from 'node:crypto'
import { mkdir, readFile, writeFile } from 'node:fs/promises'
import { join } from 'node:path'

/** Shuffles rated reviews deterministically: 1500 for testing, the rest for training. */
export async function prepare(dir) {
  const rows = (await readFile(join(dir, 'expected/reviews.txt'), 'latin1')).trim().split(/\r?\n/).map(line => line.split('\t'))
  const mixed = rows
    .filter(([, rating]) => Math.abs(Number(rating)) >= 0.5)
    .map(row => ({ row, place: createHash('sha256').update(row[0]).digest('hex') }))
    .sort((a, b) => (a.place < b.place ? -1 : 1))
    .map(({ row }) => row)
  const [test, lessons] = [mixed.slice(0, 1500), mixed.slice(1500)]
  await mkdir(join(dir, 'input'), { recursive: true })
  await writeFile(join(dir, 'input/reviews.tsv'), lessons.map(([, rating, text]) => `${rating}\t${text}\n`).join(''))
  await writeFile(join(dir, 'average/app/test.txt'), test.map(([, , text]) => `${text}\n`).join(''))
  await writeFile(join(dir, 'expected/ratings.json'), JSON.stringify(test.map(([, rating]) => Number(rating))))
}
