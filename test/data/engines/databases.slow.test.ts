import { readFileSync } from 'node:fs'
import { afterAll, beforeAll, describe, expect, it } from 'vitest'
import { Sandbox } from './sandboxed.ts'
import type { Files } from './support.ts'

let sandbox: Sandbox
beforeAll(async () => {
  sandbox = await Sandbox.open()
})
afterAll(async () => {
  await sandbox.close()
})

const written = (chunks: readonly Uint8Array[], name: string): Files[] => chunks.map(chunk => ({ [name]: chunk }))

describe('tables', () => {
  it('keep column values that conflict with a Hive partition path', async () => {
    const text = 'id,size\n1,7\n2,8\n'
    const { chunks } = await sandbox.partition('key', { 'size=0/a.csv': text }, { column: 'size', parts: 1 })
    expect(chunks.map(String)).toEqual([text])
    const joined = await sandbox.assemble('sorted', [{ 'size=0/a.csv': text }], { by: 'id' })
    expect(Object.values(joined).map(String)).toEqual([text])
    const record = '{"id":1,"size":7}\n'
    const merged = await sandbox.assemble('merge', [{ 'size=0/a.jsonl': record }], { key: 'id' })
    expect(Object.values(merged).map(String)).toEqual([record])
  })

  it('are read from zstd and xlsx within the sandbox', async () => {
    const fixture = (name: string): Buffer => readFileSync(new URL(`fixtures/tables/${name}`, import.meta.url))
    const input = { 'a.csv.zst': fixture('two-frames.csv.zst'), 'b.xlsx': fixture('sales.xlsx') }
    const { chunks } = await sandbox.partition('key', input, { column: 'id' })
    expect(String(chunks[0])).toBe('id,city,name,date,amount\n1,Lyon,,,\n1,Lyon,Blue lamp,2026-01-05,1250.50\n')
    expect(sandbox.warnings).toHaveLength(1)
  })

  it('are read once each, even if a name looks like a glob', async () => {
    const input = { 'a*.csv': 'n\n1\n', 'a?.csv': 'n\n2\n', 'a[b].csv': 'n\n3\n', 'ab.csv': 'n\n4\n' }
    const { chunks } = await sandbox.partition('key', input, { column: 'n', parts: 1 })
    expect(chunks.map(String)).toEqual(['n\n1\n2\n3\n4\n'])
  })

  it('are cut by month, with the header, and rows without a date last', async () => {
    const text = 'day;n\n2026-01-31;1\n?;2\n2025-12-01;3\n2026-01-02;4\n'
    const { chunks } = await sandbox.partition('range', { 'a.csv': text }, { column: 'day', every: 'month' })
    expect(chunks.map(String)).toEqual(['day;n\n2025-12-01;3\n', 'day;n\n2026-01-31;1\n2026-01-02;4\n', 'day;n\n?;2\n'])
  })

  it('keep columns without a name, as data frames and some exports have them', async () => {
    const text = ',City,n,\n0,x,1,\n1,y,2,\n2,x,3,\n'
    const { chunks } = await sandbox.partition('key', { 'a.csv': text }, { column: 'city' })
    expect(chunks.map(String)).toEqual([',City,n,\n0,x,1,\n2,x,3,\n', ',City,n,\n1,y,2,\n'])
    const { 'result.csv': joined } = await sandbox.assemble('sorted', written(chunks, 'a.csv'), { by: 'N' })
    expect(String(joined)).toBe(text)
  })

  it('with semicolons may have decimals with a comma', async () => {
    const results = written([Buffer.from('k;n\na;10,5\nb;9\n'), Buffer.from('sep=;\nk;n\na;1,25\n')], 'a.csv')
    const { 'result.csv': sorted } = await sandbox.assemble('sorted', results, { by: 'n' })
    expect(String(sorted)).toBe('k;n\na;1,25\nb;9\na;10,5\n')
    const { 'result.csv': merged } = await sandbox.assemble('merge', results, { key: 'k', combine: 'sum' })
    expect(String(merged)).toBe('k;n\na;11,75\nb;9\n')
  })

  it('are rejected with a remedy if they would be misread', async () => {
    const range = { column: 'day', every: 'month' }
    const dates = 'day,n\n2026-01-31,1\n01/02/2026,2\n'
    await expect(sandbox.partition('range', { 'a.csv': dates }, range)).rejects.toThrow('"01/02/2026"')
    const latin1 = Buffer.from('day,name\n2026-01-31,M\xfcller\n', 'latin1')
    await expect(sandbox.partition('range', { 'a.csv': latin1 }, range)).rejects.toMatchObject({
      message: expect.stringContaining('not in UTF-8'),
      remedy: expect.stringContaining('iconv')
    })
  })

  it('in JSON Lines are partitioned by nested fields, with lines unchanged', async () => {
    const lines = ['{"u": {"c": "de"}, "n": 1.0}', '{"u": {"c": "at"}, "n": 12345678901234567890}', '{"u":{"c":"de"}}']
    const { chunks } = await sandbox.partition('key', { 'a.jsonl': lines.join('\n') }, { column: 'u.c' })
    expect(chunks.map(String)).toEqual([`${lines[1]}\n`, `${lines[0]}\n${lines[2]}\n`])
  })

  it('round-trip between CSV and Parquet', async () => {
    const results = written([Buffer.from('a,b\n2,x\n'), Buffer.from('b,a\ny,1\n')], 'a.csv')
    const { 'all.parquet': parquet } = await sandbox.assemble('sorted', results, { by: 'a', output: 'all.parquet' })
    const { chunks } = await sandbox.partition('key', { 'a.parquet': parquet! }, { column: 'b' })
    expect(chunks).toHaveLength(2)
    const { 'back.csv': back } = await sandbox.assemble('sorted', written(chunks, 'a.parquet'), {
      by: ['a desc'],
      output: 'back.csv'
    })
    expect(String(back)).toBe('a,b\n2,x\n1,y\n')
  })

  it('in Parquet are cut by the number of rows, and keep their order', async () => {
    const text = `n\n${Array.from({ length: 25 }, (_, n) => `${n}\n`).join('')}`
    const { 'a.parquet': parquet } = await sandbox.assemble('sorted', written([Buffer.from(text)], 'a.csv'), {
      by: 'n',
      output: 'a.parquet'
    })
    const cut = async (params: Record<string, unknown>): Promise<readonly Buffer[]> =>
      (await sandbox.partition('rows', { 'a.parquet': parquet!, 'b.parquet': parquet! }, params)).chunks
    const chunks = await cut({ count: 10 })
    expect(chunks).toHaveLength(6)
    const back = await sandbox.assemble('sorted', written(chunks.slice(1, 3), 'a.parquet'), {
      by: 'n',
      output: 'a.csv'
    })
    expect(String(back['a.csv'])).toBe(`n\n${text.split('\n').slice(11).join('\n')}`)
    // whole files stay as they are
    expect((await cut({ size: '1MB' })).map(chunk => chunk.equals(parquet!))).toEqual([true, true])
    await expect(sandbox.partition('rows', { 'a.parquet': parquet!, 'b.csv': text })).rejects.toThrow('b.csv')
  })

  it('are merged by key, and values that differ need a rule', async () => {
    const results = [{ 'a.csv': 'word,n\nthe,3\na,1\n' }, { 'a.csv': 'word,n,first\nthe,4,x\nzoo,1,y\n' }]
    const merged = await sandbox.assemble('merge', results, { key: 'word', combine: { n: 'sum' } })
    expect(String(merged['result.csv'])).toBe('word,n,first\na,1,\nthe,7,x\nzoo,1,y\n')
    await expect(sandbox.assemble('merge', results, { key: 'word' })).rejects.toMatchObject({
      code: 'NS_E_ENGINE_FAILED',
      message: expect.stringMatching(/"n" has different values for the key the/),
      remedy: expect.stringContaining('combine')
    })
  })

  it.each([
    ['key', { column: 'x' }, 'a,b\n1,2\n', /no column "x"; there are a, b/],
    ['key', { column: 'a' }, 'a,b\n1,2,3\n', /record 2 of a\.csv has 3 columns/],
    ['range', { column: 'a', every: 'day' }, 'a,b\nsoon,2\n', /"a" is a date: one is "soon"/]
  ])('report errors: %s %j of %j', async (engine, params, text, message) => {
    await expect(sandbox.partition(engine, { 'a.csv': text }, params)).rejects.toMatchObject({
      code: 'NS_E_ENGINE_FAILED',
      message: expect.stringMatching(message),
      remedy: expect.any(String)
    })
  })
})

