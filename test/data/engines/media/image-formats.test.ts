import { execFileSync } from 'node:child_process'
import { writeFileSync } from 'node:fs'
import { join } from 'node:path'
import * as fc from 'fast-check'
import sharp from 'sharp'
import { expect, it } from 'vitest'
import { folder } from '../../../support/folder.ts'
import { copyAs, useEngines } from './support.ts'
import { TEST_SEED } from '../../../support/full.ts'

const engines = useEngines()
const python = (...args: string[]): string =>
  execFileSync('/usr/bin/python3', [join(import.meta.dirname, 'pictures.py'), ...args], { encoding: 'utf8' })
const read = (dir: string, names: readonly string[]) =>
  JSON.parse(python('read', ...names.map(name => join(dir, name)))) as Record<string, unknown>[][]

async function write(specs: Record<string, object>): Promise<string> {
  const dir = await folder()
  python('write', dir, JSON.stringify(specs))
  return dir
}

const side = fc.integer({ min: 1, max: 50 })
const dpi = fc.constantFrom(12.5, 72, 300, 78_153.8)
const layout = fc.record({
  ...{ width: side, height: side, dpi: fc.tuple(dpi, dpi), pages: fc.integer({ min: 1, max: 3 }), growth: fc.nat(5) },
  ...{ order: fc.constantFrom('<', '>'), big: fc.boolean() }
})
const TIFF_MODELS = [
  ['minisblack', 1],
  ['minisblack', 3],
  ['minisblack', 7],
  ['rgb', 3],
  ['rgb', 4]
] as const
const FORMATS = [
  ...['uint8', 'uint16'].flatMap(type => [
    ...[1, 2, 3, 4].map(channels => ({ extension: 'png', type, model: '', channels })),
    { extension: 'tif', type, model: 'separated', channels: 4 }
  ]),
  ...['uint8', 'int8', 'uint16', 'int16', 'uint32', 'float32'].flatMap(type =>
    TIFF_MODELS.map(([model, channels]) => ({ extension: 'tif', type, model, channels }))
  )
]

it('keeps samples, pages, resolution and tags of every pixel format', async () => {
  const layouts = await fc.sample(layout, { seed: TEST_SEED, numRuns: FORMATS.length })
  const [grid] = await fc.sample(fc.record({ size: fc.integer({ min: 24, max: 40 }), overlap: fc.nat(16) }), {
    seed: TEST_SEED
  })
  const specs = Object.fromEntries(
    FORMATS.map((it, i) => [`${it.type}-${it.model}${it.channels}.${it.extension}`, { ...it, ...layouts[i] }])
  )
  const dir = await write(specs)
  const cut = await engines.cut('tiles', dir, grid!)
  const { out, names, warnings } = await engines.join('mosaic', cut, copyAs())
  expect(names).toEqual(Object.keys(specs).sort())
  const [before, after] = [read(dir, names), read(out, names)]
  for (const [i, name] of names.entries()) expect.soft(after[i], name).toEqual(before[i])
  expect([...cut.warnings, ...warnings]).toEqual([])
})

const SMALL = { width: 30, height: 20, type: 'uint8', channels: 3 }

it('chooses a format that can represent the image, and rejects one that cannot', async () => {
  const specs = {
    'animation.webp': { ...SMALL, pages: 3 },
    'cmyk.jpg': { ...SMALL, channels: 4 },
    'float.tif': { ...SMALL, type: 'float32', model: 'rgb' },
    'pages.tif': { ...SMALL, pages: 3, model: 'rgb' },
    'phone.jpg': { ...SMALL, orientation: 6 }
  }
  const dir = await write(specs)
  const cut = await engines.cut('tiles', dir, { size: 16 })
  const { out, names, warnings } = await engines.join('mosaic', cut, copyAs('.png'))
  expect(names).toEqual(['animation.webp', 'cmyk.tif', 'float.tif', 'pages.tif', 'phone.png'])
  const pixels = (pages: Record<string, unknown>[]) => pages.map(({ tags: _, icc = 0, ...rest }) => ({ ...rest, icc }))
  expect(read(out, names).map(pixels)).toEqual(read(dir, Object.keys(specs)).map(pixels))
  expect(warnings).toEqual([expect.stringContaining('EXIF')])
  await expect(engines.join('mosaic', cut, copyAs('.png'), { output: 'a.png' })).rejects.toMatchObject({
    code: 'NS_E_ENGINE_FAILED',
    remedy: expect.stringContaining('.tif')
  })
})

it('warns of metadata that it does not copy', async () => {
  const blank = sharp({ create: { width: 8, height: 8, channels: 3, background: 'red' } })
  const jpeg = await blank.withXmp('<x:xmpmeta xmlns:x="adobe:ns:meta/"/>').jpeg().toBuffer()
  const dir = await write({
    'b.tif': { ...SMALL, model: 'rgb', tags: [[65_001, 'I', 1, 8]] },
    'c.png': { ...SMALL, gamma: 1 }
  })
  writeFileSync(join(dir, 'a.jpg'), Buffer.concat([Buffer.from('ffd8fffe00046869', 'hex'), jpeg.subarray(2)]))
  const { warnings } = await engines.join('mosaic', await engines.cut('tiles', dir, { size: 16 }), copyAs('.png'))
  for (const lost of ['XMP', 'JPEG comment', '65000', '65001', 'gAMA'])
    expect(warnings).toContainEqual(expect.stringContaining(lost))
})

it('unites tiles of different formats, and warns of a missing one and of a lossy output', async () => {
  const cut = await engines.cut('tiles', await write({ 'a.png': { ...SMALL, width: 48, height: 1 } }), { size: 16 })
  const plain = (background: string, channels: 3 | 4) =>
    sharp({ create: { width: 16, height: 1, channels, background } })
  const tiles = [plain('#fff', 3).toColourspace('b-w'), plain('#10203080', 4)]
  const app = async (_: Buffer, __: string, i: number) => ({
    'p.png': (await tiles[i]?.png().toBuffer()) ?? Buffer.of()
  })
  await expect(engines.join('mosaic', cut, app)).rejects.toMatchObject({ remedy: expect.stringContaining('"gaps"') })
  const { out, warnings } = await engines.join('mosaic', cut, app, { gaps: true })
  const pixels = await sharp(join(out, 'a.png')).raw().toBuffer()
  expect(pixels.toString('hex')).toBe(['ffffffff', '10203080', '00000000'].map(it => it.repeat(16)).join(''))
  expect(warnings).toHaveLength(1)
  const jpeg = await engines.join('mosaic', cut, copyAs(), { output: 'a.jpg' })
  expect(read(jpeg.out, jpeg.names)).toMatchObject([[{ dpi: [300, 300] }]])
  expect(jpeg.warnings).toHaveLength(1)
})
