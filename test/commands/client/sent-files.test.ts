import { symlink } from 'node:fs/promises'
import { join } from 'node:path'
import { afterEach, expect, it, vi } from 'vitest'
import { checkNetworkExposure, checkUntrustedExposure } from '../../../src/commands/client/exposure-checks.ts'
import { FileFinder } from '../../../src/commands/client/template/file-finder.ts'
import { folder } from '../../support/folder.ts'

const FILES = ['diary', 'letters/a', '.ssh/id', 'theirs/all/a', 'work/a', 'work/in/a', 'work/input/a', 'work/ENV~1']

afterEach(() => void vi.unstubAllEnvs())

/** What a glob matches from a directory of a home that has one symlink. */
async function matches(link: string, target: string, directory: string, glob: string) {
  const home = await folder(Object.fromEntries(FILES.map(name => [name, ''])))
  vi.stubEnv('HOME', home)
  await symlink(target, join(home, link))
  const cwd = join(home, directory)
  return { cwd, files: (await new FileFinder(cwd, true).named([glob])).map(({ file }) => file) }
}

it.each([
  ['keys', '.ssh', 'work', '../keys/*'],
  ['theirs/photos', '../letters', 'work', '../theirs/photos/*'],
  ['theirs/b', '../letters/a', '.', 'theirs/*'],
  ['theirs/photos', '..', '.', 'theirs/photos/*'],
  ['theirs/photos', '../letters', '.', 'theirs/*/a'],
  ['work/in/b', '../a', 'work', 'in/*'],
  ['work/photos', '.', 'work', 'photos/a'],
  ['work/photos', '.', 'work', 'photos/**/a'],
  ['work/.env', 'in/a', 'work', 'in/a'],
  ['work/.secrets', 'in', 'work', 'in/a'],
  ['work/.keys', '.', 'work', 'input/a'],
  // The 8.3 short name of .env on a Windows file system.
  ['work/b', 'ENV~1', 'work', 'b']
])('with %s -> %s, in %s, untrusted workers do not get %s', async (link, target, directory, glob) => {
  const { files, cwd } = await matches(link, target, directory, glob)
  await expect(checkUntrustedExposure(files, cwd)).rejects.toMatchObject({ code: 'NS_E_USAGE' })
})

it.each([
  ['work/b', 'a', 'work', './b'],
  ['theirs/latest', 'all', 'work', '../theirs/latest/*'],
  ['theirs/photos', '../letters', 'work', '../letters/*'],
  ['theirs/c', 'all/a', '.', 'theirs/c'],
  ['work/.secrets', 'in', 'work', 'input/a'],
  ['work/.top', '..', 'work', 'a'],
  ['work/.gone', 'nothing', 'work', 'a']
])('with %s -> %s, in %s, untrusted workers get %s', async (link, target, directory, glob) => {
  const { files, cwd } = await matches(link, target, directory, glob)
  await expect(checkUntrustedExposure(files, cwd)).resolves.toBeUndefined()
})

it('implied network access refuses a symlink to its own directory', async () => {
  const { files } = await matches('work/photos', '.', 'work', 'photos/a')
  await expect(checkNetworkExposure(files)).rejects.toMatchObject({ code: 'NS_E_USAGE' })
})

it('does not expand the name of a broken symlink as a glob', async () => {
  await expect(matches('{**,x}', 'nothing', '.', '{**,x}')).rejects.toMatchObject({ code: 'NS_E_INPUT_UNREADABLE' })
})
