import { execFileSync } from 'node:child_process'
import { readdirSync } from 'node:fs'
import { posix } from 'node:path'
import { Readable } from 'node:stream'
import { buffer } from 'node:stream/consumers'
import { gzipSync } from 'node:zlib'
import { expect, it } from 'vitest'
import { DEFAULT_IMAGE_RULES } from '../../../src/model/owner-rules.ts'
import { SETUP_LABEL } from '../../../src/runtime/containers/engine-archive.ts'
import { EngineImageStore } from '../../../src/runtime/containers/engine-image-store.ts'
import type { ContainerEngine } from '../../../src/runtime/containers/engine.ts'
import { DirectoryImageStore } from '../../../src/runtime/containers/directory-image-store.ts'
import type { ImageStore } from '../../../src/runtime/containers/image-store.ts'
import { TaskImages } from '../../../src/runtime/containers/task-images.ts'
import { type Entry, makeImage, sparseFile, tar } from '../../containers/support/image.ts'
import { getImage, MIB, scratch } from '../support/tasks.ts'

type Layer = Buffer | readonly Entry[]

const symlink = (name: string, linkname = 'x'): Entry => ({ name, type: 'symlink', linkname })
const hardLink = (name: string, linkname: string): Entry => ({ name, type: 'link', linkname })
const directory = (name: string): Entry => ({ name: `${name}/`, type: 'directory' })
const file = (name: string, content = ''): Entry => ({ name, content })
const many = (length: number, entry: (i: number) => Entry): Entry[] => Array.from({ length }, (_, i) => entry(i))
const LONG = `${'n'.repeat(200)}/`.repeat(4)

/** One entry with an arbitrary type flag, followed by ordinary ones. */
async function raw(flag: string, content: string, ...rest: Entry[]): Promise<Buffer> {
  const bytes = await tar([file('raw/entry', content), ...rest])
  bytes.fill(' ', 148, 156).write(flag, 156)
  const sum = bytes.subarray(0, 512).reduce((sum, byte) => sum + byte, 0)
  bytes.write(`${sum.toString(8).padStart(6, '0')}\0`, 148)
  return bytes
}

async function acquire(store: ImageStore, layers: readonly Layer[]): Promise<void> {
  const tars = await Promise.all(layers.map(async layer => (Buffer.isBuffer(layer) ? layer : await tar(layer))))
  const { image, imagePart } = makeImage(tars)
  const rules = { ...DEFAULT_IMAGE_RULES, maxBytes: 4 * MIB }
  const images = await TaskImages.open({ store, rules, names: undefined, dir: scratch(), log: () => {} })
  await images.acquire(image, imagePart, new AbortController().signal).finally(() => images.close())
}

/** The layer that an engine receives. */
async function flatten(...layers: Layer[]): Promise<Buffer> {
  let input: Buffer | undefined
  const api = {
    listImages: () => Promise.resolve([]),
    getImage: () =>
      input === undefined
        ? getImage()
        : { inspect: () => ({ Id: 'id', Config: { Labels: { [SETUP_LABEL]: '{"volumes":[]}' } } }) },
    loadImage: async (archive: Readable) => {
      input = await buffer(archive)
      return Readable.from([])
    }
  }
  const dir = scratch()
  const store = new EngineImageStore({ api, info: { dataDir: dir } } as unknown as ContainerEngine, dir)
  await acquire(store, layers).finally(() => expect(readdirSync(dir)).toEqual([]))
  return execFileSync('tar', ['-xO', '0.tar'], { input, maxBuffer: Infinity })
}

/** Lists a layer with GNU tar, asserts that it is canonical, and returns the mode of each path. */
function canonicalModes(input: Buffer): ReadonlyMap<string, string> {
  const modes = new Map([['.', 'd']])
  for (const line of execFileSync('tar', ['-tv', '--numeric-owner'], { input, encoding: 'utf8' }).trim().split('\n')) {
    const [mode = '', owner, , , , name = '', , , target = ''] = line.split(/ +/)
    const path = name.replace(/\/$/, '')
    expect(`${mode} ${owner}`).toMatch(/^[-dlh][-rwxt]{9} 0\/0$/)
    expect(path).not.toContain('.wh.')
    expect(modes.has(path)).toBe(false)
    expect(modes.get(posix.dirname(path))).toMatch(/^d/)
    if (mode.startsWith('h')) expect(modes.get(target)).toMatch(/^-/)
    modes.set(path, mode)
  }
  expect(input.toString('latin1')).not.toContain('xattr')
  return modes
}

