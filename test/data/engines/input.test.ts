import { mkdtempSync, readFileSync, rmSync, writeFileSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { gzipSync } from 'node:zlib'
import { describe, expect, it, onTestFinished } from 'vitest'
import { readJsonObject } from '../../../src/data/blocks/json-file.ts'
import { readText } from '../../../src/data/engines/input/text.ts'
import { bytesOf } from '../../support/bytes.ts'
import { assemble, type Files, lightPartitioner, sourceOf, texts, warnings } from './support.ts'

const fixture = (name: string): Buffer => readFileSync(new URL(`fixtures/tables/${name}`, import.meta.url))
const TABLE = 'id,city\n1,Lyon\n2,Oslo\n'
const ZSTD = fixture('two-frames.csv.zst')
const SKIPPABLE_FRAME = Buffer.from('502a4d1803000000616263', 'hex')
const rows = async (files: Files, params = {}): Promise<string[]> =>
  await texts('rows', sourceOf(files), { count: 1, ...params })

describe('rows', () => {
  it.each<[string, Files, number]>([
    [
      'gzip of two members',
      { 'a.csv.gz': Buffer.concat([gzipSync(TABLE.slice(0, 10)), gzipSync(TABLE.slice(10))]) },
      0
    ],
    ['zstd of two frames', { 'a.csv.zst': ZSTD }, 0],
    ['zstd after a skippable frame', { 'a.csv.zst': Buffer.concat([SKIPPABLE_FRAME, ZSTD]) }, 0],
    ['UTF-16 with a mark', { 'a.csv': Buffer.from(`\uFEFF${TABLE}`, 'utf16le') }, 0],
    ['a directory with markers', { _SUCCESS: '{}', '.a.csv.crc': 'x', 'a.csv': TABLE }, 0],
    ['a padded title', { 'a.csv': `Sales,\n,\n${TABLE}` }, 1],
    ['comments', { 'a.csv': `# made by x, y, z\n# today\n${TABLE}` }, 1]
  ])('reads %s', async (_, files, warned) => {
    expect(await rows(files)).toEqual(['id,city\n1,Lyon\n', 'id,city\n2,Oslo\n'])
    expect(warnings).toHaveLength(warned)
  })

  it('splits at CR, and makes no chunk of blank lines', async () => {
    expect(await rows({ 'a.csv': 'id,v\r1,a\r2,b\r' })).toEqual(['id,v\r1,a\r', 'id,v\r2,b\r'])
    expect(await rows({ 'a.txt': 'a\rb\r', 'b.txt': '1%\r2%\nc\n' })).toEqual(['a\r', 'b\r', '1%\r2%\n', 'c\n'])
    expect(await rows({ 'a.csv': 'id,v\n1,a\n\n', 'b.jsonl': '\n{}\n \n' })).toEqual(['id,v\n1,a\n\n', '\n{}\n \n'])
  })

  it('reads workbooks and other encodings', async () => {
    const files = { 'a.xlsx': fixture('sales.xlsx') }
    expect((await rows(files))[0]).toBe('id,name,city,date,amount\n1,Blue lamp,Lyon,2026-01-05,1250.50\n')
    await expect(rows(files, { sheet: 'other' })).rejects.toMatchObject({ code: 'NS_E_INPUT_UNREADABLE' })
    expect(await rows({ a: Buffer.from([0xfc, 0x80]) }, { encoding: 'windows-1252' })).toEqual(['ü€'])
  })

  it('reads UTF-16 without a mark only if the encoding is named', async () => {
    const files = { 'a.csv': Buffer.from(TABLE, 'utf16le') }
    await expect(rows(files)).rejects.toMatchObject({ remedy: expect.stringContaining('"encoding"') })
    expect(await rows(files, { encoding: 'utf-16le' })).toEqual(['id,city\n1,Lyon\n', 'id,city\n2,Oslo\n'])
  })

  it.each(['1,10', '1e-3;.5', '7', '2020,2021', '1,Lyon', 'Lyon,2026-01-31', 'Lyon,2020'])(
    'asks whether the first row %s is a header, and so does csv',
    async row => {
      const files = { 'a.csv': `${row}\n${row}\n` }
      const refusal = { code: 'NS_E_INPUT_UNREADABLE', remedy: expect.stringContaining('"header"') as string }
      await expect(rows(files)).rejects.toMatchObject(refusal)
      await expect(assemble('csv', [files, files])).rejects.toMatchObject(refusal)
      expect(await rows(files, { header: false })).toEqual([`${row}\n`, `${row}\n`])
      expect(await rows(files, { header: true })).toEqual([files['a.csv']])
    }
  )

  it('takes years among other names for a header', async () => {
    expect(await rows({ 'a.csv': 'city,2020,2021\nLyon,5,7\n' })).toEqual(['city,2020,2021\nLyon,5,7\n'])
  })

  it('asks for skip where a title could be a header', async () => {
    const files = { 'a.csv': 'name\nDoe, Jane\nRoe, Rick\n' }
    await expect(rows(files)).rejects.toMatchObject({ remedy: expect.stringContaining('"skip"') })
    expect(await rows(files, { skip: 0 })).toEqual(['name\nDoe, Jane\n', 'name\nRoe, Rick\n'])
    expect(await rows({ 'a.csv': 'price\n1,5\n2,5\n' })).toEqual(['price\n1,5\n', 'price\n2,5\n'])
  })

  it('locates chunks in the file only where they are its bytes', async () => {
    const files = {
      'a.csv': `\uFEFFSales 2026\n${TABLE}`,
      'b.csv': `sep=,\n${TABLE}`,
      'c.csv.gz': gzipSync(TABLE)
    } as Files
    const { signal } = new AbortController()
    const located: boolean[] = []
    for await (const chunk of lightPartitioner('rows').partition(
      sourceOf(files),
      { format: 'auto', count: 1 },
      { signal }
    )) {
      const bytes = await bytesOf(chunk)
      const place = chunk.place?.()
      const parts = place?.parts.map(({ start, end }) => Buffer.from(files[place.file]!).subarray(start, end))
      if (parts !== undefined) located.push(Buffer.concat(parts).equals(bytes))
    }
    expect(located).toEqual([true, true, true, true])
  })

  it.each([
    ['truncated gzip', gzipSync(TABLE).subarray(0, -6)],
    ['truncated zstd', ZSTD.subarray(0, -6)],
    ['bytes after the last zstd frame', Buffer.concat([ZSTD, Buffer.alloc(9)])],
    ['a wrong zstd checksum', Buffer.concat([ZSTD.subarray(0, -2), Buffer.from('xx')])],
    ['a truncated workbook', fixture('sales.xlsx').subarray(0, 900)]
  ])('refuses %s', async (_, bytes) => {
    await expect(rows({ 'a.csv': bytes })).rejects.toMatchObject({ code: 'NS_E_INPUT_UNREADABLE' })
  })
})

it('limits expansion', async () => {
  const drain = async (): Promise<void> => {
    for await (const _ of readText(sourceOf({ a: fixture('zeros.zst') }, 100)[0]!.open(), 'a')) continue
  }
  await expect(drain()).rejects.toMatchObject({ code: 'NS_E_TOO_LARGE' })
})

it('lines takes the parameters of rows', async () => {
  expect(await texts('lines', sourceOf({ a: 'h\n1\n2\n' }), { count: 1, header: true })).toEqual(['h\n1\n', 'h\n2\n'])
})

it.each(['a.jsonl', 'a.json'])('extract keeps the records of %s whole', async name => {
  const source = sourceOf({ [name]: gzipSync('{"id": 1, "v": 1.0}\r\n\n{"id": [2]}\n{"ü": 3}') })
  expect(await texts('extract', source, { count: 2 })).toEqual(['{"id": 1, "v": 1.0}\n{"id": [2]}\n', '{"ü": 3}\n'])
})

it('csv matches columns by name, and skips empty results', async () => {
  const join = async (tables: string[], params = {}): Promise<string> =>
    String(
      (
        await assemble(
          'csv',
          tables.map(table => ({ 'a.csv': table })),
          params
        )
      )['result.csv']
    )
  expect(await join(['\n', 'id,v\n1,x\n', '""\n', 'V;id\nü,z;2\n'])).toBe('id,v\n1,x\n2,"ü,z"\n')
  expect(await join(['id,v\n1,x\n', 'w,id\ny,2\n'], { columns: 'union' })).toBe('id,v,w\n1,x,\n2,,y\n')
})

it('sum adds exactly, and skips empty results and byte order marks', async () => {
  const results = ['\uFEFF{"n":9007199254740993,"eur":0.1,"l":[1.10,1e999]}', '', '\n', '{"n":2,"eur":0.2}']
  const output = await assemble(
    'sum',
    results.map(text => ({ 'a.json': text }))
  )
  expect(String(output['total.json']).replaceAll(/\s/g, '')).toBe('{"n":9007199254740995,"eur":0.3,"l":[1.10,1e999]}')
})

it('reads a manifest in UTF-16, and names the cause of another encoding or a syntax error', async () => {
  const dir = mkdtempSync(join(tmpdir(), 'nightshift-json-'))
  onTestFinished(() => rmSync(dir, { recursive: true }))
  const read = async (content: string | Buffer) => {
    writeFileSync(join(dir, 'a.json'), content)
    return (await readJsonObject(join(dir, 'a.json'), 'NS_E_USAGE'))?.value
  }
  expect(await read(Buffer.from('\uFEFF{"a":"ü"}', 'utf16le'))).toEqual({ a: 'ü' })
  expect(await read('\uFEFF{"a":"\uFFFD"}')).toEqual({ a: '\uFFFD' })
  const latin1 = Buffer.from('{"a":"Größe"}', 'latin1')
  for (const invalid of [latin1, Buffer.from('\uFEFF{"a":"\uD800"}', 'utf16le')])
    await expect(read(invalid)).rejects.toMatchObject({ code: 'NS_E_USAGE', remedy: expect.stringContaining('UTF-8') })
  for (const [cause, text] of Object.entries({ empty: '', comments: '{} // x', 'trailing comma': '{"a":"//",}' }))
    await expect(read(text)).rejects.toMatchObject({ remedy: expect.stringContaining(cause) })
})
