import { readFile } from 'node:fs/promises'
import { Readable } from 'node:stream'
import * as fc from 'fast-check'
import { expect, it } from 'vitest'
import { type BlockOptions, splitStream } from '../../../../src/commands/client/template/blocks.ts'
import { folder } from '../../../support/folder.ts'

async function split(text: string, options: Partial<BlockOptions>): Promise<string[]> {
  const blocks = await splitStream(Readable.from([Buffer.from(text)]), { slots: 2, ...options }, folder)
  const range = blocks[0]?.find(part => 'hostPath' in part)
  const spool = range === undefined ? Buffer.alloc(0) : await readFile(range.hostPath)
  return blocks.map(parts =>
    Buffer.concat(parts.map(part => ('hostPath' in part ? spool.subarray(part.start, part.end) : part))).toString()
  )
}

it('loses no byte and splits no record', async () => {
  const length = fc.oneof(fc.nat(20), fc.integer({ min: 65_525, max: 65_540 }))
  const options = fc.record(
    { block: fc.constantFrom(1, 30, 100_000, -1), records: fc.integer({ min: 1, max: 3 }) },
    { requiredKeys: [] }
  )
  await fc.assert(
    fc.property(fc.array(length), options, async (lengths, given) => {
      const text = lengths.map(count => `>${'x'.repeat(count)}\nx>\n`).join('')
      for (const record of [{ recend: '\n', recstart: '>' }, { linesPerRecord: 2 }]) {
        const blocks = await split(text, { ...given, ...record })
        expect(blocks.join('') === text && blocks.every(block => block.startsWith('>'))).toBe(true)
        if (given.records !== undefined) expect(blocks).toHaveLength(Math.ceil(lengths.length / given.records))
      }
    })
  )
})

it('repeats the header, and keeps a last line without a newline', async () => {
  expect(await split('h\n1\n2\n3', { header: true, records: 2 })).toEqual(['h\n1\n2\n', 'h\n3'])
})

it('spools a large stream', async () => {
  const text = 'a line of input\n'.repeat(17 * 65_536)
  const blocks = await split(text, {})
  expect([blocks.length, blocks.join('') === text]).toEqual([17, true])
})
