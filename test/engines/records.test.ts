import fc from 'fast-check'
import Papa from 'papaparse'
import { describe, expect, it } from 'vitest'
import { lineBlocks, tableBlocks } from '../../src/data/engines/input/records.ts'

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
  it('match a full parser for any quoting and read size', async () => {
    const character = fc.constantFrom('"', '"', '"', ',', ';', '\t', '\n', '\r\n', ' ', 'a', 'é')
    const text = fc.array(character, { maxLength: 40 }).map(characters => characters.join(''))
    await fc.assert(
      fc.asyncProperty(
        text,
        fc.constantFrom(',', ';', '\t'),
        fc.integer({ min: 1, max: 50 }),
        async (it, mark, piece) => {
          const expected = parsedEnds(it, mark)
          const rest = it.slice(expected.at(-1) ?? 0)
          // the last record may lack its newline, but not its closing quote
          if (rest !== '' && parsedEnds(`${rest}\n`, mark).length === 0) {
            await expect(foundEnds(it, mark, piece)).rejects.toMatchObject({ code: 'NS_E_INPUT_UNREADABLE' })
            return
          }
          expect(await foundEnds(it, mark, piece)).toEqual(rest === '' ? expected : [...expected, it.length])
        }
      ),
      { numRuns: 1000, seed: 1 }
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
