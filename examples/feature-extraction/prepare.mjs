import { mkdir, readFile, writeFile } from 'node:fs/promises'
import { join } from 'node:path'

/** Paraphrase pairs: among the reviews, the second must be the nearest neighbour of the first. */
export const PAIRS = [
  ['The children laughed, and so did we.', 'A very funny movie for the whole family.'],
  ['I was frightened and hid behind the sofa.', 'This horror film is really scary.'],
  ['The couple is separated at the end, and I cried.', 'A beautiful romance with a sad ending.'],
  ['What a great soundtrack!', 'The songs and the music are wonderful.']
]

export async function prepare(dir) {
  const rows = (await readFile(join(dir, 'expected/reviews.txt'), 'latin1')).trim().split(/\r?\n/)
  const texts = rows.map(line => line.split('\t')[2]).filter(text => text.length > 20 && text.length < 160)
  const chosen = Array.from({ length: 192 }, (_, i) => texts[Math.floor((i * texts.length) / 192)])
  await mkdir(join(dir, 'input'), { recursive: true })
  await writeFile(join(dir, 'input/texts.txt'), [...PAIRS.flat(), ...chosen].join('\n') + '\n')
}
