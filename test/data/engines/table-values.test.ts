import { execFileSync } from 'node:child_process'
import { mkdtempSync, readFileSync, rmSync, writeFileSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { DuckDBInstance } from '@duckdb/node-api'
import { afterAll, describe, expect, it } from 'vitest'
import { runTables } from './table-program.ts'
import { refusedThenLossy } from './support.ts'

const dir = mkdtempSync(join(tmpdir(), 'nightshift-parquet-'))
const duckdb = await (await DuckDBInstance.create(':memory:', { threads: '1' })).connect()
afterAll(() => {
  duckdb.closeSync()
  rmSync(dir, { recursive: true })
})

let count = 0
async function parquet(select: string): Promise<Buffer> {
  const path = join(dir, `${count++}.parquet`)
  await duckdb.run(`copy (select ${select}) to '${path}'`)
  return readFileSync(path)
}

async function readParquet(bytes: Buffer | undefined) {
  const path = join(dir, `${count++}.parquet`)
  writeFileSync(path, bytes!)
  const result = await duckdb.runAndReadAll(`from '${path}'`)
  return { rows: result.getRowsJson(), types: result.columnTypes().map(String) }
}

/** A table whose rows are numbered from 0, and stored in reverse. */
const column = (values: readonly string[], delimiter = ',') => ({
  'a.csv': `n${delimiter}v\n${values
    .map((value, n) => `${n}${delimiter}"${value}"\n`)
    .reverse()
    .join('')}`
})
const numbersIn = (text = ''): number[] => (text.match(/^\d+/gm) ?? []).map(Number)

describe('sorted', () => {
  it.each<[string[], object?]>([
    [['2026-10-25T02:30:00+02:00', '2026-10-25T00:45:00Z', '2026-10-25T02:10:00+01:00']],
    [['2026-01-01T10:00+05:00', '2026-01-01T08:00Z', '2026-01-01T08:00:00.000000001Z']],
    [['-2.5', '9', '1234567890123456701', '1234567890123456750', '2026-01-01', 'abc', '']],
    [['-inf', '-1.01', '-1', '0.1', '0.10000000000000000001', '1e30', '2026-01-01', 'n/a', '']],
    [['12/30/2025', '01/02/2026']],
    [['Dec 5, 2025', 'January 2, 2026', '3-Feb-26']],
    [['(5.00)', '$950.00', '1,200.00', '3000.00']],
    [['02/01/2026', '01/02/2026'], { format: { V: '%d/%m/%Y' } }],
    [['950', '1.200'], { format: '1.234,5' }],
    [['10', '9'], { format: 'text' }],
    [['2026-07-01 11:30', '2026-07-01T10:00Z'], { timezone: 'Europe/Berlin' }]
  ])('orders %j', async (values, params = {}) => {
    const { texts } = await runTables('sorted', column(values), { by: 'v', ...params })
    expect(numbersIn(texts[0])).toEqual([...values.keys()])
  })

  it.each([
    [['01/02/2026', '03/01/2026'], ','],
    [['26/03/03', '26/03/14'], ','],
    [['13/01/2026', '01/13/2026'], ','],
    [['1,200', '950'], ','],
    [['1.200', '950'], ';'],
    [['1.5', '2,5'], ';']
  ])('refuses %j and offers format', async (values, delimiter) => {
    await expect(runTables('sorted', column(values, delimiter), { by: 'v' })).rejects.toMatchObject({
      code: 'NS_E_INPUT_UNREADABLE',
      remedy: expect.stringContaining('"format"')
    })
  })

  it('skips empty results, and warns of missing columns', async () => {
    const files = { 'a.csv': '\n', 'b.csv': 'id,v\n2,x\n', 'c.csv': '', 'd.csv': 'w,ID\ny,1\n' }
    const { texts, warnings } = await runTables('sorted', files, { by: 'id', output: 'all.tsv' })
    expect(texts).toEqual(['id\tv\tw\n1\t\ty\n2\tx\t\n'])
    expect(warnings).toHaveLength(2)
    expect((await runTables('sorted', { 'a.csv': '\n' }, { by: 'id' })).texts).toEqual([''])
  })

  it('finds JSON fields in any case, and compares long decimals', async () => {
    const lines = ['{"U": {"v": 1.00000000000000000002}}\n', '{"U": {"v": 1.00000000000000000001}}\n']
    const files = { 'a.jsonl': `\uFEFF${lines.join('\n')}` }
    expect((await runTables('sorted', files, { by: 'u.v' })).texts).toEqual([lines.toReversed().join('')])
    await expect(runTables('sorted', files, { by: 'w' })).rejects.toThrow('U.v')
  })
})

describe('range and key', () => {
  it.each<[string[], object, string]>([
    [['2026-10-25T02:30:00+02:00', '2026-10-25T00:45:00Z', '2026-10-25T02:10:00+01:00'], { every: 'hour' }, '1,0 2'],
    [['-0.05', '0', '0.2', '0.3', '0.6', '0.7', ''], { every: 0.1 }, '0 1 2 3 4 5 6'],
    [['-0,05', '0', '0,2', '0,3', '0,39', '?'], { every: 0.1 }, '0 1 2 4,3 5'],
    [['05/01/26', '20/01/26', '05/02/26'], { every: 'month', format: '%d/%m/%y' }, '1,0 2'],
    [['20260105', '20260120', '20260205'], { every: 'month', format: '%Y%m%d' }, '1,0 2'],
    [['2026-01-31T22:00Z', '2026-01-31T23:30Z'], { every: 'month', timezone: 'Europe/Berlin' }, '0 1']
  ])('cuts %j by %j', async (values, params, chunks) => {
    const { texts } = await runTables('range', column(values), { column: 'v', ...params })
    expect(texts.map(numbersIn).join(' ')).toBe(chunks)
  })

  it.each([
    [['05/01/26', '20/01/26', '05/02/26'], 'month', 'format'],
    [['$5', '€7'], 10, 'lossy']
  ])('refuses to guess the values %j', async (values, every, parameter) => {
    const cut = async (more: object) => await runTables('range', column(values), { column: 'v', every, ...more })
    expect((await refusedThenLossy(cut, parameter)).warnings).toHaveLength(1)
  })

  it.each(['sorted', 'merge'] as const)('has %s drop no result file unasked', async engine => {
    const files = { 'a.csv': 'k\n1\n', 'plot.png': 'x' }
    const params = engine === 'sorted' ? { by: 'k' } : { key: 'k' }
    await expect(runTables(engine, files, params)).rejects.toMatchObject({ code: 'NS_E_ENGINE_FAILED' })
    expect((await runTables(engine, files, { ...params, extension: 'csv' })).texts).toEqual(['k\n1\n'])
  })

  it('says that a table has no rows', async () => {
    await expect(runTables('range', { 'a.csv': 'date,n\n' }, { column: 'date', every: 'day' })).rejects.toThrow(
      'no rows'
    )
  })

  it.each(['id,city\r\n1,Lyon\r\n2,Oslo\n', 'id,city\n1,Lyon\r\n2,Oslo\r', 'id,city\n1,Lyon\n  \n2,Oslo\n'])(
    'reads %j',
    async text => {
      const { texts } = await runTables('key', { 'a.csv': text }, { column: 'city' })
      expect(texts).toEqual(['id,city\n1,Lyon\n', 'id,city\n2,Oslo\n'])
    }
  )
})

describe('merge', () => {
  it.each([
    ['k;v\na;1.200\na;950\nb;2,5\n', 'k;v\na;2150\nb;2,5\n'],
    ['k,v\na,0.10\na,0.20\nb,\nc,1100.10\nc,2200.20\nd,-7\n', 'k,v\na,0.30\nb,\nc,3300.30\nd,-7\n'],
    [`k,v\na,${'9'.repeat(60)}\na,1\nb,\n`, `k,v\na,1${'0'.repeat(60)}\nb,\n`]
  ])('adds %j', async (text, sums) => {
    expect((await runTables('merge', { 'a.csv': text }, { key: 'k', combine: 'sum' })).texts).toEqual([sums])
  })

  it('takes the last value across column orders', async () => {
    const files = { 'a.csv': 'id,v\n1,one\n', 'b.csv': 'v,id\ntwo,1\n', 'c.csv': 'id,v\n1,three\n' }
    expect((await runTables('merge', files, { key: 'id', combine: 'last' })).texts).toEqual(['id,v\n1,three\n'])
  })

  it('keeps JSON values as written, also after many of another type', async () => {
    const early = Array.from({ length: 21_000 }, (_, id) => `{"id":${id},"v":1}\n`).join('')
    const late =
      '{"id":1234567890123456789,"v":2.50,"day":"01-02-2026","V":{"u":18446744073709551617,"s":"a \\"b\\" #"}}'
    const { texts } = await runTables('merge', { 'a.jsonl': early + late }, { key: 'id' })
    expect(texts[0]?.split('\n').slice(-3)).toEqual(['{"id":20999,"v":1,"day":null,"V":null}', late, ''])
  })
})

describe('conversion', () => {
  const typed = {
    'a.csv': `id,zip,version,flag,date,big,price,day
1,01234,1.10,T,01/02/2026,12345678901234567890,1.50,2026-01-01
2,10001,1.1,F,03/04/2026,12345678901234567891,2.00,
`
  }

  it('types only what loses nothing', async () => {
    const { texts } = await runTables('sorted', typed, { by: 'id', output: 'a.jsonl' })
    expect(texts[0]?.split('\n')[0]).toBe(
      '{"id":1,"zip":"01234","version":"1.10","flag":"T","date":"01/02/2026","big":"12345678901234567890","price":1.50,"day":"2026-01-01"}'
    )
    const { bytes } = await runTables('sorted', typed, { by: 'id', output: 'a.parquet' })
    expect((await readParquet(bytes[0])).types).toEqual([
      'BIGINT',
      ...Array<string>(5).fill('VARCHAR'),
      'DECIMAL(18,2)',
      'DATE'
    ])
    expect((await runTables('sorted', { 'a.parquet': bytes[0]! }, { by: 'id', output: 'a.jsonl' })).texts).toEqual(
      texts
    )
    expect((await runTables('sorted', { 'a.jsonl': texts[0]! }, { by: 'id', output: 'a.csv' })).texts).toEqual([
      typed['a.csv']
    ])
  })

  it('keeps JSON strings, long integers and nested values in Parquet', async () => {
    const files = { 'a.jsonl': '{"s":"2026-01-01","n":18446744073709551617,"o":{"l":[1.5,2],"t":"01"}}\n' }
    const { bytes } = await runTables('sorted', files, { by: 's', output: 'a.parquet' })
    const { rows, types } = await readParquet(bytes[0])
    expect(rows).toEqual([['2026-01-01', '18446744073709551617', { l: [1.5, 2], t: '01' }]])
    expect(types[0]).toBe('VARCHAR')
  })
})

describe('Parquet', () => {
  it('takes types and columns from all files', async () => {
    const files = {
      'a.parquet': await parquet('1 id, 2 price, 9007199254740993 n'),
      'b.parquet': await parquet("2 id, 0.5::double n, 2.6::double price, 'x' note")
    }
    const { bytes, warnings } = await runTables('key', files, { column: 'id', parts: 1 })
    expect((await readParquet(bytes[0])).rows).toEqual([
      [1, 2, '9007199254740993', null],
      [2, 2.6, '0.5', 'x']
    ])
    expect(warnings).toHaveLength(2)
  })

  it('reads a Spark folder with its partition columns', async () => {
    const files = { _SUCCESS: '', '._SUCCESS.crc': 'crc', 'year=2026/part-0.parquet': await parquet('1 id') }
    for (const { bytes } of [await runTables('key', files, { column: 'id' }), await runTables('rows', files, {})])
      expect((await readParquet(bytes[0])).rows).toEqual([[1, '2026']])
  })

  it('adds 64-bit integers exactly', async () => {
    const files = { 'a.parquet': await parquet('1 k, unnest([9007199254740993, 2]) n') }
    const { bytes } = await runTables('merge', files, { key: 'k', combine: 'sum' })
    expect((await readParquet(bytes[0])).rows).toEqual([[1, '9007199254740995']])
  })
})

it.each(['%d/%m/%Y', '%m/%d/%y %I:%M %p', '%d%m%Y', '%d %b %Y %T.%f', '%B %-d, %Y'])(
  'orders and cuts by %s',
  async format => {
    const times = ['1969-01-02 12:05', '1999-12-31 00:10', '1999-12-31 13:00', '2024-02-29 23:59', '2068-01-01 01:00']
    const written = execFileSync('date', ['-uf-', `+${format.replace('%f', '%6N')}`], {
      input: times.join('\n'),
      env: { PATH: process.env['PATH'] }
    })
    const values = [...new Set(String(written).trim().split('\n'))]
    // the second table has a value that only the value layer reads
    for (const all of [values, [...values, '2068-01-31']]) {
      const sorted = await runTables('sorted', column(all), { by: 'v', format })
      expect(numbersIn(sorted.texts[0])).toEqual([...all.keys()])
      const { texts } = await runTables('range', column(all), { column: 'v', every: 'month', format })
      expect(texts).toHaveLength(4)
      expect(texts.flatMap(text => numbersIn(text).reverse())).toEqual([...all.keys()])
    }
  }
)

it.each([
  ['10', ['9', '9.5'], ['pear', '']],
  ['1.5', ['-2'], ['9007199254740992', '9007199254740993']],
  ['pear', ['9', '10', '2026-01-01'], ['plum', '']]
])('sorts values of other kinds that follow 3,000 rows of %s', async (usual, lower, higher) => {
  const rows = (values: readonly string[]) => values.map(value => `${value},x\n`).join('')
  const head = rows([usual]).repeat(3000)
  const table = `k,v\n${head}${rows([...lower, ...higher].toReversed())}`
  const { texts } = await runTables('sorted', { 'a.csv': table }, { by: 'k' })
  expect(texts).toEqual([`k,v\n${rows(lower)}${head}${rows(higher)}`])
})
