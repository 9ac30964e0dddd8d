import { mkdtempSync, rmSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { afterEach, beforeEach, describe, expect, test } from 'vitest'
import { ImageTree } from '../../../src/runtime/images/image-tree.ts'
import { type LayerEntry } from '../../../src/runtime/images/unpack-layer.ts'

describe('an image that is unpacked into a folder', () => {
  let dir = ''
  beforeEach(() => {
    dir = mkdtempSync(join(tmpdir(), 'nightshift-images-'))
  })
  afterEach(() => {
    rmSync(dir, { recursive: true, force: true })
  })

  test('limits the entry count across layers', async () => {
    const names = new Array<LayerEntry>(1_000_001).fill({ kind: 'folder', path: 'x', mode: 0o755 })
    const tree = new ImageTree()
    await tree.apply({ entries: names, bytes: 0 }, dir)
    await expect(tree.apply({ entries: names, bytes: 0 }, dir)).rejects.toThrow(/more than 2000000 files/)
  })
})
