import { chmod, chown, lchown, readFile, realpath, symlink } from 'node:fs/promises'
import { join } from 'node:path'
import { afterAll, expect, it, vi } from 'vitest'
import { fileText } from '../../src/fs/other-users.ts'
import { folder } from '../support/folder.ts'

vi.hoisted(() => vi.resetModules())
afterAll(() => void vi.resetModules())
vi.mock(import('node:fs/promises'), async original => {
  const fs = await original()
  return { ...fs, readFile: vi.fn(fs.readFile) as typeof fs.readFile }
})

it.runIf(process.getuid?.() === 0)(
  "another user's link leads to no file of a mount that only this user may enter",
  async () => {
    const home = await realpath(await folder({ 'my server/file': 'secret' }))
    const theirs = await folder()
    await chown(theirs, 65534, 65534)
    const [server, file, link] = [join(home, 'my server'), join(home, 'my server/file'), join(theirs, 'link')]
    await Promise.all([chmod(home, 0o755), chmod(server, 0o755), chmod(file, 0o644), chown(file, 4321, 4321)])
    await symlink(file, link)
    await lchown(link, 65534, 65534)
    const mountWith = (options: string): void => {
      const line = `61 97 0:54 / ${server.replaceAll(' ', '\\040')} rw shared:1 - fuse.sshfs me@server: ${options}\n`
      vi.mocked(readFile).mockResolvedValueOnce(line)
    }
    mountWith('rw,user_id=0,group_id=0')
    await expect(fileText(link)).rejects.toMatchObject({ code: 'NS_E_PATH_UNSAFE' })
    mountWith('rw,user_id=0,group_id=0,allow_other')
    expect(await fileText(link)).toBe('secret')
    await symlink('file', join(server, 'latest'))
    await lchown(join(server, 'latest'), 4321, 4321)
    mountWith('rw,user_id=0,group_id=0')
    expect(await fileText(join(server, 'latest'))).toBe('secret')
  }
)
