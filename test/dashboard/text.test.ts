import { Readable } from 'node:stream'
import { text } from 'node:stream/consumers'
import { expect, it } from 'vitest'
import { logText } from '../../src/dashboard/pages/jobs/log-text.ts'
import { bytes, memory } from '../../src/dashboard/format.ts'

it('shows disk and memory in the same binary units', () => {
  expect([bytes(10 * 2 ** 30), memory(10_240), memory(21_709)]).toEqual(['10 GiB', '10 GiB', '21.2 GiB'])
  expect([0, 1023, 1024].map(bytes)).toEqual(['0 B', '1,023 B', '1 KiB'])
})

it('joins log lines that arrive in interleaved pieces', async () => {
  const piece = (chunk: number, text: string) => ({ at: 0, chunk, epoch: 1, stream: 'stdout', text })
  const pieces = Readable.from([piece(0, 'a\nhal'), piece(-1, 'b\n'), piece(0, 'f\nend')])
  expect((await text(logText(pieces, 'chunk'))).split('1970-01-01T00:00:00.000Z ').slice(1)).toEqual([
    '[chunk 0 attempt 1 stdout] a\n',
    '[partitioner stdout] b\n',
    '[chunk 0 attempt 1 stdout] half\n',
    '[chunk 0 attempt 1 stdout] end\n'
  ])
})
