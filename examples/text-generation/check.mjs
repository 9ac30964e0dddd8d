import { readFile } from 'node:fs/promises'
import { join } from 'node:path'

export async function check({ out }) {
  const { count, chunks } = JSON.parse(await readFile(join(out, 'texts.json'), 'utf8'))
  const texts = Object.values(chunks).flatMap(chunk => chunk.texts)
  const stemOf = prompt => /about (.{3,5})/.exec(prompt)[1].replace(/s?\.?$/, '')
  const onTopic = texts.filter(({ prompt, text }) => text.toLowerCase().includes(stemOf(prompt))).length
  return {
    table: texts.slice(0, 4).map(({ prompt, text }) => ({ prompt, answer: text.replace(/\s+/g, ' ').slice(0, 70) })),
    checks: [
      { what: `all ${count} chunks have their texts`, holds: count > 0 && Object.keys(chunks).length === count },
      { what: `${onTopic} of ${texts.length} texts name their topic`, holds: onTopic >= 0.75 * texts.length }
    ]
  }
}
