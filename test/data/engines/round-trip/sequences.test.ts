import * as fc from 'fast-check'
import { expect, it } from 'vitest'
import { seeded } from '../saved-forms.ts'
import { sourceOf, texts, warnings, refusedThenLossy } from '../support.ts'

const wrapped = (text: string, width: number): string =>
  (text.match(new RegExp(`.{1,${width}}`, 'g')) ?? ['']).join('\n')

const WRITERS = {
  fasta: (id: number, bases: number, width: number) => `>r${id}\n${wrapped('A'.repeat(bases), width)}\n`,
  // qualities may look like the other lines
  fastq: (id: number, bases: number, width: number) =>
    `@r${id}\n${wrapped('A'.repeat(bases), width)}\n+\n${wrapped(''.padEnd(bases, '@+>'), width)}\n`
}

it.each(['fasta', 'fastq'] as const)('cuts %s between records', async format => {
  const input = fc.record({
    lengths: fc.array(fc.nat(40), { minLength: 1, maxLength: 30 }),
    width: fc.constantFrom(7, 100),
    ending: fc.constantFrom('\n', '\r\n'),
    piece: fc.integer({ min: 1, max: 300 }),
    size: fc.integer({ min: 1, max: 400 })
  })
  await fc.assert(
    fc.property(input, async ({ lengths, width, ending, piece, size }) => {
      const records = lengths.map((bases, id) => WRITERS[format](id, bases, width).replaceAll('\n', ending))
      const source = sourceOf({ [`a.${format}`]: records.join('') }, piece)
      const expected = ['']
      for (const record of records) {
        const last = expected.pop() ?? ''
        expected.push(...(last === '' || last.length + record.length <= size ? [last + record] : [last, record]))
      }
      expect(await texts('rows', source, { size })).toEqual(expected)
      expect(await texts('rows', source, { count: 1, format })).toEqual(records)
    }),
    seeded(40)
  )
})

it('counts lines unless the format is named', async () => {
  const source = sourceOf({ 'a.fq': WRITERS.fastq(0, 5, 9).repeat(10_000) }, 65_536)
  const linesOf = async (params: Record<string, unknown>): Promise<number[]> =>
    (await texts('rows', source, params)).map(chunk => chunk.split('\n').length - 1)
  expect(await linesOf({ count: 20_000 })).toEqual([20_000, 20_000])
  expect(await linesOf({ count: 20_003 })).toEqual([20_000, 20_000])
  expect(await linesOf({ count: 6000, format: 'fastq' })).toEqual([24_000, 16_000])
  await texts('lines', source, { count: 20_000 })
  expect(warnings).toEqual([])
  await refusedThenLossy(async more => await texts('lines', source, { size: 100_000, ...more }), 'format')
  expect(warnings).toEqual([expect.stringContaining('a.fq')])
})

it('keeps a chromosome of 20 MB in one chunk', async () => {
  const records = ['>a\nAC\n', `>b\n${`${'A'.repeat(999)}\n`.repeat(20_000)}`, '>c\nGT']
  const chunks = await texts('rows', sourceOf({ 'a.fa': records.join('') }, 2 ** 20), { size: 1000 })
  expect(chunks.map(chunk => chunk.length)).toEqual(records.map(record => record.length))
})

it('refuses a FASTQ record without a name, with its line', async () => {
  await expect(texts('rows', sourceOf({ 'a.fq': '@a\nAC\n+\nII\nAC\n' }))).rejects.toMatchObject({
    code: 'NS_E_INPUT_UNREADABLE',
    message: expect.stringContaining('line 5')
  })
})
