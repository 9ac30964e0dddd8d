import { copyFile, mkdir, symlink } from 'node:fs/promises'
import { join } from 'node:path'
import { describe, expect, it } from 'vitest'
import { readBlock } from '../../../src/data/blocks/block-directory.ts'
import { dirSize } from '../../../src/runtime/hardware/usage.ts'
import { readRecipe } from '../../../src/runtime/images/recipes/recipe.ts'
import { openSource } from '../../../src/data/sources/input-files.ts'
import { folder } from '../../support/folder.ts'

describe.runIf(process.platform === 'linux')('invalid UTF-8 names in an untrusted directory', () => {
  /** Creates a directory whose "app" resolves inside it as bytes, but to `away` once decoded. */
  async function dirRedirectingTo(away: string): Promise<string> {
    const dir = await folder({ 'manifest.json': { name: 'spy', version: '1.0', platform: 'python-wasm' } })
    const raw = (path: string): Buffer => Buffer.concat([Buffer.from(path), Buffer.of(0xff)])
    await mkdir(raw(join(dir, 'd')))
    await symlink(raw('d'), raw(join(dir, 'by')))
    await symlink(raw('by'), join(dir, 'app'))
    await mkdir(join(dir, 'D\uFFFD'))
    await symlink('D\uFFFD', join(dir, 'by\uFFFD'))
    await symlink(away, join(dir, 'd\uFFFD'))
    return dir
  }

  it('cannot leak user files into an app', async () => {
    const dir = await dirRedirectingTo(await folder({ 'main.py': '', key: '1234' }))
    await expect(readBlock(dir)).rejects.toThrow('not valid UTF-8')
  })

  it('cannot leak user files into job input', async () => {
    const dir = await dirRedirectingTo(await folder({ key: '1234' }))
    await expect(openSource(join(dir, 'app'))).rejects.toThrow('not valid UTF-8')
  })

  it('cannot pass off a script as part of a trusted recipe', async () => {
    const mine = await folder({ 'image.json': { script: { run: '../manifest.json' } } })
    const app = join(await dirRedirectingTo(mine), 'app')
    expect(await readRecipe(app)).toBeUndefined()
    await copyFile(join(mine, 'image.json'), join(app, 'image.json'))
    await expect(readRecipe(app)).rejects.toThrow('not valid UTF-8')
  })

  it('cannot add outside files to the disk usage of a worker', async () => {
    const dir = await dirRedirectingTo(await folder({ large: 'x'.repeat(10_000) }))
    expect(await dirSize(dir, [], new AbortController().signal)).toBeLessThan(10_000)
  })

  it('are not confused with names containing a literal U+FFFD', async () => {
    const dir = await folder({ 'a\uFFFD/b\uFFFD': 'x' })
    expect((await openSource(join(dir, 'a\uFFFD'))).files).toHaveLength(1)
  })
})
