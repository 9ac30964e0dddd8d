import { readdir, symlink } from 'node:fs/promises'
import { join } from 'node:path'
import { expect, it } from 'vitest'
import { removeFolder } from '../../src/util/files/remove-tree.ts'
import { folder } from '../support/folder.ts'

it('removes a folder with all in it, and nothing that a link leads to', async () => {
  const dir = await folder({ 'gone/a/b/file': '', 'gone/file': '', 'kept/file': '' })
  for (const link of ['gone/a/link', 'link']) await symlink(join(dir, 'kept'), join(dir, link))
  for (const name of ['gone', 'link', 'missing']) await removeFolder(join(dir, name))
  expect((await readdir(dir, { recursive: true })).sort()).toEqual(['kept', join('kept', 'file')])
})
