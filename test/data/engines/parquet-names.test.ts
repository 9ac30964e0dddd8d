import { expect, it } from 'vitest'
import { parquetRows } from '../../../src/data/engines/databases.ts'
import { partitionerFor } from '../../../src/data/engines/engines.ts'
import { fixture } from './round-trip/oracles.ts'
import { assemble, sourceOf, warnings, refusedThenLossy } from './support.ts'
import { runTables } from './table-program.ts'

const TABLE = fixture('ns.parquet')

it.each(['a.parq', 'part-00000', 'a.csv'])('cuts Parquet that is named %s', async name => {
  expect(await partitionerFor('rows', sourceOf({ _SUCCESS: '', [name]: TABLE }))).toBe(parquetRows)
  const cut = async (name: string) => (await runTables('rows', { [name]: TABLE }, { count: 1 })).bytes
  expect(await cut(name)).toEqual(await cut('a.parquet'))
})

it('takes text that begins like Parquet for text', async () => {
  expect(await partitionerFor('rows', sourceOf({ 'a.csv': 'PAR1,PAR2\n1,2\n' }))).not.toBe(parquetRows)
})

it('names assemblers that can join Parquet results', async () => {
  const results = [{ 'p.parquet': TABLE }, { 'p.parquet': TABLE }]
  await expect(assemble('csv', results)).rejects.toMatchObject({ remedy: expect.stringContaining('"sorted"') })
  await refusedThenLossy(async params => await assemble('concat', results, { ...params }), 'sorted')
  await assemble('concat', results.slice(1))
  expect(warnings).toEqual([])
})
