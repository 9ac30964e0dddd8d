import { mkdir, writeFile } from 'node:fs/promises'
import { join } from 'node:path'
import { describe, expect, it } from 'vitest'
import { readBlock } from '../../../src/data/blocks/block-directory.ts'
import { folder } from '../../support/folder.ts'

const PLAIN = {
  name: 'demo',
  version: '1.0',
  platform: 'docker',
  platform_config: { container: 'python:3' },
  entrypoint: 'main.py'
}

describe('the files of a block', () => {
  it('are limited in number', async () => {
    const dir = await folder({ 'manifest.json': PLAIN, 'app/main.py': 'x' })
    await mkdir(join(dir, 'app/many'))
    await Promise.all(
      Array.from({ length: 10_000 }, async (_, n) => await writeFile(join(dir, 'app/many', String(n)), ''))
    )
    await expect(readBlock(dir)).rejects.toMatchObject({
      code: 'NS_E_TOO_LARGE',
      message: expect.stringContaining('10000')
    })
  })
})
