import { readFileSync } from 'node:fs'
import { join } from 'node:path'
import { expect, it } from 'vitest'
import { folder } from '../../../support/folder.ts'
import { FULL, TEST_SEED } from '../../../support/full.ts'
import { assemble, partition, sourceOf, warnings } from '../support.ts'
import { python, readByPapa } from './oracles.ts'

it('reads workbooks of openpyxl and XlsxWriter as calamine does', async () => {
  const dir = await folder()
  const read = JSON.parse(python('workbooks.py', dir, TEST_SEED, FULL ? 64 : 8)) as Record<string, string[][]>
  expect(Object.values(read).some(rows => rows.length > 10_000)).toBe(true)
  for (const [name, rows] of Object.entries(read)) {
    const chunks = await partition('rows', sourceOf({ [name]: readFileSync(join(dir, name)) }, 65_536), { count: 999 })
    expect(warnings).toEqual([])
    const results = chunks.map(chunk => ({ 'a.csv': chunk }))
    expect(readByPapa((await assemble('csv', results))['result.csv']), name).toEqual(rows)
  }
})
