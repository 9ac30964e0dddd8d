import * as fc from 'fast-check'
import { describe, expect, it } from 'vitest'
import {
  assemble,
  type Files,
  lightPartitioner,
  partition,
  sourceOf,
  texts,
  warnings,
  refusedThenLossy
} from './support.ts'

const PROPERTY = { numRuns: 50 }

async function joined(assembler: string, chunks: readonly Buffer[]): Promise<string> {
  const output = await assemble(
    assembler,
    chunks.map(chunk => ({ out: chunk }))
  )
  return String(output['result'] ?? '')
}

async function firstOf<T>(items: AsyncIterable<T>): Promise<readonly T[]> {
  for await (const item of items) return [item]
  return []
}

it.each(['rows', 'lines'])('has %s refuse to cut a VCF without repeating its header', async engine => {
  const vcf = '##fileformat=VCFv4.2\n#CHROM\tPOS\n1\t5\n'
  const cut = async (more: object) => await texts(engine, sourceOf({ 'a.vcf': vcf }), { count: 1, ...more })
  expect((await refusedThenLossy(cut)).join('')).toBe(vcf)
  expect(warnings).toEqual([expect.stringContaining('a.vcf is a VCF')])
})

describe('extract', () => {
  const value = fc.jsonValue({ maxDepth: 3 })

  it('emits array elements and object members for any read size', async () => {
    await fc.assert(
      fc.property(
        fc.oneof(fc.array(value), fc.dictionary(fc.string(), value)),
        fc.constantFrom(undefined, 1, '\t'),
        fc.integer({ min: 1, max: 30 }),
        fc.boolean(),
        async (list, space, piece, hasMark) => {
          const text =
            (hasMark ? '\uFEFF' : '') + JSON.stringify({ a: [0, { 'x/y~': list }], b: list }, undefined, space)
          const chunks = await texts('extract', sourceOf({ 'a.json': text }, piece), { path: '/a/1/x~1y~0', count: 2 })
          const lines = chunks.join('').split('\n').slice(0, -1)
          const expected = Array.isArray(list) ? list : Object.entries(list).map(([key, item]) => ({ [key]: item }))
          expect(lines.map(line => JSON.parse(line) as unknown)).toEqual(JSON.parse(JSON.stringify(expected)))
        }
      ),
      PROPERTY
    )
  })

  it('keeps numbers as they were written, and reads JSON Lines', async () => {
    const text = '{"v": [1.0, 12345678901234567890]}\n{"v": [\n  {"a":\n 1e2}\n]}\n'
    expect(await texts('extract', sourceOf({ a: text }), { path: '/v' })).toEqual([
      '1.0\n12345678901234567890\n{"a":1e2}\n'
    ])
  })

  it.each([
    ['[1, 2', /ends in the middle/],
    ['[1 2]', /not JSON/],
    ['[tru]', /not JSON/],
    ['[1, NaN]', /at byte 4 .* NaN, which Python writes/],
    ['[-Infinity]', /Infinity, which Python writes/],
    ['{"item": [1], "n": 2}', /no list or object at "\/items"; beside it there are item, n/]
  ])('reports the error in %s', async (text, message) => {
    const params = text.startsWith('{') ? { path: '/items' } : {}
    await expect(partition('extract', sourceOf({ 'a.json': text }), params)).rejects.toMatchObject({
      code: 'NS_E_INPUT_UNREADABLE',
      message: expect.stringMatching(message),
      remedy: expect.any(String)
    })
  })

  it('rejects a value with too many objects and arrays', async () => {
    const text = `[${'['.repeat(2e6)}${']'.repeat(2e6)}]`
    await expect(partition('extract', sourceOf({ 'a.json': text }, 2 ** 18))).rejects.toMatchObject({
      code: 'NS_E_INPUT_UNREADABLE',
      message: expect.stringContaining('objects and lists')
    })
  })

  it('rejects very long keys, which are slow to compare', async () => {
    const long = 'a'.repeat(20_000)
    expect(await texts('extract', sourceOf({ 'a.json': `[{"a":"${long}","b":1}]` }, 4096))).toHaveLength(1)
    await expect(texts('extract', sourceOf({ 'a.json': `[{"${long}":1}]` }, 4096))).rejects.toThrow(
      'has a name of more'
    )
  })

  it('rejects an unterminated value before memory runs out', async () => {
    let read = 0
    const endless = {
      path: 'a.json',
      size: 2 ** 40,
      open: async function* () {
        yield Buffer.from('{"other": "')
        for (;;) {
          read += 2 ** 20
          yield Buffer.alloc(2 ** 20, 'x')
        }
      }
    }
    await expect(partition('extract', [endless], { path: '/items' })).rejects.toMatchObject({
      code: 'NS_E_INPUT_UNREADABLE'
    })
    expect(read).toBeLessThan(2 ** 26)
  })
})

