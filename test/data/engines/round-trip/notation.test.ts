import { describe, expect, it } from 'vitest'
import { sourceOf, texts, warnings, refusedThenLossy } from '../support.ts'
import { runTables } from '../table-program.ts'

describe.each([
  ['csv', ','],
  ['tsv', '\t']
])('quotes that break the rule of %s', (extension, delimiter) => {
  const tableOf = (title: string) => ({
    [`a.${extension}`]: `id|title\n1|${title}\n2|plain\n3|"a| b"\n4|vinyl 12"\n`.replaceAll('|', delimiter)
  })

  it.each([
    ['"Heroes" single', '"Heroes" single'],
    ['"Heroes" and "Villains"', '"Heroes" and "Villains"'],
    ['"a" "b"', '"a" "b"'],
    ['"never closed', '"never closed'],
    ['"He said "hi" to me"', 'He said "hi" to me']
  ])('stay within the row of %s', async (written, title) => {
    expect(await texts('rows', sourceOf(tableOf(written)), { count: 1 })).toHaveLength(4)
    const sorted = await runTables('sorted', tableOf(written), { by: 'id', output: 'a.jsonl' })
    const titles = sorted.texts[0]?.match(/.+/g)?.map(line => (JSON.parse(line) as { title: string }).title)
    expect(titles).toEqual([title, 'plain', `a${delimiter} b`, 'vinyl 12"'])
    expect((await runTables('key', tableOf(written), { column: 'id' })).texts).toHaveLength(4)
  })
})

it('refuses a broken field of several lines, and cites its first', async () => {
  await expect(texts('rows', sourceOf({ 'a.csv': 'id,v\n1,a\n2,"first\n24" wide"\n' }))).rejects.toMatchObject({
    code: 'NS_E_INPUT_UNREADABLE',
    message: expect.stringContaining('first')
  })
})

it('warns of spaces outside quotes, but not of those inside', async () => {
  const warningsOf = async (row: string): Promise<string[]> =>
    (await runTables('sorted', { 'a.csv': `id,a\n${row}\n` }, { by: 'id' })).warnings
  for (const row of ['2, "x"', '2,"x" ']) expect(await warningsOf(row)).toEqual([expect.stringContaining('a.csv')])
  expect(await warningsOf('2," say, ""x"" "')).toEqual([])
})

describe('numbers in several files', () => {
  const sum = async (a: string, b: string, params = {}) =>
    await runTables('merge', { 'a.csv': a, 'b.csv': b }, { key: 'k', combine: 'sum', ...params })

  it.each([
    ['k;v\na;1,5\n', 'k,v\na,1.250\n'],
    ['k,v\na,1.5\n', 'k;v\na;1.250\n']
  ])('do not take the notation of %j for %j', async (a, b) => {
    await expect(sum(a, b)).rejects.toMatchObject({ message: expect.stringMatching(/b\.csv.*a\.csv/) })
  })

  it('share a notation if they share a delimiter, or if it is given', async () => {
    expect(await sum('k;v\na;1,5\n', 'k;v\na;1.250\n')).toMatchObject({ texts: ['k;v\na;1251,5\n'], warnings: [] })
    expect((await sum('k,v\na,"1,5"\n', 'k,v\na,1.250\n')).warnings).toEqual([expect.stringContaining('b.csv')])
    expect((await sum('k;v\na;1,5\n', 'k,v\na,1.250\n', { format: '1.234,5' })).texts).toEqual(['k;v\na;1251,5\n'])
  })

  it('keep a decimal point beside semicolons without decimals', async () => {
    expect((await sum('k,v\na,1.250\n', 'k;v\na;3\n')).texts).toEqual(['k,v\na,4.250\n'])
  })
})

it('refuses text tables that lack the column of their directory', async () => {
  const files = { 'year=2025/id=1/a.csv': 'id\n1\n', 'year=2026/id=2/a.csv': 'id\n2\n' }
  await refusedThenLossy(async more => await texts('rows', sourceOf(files), { ...more }))
  const keyed = await refusedThenLossy(async more => await runTables('key', files, { column: 'id', ...more }))
  for (const found of [warnings, keyed.warnings])
    expect([...new Set(found)]).toEqual([expect.stringContaining('"year"')])
})

it('cuts by negative numbers where the delimiter is a minus sign', async () => {
  const params = { column: 'n', every: 1, delimiter: '-', format: '1,234.5' }
  const { texts: chunks } = await runTables('range', { 'a.csv': 'n-v\n2-a\n"-1"-b\n' }, params)
  expect(chunks).toEqual(['n-v\n"-1"-b\n', 'n-v\n2-a\n'])
})

it('cuts by a key that is empty in some or all rows', async () => {
  const cut = async (text: string): Promise<string[]> =>
    (await runTables('key', { 'a.csv': text }, { column: 'k' })).texts
  expect(await cut('k,v\n,1\nb,2\n,3\n')).toEqual(['k,v\nb,2\n', 'k,v\n,1\n,3\n'])
  expect(await cut('k,v\n,1\n')).toEqual(['k,v\n,1\n'])
})
