import { chmod, readlink } from 'node:fs/promises'
import { join } from 'node:path'
import { afterEach, expect, it, vi } from 'vitest'
import { choosePython } from '../../../src/runtime/images/recipes/python-version.ts'
import { completeRecipe } from '../../../src/runtime/images/recipes/recipe.ts'
import { folder } from '../../support/folder.ts'

afterEach(() => void vi.unstubAllEnvs())

/** The version for a recipe in a project whose user runs Python 3.8. */
async function versionFor(recipe: object, files: Record<string, string> = {}): Promise<string | undefined> {
  const dir = await folder({ 'bin/python3': '#!/bin/sh\necho Python 3.8.20\n', 'app/main.py': '', ...files })
  await chmod(join(dir, 'bin/python3'), 0o755)
  vi.stubEnv('PATH', `${join(dir, 'bin')}:/usr/bin:/bin`)
  return (await choosePython(await completeRecipe(join(dir, 'app'), recipe), new AbortController().signal)).version
}

it("prefers the recipe's version, then the nearest .python-version, then the user's Python", async () => {
  const outer = { '.python-version': '# pinned\r\n3.9.7\r\n3.7\r\n' }
  expect(await versionFor({ python_version: '3.15' }, outer)).toBe('3.15')
  expect(await versionFor({}, { ...outer, 'app/.python-version': 'cpython@3.15' })).toBe('3.15')
  expect(await versionFor({}, outer)).toBe('3.9.7')
  expect(await versionFor({})).toBe('3.8')
})

it("keeps Debian's Python for its modules, by name, and for its own version", async () => {
  expect(await versionFor({ debian: ['python3-gdal'] }, { '.python-version': '3.15' })).toBeUndefined()
  expect(await versionFor({ python_version: 'debian' })).toBeUndefined()
  expect(await versionFor({}, { '.python-version': 'system' })).toBeUndefined()
  const own = (await readlink('/usr/bin/python3')).replace('python', '')
  expect(await versionFor({ python_version: own })).toBeUndefined()
})

it('refuses what is no release of CPython', async () => {
  await expect(versionFor({}, { '.python-version': 'pypy3.11' })).rejects.toMatchObject({ code: 'NS_E_IMAGE' })
  for (const python_version of [3.1, '2.7', '3', '3.14 pip'])
    await expect(versionFor({ python_version })).rejects.toMatchObject({ code: 'NS_E_IMAGE' })
})
