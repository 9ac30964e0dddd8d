import { execFileSync } from 'node:child_process'
import { readdir, readFile, writeFile } from 'node:fs/promises'
import { join } from 'node:path'
import { Readable } from 'node:stream'
import * as fc from 'fast-check'
import { describe, expect, it } from 'vitest'
import { type ArchiveEntry, zipArchive } from '../../../src/data/engines/archives.ts'
import { folder } from '../../support/folder.ts'
import { assemble, type Files, partition, sourceOf, refusedThenLossy } from './support.ts'

const PROPERTY = { numRuns: 100 }

/** Unzips with Python's zipfile, an independent implementation. */
function unzip(archive: Uint8Array): Record<string, string> {
  const script =
    'import io, json, sys, zipfile; z = zipfile.ZipFile(io.BytesIO(sys.stdin.buffer.read())); ' +
    'assert z.testzip() is None; print(json.dumps({n: z.read(n).decode() for n in z.namelist()}))'
  const json = execFileSync('/usr/bin/python3', ['-c', script], { input: archive, encoding: 'utf8' })
  return JSON.parse(json) as Record<string, string>
}

describe('passthrough', () => {
  it('writes the flat layout', async () => {
    const output = await assemble('passthrough', [{ 'a.txt': '0', own: 'o' }, { 'a.txt': '1' }])
    expect(Object.fromEntries(Object.entries(output).map(([path, bytes]) => [path, String(bytes)]))).toEqual({
      'a_0.txt': '0',
      own: 'o',
      'a_1.txt': '1'
    })
  })
})

describe('zip', () => {
  it('writes a portable, reproducible archive of the flat layout', async () => {
    const chunks: Files[] = [{ 'a.txt': '0'.repeat(5000), 'ü/own': 'o' }, { 'a.txt': '1' }, { empty: '' }]
    const output = await assemble('zip', chunks, { output: 'all.zip' })
    expect(Object.keys(output)).toEqual(['all.zip'])
    expect(unzip(output['all.zip']!)).toEqual({ 'a_0.txt': '0'.repeat(5000), 'ü/own': 'o', 'a_1.txt': '1', empty: '' })
    expect((await assemble('zip', chunks, { output: 'all.zip' }))['all.zip']!.equals(output['all.zip']!)).toBe(true)
    expect((await assemble('zip', chunks, { compress: false }))['results.zip']!.length).toBeGreaterThan(5000)
  })

  it('reads entries lazily and closes the source when the reader stops', async () => {
    let [taken, isOver] = [0, false]
    const files = function* (): Generator<ArchiveEntry> {
      try {
        for (; taken < 1000; taken++) yield { path: `${taken}`, size: 1, open: () => Readable.from([Buffer.of(1)]) }
      } finally {
        isOver = true
      }
    }
    for await (const _ of zipArchive(files(), { compress: false, signal: new AbortController().signal })) break
    expect(taken).toBeLessThan(100)
    await expect.poll(() => isOver).toBe(true)
  })

  it('is the batch format of the files partitioner', async () => {
    const batches = await partition('files', sourceOf({ a: '1', 'b/c': '2', d: '3' }), { n: 2 })
    expect(batches.map(unzip)).toEqual([{ a: '1', 'b/c': '2' }, { d: '3' }])
  })
})

describe('tar', () => {
  it('writes a portable, reproducible archive of the flat layout', async () => {
    const chunks: Files[] = [{ 'a.txt': '0'.repeat(5000), 'ü/own': 'o' }, { 'a.txt': '1' }, { empty: '' }]
    const output = await assemble('tar', chunks, { output: 'all.tar.gz' })
    const dir = await folder()
    await writeFile(join(dir, 'all.tar.gz'), output['all.tar.gz']!)
    execFileSync('tar', ['xzf', 'all.tar.gz'], { cwd: dir })
    expect((await readdir(dir)).sort()).toEqual(['a_0.txt', 'a_1.txt', 'all.tar.gz', 'empty', 'ü'])
    expect(await readFile(join(dir, 'ü/own'), 'utf8')).toBe('o')
    expect((await assemble('tar', chunks, { output: 'all.tar.gz' }))['all.tar.gz']!.equals(output['all.tar.gz']!)).toBe(
      true
    )
  })
})

