import { readFile } from 'node:fs/promises'
import { join } from 'node:path'

/** The objects expected in each input image. */
const EXPECTED = { astronaut: 'person', cat: 'cat', coffee: 'cup', motorcycle: 'motorcycle' }

export async function check({ out }) {
  const found = await Promise.all(
    Object.keys(EXPECTED).map(async picture => JSON.parse(await readFile(join(out, `${picture}.json`), 'utf8')))
  )
  return {
    table: Object.keys(EXPECTED).flatMap((picture, i) =>
      found[i].map(({ label, score, box }) => ({
        picture,
        label,
        score,
        'from x, y': box.slice(0, 2).join(', '),
        'to x, y': box.slice(2).join(', ')
      }))
    ),
    files: Object.keys(EXPECTED).map((picture, i) => ({
      path: `${picture}.jpg`,
      about: `${picture}: ${found[i].map(({ label }) => label).join(', ')}`
    })),
    checks: Object.entries(EXPECTED).map(([picture, label], i) => ({
      what: `there is a ${label} in ${picture}.png`,
      holds: found[i].some(object => object.label === label)
    }))
  }
}
