import { readdirSync, readFileSync } from 'node:fs'
import { join } from 'node:path'
import { beforeAll, describe, expect, it } from 'vitest'
import { folder } from '../../../support/folder.ts'
import { runTables } from '../table-program.ts'
import { type ArrowTable, fixture, python, readByArrow, unchanged } from './oracles.ts'
import { TEST_SEED } from '../../../support/full.ts'
import { refusedThenLossy } from '../support.ts'

let samples: Record<string, Buffer>
let wide: ArrowTable
const sample = (name: string): Buffer => samples[`${name}.parquet`]!

beforeAll(async () => {
  const dir = await folder()
  python('parquet.py', 'write', dir, TEST_SEED, 10_000)
  samples = Object.fromEntries(readdirSync(dir).map(name => [name, readFileSync(join(dir, name))]))
  wide = (await readByArrow([sample('wide')]))[0]!
})

describe('a table of many types', () => {
  it.each([
    ['rows', { count: 2000 }, 'sorted', { by: 'id' }],
    ['key', { column: 'group' }, 'merge', { key: 'id' }],
    ['key', { column: 'group', parts: 3 }, 'sorted', { by: 'id' }],
    ['range', { column: 'group', every: 2 }, 'merge', { key: 'id', combine: 'last' }]
  ] as const)('comes back from %s %j and %s', async (partitioner, cutBy, assembler, joinBy) => {
    const cut = await runTables(partitioner, { 'a.parquet': sample('wide') }, cutBy)
    const joined = await runTables(assembler, unchanged(cut.bytes, 'parquet'), joinBy)
    expect([...cut.warnings, ...joined.warnings]).toEqual([])
    const [result, ...chunks] = await readByArrow([...joined.bytes, ...cut.bytes])
    expect(chunks.length).toBeGreaterThan(1)
    for (const { schema, metadata, rows } of chunks) {
      expect({ schema, metadata }).toEqual({ schema: wide.schema, metadata: wide.metadata })
      const ids = rows.map(([id]) => Number(id))
      expect(ids).toEqual(ids.toSorted((a, b) => a - b))
    }
    expect(result).toEqual(wide)
  })
})

it.each(['ns', 'int96', 'case'])('keeps the values, names and types of %s.parquet', async name => {
  const input = fixture(`${name}.parquet`)
  const { bytes, warnings } = await runTables('rows', { 'a.parquet': input }, { count: 1 })
  const [whole, ...chunks] = await readByArrow([input, ...bytes])
  expect(chunks).toEqual(whole?.rows.map(row => ({ ...whole, rows: [row] })))
  expect(warnings).toEqual([])
})

it('names the only column whose type changes', async () => {
  const input = fixture('types.parquet')
  const { bytes, warnings } = await runTables('rows', { 'a.parquet': input }, { count: 1 })
  const [whole, chunk] = await readByArrow([input, ...bytes])
  expect(chunk?.schema).toEqual(whole?.schema.map(column => column.replace('halffloat', 'float')))
  expect(chunk?.metadata).toEqual({ unit: 'K' })
  expect(warnings).toEqual([expect.stringContaining('"h"')])
})

it('tells keys apart by nanoseconds, and writes their zone as text', async () => {
  const params = { key: 'at', combine: 'first', output: 'a.csv' }
  const { texts } = await runTables('merge', { 'a.parquet': fixture('ns.parquet') }, params)
  expect(texts[0]?.match(/\.\d{6,9}\+00\n/g)).toHaveLength(2)
})

it('keeps INT96 dates that nanoseconds cannot hold', async () => {
  const { texts, warnings } = await runTables('sorted', { 'a.parquet': sample('spark') }, { by: 'id', output: 'a.csv' })
  expect(texts).toEqual(['id,at\n1,0001-01-02 00:00:00\n2,9999-12-31 01:02:03.000004\n'])
  expect(warnings).toEqual([])
})

it('matches names that differ in case across files', async () => {
  const files = { 'a.parquet': sample('swapped'), 'b.parquet': fixture('case.parquet') }
  const { texts } = await runTables('sorted', files, { by: 'id', output: 'a.csv' })
  const [own] = await readByArrow([fixture('case.parquet')])
  const rows = own?.rows
    .map(([id, t, T]) => `${T},${id},${t}\n`)
    .reverse()
    .join('')
  expect(texts).toEqual([`T,id,t\n${rows}30,3,3\n`])
})

it('refuses a truncated file by its name', async () => {
  const cutting = runTables('rows', { 'half.parquet': sample('id').subarray(0, 200) }, {})
  await expect(cutting).rejects.toThrow('half.parquet')
})

describe('partition directories', () => {
  it.each([
    [['0x1F', '31'], 'string', ["'0x1F'", "'31'"]],
    [['NULL', '__HIVE_DEFAULT_PARTITION__', 'a%2Fb'], 'string', ["'NULL'", 'None', "'a/b'"]],
    [['-5', '7'], 'int64', ['-5', '7']],
    [['1.10', '2026-01-31'], 'string', ["'1.10'", "'2026-01-31'"]]
  ])('keep the values %j', async (values, type, expected) => {
    const files = Object.fromEntries(values.map(value => [`c=${value}/p.parquet`, sample('id')]))
    const cuts = [await runTables('key', files, { column: 'id' }), await runTables('rows', files, {})]
    const tables = await readByArrow(cuts.flatMap(({ bytes }) => bytes))
    expect(tables.map(({ schema }) => schema[1])).toEqual(tables.map(() => `c: ${type}`))
    expect(tables.flatMap(({ rows }) => rows.map(([, c]) => c))).toEqual([...expected, ...expected])
    expect(cuts.flatMap(({ warnings }) => warnings)).toEqual([])
  })

  it('yield to a stored column only if that loss is accepted', async () => {
    const { bytes, warnings } = await refusedThenLossy(
      async more => await runTables('key', { 'date=2026-01-31/p.parquet': sample('dated') }, { column: 'id', ...more })
    )
    const [stored, chunk] = await readByArrow([sample('dated'), ...bytes])
    expect(chunk).toEqual(stored)
    expect(warnings).toEqual([expect.stringContaining('"date"')])
  })

  it('name the columns that lose their Arrow type beside them', async () => {
    const { warnings } = await runTables('rows', { 'year=2026/p.parquet': fixture('types.parquet') }, {})
    expect(warnings).toContainEqual(
      expect.stringMatching(/"tz" \(Europe\/Paris\), "dur" \(duration in milliseconds\), "cat"/)
    )
  })
})

it('stores a missing nested key as null, and warns of nested values of several types', async () => {
  const convert = async (...objects: string[]) => {
    const lines = objects.map((object, id) => `{"id":${id},"o":${object}}\n`).join('')
    const { bytes, warnings } = await runTables('sorted', { 'a.jsonl': lines }, { by: 'id', output: 'a.parquet' })
    return { values: (await readByArrow(bytes))[0]?.rows.map(([, o]) => o), warnings }
  }
  expect(await convert('{"a":1}', '{"b":[{"c":"007"},{"d":true}]}')).toEqual({
    values: ["{'a': 1, 'b': None}", "{'a': None, 'b': [{'c': '007', 'd': None}, {'c': None, 'd': True}]}"],
    warnings: []
  })
  for (const other of ['{"z":"007"}', '{"z":true}', '{"Z":1}', '{"z":[1]}'])
    expect((await convert('{"z":8}', other)).warnings, other).toEqual([expect.stringContaining('"o"')])
})