describe('images', () => {
  it('renames .git directories and links to the renamed images', async () => {
    const zip = unzip((await assemble('images', [{ '.git/a.png': 'x' }], { output: 'p.zip' }))['p.zip']!)
    expect(Object.keys(zip).sort()).toEqual(['.git.off/a.png', 'index.html'])
    expect(String(zip['index.html'])).toContain('.git.off/a.png')
  })

  const chunks: Files[] = [
    { 'a.png': '1', 'log.txt': 'x' },
    { 'a.png': '2', '"><script>.jpg': '3' }
  ]

  it('collects images and writes an HTML-escaped gallery', async () => {
    const output = await refusedThenLossy(async more => await assemble('images', chunks, { title: '<b>', ...more }))
    expect(Object.keys(output).sort()).toEqual(['"><script>.jpg', 'a_0.png', 'a_1.png', 'index.html'])
    const page = String(output['index.html'])
    expect(page).toContain('<img src="a_0.png"')
    expect(page).not.toMatch(/<script|<b>/)
    expect(
      Object.keys(unzip((await assemble('images', chunks, { output: 'p.zip', lossy: true }))['p.zip']!)).length
    ).toBe(4)
  })

  it('lists the result files when none is an image', async () => {
    await expect(assemble('images', [{ 'log.txt': 'x' }])).rejects.toMatchObject({
      message: expect.stringContaining('log.txt')
    })
  })
})

describe('concat', () => {
  const output = async (...args: Parameters<typeof assemble>): Promise<Record<string, string>> =>
    Object.fromEntries(Object.entries(await assemble(...args)).map(([path, bytes]) => [path, String(bytes)]))

  it('joins in chunk order, then path order', async () => {
    expect(await output('concat', [{ b: '2', a: '1' }, { a: '3' }])).toEqual({ result: '123' })
    expect(
      await output(
        'concat',
        [
          { 'a.txt': '1', 'a.log': 'x' },
          { 'a.log': 'y', 'b.TXT': '2' }
        ],
        { extension: 'txt', separator: '--' }
      )
    ).toEqual({ 'result.txt': '1--2' })
    expect(
      await output('concat', [{ 'a.txt': '1', b: 'x' }, { 'a.txt': '2' }], { file: 'a.txt', output: 'all/of.it' })
    ).toEqual({ 'all/of.it': '12' })
  })

  it('names the chunk that lacks the file', async () => {
    await expect(assemble('concat', [{ a: '1' }, { b: '2' }], { file: 'a' })).rejects.toMatchObject({
      code: 'NS_E_ENGINE_FAILED',
      message: expect.stringContaining('chunk 1')
    })
  })

  it('round-trips with the bytes partitioner', async () => {
    await fc.assert(
      fc.property(
        fc.uint8Array({ maxLength: 200 }),
        fc.integer({ min: 1, max: 50 }),
        fc.integer({ min: 1, max: 20 }),
        async (content, size, piece) => {
          const chunks = await partition('bytes', sourceOf({ f: content }, piece), { size })
          expect(chunks.every(chunk => chunk.length <= size)).toBe(true)
          expect(
            (
              await assemble(
                'concat',
                chunks.map(out => ({ out }))
              )
            )['result'] ?? Buffer.alloc(0)
          ).toEqual(Buffer.from(content))
        }
      ),
      PROPERTY
    )
  })

  it('round-trips with the lines partitioner', async () => {
    const text = fc
      .array(fc.constantFrom('a', 'bc', '\n', '\r\n', '"', ',', 'ü', ''), { maxLength: 40 })
      .map(parts => parts.join(''))
    await fc.assert(
      fc.property(
        text,
        fc.integer({ min: 1, max: 5 }),
        fc.boolean(),
        fc.integer({ min: 1, max: 9 }),
        async (content, limit, byCount, piece) => {
          const chunks = await partition(
            'lines',
            sourceOf({ f: content }, piece),
            byCount ? { count: limit } : { size: limit * 3 }
          )
          expect(chunks.slice(0, -1).every(chunk => chunk.at(-1) === 0x0a)).toBe(true)
          expect(
            String(
              (
                await assemble(
                  'concat',
                  chunks.map(out => ({ out }))
                )
              )['result']
            )
          ).toBe(content)
        }
      ),
      PROPERTY
    )
  })
})

