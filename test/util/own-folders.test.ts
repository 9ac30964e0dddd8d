import { chmod, lchown, stat, symlink } from 'node:fs/promises'
import { join } from 'node:path'
import { afterEach, beforeEach, describe, expect, it, onTestFinished, vi } from 'vitest'
import { claimOwnFolders } from '../../src/util/files/private-folder.ts'
import { cacheFolder } from '../../src/util/paths.ts'
import { folder } from '../support/folder.ts'

describe.runIf(process.getuid?.() === 0)('a cache that another user could make while the command runs', () => {
  const refused = { code: 'NS_E_PATH_UNSAFE' }
  let shared: string
  let home: string

  beforeEach(async () => {
    ;[shared, home] = [await folder(), await folder()]
    await chmod(shared, 0o1777)
    vi.stubEnv('HOME', home)
    for (const name of ['CONFIG', 'DATA']) vi.stubEnv(`NIGHTSHIFT_${name}`, join(home, name))
    vi.stubEnv('NIGHTSHIFT_CACHE', join(shared, 'cache'))
  })
  afterEach(() => {
    vi.unstubAllEnvs()
  })

  it('is refused where they keep its name with a link to nothing', async () => {
    await symlink(join(home, 'nothing'), join(shared, 'cache'))
    await lchown(join(shared, 'cache'), 65534, 65534)
    await expect(claimOwnFolders()).rejects.toMatchObject(refused)
  })

  it('and where a link of this user leads to a free name in a shared folder', async () => {
    await symlink(join(shared, 'cache'), join(home, 'cache'))
    vi.stubEnv('NIGHTSHIFT_CACHE', join(home, 'cache'))
    await expect(claimOwnFolders()).rejects.toMatchObject(refused)
  })

  it.each(['CACHE', 'CONFIG', 'DATA'])('and where the folder for %s is itself the shared one', async name => {
    vi.stubEnv(`NIGHTSHIFT_${name}`, shared)
    await expect(claimOwnFolders()).rejects.toMatchObject(refused)
  })

  it('is made at once where the home itself is shared', async () => {
    vi.stubEnv('HOME', shared)
    await claimOwnFolders()
    expect((await stat(join(shared, 'cache'))).mode & 0o777).toBe(0o700)
  })
})

it('a cache with a relative name is the same for programs that start in "/", where it would be one in /tmp', () => {
  vi.stubEnv('NIGHTSHIFT_CACHE', 'tmp/cache')
  onTestFinished(() => void vi.unstubAllEnvs())
  expect(cacheFolder()).toBe(join(process.cwd(), 'tmp/cache'))
})
