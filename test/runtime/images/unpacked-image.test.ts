import {
  mkdtempSync,
  readFileSync,
  readlinkSync,
  rmSync,
  statSync,
  writeFileSync,
  existsSync,
  readdirSync
} from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { buffer } from 'node:stream/consumers'
import { setFlagsFromString } from 'node:v8'
import { runInNewContext } from 'node:vm'
import { gzipSync } from 'node:zlib'
import { pack } from 'tar-stream'
import { afterEach, beforeEach, describe, expect, onTestFinished, test } from 'vitest'
import { ImageTree } from '../../../src/runtime/images/image-tree.ts'
import { type LayerEntry, unpackLayer } from '../../../src/runtime/images/unpack-layer.ts'

type Entry = readonly [name: string, content?: string | { to: string; type?: 'symlink' | 'link' | 'character-device' }]

describe('an image that is unpacked into a folder', () => {
  let dir = ''
  beforeEach(() => {
    dir = mkdtempSync(join(tmpdir(), 'nightshift-images-'))
  })
  afterEach(() => {
    rmSync(dir, { recursive: true, force: true })
  })

  async function layer(entries: readonly Entry[]): Promise<Buffer> {
    const tar = pack()
    const mtime = new Date(1e12)
    for (const [name, content] of entries) {
      if (content === undefined) tar.entry({ name, mtime, type: 'directory', mode: 0o755 })
      else if (typeof content === 'string') tar.entry({ name, mtime, mode: 0o4755 }, content)
      else tar.entry({ name, mtime, type: content.type ?? 'symlink', linkname: content.to }, '')
    }
    tar.finalize()
    return gzipSync(await buffer(tar))
  }

  async function build(...layers: readonly (readonly Entry[])[]): Promise<string> {
    const tree = new ImageTree()
    for (const [i, entries] of layers.entries()) {
      const packed = join(dir, `${i}.tar`)
      writeFileSync(packed, await layer(entries))
      const folder = join(dir, `layer-${i}`)
      await tree.apply(await unpackLayer(packed, folder, new AbortController().signal), folder)
    }
    tree.ensureMountPoint('proc')
    const root = join(dir, 'root')
    await tree.build(root)
    return root
  }

  test('discards a partially read layer, which other images would share', async () => {
    const [packed, folder] = [join(dir, 'layer.tar'), join(dir, 'layer')]
    // Zeros end a gzip stream.
    writeFileSync(packed, Buffer.concat([await layer([['a', 'x']]), Buffer.alloc(9), await layer([['b', 'x']])]))
    await expect(unpackLayer(packed, folder, new AbortController().signal)).rejects.toThrow(/trailing data/)
    expect(existsSync(folder)).toBe(false)
  })

  test('aborts in the middle of a directory', async () => {
    const entries = Array.from({ length: 1000 }, (_, n): LayerEntry => ({ kind: 'link', path: `${n}`, to: 'x' }))
    const tree = new ImageTree()
    await tree.apply({ entries, bytes: 0 }, dir)
    const full = new AbortController()
    const building = tree.build(join(dir, 'root'), full.signal)
    full.abort(new Error('full'))
    await expect(building).rejects.toThrow('full')
    expect(readdirSync(join(dir, 'root')).length).toBeLessThan(100)
  })

  // Hard links cannot cross file systems.
  test.runIf(existsSync('/dev/shm'))('counts the copy of a file that cannot be hard-linked', async () => {
    const other = mkdtempSync('/dev/shm/nightshift-images-')
    onTestFinished(() => rmSync(other, { recursive: true }))
    const [packed, folder] = [join(dir, 'layer.tar'), join(dir, 'layer')]
    writeFileSync(packed, await layer([['large', 'x'.repeat(100_000)]]))
    const tree = new ImageTree()
    await tree.apply(await unpackLayer(packed, folder, new AbortController().signal), folder)
    expect(await tree.build(join(other, 'root'))).toBeGreaterThan(100_000)
    expect(statSync(join(other, 'root/large'))).toMatchObject({ size: 100_000, mode: 0o100755 })
  })

  test('limits implicit directories', async () => {
    const deep = 'd/'.repeat(120)
    const names = Array.from({ length: 4300 }, (_, n): Entry => [`${n}/${deep}`])
    await expect(build(names)).rejects.toMatchObject({ code: 'NS_E_IMAGE' })
  })

  test('limits total path length across layers', async () => {
    const names = new Array<LayerEntry>(20_000).fill({ kind: 'link', path: 'x'.repeat(4000), to: 'y' })
    const tree = new ImageTree()
    await tree.apply({ entries: names, bytes: 0 }, dir)
    await expect(tree.apply({ entries: names, bytes: 0 }, dir)).rejects.toThrow(/total path length/)
  })

  test('yields to the event loop while applying many entries', async () => {
    const entries = Array.from({ length: 100_000 }, (_, n): LayerEntry => {
      return { kind: 'link', path: `${'a/'.repeat(18)}${n}`, to: 'x' }
    })
    let turns = 0
    const other = setInterval(() => turns++, 0)
    await new ImageTree().apply({ entries, bytes: 0 }, dir)
    clearInterval(other)
    expect(turns).toBeGreaterThan(5)
  })

  test('has what its layers add, change and remove', async () => {
    const root = await build(
      [
        ['bin/'],
        ['bin/a', 'one'],
        ['bin/b', 'two'],
        ['old/x/y', 'old'],
        ['lib', { to: 'usr/lib' }],
        ['usr/lib/'],
        ['etc/'],
        ['etc/a', 'a']
      ],
      [
        ['bin/.wh.b', ''],
        ['old/.wh..wh..opq', ''],
        ['old/new', 'new'],
        ['./lib/c', 'see'],
        ['bin/d', { to: 'bin/a', type: 'link' }]
      ]
    )
    expect(readdirSync(join(root, 'bin')).sort()).toEqual(['a', 'd'])
    expect(readFileSync(join(root, 'bin/d'), 'utf8')).toBe('one')
    expect(readdirSync(join(root, 'old'))).toEqual(['new'])
    expect(readFileSync(join(root, 'usr/lib/c'), 'utf8')).toBe('see')
    expect(readlinkSync(join(root, 'lib'))).toBe('usr/lib')
    const { mode, mtimeMs, nlink } = statSync(join(root, 'bin/a'))
    expect([mode & 0o7777, mtimeMs]).toEqual([0o755, 1e12])
    expect(nlink).toBeGreaterThan(1)
  })

  test('confines paths, symlinks and hard links to its root', async () => {
    const outside = join(dir, 'outside')
    const root = await build(
      [
        ['up', { to: `../../../../../../..${dir}` }],
        ['there', { to: dir }],
        ['null', { to: '', type: 'character-device' }],
        ['proc', { to: '/etc' }]
      ],
      [
        ['up/outside', 'x'],
        ['there/outside', 'y'],
        ['/absolute', 'inside'],
        ['passwd', { to: '/etc/passwd', type: 'link' }]
      ]
    )
    expect(existsSync(outside)).toBe(false)
    expect(readFileSync(join(root, 'absolute'), 'utf8')).toBe('inside')
    expect(readFileSync(join(root, dir, 'outside'), 'utf8')).toBe('y')
    expect([existsSync(join(root, 'null')), existsSync(join(root, 'passwd'))]).toEqual([false, false])
    expect(statSync(join(root, 'proc')).isDirectory()).toBe(true)
  })

  test.each([
    ['path traversal', [['a/../../evil', 'x']], /escapes its root/],
    [
      'a symlink loop',
      [
        ['a', { to: 'b' }],
        ['b', { to: 'a' }],
        ['a/x', 'x']
      ],
      /symlink loop/
    ],
    ['an empty symlink', [['a', { to: '' }]], /invalid symlink target/],
    ['endless directories', [[`${'d/'.repeat(400)}x`, 'x']], /directory depth/],
    ['a name that is too long', [['n'.repeat(300), 'x']], /invalid file name/]
  ] as const)('is refused for %s', async (_, entries, message) => {
    await expect(build(entries as readonly Entry[])).rejects.toThrow(message)
    expect(existsSync(join(dir, 'evil'))).toBe(false)
  })
})

test('an entry uses no more memory than is charged, regardless of the layer path', async () => {
  setFlagsFromString('--expose-gc')
  const collect = runInNewContext('gc') as () => void
  const used = (): number => {
    collect()
    return process.memoryUsage().heapUsed
  }
  const entries = Array.from({ length: 50_000 }, (_, content): LayerEntry => ({
    kind: 'file',
    path: `${content}`,
    content
  }))
  const tree = new ImageTree()
  const before = used()
  await tree.apply({ entries, bytes: 0 }, `/home/user/.local/share/nightshift/unpacked/layers/${'0'.repeat(64)}`)
  expect((used() - before) / entries.length).toBeLessThan(256)
  tree.ensureMountPoint('still-in-use')
})
