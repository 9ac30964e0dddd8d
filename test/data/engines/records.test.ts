import * as fc from 'fast-check'
import Papa from 'papaparse'
import { describe, expect, it } from 'vitest'
import { lineBlocks, tableBlocks } from '../../../src/data/engines/input/records.ts'

/** Record boundaries of Latin-1 text according to Papa Parse. */
function parsedEnds(text: string, delimiter: string): number[] {
  const ends: number[] = []
  const parser = new Papa.Parser({ delimiter, newline: '\n', step: ({ meta }) => ends.push(meta.cursor) })
  parser.parse(text, 0, true)
  return ends
}

async function foundEnds(text: string, delimiter: string, piece: number): Promise<number[]> {
  const bytes = Buffer.from(text, 'latin1')
  const pieces = async function* () {
    for (let at = 0; at < bytes.length; at += piece) yield bytes.subarray(at, at + piece)
  }
  const found: number[] = []
  let before = 0
  for await (const block of tableBlocks(pieces(), delimiter, 'table')) {
    found.push(...block.ends.map(end => before + end))
    before += block.bytes.length
  }
  return found
}

describe('CSV record boundaries', () => {
  const textOf = (...units: string[]) => fc.string({ unit: fc.constantFrom(...units), maxLength: 40 })
  const delimiter = fc.constantFrom(',', ';', '\t')
  const piece = fc.integer({ min: 1, max: 50 })
  const anything = textOf('"', '"', '"', ',', ';', '\t', '\n', '\r\n', ' ', 'a', 'é')

  it('match a full parser for valid quoting and any read size', async () => {
    const field = fc.oneof(
      anything.map(text => `"${text.replaceAll('"', '""')}"`),
      textOf('a"', ' ', 'é')
    )
    const rows = fc.array(fc.array(field, { maxLength: 3 }), { maxLength: 4 })
    await fc.assert(
      fc.property(rows, delimiter, piece, async (fields, mark, size) => {
        const text = fields.map(row => `${row.join(mark)}\n`).join('')
        expect(await foundEnds(text, mark, size)).toEqual(parsedEnds(text, mark))
      }),
      { numRuns: 500 }
    )
  })

  it('do not depend on the read size for broken quoting', async () => {
    const outcome = async (text: string, mark: string, size: number): Promise<unknown> =>
      await foundEnds(text, mark, size).catch((error: { code: string }) => error.code)
    await fc.assert(
      fc.property(anything, delimiter, piece, async (text, mark, size) => {
        expect(await outcome(text, mark, size)).toEqual(await outcome(text, mark, 1000))
      }),
      { numRuns: 1000 }
    )
  })
})

it.each([1000, 100_000])('does not buffer %i empty lines after a long one', async count => {
  const bytes = Buffer.from('a'.repeat(65_536) + '\n'.repeat(count))
  const pieces = async function* () {
    for (let at = 0; at < bytes.length; at += 256) yield bytes.subarray(at, at + 256)
  }
  const counts: number[] = []
  for await (const { ends } of lineBlocks({ data: pieces(), head: bytes, file: 'text' })) counts.push(ends.length)
  expect(Math.max(...counts)).toBeLessThanOrEqual(256)
  expect(counts.reduce((sum, one) => sum + one)).toBe(count)
})