describe('time and logs', () => {
  it.each([
    ['2026-01-31T12:30:45.678Z a', '2026-01-31 13:30:45,678 +01:00 a'],
    ['2026/01/31 12:30:45 [error] 1#1', '1769862645 a'],
    ['10.0.0.1 - - [31/Jan/2026:12:30:45 +0000] "GET /"', '::1 - - [31/Jan/2026:07:30:45 -0500] "GET /"'],
    ['{"level":"info","ts":1769862645.5,"msg":"a"}', '{"time":"2026-01-31T12:30:45Z"}']
  ])('reads the times of %s and %s', async (a, b) => {
    const chunks = await texts('time', sourceOf({ a: `${a}\n`, b }), { every: '1s' })
    expect(chunks).toEqual([`${a}\n${b}`])
  })

  it('cuts by window over all files, and keeps lines without a time with the one before', async () => {
    const a = 'started\n2026-01-01T00:10:00Z x\n  at trace\n2026-01-01T01:00:00Z y\n2026-01-01T00:59:59Z late\n'
    const b = '2026-01-01T01:30:00Z b'
    expect(await texts('time', sourceOf({ a, b }), { every: '1h' })).toEqual([
      'started\n2026-01-01T00:10:00Z x\n  at trace\n2026-01-01T00:59:59Z late\n',
      '2026-01-01T01:00:00Z y\n2026-01-01T01:30:00Z b'
    ])
  })

  it('infers a year rollover in logs without years', async () => {
    const log = 'Dec 31 23:59:59 host a\nJan  1 00:00:00 host b\n'
    expect(await texts('time', sourceOf({ log }), { every: '1d' })).toEqual([
      'Dec 31 23:59:59 host a\n',
      'Jan  1 00:00:00 host b\n'
    ])
  })

  it('refuses a file without times', async () => {
    await expect(partition('time', sourceOf({ 'a.log': 'one\ntwo\n' }))).rejects.toMatchObject({
      message: expect.stringContaining('a.log'),
      remedy: expect.stringContaining('lines')
    })
  })

  const entry = (time: number, text: string): string => `${new Date(time * 1000).toISOString()} ${text}\n`

  it('round-trip a log', async () => {
    const log = fc
      .array(fc.tuple(fc.integer({ min: 0, max: 3000 }), fc.stringMatching(/^[a-zü ]{0,9}(\n \w)?$/)), { minLength: 1 })
      .map(lines => [...lines].sort(([a], [b]) => a - b).map(([time, text]) => entry(time, text)))
    await fc.assert(
      fc.property(
        log,
        fc.integer({ min: 1, max: 900 }),
        fc.integer({ min: 1, max: 99 }),
        async (lines, every, piece) => {
          const chunks = await partition('time', sourceOf({ a: lines.join('') }, piece), { every })
          expect(await joined('concat', chunks)).toBe(lines.join(''))
          expect(await joined('logs', chunks)).toBe(lines.join(''))
        }
      ),
      PROPERTY
    )
  })

  it('merge logs of several machines as a stable sort by time would', async () => {
    const times = fc.array(fc.integer({ min: 0, max: 50 }), { maxLength: 20 }).map(list => list.sort((a, b) => a - b))
    await fc.assert(
      fc.property(fc.array(times, { minLength: 1, maxLength: 5 }), async machines => {
        const logs = machines.map((list, machine) =>
          list.map((time, i) => [time, entry(time, `${machine}.${i}`)] as const)
        )
        const expected = logs.flat().sort(([a], [b]) => a - b)
        const chunks = logs.map(lines => Buffer.from(lines.map(([, text]) => text).join('')))
        expect(await joined('logs', chunks)).toBe(expected.map(([, text]) => text).join(''))
      }),
      PROPERTY
    )
  })

  it('reject logs whose long lines together exceed the memory limit', async () => {
    const log = Buffer.from(entry(1, 'a') + entry(2, ' '.repeat(15 * 1024 * 1024)))
    const files = Object.fromEntries(Array.from({ length: 18 }, (_, i) => [`${i}.log`, log]))
    await expect(assemble('logs', [files]).then(Object.keys)).rejects.toThrow('very long lines')
  })
})

