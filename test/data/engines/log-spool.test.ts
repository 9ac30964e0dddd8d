import { readdirSync } from 'node:fs'
import { gzipSync } from 'node:zlib'
import { expect, it } from 'vitest'
import { DiskReserve } from '../../../src/fs/disk-reserve.ts'
import { folder } from '../../support/folder.ts'
import { partition, sourceOf } from './support.ts'

const lines = (hour: number, text: string): string => `2026-03-03T${hour}:00:00Z ${text}\n`.repeat(2000)
const LOGS = { a: (lines(10, 'ä') + lines(11, 'a')).trimEnd(), 'b.gz': gzipSync(lines(11, 'b') + lines(10, 'b')) }

async function cut(scratch: DiskReserve): Promise<string[]> {
  const limits = { memoryMiB: 1024, silentMs: 60_000, enter: () => Promise.resolve(() => undefined), scratch }
  return (await partition('time', sourceOf(LOGS, 65_536), {}, Infinity, limits)).map(String)
}

it('interleaves plain and compressed logs, and leaves no file', async () => {
  const dir = await folder()
  expect(await cut(new DiskReserve(dir))).toEqual([lines(10, 'ä') + lines(10, 'b'), lines(11, 'a') + lines(11, 'b')])
  expect(readdirSync(dir)).toEqual([])
})

it('does not spool into the disk reserve', async () => {
  await expect(cut(new DiskReserve(await folder(), Infinity))).rejects.toMatchObject({ code: 'NS_E_DISK' })
})