it.each<[string, string, ...Layer[]]>([
  ['a file behind a symlink', 'x/a', [symlink('./l', '../../x'), file('l/a')]],
  ['a chain of symlinks in a lower layer', '30/a', many(30, i => symlink(`${i}`, `${i + 1}`)), [file('0/a')]],
  ['a symlink that replaces a directory', 'x/b', [directory('l/a'), symlink('l'), file('l/b')]],
  ['a symlink with a long name', `${LONG}x/a`, [symlink(`${LONG}l`), file(`${LONG}l/a`)]],
  ['a symlink named by a GNU header', 'x/a', await raw('L', 'l\0ignored', symlink('other'), file('l/a'))],
  ['conflicting PAX paths', 'x/a', await raw('x', '10 path=a\n10 path=l\n', symlink('other'), file('l/a'))],
  ['a path in a global header', 'a', await raw('g', '14 path=l/a/b\n', file('a'))],
  ['headers hidden in a device', 'a', await raw('3', (await tar([sparseFile(2 ** 40)])).toString(), file('a'))],
  ['a hard link to a symlink', 'x/a', [symlink('l'), hardLink('h', 'l'), file('h/a')]],
  ['a hard link to a lower layer', 'h', [file('a')], [hardLink('h', 'a')]],
  ['a hard link to a removed file', 'h', [file('a'), hardLink('h', 'a')], [file('.wh.a')]],
  ['AUFS hard links', 'h', [file('.wh..wh.plnk/1'), hardLink('h', '.wh..wh.plnk/1')]],
  ['a whiteout made through a symlink', 'l', [symlink('l', '.wh.etc'), file('l/a')]],
  ['repeated opaque whiteouts', 'd', [file('d/a')], many(40, () => file('d/.wh..wh..opq'))],
  ['a file below a file', 'a/b', [file('a'), file('a/b')]],
  ['overlay attributes', 'd', [{ ...directory('d'), pax: { 'SCHILY.xattr.trusted.overlay.redirect': 'a' } }]],
  ['an owner and a setuid bit', 'a', [{ ...file('a'), mode: 0o6755, pax: { uid: '7', gid: '7' } }]],
  ['more data than the write buffer holds', 'z', [file('a', 'x'.repeat(3 * MIB)), symlink('z')]]
])('gives an engine a canonical layer for %s', async (_, path, ...layers) => {
  expect([...canonicalModes(await flatten(...layers)).keys()]).toContain(path)
})

it('makes private files readable, reproducibly', async () => {
  const packed = (owner: number, mode: string, name: string): Buffer =>
    execFileSync('tar', ['-c', `--owner=${owner}`, `--mode=${mode}`, `--transform=s/.*/${name}/`, 'package.json'])
  const layers = [packed(1000, '700', 'tool'), packed(0, '000', 'shadow')]
  const layer = await flatten(...layers)
  expect(Object.fromEntries(canonicalModes(layer))).toMatchObject({
    tool: '-rwxr-xr-x',
    shadow: '-r--r--r--',
    tmp: 'drwxrwxrwt'
  })
  expect(layer.equals(await flatten(...layers))).toBe(true)
})

it.each<[string, Layer]>([
  ['a symlink loop', [symlink('l', 'l'), file('l/a')]],
  ['a symlink that is slow to resolve', [symlink('l', 'x/../'.repeat(60))]],
  ['a path that grows too long through a symlink', [symlink('l', LONG.repeat(3)), file('l/a')]],
  ['an oversized name', [file(`${'a'.repeat(5000)}/../a`)]],
  ['excessive nesting', [file(`${'a/'.repeat(800)}a`)]],
  ['oversized headers', many(3, () => ({ ...file('a'), pax: { comment: 'x'.repeat(MIB) } }))],
  ['a PAX sparse file', [sparseFile(2 ** 40)]],
  ['a GNU sparse file', await raw('S', '')],
  ['double compression', gzipSync(await tar([file('a')]))]
])('rejects an untrusted image with %s', async (_, layer) => {
  await expect(flatten(layer)).rejects.toMatchObject({ failure: { code: 'IMAGE_UNAVAILABLE' } })
})

it.each([
  ['empty entries', many(1100, i => symlink(`${i}`))],
  ['implicit directories', many(6, i => file(`${i}${'/a'.repeat(200)}`))]
])('counts %s towards the size limit, with and without an engine', async (_, layer) => {
  const refused = { failure: { code: 'IMAGE_REFUSED' } }
  await expect(flatten(layer)).rejects.toMatchObject(refused)
  await expect(acquire(await DirectoryImageStore.open(scratch()), [layer])).rejects.toMatchObject(refused)
})
