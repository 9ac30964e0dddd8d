import { rm, symlink } from 'node:fs/promises'
import { join } from 'node:path'
import { expect, it, onTestFinished, vi } from 'vitest'
import type { ApiClient } from '../../../src/sdk/client/api-client.ts'
import { filterBlockFiles, filterInputFiles } from '../../../src/sdk/client/upload-filter.ts'
import { readBlock } from '../../../src/data/blocks/block-directory.ts'
import { openSource } from '../../../src/data/sources/input-files.ts'
import { folder } from '../../support/folder.ts'

const KIT = { name: 'kit', version: '1.0', type: 'app', entrypoint: 'main.py', platform: 'python-wasm' }

it('omits input symlinks to hidden files', async () => {
  const dir = join(await folder({ '.a/b/data/a.txt': 'a', '.a/b/.env': 'KEY=1', '.a/b/.keys/id': 'key' }), '.a/b')
  await symlink('../.env', join(dir, 'data/b.txt'))
  await symlink('.keys', join(dir, 'more'))
  await symlink('a.txt', join(dir, 'data/c.txt'))
  const { files } = await openSource(dir)
  const sent = await filterInputFiles({ isElsewhere: true } as ApiClient, files, {
    input: dir,
    trust: 'open',
    withHidden: false
  })
  expect(sent.map(({ path }) => path)).toEqual(['data/a.txt', 'data/c.txt'])
})

it('rejects an app in which a hidden symlink points to an uploaded file', async () => {
  const files = { 'manifest.json': KIT, 'app/main.py': '', 'app/lib/a': 'key', 'app/.own': 'key', notes: '' }
  const dir = await folder(files)
  const send = async ({ isElsewhere = true, withHidden = false } = {}) =>
    await filterBlockFiles({ isElsewhere } as ApiClient, await readBlock(dir), { trust: 'private', withHidden })
  const links = { 'app/.env': 'lib/a', 'app/.keys': 'lib', '.env': 'app/lib/a', '.keys': 'app' }
  for (const [name, target] of Object.entries(links)) {
    await symlink(target, join(dir, name))
    await expect(send(), name).rejects.toThrow('untrusted machines may get that')
    for (const allowed of [{ isElsewhere: false }, { withHidden: true }]) await send(allowed)
    await rm(join(dir, name))
  }
  for (const [name, target] of Object.entries({ '.env': 'app/.own', '.notes': 'notes', '.gone': 'nothing' }))
    await symlink(target, join(dir, name))
  expect((await send()).block.files.map(({ path }) => path)).toEqual(['lib/a', 'main.py'])
})

it.runIf(process.platform === 'linux')(
  'does not leak a hidden file through a symlink name in another Unicode normal form',
  async () => {
    const input = await folder({ 'manifest.json': KIT, 'app/main.py': '', 'app/.env': 'key', '.ssh/id': 'key' })
    const apart = join(input, 'app/cafe\u0301')
    const send = async () =>
      await filterBlockFiles({ isElsewhere: true } as ApiClient, await readBlock(input), {
        trust: 'open',
        withHidden: false
      })
    await symlink('.env', apart)
    expect((await send()).block.files.map(({ path }) => path)).toEqual(['main.py'])
    await symlink('main.py', apart.normalize('NFC'))
    await expect(send()).rejects.toThrow('the same name, in different spellings')
  }
)

it('rejects a directory of only hidden files unless they are requested', async () => {
  const dir = await folder({ '.git/config': 'token', '.data': 'a' })
  const send = async (input: string, { isElsewhere = true, withHidden = false } = {}) => {
    const { files } = await openSource(input)
    return await filterInputFiles({ isElsewhere } as ApiClient, files, { input, trust: 'private', withHidden })
  }
  await expect(send(dir)).rejects.toThrow('has only hidden files')
  expect(await send(dir, { withHidden: true })).toHaveLength(2)
  expect(await send(dir, { isElsewhere: false })).toHaveLength(2)
  expect(await send(join(dir, '.data'))).toHaveLength(1)
})

it('rejects an app directory that is a symlink to a hidden directory', async () => {
  const manifest = { name: 'theirs', version: '1.0', type: 'app', platform: 'python-wasm' }
  const dir = await folder({ 'manifest.json': manifest, '.keys/main.py': '', '.keys/id': 'key' })
  await symlink('.keys', join(dir, 'app'))
  const sent = filterBlockFiles({ isElsewhere: true } as ApiClient, await readBlock(dir), {
    trust: 'open',
    withHidden: false
  })
  await expect(sent).rejects.toMatchObject({ code: 'NS_E_USAGE' })
})

it('rejects a schema that is a symlink to a hidden file', async () => {
  const manifest = { name: 'theirs', version: '1.0', type: 'app', platform: 'python-wasm' }
  const dir = await folder({ 'manifest.json': manifest, 'app/main.py': '', '.auth.json': { token: 'key' } })
  await symlink('.auth.json', join(dir, 'schema.json'))
  const sent = filterBlockFiles({ isElsewhere: true } as ApiClient, await readBlock(dir), {
    trust: 'open',
    withHidden: false
  })
  await expect(sent).rejects.toMatchObject({ code: 'NS_E_USAGE' })
})

it('rejects a template that is a symlink to a hidden file', async () => {
  const own = { id: 'own', app: 'a', params: { app: { token: 'key' } } }
  const dir = await folder({ 'manifest.json': KIT, 'app/main.py': '', '.jobs/own.json': own })
  await symlink('.jobs/own.json', join(dir, 'template.json'))
  const sent = filterBlockFiles({ isElsewhere: true } as ApiClient, await readBlock(dir), {
    trust: 'open',
    withHidden: false
  })
  await expect(sent).rejects.toMatchObject({ code: 'NS_E_USAGE' })
})

it('trusts a symlinked home directory', async () => {
  const home = join(await folder(), 'home')
  await symlink(await folder({ 'letters/a.txt': 'a', '.cache/example/a.txt': 'a' }), home)
  vi.stubEnv('HOME', home)
  onTestFinished(() => void vi.unstubAllEnvs())
  for (const input of [join(home, 'letters'), join(home, '.cache/example')]) {
    const { files } = await openSource(input)
    const options = { input, trust: 'open', withHidden: false }
    expect(await filterInputFiles({ isElsewhere: true } as ApiClient, files, options)).toHaveLength(1)
  }
})

it('sends an input and an app through a typed symlink, without their dotfiles', async () => {
  const input = join(await folder(), 'current')
  await symlink(await folder({ 'manifest.json': KIT, 'app/main.py': '', 'app/.env': 'KEY=1' }), input)
  const client = { isElsewhere: true } as ApiClient
  const options = { input, trust: 'open', withHidden: false }
  const sent = await filterInputFiles(client, (await openSource(input)).files, options)
  expect(sent.map(file => file.path)).toEqual(['app/main.py', 'manifest.json'])
  const app = await filterBlockFiles(client, await readBlock(input), options)
  expect(app.block.files.map(file => file.path)).toEqual(['main.py'])
})
