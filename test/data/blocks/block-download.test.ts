import { buffer } from 'node:stream/consumers'
import { setImmediate as nextTurn } from 'node:timers/promises'
import { expect, it, vi } from 'vitest'
import { blockArchive } from '../../../src/data/blocks/block-archive.ts'
import type { Block } from '../../../src/model/block.ts'
import { streamOf } from '../../support/bytes.ts'

it('a block archive opens files lazily, so its reader receives every error', async () => {
  const block = { manifest: {}, files: [{ path: 'main.py', size: 5, sha256: '' }] } as unknown as Block
  const open = vi.fn(() => streamOf(Buffer.from('pass')))
  const archive = blockArchive(block, open)
  await nextTurn()
  expect(open).not.toHaveBeenCalled()
  await expect(buffer(archive)).rejects.toThrow()
})
