import { readFileSync } from 'node:fs'
import { join } from 'node:path'
import { beforeAll, expect, it } from 'vitest'
import { folder } from '../../../support/folder.ts'
import { sourceOf, texts, warnings, refusedThenLossy } from '../support.ts'
import { runTables } from '../table-program.ts'
import { python, readByPapa, unchanged } from './oracles.ts'

let dir: string
beforeAll(async () => {
  dir = await folder()
  python('typed-values.py', dir)
})
const files = (...names: string[]) => Object.fromEntries(names.map(name => [name, readFileSync(join(dir, name))]))
const cutRows = async (name: string) =>
  unchanged(
    (await texts('rows', sourceOf(files(name), 4096), { count: 1 })).map(text => Buffer.from(text)),
    'csv'
  )
const SUM = { key: 'k', combine: 'sum' }
const REFUSED = { code: 'NS_E_INPUT_UNREADABLE' }

it('never takes the point of a stored number for a thousands separator', async () => {
  const chunks = await cutRows('mixed.xlsx')
  expect(warnings).toEqual([expect.stringContaining('B4')])
  const json = { 'a.jsonl': '{"k":"a","v":1.125}\n{"k":"a","v":"2,5"}\n' }
  for (const input of [chunks, files('mixed.xlsx'), files('numbers.xlsx', 'texts.xlsx'), json]) {
    await expect(runTables('merge', input, SUM)).rejects.toMatchObject(REFUSED)
    await expect(runTables('range', input, { column: 'v', every: 10 })).rejects.toMatchObject(REFUSED)
  }
})

it('reads a column of only numbers or only text', async () => {
  expect(Object.values(await cutRows('numbers.xlsx')).map(String)).toEqual(['k,v\na,1.125\n', 'k,v\na,3.375\n'])
  expect((await runTables('merge', files('texts.xlsx'), SUM)).texts).toEqual(['k,v\na,"1127,5"\n'])
})

it("keeps a sheet's columns when its cells hold other delimiters", async () => {
  const byRow = await cutRows('tags.xlsx')
  const byKey = unchanged((await runTables('key', files('tags.xlsx'), { column: 'id' })).bytes, 'csv')
  for (const chunks of [byRow, byKey])
    expect(readByPapa((await runTables('sorted', chunks, { by: 'id' })).texts[0])).toEqual([
      ['id', 'tags; other; more'],
      ['1', 'd; e; f'],
      ['2', 'a; b; c']
    ])
  expect((await runTables('key', byRow, { column: 'id' })).texts).toHaveLength(2)
})

it('refuses a formula for which its writer stored 0', async () => {
  await refusedThenLossy(async more => await texts('rows', sourceOf(files('formulas.xlsx'), 4096), { ...more }))
  expect(warnings).toEqual([expect.stringContaining('C2')])
})

it('writes valid JSON, and names the unit of a duration', async () => {
  const result = await runTables('sorted', files('special.parquet'), { by: 'id', output: 'a.jsonl' })
  const expected = { id: 1, x: 'NaN', list: ['-Infinity', 1.5], text: 'NaN "NaN"', took: 3.6e9 }
  expect(JSON.parse(result.texts.join(''))).toEqual(expected)
  expect(result.warnings).toEqual([expect.stringMatching(/took.*microseconds/), expect.stringContaining('NaN')])
  const lines = { 'a.jsonl': '{"k":1,"v":NaN}\n' }
  for (const run of [await runTables('sorted', lines, { by: 'k' }), await runTables('merge', lines, { key: 'k' })])
    expect(run).toMatchObject({ texts: [lines['a.jsonl']], warnings: [expect.stringContaining('NaN')] })
})

it('sorts full-width digits as numbers, and refuses other digits', async () => {
  const table = { 'a.csv': 'v\n25000.1\n١٢\n１２００．５\n3\n' }
  const result = await refusedThenLossy(async more => await runTables('sorted', table, { by: 'v', ...more }), 'format')
  expect(result.texts).toEqual(['v\n3\n１２００．５\n25000.1\n١٢\n'])
  expect(result.warnings).toEqual([expect.stringContaining('١٢')])
})

it('recommends a conversion that works for a Parquet encoding that it lacks', async () => {
  const { remedy } = await runTables('sorted', files('split.parquet'), { by: 'id' }).then(
    () => ({ remedy: '' }),
    (error: { remedy: string }) => error
  )
  const [, script = ''] = /python3 -c "(.*)" OLD NEW/.exec(remedy) ?? []
  python(
    join(await folder({ 'convert.py': script }), 'convert.py'),
    join(dir, 'split.parquet'),
    join(dir, 'new.parquet')
  )
  expect((await runTables('sorted', files('new.parquet'), { by: 'id', output: 'a.csv' })).texts).toEqual([
    'id,price\n1,1.5\n2,2.5\n'
  ])
})
