import { chmod, lchown, mkdir, stat, symlink } from 'node:fs/promises'
import { join } from 'node:path'
import { afterEach, beforeEach, describe, expect, it, onTestFinished, vi } from 'vitest'
import { Apt } from '../../src/runtime/images/recipes/debian.ts'
import { createNetworkKey, readNetworkKey } from '../../src/network/network-key.ts'
import { readOwnerSettings } from '../../src/node/owner-watch.ts'
import { claimStateDirectories, ensurePrivateDirectory } from '../../src/fs/private-directory.ts'
import { cacheDirectory } from '../../src/util/paths.ts'
import { folder } from '../support/folder.ts'

describe.runIf(process.getuid?.() === 0)('a cache directory that another user could create first (TOCTOU)', () => {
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

  it("is rejected if it is another user's dangling symlink", async () => {
    await symlink(join(home, 'nothing'), join(shared, 'cache'))
    await lchown(join(shared, 'cache'), 65534, 65534)
    await expect(claimStateDirectories()).rejects.toMatchObject(refused)
  })

  it('is rejected if it is a dangling symlink into a shared directory', async () => {
    await symlink(join(shared, 'cache'), join(home, 'cache'))
    vi.stubEnv('NIGHTSHIFT_CACHE', join(home, 'cache'))
    await expect(claimStateDirectories()).rejects.toMatchObject(refused)
  })

  it.each(['CACHE', 'CONFIG', 'DATA'])('is rejected if the %s directory is itself shared', async name => {
    vi.stubEnv(`NIGHTSHIFT_${name}`, shared)
    await expect(claimStateDirectories()).rejects.toMatchObject(refused)
  })

  it('is created eagerly in a shared home directory', async () => {
    vi.stubEnv('HOME', shared)
    await claimStateDirectories()
    expect((await stat(join(shared, 'cache'))).mode & 0o777).toBe(0o700)
  })
})

it('resolves a relative cache path, so that child processes in "/" use the same directory', () => {
  vi.stubEnv('NIGHTSHIFT_CACHE', 'tmp/cache')
  onTestFinished(() => void vi.unstubAllEnvs())
  expect(cacheDirectory()).toBe(join(process.cwd(), 'tmp/cache'))
})

async function claimCache(path: string): Promise<void> {
  vi.stubEnv('NIGHTSHIFT_CACHE', path)
  await claimStateDirectories()
}

describe.runIf(process.getuid?.() === 0).each([
  ['data', ensurePrivateDirectory],
  ['cache', claimCache],
  ['settings', async (path: string) => await readOwnerSettings(path, {})]
])('a %s path in a team directory', (_, use) => {
  async function teamFolder(mode: number, modeAbove = 0o755): Promise<string> {
    onTestFinished(() => void vi.unstubAllEnvs())
    const above = await folder()
    const team = join(above, 'team')
    await mkdir(team)
    await lchown(team, 0, 65534)
    await Promise.all([chmod(above, modeAbove), chmod(team, mode)])
    return team
  }

  it.each(['2777', '757'])('is refused with the mode %s, until the user trusts the team', async mode => {
    const team = await teamFolder(Number.parseInt(mode, 8))
    await expect(use(join(team, 'mine/node'))).rejects.toThrow(`other users may write to ${team},`)
    vi.stubEnv('NIGHTSHIFT_TEAM_FOLDERS', team)
    await expect(use(join(team, 'mine/node'))).resolves.not.toThrow()
  })

  it('accepts a group-writable parent', async () => {
    await expect(use(join(await teamFolder(0o2775), 'node'))).resolves.not.toThrow()
  })

  it('is accepted if others cannot rename or reach it', async () => {
    for (const team of [await teamFolder(0o3775), await teamFolder(0o2755), await teamFolder(0o777, 0o700)])
      await expect(use(join(team, 'node'))).resolves.not.toThrow()
  })

  it("is accepted in a home restricted to the user's group, as on Ubuntu", async () => {
    await expect(use(join(await teamFolder(0o777, 0o750), 'node'))).resolves.not.toThrow()
  })
})

it('rejects owner settings that others can write, since they can name a program', async () => {
  const dir = await folder({ 'rules.json': {} })
  const file = join(dir, 'rules.json')
  await chmod(file, 0o666)
  await readOwnerSettings(dir, { file })
  await chmod(dir, 0o755)
  await expect(readOwnerSettings(dir, { file })).rejects.toThrow(`other users may write to ${file},`)
})

it('rejects a network key in a directory that others can write', async () => {
  const dir = await folder()
  const file = join(dir, 'home.key')
  await createNetworkKey(file)
  await readNetworkKey(file)
  await chmod(dir, 0o777)
  await expect(readNetworkKey(file)).rejects.toThrow(`other users may write to ${dir},`)
})

it("keeps apt's lists private regardless of the umask", async () => {
  const [cacheDir, before] = [await folder(), process.umask(0o002)]
  onTestFinished(() => void process.umask(before))
  const apt = new Apt({ cacheDir, signal: AbortSignal.abort(), report: () => undefined })
  await expect(apt.unpack(['busybox'], await folder())).rejects.toThrow('aborted')
  expect((await stat(join(cacheDir, 'apt'))).mode & 0o077).toBe(0)
})
