import { linkSync, mkdirSync, mkdtempSync, readdirSync, rmSync, statSync, writeFileSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { dirname, join } from 'node:path'
import { buffer } from 'node:stream/consumers'
import { pack } from 'tar-stream'
import { expect, onTestFinished, test } from 'vitest'
import { ImageTree } from '../../../src/runtime/images/image-tree.ts'
import { contentFile, type LayerEntry, unpackLayer } from '../../../src/runtime/images/unpack-layer.ts'

test('limits the total symlink resolution steps of a layer', async () => {
  const steps = 'd/../'.repeat(800)
  const links = Array.from({ length: 39 }, (_, n): LayerEntry => {
    return { kind: 'link', path: `l${n}`, to: `${steps}l${n + 1}` }
  })
  const folder = (path: string): LayerEntry => ({ kind: 'folder', path, mode: 0o755 })
  const names = Array.from({ length: 5000 }, (_, n) => folder(`l0/${n}`))
  const entries = [folder('d'), ...links, folder('l39'), ...names]
  await expect(new ImageTree().apply({ entries, bytes: 0 }, '')).rejects.toThrow(/too many steps/)
})

test('copies a file only once when it exceeds the hard link limit', async () => {
  const dir = mkdtempSync(join(tmpdir(), 'nightshift-images-'))
  onTestFinished(() => {
    rmSync(dir, { recursive: true, force: true })
  })
  const large = contentFile(dir, 0)
  mkdirSync(dirname(large), { recursive: true })
  writeFileSync(large, 'large')
  // The ext4 hard link limit.
  for (let n = 1; n < 65_000; n++) linkSync(large, join(dirname(large), `name-${n}`))
  const names = Array.from({ length: 200 }, (_, n) => ({ kind: 'same', path: `${n}`, as: 'large' }) as const)
  const tree = new ImageTree()
  await tree.apply({ entries: [{ kind: 'file', path: 'large', content: 0 }, ...names], bytes: 0 }, dir)
  const root = join(dir, 'root')
  await tree.build(root)
  expect(readdirSync(root)).toHaveLength(201)
  expect(new Set(readdirSync(root).map(name => statSync(join(root, name)).ino)).size).toBe(1)
})

test('limits names by their JSON-escaped size', async () => {
  const dir = mkdtempSync(join(tmpdir(), 'nightshift-images-'))
  onTestFinished(() => {
    rmSync(dir, { recursive: true, force: true })
  })
  // Longer names are rejected before they are read.
  const long = Array.from({ length: 3 }, () => '\u0001'.repeat(250)).join('/')
  const tar = pack()
  for (let n = 0; n < 32_000; n++) tar.entry({ name: `${long}/${n}/`, type: 'directory' })
  tar.finalize()
  const packed = join(dir, 'layer.tar')
  writeFileSync(packed, await buffer(tar))
  const unpacked = unpackLayer(packed, join(dir, 'layer'), new AbortController().signal)
  await expect(unpacked).rejects.toThrow(/total path length/)
})
