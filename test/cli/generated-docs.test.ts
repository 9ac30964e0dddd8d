import { readFile } from 'node:fs/promises'
import { expect, it } from 'vitest'
import { generatedPages } from '../../scripts/docs/pages.ts'

it('the generated reference pages are up to date', async () => {
  for (const [path, text] of await generatedPages())
    expect(await readFile(path, 'utf8'), `${path} is stale: run "npm run docs"`).toBe(text)
})
