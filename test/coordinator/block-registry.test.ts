import { expect, it, onTestFinished } from 'vitest'
import { simulatedJob } from '../simulation/jobs.ts'
import { Bench } from './support.ts'

it('reuses cached blocks after a tag change', async () => {
  const bench = await Bench.open()
  onTestFinished(async () => {
    await bench.close()
  })
  const { blocks } = bench.io
  const file = await bench.put('pass')
  const manifest = { ...simulatedJob('j-any').spec.app.manifest, entrypoint: file.path }
  const { tag } = await blocks.push({ manifest, files: [file], register: true })
  const [before] = await blocks.list()
  await blocks.setActive(tag, false)
  const [after] = await blocks.list()
  expect(after?.active).toBe(false)
  expect(after?.block).toBe(before?.block)
})

it.each([
  ['main.py', 4, 'twice'],
  ['main.py/inner', 4, 'both as a file and as a directory'],
  ['large', 2 ** 40, 'bytes']
])('rejects a block with an invalid file tree: %s', async (path, size, why) => {
  const bench = await Bench.open()
  onTestFinished(async () => {
    await bench.close()
  })
  const file = { ...(await bench.put('pass')), path: 'main.py' }
  const manifest = { ...simulatedJob('j-any').spec.app.manifest, entrypoint: file.path }
  const pushing = bench.io.blocks.push({ manifest, files: [file, { ...file, path, size }], register: false })
  await expect(pushing).rejects.toMatchObject({ code: 'NS_E_BLOCK_INVALID', message: expect.stringContaining(why) })
})
