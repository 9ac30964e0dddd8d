import * as fc from 'fast-check'
import Papa from 'papaparse'
import { describe, expect, it } from 'vitest'
import { FULL, TEST_SEED } from '../../../support/full.ts'
import { assemble, partition, sourceOf } from '../support.ts'
import { runTables } from '../table-program.ts'
import { readByPapa, unchanged } from './oracles.ts'

const ROWS = 10_000
const NAMES = ['id', 'group', 'day', 'note']

/** Runs of equal groups start and end anywhere between the database's batches of 2,048 rows. */
const run = fc.record({
  group: fc.nat(11),
  length: fc.oneof(fc.integer({ min: 1, max: 60 }), fc.constantFrom(2000, 2047, 2100)),
  note: fc.string({ unit: fc.constantFrom('a', '😀', ',', '"', '\n', '\r\n', ' ', '007', 'NULL', '#'), maxLength: 4 })
})

async function table(seed: number): Promise<string[][]> {
  const rows: string[][] = []
  for (const { group, length, note } of await fc.sample(run, { seed, numRuns: 200 }))
    for (let i = 0; i < length && rows.length < ROWS; i++)
      rows.push([String(rows.length), String(group), `2026-${String(group + 1).padStart(2, '0')}-15`, note])
  return rows
}

const FORMATS = {
  csv: {
    write: (rows: string[][]): string => Papa.unparse([NAMES, ...rows], { newline: '\n' }),
    read: (text: unknown): string[][] => {
      const [names, ...rows] = readByPapa(text)
      expect(names).toEqual(NAMES)
      return rows
    }
  },
  jsonl: {
    write: (rows: string[][]): string =>
      rows.map(([id, group, day, note]) => JSON.stringify({ id: Number(id), group, day, note })).join('\n'),
    read: (text: unknown): string[][] =>
      String(text)
        .trimEnd()
        .split('\n')
        .map(line => JSON.parse(line) as { id: number; group: string; day: string; note: string })
        .map(({ id, group, day, note }) => [JSON.stringify(id), group, day, note])
  }
}

/** Each with the rank of a row's chunk, if that is specified. */
const CUTS = [
  ['rows', { count: 2000 }, ([id]: string[]) => Math.floor(Number(id) / 2000)],
  ['key', { column: 'group' }, ([, group]: string[]) => Number(group)],
  ['key', { column: 'group', parts: 4 }, undefined],
  ['range', { column: 'day', every: 'month' }, ([, group]: string[]) => Number(group)],
  ['range', { column: 'id', every: 32 }, ([id]: string[]) => Math.floor(Number(id) / 32)]
] as const

const cases = (['csv', 'jsonl'] as const).flatMap(format =>
  Array.from({ length: FULL ? 10 : 1 }, (_, i) => [format, TEST_SEED + i] as const)
)

describe.each(cases)('%s with the seed %i', async (format, seed) => {
  const { read, write } = FORMATS[format]
  const rows = await table(seed)
  const files = { [`a.${format}`]: write(rows) }

  it.each(CUTS)('keeps its order in %s %j, and comes back from every assembler', async (name, params, rankOf) => {
    expect(rows).toHaveLength(ROWS)
    const chunks =
      name === 'rows'
        ? await partition(name, sourceOf(files, 65_536), params)
        : (await runTables(name, files, params)).bytes
    const parts = chunks.map(read)
    for (const part of parts) expect(part).toEqual(part.toSorted(([a], [b]) => Number(a) - Number(b)))
    if (rankOf !== undefined) {
      expect(parts.flat()).toEqual(rows.toSorted((a, b) => rankOf(a) - rankOf(b)))
      expect(parts).toHaveLength(new Set(rows.map(rankOf)).size)
    }
    const results = chunks.map(chunk => ({ [`a.${format}`]: chunk }))
    const stacked = await assemble(format === 'csv' ? 'csv' : 'concat', results)
    expect(read(Object.values(stacked)[0])).toEqual(parts.flat())
    for (const joined of [
      await runTables('sorted', unchanged(chunks, format), { by: 'id' }),
      await runTables('merge', unchanged(chunks, format), { key: 'id' })
    ]) {
      expect(read(joined.texts[0])).toEqual(rows)
      expect(joined.warnings).toEqual([])
    }
  })
})

it('keeps the order of a table of 20 MB with 600 interleaved keys', async () => {
  const rows = Array.from({ length: 20_000 }, (_, id) => [String(id), String((id * 7) % 600), 'x'.repeat(1000)])
  const { texts } = await runTables('key', { 'a.csv': Papa.unparse([['id', 'k', 'v'], ...rows]) }, { column: 'k' })
  const ids = texts.flatMap(text => readByPapa(text).slice(1)).map(([id]) => id)
  expect(ids).toEqual(rows.toSorted((a, b) => Number(a[1]) - Number(b[1])).map(([id]) => id))
})
