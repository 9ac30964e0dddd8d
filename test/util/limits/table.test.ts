import { readdirSync, readFileSync } from 'node:fs'
import { expect, it } from 'vitest'
import { limitsPage } from '../../../scripts/docs/limits.ts'
import { LIMITS } from '../../../src/model/limits.ts'

it('lists only limits that the source reads', () => {
  const files = readdirSync('src', { recursive: true, encoding: 'utf8' }).filter(file => file.endsWith('.ts'))
  const read = new Set(files.flatMap(file => readFileSync(`src/${file}`, 'utf8').match(/(?<=\bLIMITS\.)\w+/g) ?? []))
  expect(Object.keys(LIMITS).filter(name => !read.has(name))).toEqual([])
})

it('documents every limit with its unit', () => {
  const page = limitsPage()
  expect(page.match(/^\| [^|]+ \| \d/gm)).toHaveLength(Object.keys(LIMITS).length)
  for (const value of ['1 TiB', '131,071 bytes', '15/min, burst 20,000', '256 KiB/s, burst 8 MiB', '87.5 %', '15 s'])
    expect(page).toContain(`| ${value} |`)
})
