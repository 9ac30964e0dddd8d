import { readdir } from 'node:fs/promises'
import { join } from 'node:path'
import { expect, it } from 'vitest'
import { DirectoryImageStore } from '../../../src/runtime/containers/directory-image-store.ts'
import { folder } from '../../support/folder.ts'

it('drops an image that an earlier release has unpacked, so that it is prepared again', async () => {
  const [key, layer] = ['a'.repeat(64), 'b'.repeat(64)]
  const dir = await folder({
    [`images/${key}/image.json`]: { id: '', from: '', volumes: [], env: {}, layers: [layer], bytes: 1, madeAtMs: 0 },
    [`layers/${layer}/entries.jsonl`]: '0\n'
  })
  expect(await (await DirectoryImageStore.open(dir)).find(key)).toBeUndefined()
  expect(await readdir(join(dir, 'layers'))).toEqual([])
})
