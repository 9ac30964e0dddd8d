import { join } from 'node:path'
import { buffer } from 'node:stream/consumers'
import { pack } from 'tar-stream'
import { expect, it, vi } from 'vitest'
import { withFilesStored } from '../../src/api/routes/blocks.ts'
import { withBlockArchive } from '../../src/data/blocks/block-archive.ts'
import { readBlock } from '../../src/data/blocks/block-directory.ts'
import type { ContentAccess } from '../../src/coordinator/access/content.ts'
import { NightshiftError } from '../../src/model/errors.ts'
import { DiskReserve } from '../../src/fs/disk-reserve.ts'

it('skips a queued archive whose client has disconnected', async () => {
  const empty = Buffer.alloc(1024)
  const gone = new AbortController()
  const use = vi.fn(async () => undefined)
  const first = withBlockArchive(empty, async () => gone.abort('gone'))
  await expect(withBlockArchive(empty, use, gone.signal)).rejects.toBe('gone')
  await first
  expect(use).not.toHaveBeenCalled()
})

it('stops unpacking an archive when the client disconnects', async () => {
  const tar = pack()
  for (const name of ['a', 'b']) tar.entry({ name }, name)
  tar.finalize()
  const gone = new AbortController()
  const why = new NightshiftError('NS_E_ABORTED', 'gone')
  const admit = vi.spyOn(DiskReserve.prototype, 'admit').mockImplementationOnce(async () => gone.abort(why))
  await expect(withBlockArchive(await buffer(tar), async () => undefined, gone.signal)).rejects.toBe(why)
  expect(admit).toHaveBeenCalledOnce()
})

it('stops storing block files when the client disconnects', async () => {
  const folder = await readBlock(join(import.meta.dirname, '../../examples/mandelbrot-tile'))
  const block = { ...folder.block, files: [...folder.block.files, ...folder.block.files] }
  const gone = new AbortController()
  const upload = vi.fn(async () => gone.abort('gone'))
  const user = { id: 'eve', name: '', email: '', role: 'member', createdAt: 0 } as const
  const storing = withFilesStored({ upload } as unknown as ContentAccess, user, { ...folder, block }, gone.signal)
  await expect(storing).rejects.toBe('gone')
  expect(upload).toHaveBeenCalledOnce()
})
