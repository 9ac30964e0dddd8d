import { symlink, unlink } from 'node:fs/promises'
import { join } from 'node:path'
import { expect, it } from 'vitest'
import { RootedDir } from '../../src/fs/rooted-dir.ts'
import { folder } from '../support/folder.ts'

it('refuses a root whose symlink vanished after it was resolved', async () => {
  const dir = await folder({ 'target/kept': '' })
  await symlink('target', join(dir, 'out'))
  const root = new RootedDir(join(dir, 'out/new'))
  expect(await root.prepare('a')).toBe(join(dir, 'target/new/a'))
  await unlink(join(dir, 'out'))
  await expect(root.prepare('b')).rejects.toMatchObject({ code: 'NS_E_PATH_UNSAFE' })
})
