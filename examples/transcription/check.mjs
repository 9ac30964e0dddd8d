import { readFile } from 'node:fs/promises'
import { join } from 'node:path'

/** Compares each transcript with the reference text. */
export async function check({ dir, out }) {
  const spoken = (await readFile(join(dir, 'expected/spoken.txt'), 'utf8')).trim().split('\n')
  const table = []
  let [words, right] = [0, 0]
  for (const line of spoken) {
    const [, text, name] = /^<s> (.*) <\/s> \((.*)\)$/.exec(line)
    const heard = (await readFile(join(out, `${name}.txt`), 'utf8')).trim()
    const [wanted, found] = [text, heard].map(wordsOf)
    words += wanted.length
    right += commonWords(wanted, found)
    table.push({ recording: name.slice(-4), text: heard })
  }
  return {
    table,
    checks: [
      { what: 'the last one is heard word for word', holds: table.some(({ text }) => wordsOf(text).join(' ') === 'he might even have been made amiable himself') },
      { what: `${right} of ${words} words are those that were read`, holds: right >= 0.9 * words }
    ]
  }
}

function wordsOf(text) {
  return text.toLowerCase().replace(/\bmr\b\.?/g, 'mister').split(/[^a-z']+/).filter(Boolean)
}

/** Length of the longest common subsequence of words. */
function commonWords(a, b) {
  const row = new Array(b.length + 1).fill(0)
  for (const word of a) {
    let before = 0
    for (let i = 1; i <= b.length; i++) {
      const above = row[i]
      row[i] = word === b[i - 1] ? before + 1 : Math.max(above, row[i - 1])
      before = above
    }
  }
  return row[b.length]
}
