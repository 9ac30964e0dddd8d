import { chmod, chown, lchown, readdir, readFile, stat, symlink } from 'node:fs/promises'
import { join } from 'node:path'
import { describe, expect, it } from 'vitest'
import { saveToUserPath } from '../../../src/fs/replace-file.ts'
import { streamOf } from '../../support/bytes.ts'
import { nightshift } from '../../support/command.ts'
import { folder } from '../../support/folder.ts'
import { fileText } from '../../../src/fs/read-file.ts'

async function foreignSymlinkTo(place: string): Promise<string> {
  const shared = await folder()
  await chmod(shared, 0o1777)
  const link = join(shared, 'link')
  await symlink(place, link)
  await lchown(link, 65534, 65534)
  return link
}

describe.runIf(process.getuid?.() === 0)("another user's symlink in a sticky directory", () => {
  it('cannot redirect "cluster down"', async () => {
    const mine = await folder({ 'cluster/cluster.json': { workers: [], coordinator: {} } })
    const { stderr } = await nightshift('cluster', 'down', '--data', join(await foreignSymlinkTo(mine), 'cluster'))
    expect(await readdir(mine)).toEqual(['cluster'])
    expect(stderr).toContain('belongs to another user')
  })

  it('cannot get its target emptied by posing as a partial file', async () => {
    const [mine, shared] = [await folder({ notes: 'mine' }), await folder()]
    await Promise.all([chown(mine, 65534, 65534), chmod(shared, 0o1777)])
    // Root plays the attacker: as victim it could unlink anything, and Linux always follows the directory owner's
    // symlinks.
    await symlink(mine, join(shared, 'out.part'))
    process.seteuid?.(65534)
    await saveToUserPath(join(shared, 'out'), async () => streamOf('result')).finally(() => process.seteuid?.(0))
    expect(await readdir(mine)).toEqual(['notes'])
    expect(await readFile(join(shared, 'out'), 'utf8')).toBe('result')
  })

  it('cannot redirect "config set"', async () => {
    const mine = await folder()
    const { stderr } = await nightshift('config', 'set', 'idle.cpu', '50', '--data', await foreignSymlinkTo(mine))
    expect(await readdir(mine)).toEqual([])
    expect(stderr).toContain('belongs to another user')
  })

  it('cannot leak a private file into a new app or an image', async () => {
    const mine = await folder({ key: 'secret', 'api.json': { url: 'http://127.0.0.1:1', token: 'token' } })
    const link = await foreignSymlinkTo(join(mine, 'key'))
    for (const words of [
      ['app', 'new', join(mine, 'app'), '--requirements', link],
      ['image', 'import', link, '--name', 'team/app:1', '--data', mine]
    ])
      expect.soft((await nightshift(...words)).stderr).toContain('NS_E_PATH_UNSAFE')
  })

  it('exposes no file that only a group may read', async () => {
    const team = await folder({ file: 'secret' })
    await Promise.all([chmod(team, 0o755), chmod(join(team, 'file'), 0o640)])
    const link = await foreignSymlinkTo(team)
    const readAs = async (gid: number): Promise<string> => {
      await Promise.all([chown(join(team, 'file'), 4321, gid), lchown(link, 65534, gid)])
      return await fileText(join(link, 'file'))
    }
    await expect(readAs(65534)).rejects.toMatchObject({ code: 'NS_E_PATH_UNSAFE' })
    await expect(readAs(4321)).rejects.toMatchObject({ code: 'NS_E_PATH_UNSAFE' })
  })

  it('cannot lead into a directory that denies a group, to which its owner may belong', async () => {
    const home = await folder({ file: 'secret' })
    await Promise.all([chown(home, 4321, 4321), chown(join(home, 'file'), 4321, 4321)])
    await Promise.all([chmod(home, 0o755), chmod(join(home, 'file'), 0o644)])
    const named = join(await foreignSymlinkTo(home), 'file')
    expect(await fileText(named)).toBe('secret')
    await chmod(home, 0o705)
    await expect(fileText(named)).rejects.toMatchObject({ code: 'NS_E_PATH_UNSAFE' })
  })
})

describe('a --data symlink in a world-writable directory', () => {
  it.each([
    'job list',
    'cluster down',
    'config set idle.cpu 50',
    'ledger verify',
    'coordinator',
    'service install --dry-run worker'
  ])('is refused by "%s", before anything is sent or changed', async command => {
    const team = await folder()
    const other = await folder({
      'api.json': { url: 'http://127.0.0.1:1', token: 'token' },
      'cluster.json': { workers: [], coordinator: {} },
      'mirror/LOCK': ''
    })
    await Promise.all([chmod(team, 0o777), chmod(other, 0o755), symlink(other, join(team, 'node'))])
    const { stdout, stderr } = await nightshift(...command.split(' '), '--data', join(team, 'node'))
    expect(stdout + stderr).toContain(`other users may write to ${team},`)
    expect((await stat(other)).mode & 0o777).toBe(0o755)
  })
})