const MARKDOWN_PIECES = [
  '# One\n',
  '## Two ##\n',
  'Setext\n===\n',
  'Some words of text. And more: ünïcödé!\n',
  '\n',
  '\r\n',
  '- item\n- item\n\n  # not a section\n',
  '```\n# code\n\n```\n',
  '~~~\n',
  'a | b\n--- | ---\n1 | 2\n',
  '<div>\n# html\n</div>\n',
  '[a]: http://example.com\n',
  '> quote\n',
  '    # indented code\n',
  '---\n'
]

describe('document', () => {
  it('cuts Markdown at its headings only', async () => {
    const parts = [
      '---\ntitle: a\n---\nintro\n\n',
      '# One\n\n```sh\n# a comment\n```\n\n### deep\n\n',
      'Two\n---\n\n- a\n\n  ## inside\n',
      '## Three'
    ]
    expect(await texts('document', sourceOf({ 'a.md': parts.join('') }))).toEqual(parts)
    expect(await texts('document', sourceOf({ 'a.md': parts.join('') }), { level: 1 })).toHaveLength(2)
  })

  it('never splits a word and preserves every byte', async () => {
    const text = fc.array(fc.constantFrom(...MARKDOWN_PIECES), { maxLength: 60 }).map(parts => parts.join(''))
    await fc.assert(
      fc.property(
        text,
        fc.constantFrom('a.md', 'a.txt'),
        fc.constantFrom({}, { level: 1 }, { size: 20 }, { size: 100 }, { size: 60, level: 3 }),
        fc.integer({ min: 1, max: 99 }),
        async (content, name, params, piece) => {
          const chunks = await texts('document', sourceOf({ [name]: content }, piece), params)
          expect(chunks.join('')).toBe(content)
          const words = (it: string): string[] => it.match(/[\p{L}\d]+/gu) ?? []
          expect(chunks.flatMap(words)).toEqual(words(content))
        }
      ),
      PROPERTY
    )
  })

  it('finds the same sections in a long document as in its parts', async () => {
    const sections = Array.from({ length: 3000 }, (_, i) => `## ${i}\n\n${MARKDOWN_PIECES.slice(3, 8).join('\n')}\n`)
    expect(await texts('document', sourceOf({ 'a.md': sections.join('') }, 1000))).toEqual(sections)
  })

  it('splits at sentence and word boundaries, even without spaces', async () => {
    const text = 'First sentence here. Second one follows. Third.'
    expect(await texts('document', sourceOf({ a: text }), { size: 30 })).toEqual([
      'First sentence here. ',
      'Second one follows. Third.'
    ])
    const chinese = await texts('document', sourceOf({ a: '我们今天去公园。天气很好。'.repeat(20) }), { size: 100 })
    expect(chinese.slice(0, -1).every(part => part.endsWith('。'))).toBe(true)
  })

  it.each(['>', '`', '* a\n ', '[a]:\n'])('handles repeated %j quickly', async text => {
    const source = text.repeat(100_000 / text.length)
    expect((await texts('document', sourceOf({ 'a.md': source }, 65_536), { size: 1000 })).join('')).toBe(source)
  })

  it('avoids ReDoS on a tag with non-breaking spaces', async () => {
    const tag = Buffer.from(`<a${' a=b\xa0\xa0c'.repeat(32)}"\n`, 'latin1')
    expect(await partition('document', sourceOf({ 'a.md': tag }))).toEqual([tag])
  })

  it('handles deeply nested block quotes quickly', async () => {
    const text = `${'>'.repeat(99)}x\n${'a\n'.repeat(100_000)}`
    expect(await texts('document', sourceOf({ 'a.md': text }, 65_536))).toEqual([text])
  })

  it('handles a run of UTF-8 continuation bytes quickly', async () => {
    const text = Buffer.concat([Buffer.alloc(130_000, 0x80), Buffer.alloc(5000, 'a')])
    expect(
      Buffer.concat(await partition('document', sourceOf({ a: text }, 65_536), { size: 131_000 })).equals(text)
    ).toBe(true)
  })

  it('bounds Markdown read-ahead for any line ending', async () => {
    const first = async (line: string): Promise<unknown> => {
      const open = async function* (): AsyncIterable<Uint8Array> {
        yield Buffer.from('a\n')
        for (let i = 0; i < 80; i++) yield Buffer.alloc(256 * 1024, line)
        throw new Error('all of it is in memory')
      }
      return String(await partition('document', [{ path: 'a.md', size: 0, open }], {}, 1))
    }
    expect(await first('# a title\r')).toBe('a\n')
    await expect(first('b')).rejects.toMatchObject({ code: 'NS_E_INPUT_UNREADABLE' })
  })

  it('keeps the text of tables that lack more cells than the parser fills in', async () => {
    const table = `${'a|'.repeat(256)}\n${'-|'.repeat(256)}\n${'a\n'.repeat(256)}\n`
    expect(await texts('document', sourceOf({ 'a.md': table }))).toEqual([table])
    expect((await texts('document', sourceOf({ 'a.md': table.repeat(20) }, 65_536))).join('')).toBe(table.repeat(20))
  })

  it('streams a section instead of buffering it', async () => {
    const open = async function* (): AsyncIterable<Uint8Array> {
      for (let i = 0; i < 2; i++) yield Buffer.alloc(64 * 1024, `${'a'.repeat(62)}\n\n`)
      throw new Error('all of it is in memory')
    }
    const { signal } = new AbortController()
    const source = [{ path: 'a.md', size: 0, open }]
    const [chunk] = await firstOf(lightPartitioner('document').partition(source, { format: 'auto' }, { signal }))
    expect(String(await firstOf(chunk!))).toMatch(/^a+\n/)
  })

  it('is stitched with a line break where words would touch', async () => {
    expect(await joined('document', [Buffer.from('one.'), Buffer.from('# Two\n'), Buffer.from('three')])).toBe(
      'one.\n# Two\nthree'
    )
  })
})

