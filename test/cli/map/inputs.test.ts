import { mkdtemp, rm, writeFile } from 'node:fs/promises'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { Readable } from 'node:stream'
import { afterEach, beforeEach, expect, it } from 'vitest'
import { gridAxis, type InputOptions, type InputSource, readInputs, separated } from '../../../src/cli/map/inputs.ts'

let dir: string
beforeEach(async () => {
  dir = await mkdtemp(join(tmpdir(), 'nightshift-test-'))
})
afterEach(async () => {
  await rm(dir, { recursive: true, force: true })
})

async function read(sources: readonly InputSource[], options: InputOptions = {}): Promise<string[]> {
  const rows = await readInputs(sources, options, async paths => paths.map(text => ({ text })))
  return rows.map(({ values }) => values.map(({ text }) => text).join('|'))
}

async function written(name: string, content: string): Promise<string> {
  await writeFile(join(dir, name), content)
  return join(dir, name)
}

it('takes each value with each, and the last one changes fastest', async () => {
  const { before, sources } = separated(['sim', '{1}', ':::', 'a', 'b', ':::', '1', '2'])
  expect(before).toEqual(['sim', '{1}'])
  expect(await read(sources)).toEqual(['a|1', 'a|2', 'b|1', 'b|2'])
  expect(await read([...sources.slice(0, 1), gridAxis('size=1,2')])).toEqual(['a|1', 'a|2', 'b|1', 'b|2'])
})

it('no null byte hides how a value begins', async () => {
  expect(await read([{ kind: 'rows', file: await written('a.csv', 'item,price\ntea,\0(id)\n') }])).toEqual(['tea|(id)'])
})

it('takes values side by side', async () => {
  expect(await read(separated(['x', ':::', 'a', 'b', 'c', ':::+', '1', '2']).sources)).toEqual(['a|1', 'b|2', 'c|1'])
  expect(await read(separated([':::', 'a', 'b', ':::', '1', '2']).sources, { link: true })).toEqual(['a|1', 'b|2'])
})

it('reads lines, also with zeros between them, and columns', async () => {
  const lines = (file: string): InputSource => ({ kind: 'lines', file, isLinked: false })
  expect(await read([lines(await written('a.txt', 'x y\r\n\n\nü'))])).toEqual(['x y', 'ü'])
  expect(await read([lines('-')], { stdin: Readable.from(['a\nb\0', 'c']), delimiter: '\0' })).toEqual(['a\nb', 'c'])
  const table = lines(await written('b.txt', 'name : size\na : 1\nb : 2\n'))
  expect(await read([table], { colsep: ' : ', header: true })).toEqual(['a|1', 'b|2'])
})

it('reads the rows of a table with the names of their columns', async () => {
  const file = await written('t.csv', 'name,city\n"Smith, Ann","New\nYork"\nBo,Rome\n')
  const rows = await readInputs([{ kind: 'rows', file }], {}, async () => [])
  expect(rows).toEqual([
    { values: [{ text: 'Smith, Ann' }, { text: 'New\nYork' }], names: ['name', 'city'] },
    { values: [{ text: 'Bo' }, { text: 'Rome' }], names: ['name', 'city'] }
  ])
  const uneven = await written('u.csv', 'a,b\n1\n')
  await expect(read([{ kind: 'rows', file: uneven }])).rejects.toThrow('record 2')
})

it('reads tables as spreadsheets of other countries and systems save them', async () => {
  const file = await written('t.csv', 'sep=;\r\nname ; city\r\n"Ann";"New\nYork, NY"\nBo;Rome\r\n;\r\n')
  const rows = await readInputs([{ kind: 'rows', file }], {}, async () => [])
  expect(rows.map(({ values }) => values.map(({ text }) => text))).toEqual([
    ['Ann', 'New\nYork, NY'],
    ['Bo', 'Rome']
  ])
  expect(rows[0]?.names).toEqual(['name', 'city'])
  const latin1 = join(dir, 'l.csv')
  await writeFile(latin1, 'name\nM\xfcller\n', 'latin1')
  await expect(read([{ kind: 'rows', file: latin1 }])).rejects.toMatchObject({
    remedy: expect.stringContaining('iconv')
  })
})

it('gives several arguments to one command', async () => {
  expect(await read([{ kind: 'files', paths: ['a', 'b', 'c'] }], { maxArgs: 2 })).toEqual(['a|b', 'c'])
})
