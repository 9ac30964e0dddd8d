import { execFileSync } from 'node:child_process'
import { chmod, chown, mkdir, readdir, readFile, rename, stat, symlink } from 'node:fs/promises'
import { join } from 'node:path'
import { expect, it } from 'vitest'
import { loadIdentity } from '../../../src/network/identity.ts'
import { checkDataDir, claimDataDir, storeDirs } from '../../../src/node/data-dir.ts'
import { openDurableStore } from '../../../src/storage/durable-store.ts'
import { nightshift } from '../../support/command.ts'
import { folder } from '../../support/folder.ts'

it.runIf(process.getuid?.() === 0).each(['ledger verify', 'ledger repair --yes', 'receipt export --out OUT'])(
  '"%s" rejects another user\'s database, whose symlinks could redirect writes',
  async command => {
    const [mine, theirs] = [await folder({ notes: 'mine' }), await dataFolder()]
    // The files that LevelDB creates next.
    for (const name of ['MANIFEST-000004', '000005.log', '000006.log'])
      await symlink(join(mine, 'notes'), join(theirs, 'state', name))
    await chown(theirs, 65534, 65534)
    const words = command.split(' ').map(word => (word === 'OUT' ? join(mine, 'out') : word))
    const { stderr } = await nightshift(...words, '--data', theirs)
    expect(await readFile(join(mine, 'notes'), 'utf8')).toBe('mine')
    expect(stderr).toContain('belongs to another user')
  }
)

async function dataFolder(): Promise<string> {
  const dir = await folder()
  await (await openDurableStore({ ...storeDirs(dir), log: () => undefined })).close()
  return dir
}

it.each(['ledger verify', 'ledger repair --yes', 'receipt export --out OUT'])(
  '"%s" rejects a database that contains symlinks',
  async command => {
    const [mine, theirs] = [await folder({ notes: 'mine' }), await dataFolder()]
    for (const name of ['MANIFEST-000004', '000005.log', '000006.log'])
      await symlink(join(mine, 'notes'), join(theirs, 'state', name))
    const words = command.split(' ').map(word => (word === 'OUT' ? join(mine, 'out') : word))
    const { stderr } = await nightshift(...words, '--data', theirs)
    expect(await readFile(join(mine, 'notes'), 'utf8')).toBe('mine')
    expect(stderr).toContain('is a symlink')
  }
)

it('rejects a database that contains a special file', async () => {
  const theirs = await dataFolder()
  execFileSync('mkfifo', [join(theirs, 'state', '000005.ldb')])
  await expect(checkDataDir(theirs)).rejects.toMatchObject({ code: 'NS_E_PATH_UNSAFE' })
})

it('allows a symlinked mirror, but not an archive directory with unrelated files', async () => {
  const [mine, disk, data] = [await folder({ notes: 'mine' }), await folder(), await dataFolder()]
  await rename(join(data, 'mirror'), join(disk, 'mirror'))
  await symlink(join(disk, 'mirror'), join(data, 'mirror'))
  await mkdir(join(data, 'archive'))
  expect((await nightshift('ledger', 'repair', '--yes', '--data', data)).code).toBe(0)
  await symlink(mine, join(disk, 'mirror', 'archive'))
  expect((await nightshift('ledger', 'repair', '--yes', '--data', data)).stderr).toContain('unrelated files')
  expect(await readdir(mine)).toEqual(['notes'])
})

async function linkedData(name: string, mode: number): Promise<{ data: string; disk: string }> {
  const [disk, data] = [await folder(), await dataFolder()]
  await rename(join(data, name), join(disk, name))
  await symlink(join(disk, name), join(data, name))
  await chmod(disk, mode)
  return { data, disk }
}

it('keeps files private in a symlinked database', async () => {
  const { data, disk } = await linkedData('state', 0o755)
  await loadIdentity(data)
  await nightshift('ledger', 'verify', '--data', data)
  expect((await stat(join(disk, 'state/CURRENT'))).mode & 0o077).toBe(0)
})

it.each(['state', 'mirror'])('rejects a %s symlink into a world-writable directory', async name => {
  const { data, disk } = await linkedData(name, 0o777)
  const refusal = `other users may write to ${disk},`
  await expect.soft(checkDataDir(data)).rejects.toThrow(refusal)
  await expect(claimDataDir(data)).rejects.toThrow(refusal)
})

it('refuses to start if the blob directory is a symlink into a world-writable directory', async () => {
  const [disk, data] = [await folder({ 'blobs/notes': '' }), await dataFolder()]
  await Promise.all([chmod(disk, 0o777), symlink(join(disk, 'blobs'), join(data, 'blobs'))])
  await expect(claimDataDir(data)).rejects.toThrow(`other users may write to ${disk},`)
})

it.runIf(process.getuid?.() === 0)('rejects a mirror that another user pre-created in a sticky directory', async () => {
  const { data, disk } = await linkedData('mirror', 0o1777)
  await checkDataDir(data)
  await chown(join(disk, 'mirror'), 54321, 54321)
  const refusal = `${join(disk, 'mirror')} belongs to another user`
  await expect.soft(checkDataDir(data)).rejects.toThrow(refusal)
  await expect(claimDataDir(data)).rejects.toThrow(refusal)
})