describe('code', () => {
  const tree: Files = {
    'readme.md': 'r',
    'core/a.py': 'a',
    'core/sub/b.py': 'b',
    'web/c.js': 'c',
    'web/node_modules/d.js': 'd',
    '.git/config': 'e'
  }

  it('round-trips a tree by module and by file', async () => {
    const kept = { 'readme.md': 'r', 'core/a.py': 'a', 'core/sub/b.py': 'b', 'web/c.js': 'c' }
    for (const [params, count] of [
      [{}, 3],
      [{ by: 'file' }, 4],
      [{ depth: 2 }, 4]
    ] as const) {
      const chunks = await partition('code', sourceOf(tree), params)
      expect(chunks).toHaveLength(count)
      const output = await assemble(
        'code',
        chunks.map(chunk => ({ 'out.tar': chunk }))
      )
      expect(Object.fromEntries(Object.entries(output).map(([path, bytes]) => [path, String(bytes)]))).toEqual(kept)
    }
    expect(await partition('code', sourceOf(tree), { include: ['**/*.py'], by: 'file' })).toHaveLength(2)
  })

  it('matches globs without catastrophic backtracking', async () => {
    const source = sourceOf({ ['a'.repeat(250)]: '' })
    expect(await partition('code', source, { include: [`${'*a'.repeat(60)}*b`] })).toEqual([])
  })

  it('refuses two versions of a file, and a damaged archive', async () => {
    const [one] = await partition('code', sourceOf({ 'a/x': '1' }))
    const [other] = await partition('code', sourceOf({ 'a/x': '2' }))
    expect(Object.keys(await assemble('code', [{ 'o.tar': one! }, { 'o.tar': one! }]))).toEqual(['a/x'])
    await expect(assemble('code', [{ 'o.tar': one! }, { 'o.tar': other! }])).rejects.toMatchObject({
      message: 'chunk 0 and chunk 1 both wrote a/x, with different content'
    })
    await expect(assemble('code', [{ 'o.tar': 'x'.repeat(700) }])).rejects.toMatchObject({
      code: 'NS_E_ENGINE_FAILED',
      message: expect.stringContaining('chunk 0')
    })
  })
})