describe('csv', () => {
  it('joins tables with a header of millions of fields', async () => {
    const table = `${','.repeat(15_000_000)}\na\n`
    const { result } = await assemble('csv', [{ t: table }, { t: table }])
    expect(result?.length).toBe(table.length + 2)
  })

  const one = async (chunks: string[], params = {}): Promise<string> =>
    String(
      Object.values(
        await assemble(
          'csv',
          chunks.map(text => ({ 't.csv': text })),
          params
        )
      )[0]
    )

  it('keeps one header', async () => {
    expect(await one(['h,i\n1,2\n', 'h,i\n3,4\n', '', 'h,i\n'])).toBe('h,i\n1,2\n3,4\n')
    expect(await one(['1\n', '2\n'], { header: false })).toBe('1\n2\n')
    expect(Object.keys(await assemble('csv', [{ 't.csv': 'a' }]))).toEqual(['result.csv'])
  })

  it('puts a line ending where a file has none', async () => {
    expect(await one(['h\r\n1', 'h\r\n2'])).toBe('h\r\n1\r\n2')
    expect(await one(['h', 'h\n2'])).toBe('h\n2')
  })

  it('accepts headers that differ in quotes and line ending only', async () => {
    expect(await one(['a,b c\n1,2\n', '\uFEFF"a","b c"\r\n3,4\r\n'])).toBe('a,b c\n1,2\n3,4\r\n')
  })

  it('parses a header of many quotes and spaces quickly', async () => {
    const header = `"${'"x'.repeat(600_000)}${' '.repeat(1_200_000)}"\n`
    expect(await one([`${header}1\n`, `${header}2\n`])).toBe(`${header}1\n2\n`)
  })

  it('rejects a header mismatch, naming the chunk and both columns', async () => {
    await expect(one(['a,b\n', 'a,c\n'])).rejects.toMatchObject({
      code: 'NS_E_ENGINE_FAILED',
      message: expect.stringMatching(/chunk 1.*"c".*"b"/)
    })
    await expect(one(['a\tb\n', 'a\tc\n'], { delimiter: '\t' })).rejects.toMatchObject({ code: 'NS_E_ENGINE_FAILED' })
  })

  it('round-trips with the rows partitioner', async () => {
    const plain = fc.constantFrom('', 'x', 'ü 1', "it's", '0.5')
    const quoted = fc
      .array(fc.constantFrom('a', '\n', '\r\n', '""', ',', 'ü', '\t'), { maxLength: 6 })
      .map(parts => `"${parts.join('')}"`)
    const record = fc.array(fc.oneof(plain, quoted), { minLength: 1, maxLength: 4 }).map(fields => fields.join(','))
    const table = fc.record({
      header: fc.constantFrom('id,name', '"id","na\nme"', ',id,name,'),
      records: fc.array(record, { maxLength: 12 }),
      ending: fc.constantFrom('\n', '\r\n'),
      last: fc.boolean(),
      mark: fc.boolean()
    })
    await fc.assert(
      fc.property(
        table,
        fc.integer({ min: 1, max: 4 }),
        fc.boolean(),
        fc.integer({ min: 1, max: 9 }),
        async ({ header, records, ending, last, mark }, limit, byCount, piece) => {
          const content = (mark ? '\uFEFF' : '') + [header, ...records].join(ending) + (last ? ending : '')
          // rows of random widths with quoted tabs can look like another table, so the delimiter is stated for those
          const layout = content.includes('\t') ? { delimiter: ',' } : {}
          const size = byCount ? { count: limit } : { size: limit * 10 }
          const chunks = await partition('rows', sourceOf({ 'f.csv': content }, piece), { ...size, ...layout })
          if (byCount && last)
            expect(chunks).toHaveLength(Math.max(1, Math.ceil(records.filter(record => record !== '').length / limit)))
          const results = chunks.map(chunk => ({ 'f.csv': chunk }))
          expect(String((await assemble('csv', results, layout))['result.csv'])).toBe(content)
        }
      ),
      PROPERTY
    )
  })
})

it("zip archives open with the system's unzip, when there is one", async context => {
  const dir = await folder()
  const output = await assemble('zip', [{ 'd/a.txt': 'hello' }])
  await writeFile(join(dir, 'a.zip'), output['results.zip']!)
  try {
    execFileSync('unzip', ['-q', 'a.zip'], { cwd: dir })
  } catch (error) {
    if ((error as NodeJS.ErrnoException).code === 'ENOENT') return context.skip()
    throw error
  }
  expect(await readdir(dir)).toContain('d')
  expect(await readFile(join(dir, 'd/a.txt'), 'utf8')).toBe('hello')
})

it('extracting a result archive cannot create a Git repository', async () => {
  const chunks = [{ '.git/config': 'theirs', 'a/HEAD': '', 'b/HEAD;1': '', 'c/.git. /x': '', 'd/HEAD/HEAD.txt': '' }]
  const names = ['.git.off/config', 'a/HEAD.off', 'b/HEAD.off;1', 'c/.git.off. /x', 'd/HEAD/HEAD.txt']
  expect(Object.keys(unzip((await assemble('zip', chunks))['results.zip']!))).toEqual(names)
  const input = (await assemble('tar', chunks))['results.tar']!
  expect(execFileSync('tar', ['tf', '-'], { input, encoding: 'utf8' }).trim().split('\n')).toEqual(names)
})
