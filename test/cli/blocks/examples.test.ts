import { lchown, readdir, readFile, symlink, writeFile } from 'node:fs/promises'
import { join } from 'node:path'
import { describe, expect, it, vi } from 'vitest'
import { readBlock } from '../../../src/data/blocks/block-directory.ts'
import type { Block } from '../../../src/model/block.ts'
import { withCheckerRequirements } from '../../../src/model/checker-config.ts'
import { gpuRequestOf } from '../../../src/model/device-requirements.ts'
import { gpuCountOf } from '../../../src/model/gpu.ts'
import { claimDirectory } from '../../../src/sdk/examples/run.ts'
import { allExamples, copyExample, findExample, prepareExample } from '../../../src/sdk/examples/catalog.ts'
import { checkResult } from '../../../src/sdk/examples/check.ts'
import { readRecipe } from '../../../src/runtime/images/recipes/recipe.ts'
import { folder } from '../../support/folder.ts'
import { captureStream } from '../../support/heard.ts'
import { TERMINAL } from '../../../src/cli/terminal.ts'

const { signal } = new AbortController()

describe('the examples', () => {
  it('are valid apps with a template, a README and any image recipe they need', async () => {
    const examples = await allExamples()
    expect(examples.length).toBeGreaterThanOrEqual(14)
    for (const { name, dir } of examples) {
      const { block, template } = await readBlock(dir, 'app')
      expect(block.manifest.name).toBe(name)
      expect(template?.app).toBe(name)
      expect(await readFile(join(dir, 'README.md'), 'utf8')).toContain(`nightshift example run ${name}`)
      if (block.manifest.platform === 'docker') expect(await readRecipe(dir)).toBeDefined()
    }
  })

  it.each(['image-classification', 'text-generation'])('ask for a share of a GPU only with --gpu: %s', async name => {
    const copy = async (gpu: boolean) => {
      const to = join(await folder(), 'mine')
      await copyExample(TERMINAL, await findExample(name, { gpu }), to, signal)
      expect(await readdir(to)).not.toContain('gpu')
      const { block } = await readBlock(to, 'app')
      const gpusOf = ({ manifest }: Block): number => gpuCountOf(gpuRequestOf(manifest))
      const hasCuda = (await readFile(join(to, 'requirements.txt'), 'utf8')).includes('nvidia-cublas')
      return { app: gpusOf(block), checker: block.manifest.checker && gpusOf(withCheckerRequirements(block)), hasCuda }
    }
    const [plain, withGpu] = [await copy(false), await copy(true)]
    expect(plain).toMatchObject({ app: 0, hasCuda: false })
    expect([withGpu.app > 0 && withGpu.app < 1, withGpu.checker ?? 0, withGpu.hasCuda]).toEqual([true, 0, true])
  })

  it('refuse --gpu if they have no use for one', async () => {
    await expect(findExample('logs', { gpu: true })).rejects.toMatchObject({ code: 'NS_E_USAGE' })
  })

  it('detect a wrong result', async () => {
    const { dir } = await findExample('mathematics')
    const out = await folder()
    const found = async (factor: string): Promise<boolean> => {
      await writeFile(join(out, 'curves.csv'), `first curve,curves,factor\n6,8,\n14,8,${factor}\n`)
      return (await checkResult(dir, { dir, out })).checks.every(({ holds }) => holds)
    }
    expect(await found('59649589127497217')).toBe(true)
    expect(await found('59649589127497219')).toBe(false)
    expect(await found('')).toBe(false)
    expect((await checkResult(dir, { dir, out: join(out, 'nothing') })).checks).toMatchObject([{ holds: false }])
  })

  it('are prepared once by concurrent first runs', async () => {
    vi.stubEnv('NIGHTSHIFT_CACHE', await folder())
    captureStream('stderr', () => undefined)
    const example = await findExample('partitioning')
    const places = await Promise.all([
      prepareExample(TERMINAL, example, signal),
      prepareExample(TERMINAL, example, signal)
    ])
    expect(new Set(places).size).toBe(1)
    expect(await readdir(places[0] ?? '')).toContain('input')
    vi.unstubAllEnvs()
  })

  it.runIf(process.getuid?.() === 0)('reject an output directory planted by another user', async () => {
    const [dir, other] = [await folder(), await folder()]
    await symlink(other, join(dir, 'theirs'))
    await lchown(join(dir, 'theirs'), 65_534, 65_534)
    await expect(claimDirectory(join(dir, 'theirs'))).rejects.toMatchObject({ code: 'NS_E_USAGE' })
    await claimDirectory(join(dir, 'mine'))
    expect(await claimDirectory(join(dir, 'mine'))).toBe(join(dir, 'mine'))
  })

  it('are copied with renamed app, image and engines', async () => {
    const to = join(await folder(), 'My_Reads')
    await copyExample(TERMINAL, await findExample('genomics'), to, signal)
    const app = await readBlock(to, 'app')
    expect(app.block.manifest).toMatchObject({
      name: 'My_Reads',
      platform_config: { container: 'localhost/my-reads:1' }
    })
    expect(app.template).toMatchObject({ app: 'My_Reads', assembler: './variants' })
    expect((await readBlock(join(to, 'variants'), 'assembler')).block.manifest).toMatchObject({
      name: 'My_Reads-variants',
      platform_config: { container: 'localhost/my-reads:1' }
    })
    await expect(copyExample(TERMINAL, await findExample('genomics'), to, signal)).rejects.toThrow('exists already')
  })

  it.each([
    ['mathematics', ['ignores_position']],
    ['simulation', ['ignores_position', 'checkpoint']],
    ['feature-extraction', ['ignores_position', 'warm']]
  ])('are copied without the settings that describe their script: %s', async (name, dropped) => {
    const to = join(await folder(), 'mine')
    expect(await copyExample(TERMINAL, await findExample(name), to, signal)).toEqual(dropped)
    const { ignores_position, platform_config } = (await readBlock(to, 'app')).block.manifest
    expect([ignores_position, platform_config.warm, platform_config.checkpoint]).not.toContain(true)
  })
})
