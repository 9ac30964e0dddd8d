import { execFileSync } from 'node:child_process'
import { join, relative } from 'node:path'
import { expect, it } from 'vitest'
import { completeRecipe, readRecipe } from '../../src/images/recipes/recipe.ts'
import { folder } from '../support/folder.ts'

it("a stranger's recipe has no device or pipe read, which may have no end", async () => {
  const dir = await folder()
  await expect(completeRecipe(dir, { python: relative(dir, '/dev/null') })).rejects.toMatchObject({
    code: 'NS_E_IMAGE'
  })
  execFileSync('mkfifo', [join(dir, 'image.json')])
  expect(await readRecipe(dir)).toBeUndefined()
})