describe('schema', () => {
  const schema = { required: ['n'], properties: { n: { type: 'integer' } } }

  it('joins valid records and locates an invalid one', async () => {
    const first = '{"n": 1, "t": "a\u2028b"}\n'
    const results = [{ 'a.jsonl': first }, { 'a.jsonl': '{"n": 2}\n{"n": "x"}\n' }]
    await expect(sandbox.assemble('schema', results, { schema })).rejects.toMatchObject({
      message: expect.stringMatching(/line 2 of a\.jsonl of chunk 1 .*\/n must be integer/)
    })
    const output = await sandbox.assemble('schema', results, { schema, invalid: 'separate' })
    expect(String(output['result.jsonl'])).toBe(`${first}{"n": 2}\n`)
    expect(JSON.parse(String(output['invalid.jsonl']))).toMatchObject({ line: 2, record: { n: 'x' } })
  })

  it('preserves number literals in a multi-line array', async () => {
    const output = await sandbox.assemble('schema', [{ 'a.json': '[\n {"n": 12345678901234567891,\n "p": 1.10}\n]' }], {
      schema
    })
    expect(String(output['result.jsonl'])).toBe('{"n":12345678901234567891,"p":1.10}\n')
  })

  it('coerces CSV fields to the schema types', async () => {
    const results = [{ 'a.csv': 'n,t\n1,"a, b"\n' }, { 'a.csv': '\n' }, { 'a.csv': '\uFEFFt;N\r\n;2\r\nx;\r\n' }]
    const output = await sandbox.assemble('schema', results, { schema, invalid: 'drop' })
    expect(String(output['result.csv'])).toBe('n,t\n1,"a, b"\n2,\n')
  })
})
