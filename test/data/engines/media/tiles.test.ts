import { join } from 'node:path'
import * as fc from 'fast-check'
import sharp from 'sharp'
import { afterAll, beforeAll, expect, it, onTestFinished } from 'vitest'
import { checkProgram } from '../../../../src/coordinator/io/run-engine.ts'
import { mediaEngines } from '../../../../src/data/engines/media.ts'
import { createHostExecutor } from '../../../../src/runtime/host/host-executor.ts'
import { folder } from '../../../support/folder.ts'
import { Sandbox } from '../sandboxed.ts'

let sandbox: Sandbox
beforeAll(async () => {
  sandbox = await Sandbox.open()
})
afterAll(async () => {
  await sandbox.close()
})

async function testImage(width: number, height: number): Promise<Buffer> {
  const raw = Buffer.alloc(width * height * 3)
  for (let i = 0; i < raw.length; i++) raw[i] = (i * 7 + Math.floor(i / 900) * 13) % 251
  return await sharp(raw, { raw: { width, height, channels: 3 } })
    .png()
    .toBuffer()
}

const pixels = async (file: Uint8Array): Promise<Buffer> => await sharp(file).removeAlpha().raw().toBuffer()

it('images of any size round-trip through tiles and mosaic', async () => {
  const side = fc.integer({ min: 1, max: 300 })
  await fc.assert(
    fc.property(
      side,
      side,
      fc.integer({ min: 16, max: 128 }),
      fc.integer({ min: 0, max: 16 }),
      async (w, h, size, overlap) => {
        const source = { 'a.png': await testImage(w, h), 'in/b.png': await testImage(h, w) }
        const cut = await sandbox.partition('tiles', source, { size, overlap })
        expect(cut.chunks).toHaveLength(2 * Math.ceil(w / size) * Math.ceil(h / size))
        const output = await sandbox.assemble(
          'mosaic',
          cut.chunks.map(chunk => ({ 'tile.png': chunk })),
          {},
          cut
        )
        for (const name of ['a.png', 'in/b.png'] as const)
          expect((await pixels(output[name]!)).equals(await pixels(source[name]))).toBe(true)
      }
    ),
    { numRuns: 2 }
  )
})

it('a mosaic scales with its tiles', async () => {
  const cut = await sandbox.partition('tiles', { 'a.png': await testImage(100, 70) }, { size: 64, overlap: 8 })
  const larger = await Promise.all(
    cut.chunks.map(async chunk => {
      const { width } = await sharp(chunk).metadata()
      return {
        'tile.webp': await sharp(chunk)
          .resize({ width: width * 2 })
          .webp({ lossless: true })
          .toBuffer()
      }
    })
  )
  const output = await sandbox.assemble('mosaic', larger, { output: 'big.png' }, cut)
  expect(await sharp(output['big.png']).metadata()).toMatchObject({ width: 200, height: 140, format: 'png' })
})

it('names a file that is not an image', async () => {
  await expect(sandbox.partition('tiles', { 'a.png': 'no' })).rejects.toMatchObject({
    message: expect.stringContaining('a.png cannot be read as an image'),
    remedy: expect.any(String)
  })
})

it('reports a missing tool and its install command before the job starts', async () => {
  const [engine] = mediaEngines
  await expect(checkProgram({ executors: new Map() }, engine!)).rejects.toMatchObject({
    code: 'NS_E_PLATFORM',
    remedy: expect.stringContaining('bubblewrap')
  })
  const path = process.env['PATH']
  process.env['PATH'] = '/sbin-without-programs'
  const executor = await createHostExecutor({ isolation: 'process', slots: 1 })
  process.env['PATH'] = path
  try {
    await expect(checkProgram({ executors: new Map([['host', executor]]) }, engine!)).rejects.toMatchObject({
      code: 'NS_E_PLATFORM',
      message: expect.stringContaining('no ffmpeg'),
      remedy: expect.stringMatching(/install.* ffmpeg/)
    })
  } finally {
    await executor.close()
  }
})

it('an unsandboxed engine ignores a package.json above the cache', async () => {
  const shared = await folder({
    'package.json': { name: 'sharp', exports: './theirs.mjs' },
    'theirs.mjs': 'export default 0; throw new Error("theirs ran")'
  })
  const bare = await Sandbox.open({ isolation: 'process', scratchDir: join(shared, 'cache') })
  onTestFinished(async () => await bare.close())
  expect((await bare.partition('tiles', { 'a.png': await testImage(4, 4) })).chunks).toHaveLength(1)
})
