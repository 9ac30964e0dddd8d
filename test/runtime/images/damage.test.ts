import { chmod, mkdir, rm, stat, symlink, utimes, writeFile } from 'node:fs/promises'
import { join } from 'node:path'
import { expect, it } from 'vitest'
import { matchesSeal, seal } from '../../../src/runtime/images/seal.ts'
import { folder } from '../../support/folder.ts'

const DAMAGE: Record<string, (dir: string) => Promise<unknown>> = {
  'an emptied file': async dir => await writeFile(join(dir, 'a/small'), ''),
  'a changed byte, with the same size and time': async dir => {
    const { mtime } = await stat(join(dir, 'large'))
    await writeFile(join(dir, 'large'), `${'x'.repeat(2_000_000)}z`)
    await utimes(join(dir, 'large'), mtime, mtime)
  },
  'a missing file': async dir => await rm(join(dir, 'a/small')),
  'an added file': async dir => await writeFile(join(dir, 'a/seal'), ''),
  'an added directory': async dir => await mkdir(join(dir, 'a/b')),
  'other permissions': async dir => await chmod(join(dir, 'a/small'), 0o400),
  'another symlink target': async dir => {
    await rm(join(dir, 'link'))
    await symlink('large', join(dir, 'link'))
  },
  'a missing seal': async dir => await rm(join(dir, 'seal'))
}

it.for(Object.keys(DAMAGE))('finds %s', async name => {
  const dir = await folder({ 'a/small': 'text', large: `${'x'.repeat(2_000_000)}y` })
  await symlink('/nowhere', join(dir, 'link'))
  await seal(dir)
  expect(await matchesSeal(dir)).toBe(true)
  await DAMAGE[name]?.(dir)
  expect(await matchesSeal(dir)).toBe(false)
})
