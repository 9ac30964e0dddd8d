import { execFileSync } from 'node:child_process'
import { truncate } from 'node:fs/promises'
import { join, relative } from 'node:path'
import { expect, it } from 'vitest'
import { completeRecipe, readRecipe } from '../../../src/runtime/images/recipes/recipe.ts'
import { folder } from '../../support/folder.ts'

it('an untrusted recipe cannot read a device or FIFO', async () => {
  const dir = await folder()
  await expect(completeRecipe(dir, { python: relative(dir, '/dev/null') })).rejects.toMatchObject({
    code: 'NS_E_IMAGE'
  })
  execFileSync('mkfifo', [join(dir, 'image.json')])
  expect(await readRecipe(dir)).toBeUndefined()
})

it.runIf(process.platform === 'linux')('an untrusted recipe cannot read /proc or an oversized file', async () => {
  const dir = await folder({ huge: '' })
  const python = relative(dir, '/proc/self/status')
  expect((await completeRecipe(dir, { python })).texts).toEqual({ [python]: '' })
  await truncate(join(dir, 'huge'), 17 * 1024 ** 2)
  await expect(completeRecipe(dir, { python: 'huge' })).rejects.toMatchObject({ code: 'NS_E_IMAGE' })
})

it.each([
  ['{"debian": ["jq"],}', 'trailing comma'],
  ['{"debian": ["jq"]} // tools', 'comments'],
  ['{"debian": "jq"}', 'bring-your-own.md']
])('explains the mistake in the recipe %s', async (text, remedy) => {
  const recipe = readRecipe(await folder({ 'image.json': text }))
  await expect(recipe).rejects.toMatchObject({ code: 'NS_E_IMAGE', remedy: expect.stringContaining(remedy) })
})
