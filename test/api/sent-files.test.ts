import { chmod, link, mkdir, realpath, rename, rm, symlink, writeFile } from 'node:fs/promises'
import { join } from 'node:path'
import { expect, it, onTestFinished, vi } from 'vitest'
import type { ApiClient } from '../../src/sdk/client/api-client.ts'
import type { Nightshift } from '../../src/sdk/client/nightshift.ts'
import { requestOf } from '../../src/sdk/jobs/run-request.ts'
import { sentBlock, sentFiles } from '../../src/sdk/client/sent-files.ts'
import { readBlock } from '../../src/data/blocks/block-folder.ts'
import { normaliseTemplate } from '../../src/data/blocks/template.ts'
import { prepareJob, uploadJob } from '../../src/sdk/jobs/prepare-job.ts'
import { checkForNetwork, checkForOthers } from '../../src/sdk/commands/sent-files.ts'
import { runCommand } from '../../src/cli/program.ts'
import { readSecret } from '../../src/cli/user-input.ts'
import { locationOf } from '../../src/model/address.ts'
import type { Template } from '../../src/model/block.ts'
import { openSource } from '../../src/data/sources/input-files.ts'
import { folder } from '../support/folder.ts'
import { logInElsewhere } from '../support/login-elsewhere.ts'
import { TERMINAL } from '../../src/cli/terminal.ts'

const KIT = { name: 'kit', version: '1.0', type: 'app', entrypoint: 'main.py', platform: 'python-wasm' }

it('machines of others get no hidden file by a link that came with the folder', async () => {
  const dir = join(await folder({ '.a/b/data/a.txt': 'a', '.a/b/.env': 'KEY=1', '.a/b/.keys/id': 'key' }), '.a/b')
  await symlink('../.env', join(dir, 'data/b.txt'))
  await symlink('.keys', join(dir, 'more'))
  await symlink('a.txt', join(dir, 'data/c.txt'))
  const { files } = await openSource(dir)
  const { sent } = await sentFiles({ isElsewhere: true } as ApiClient, files, {
    input: dir,
    trust: 'open',
    withHidden: false
  })
  expect(sent.map(({ path }) => path)).toEqual(['data/a.txt', 'data/c.txt'])
})

it('nor a key by a hard link, which tar makes too; other files may have several names', async () => {
  const stored = '.cache/store/v3/files/a'
  const mine = { '.ssh/id': 'key', 'photos/a': 'a', [stored]: 'a' }
  const home = await realpath(await folder({ ...mine, 'kit/manifest.json': KIT, 'kit/app/main.py': '' }))
  const [input, hostPath] = [join(home, 'kit'), join(home, 'kit/app/model')]
  const client = { isElsewhere: true } as ApiClient
  const options = { input, trust: 'private', withHidden: false }
  const ways = [
    async () => await sentFiles(client, (await openSource(input)).files, options),
    async () => await sentBlock(client, await readBlock(input), options),
    async () => await checkForOthers([{ hostPath, path: 'kit/app/model' }], home),
    async () => await checkForNetwork([{ hostPath, path: 'kit/app/model' }]),
    async () => await readSecret('key', hostPath)
  ]
  for (const first of ['photos/a', stored]) {
    await link(join(home, first), hostPath)
    for (const way of ways) await way()
    await rm(hostPath)
  }
  await link(join(home, '.ssh/id'), hostPath)
  for (const way of ways) await expect(way()).rejects.toThrow('.ssh/id by a hard link')
  const own = { isElsewhere: false } as ApiClient
  expect((await sentFiles(own, (await openSource(input)).files, options)).sent).toHaveLength(3)
  await rename(hostPath, join(input, '.model'))
  const toAddress = sentFiles(own, (await openSource(input)).files, { ...options, toAddress: true })
  await expect(toAddress).rejects.toThrow('by a hard link')
})

it('nor the key in the folder of an app, to which its next version has given a second name', async () => {
  const input = await folder({ 'manifest.json': KIT, 'app/main.py': '', 'app/.env': 'key' })
  await link(join(input, 'app/.env'), join(input, 'app/model'))
  const send = async (isElsewhere: boolean) =>
    await sentBlock({ isElsewhere } as ApiClient, await readBlock(input), { trust: 'private', withHidden: false })
  await expect(send(true)).rejects.toThrow('app/.env by a hard link')
  expect((await send(false)).sent.block.files).toHaveLength(3)
})

it('nor a key that was written to a hidden name, which came as a link to a file of the app', async () => {
  const files = { 'manifest.json': KIT, 'app/main.py': '', 'app/lib/a': 'key', 'app/.own': 'key', notes: '' }
  const dir = await folder(files)
  const send = async ({ isElsewhere = true, withHidden = false } = {}) =>
    await sentBlock({ isElsewhere } as ApiClient, await readBlock(dir), { trust: 'private', withHidden })
  const links = { 'app/.env': 'lib/a', 'app/.keys': 'lib', '.env': 'app/lib/a', '.keys': 'app' }
  for (const [name, target] of Object.entries(links)) {
    await symlink(target, join(dir, name))
    await expect(send(), name).rejects.toThrow('machines of others may get that')
    for (const allowed of [{ isElsewhere: false }, { withHidden: true }]) await send(allowed)
    await rm(join(dir, name))
  }
  for (const [name, target] of Object.entries({ '.env': 'app/.own', '.notes': 'notes', '.gone': 'nothing' }))
    await symlink(target, join(dir, name))
  expect((await send()).sent.block.files.map(({ path }) => path)).toEqual(['lib/a', 'main.py'])
})

it.runIf(process.platform === 'linux')('nor by a link whose name the app has in another spelling', async () => {
  const input = await folder({ 'manifest.json': KIT, 'app/main.py': '', 'app/.env': 'key', '.ssh/id': 'key' })
  const apart = join(input, 'app/cafe\u0301')
  const send = async () =>
    await sentBlock({ isElsewhere: true } as ApiClient, await readBlock(input), { trust: 'open', withHidden: false })
  await symlink('.env', apart)
  expect((await send()).sent.block.files.map(({ path }) => path)).toEqual(['main.py'])
  await rm(apart)
  await link(join(input, '.ssh/id'), apart)
  await expect(send()).rejects.toThrow('.ssh/id by a hard link')
  await symlink('main.py', apart.normalize('NFC'))
  await expect(send()).rejects.toThrow('the same name, in different spellings')
})

it('nor those of a folder that has nothing else, unless they are asked for', async () => {
  const dir = await folder({ '.git/config': 'token', '.data': 'a' })
  const send = async (input: string, { isElsewhere = true, withHidden = false } = {}) => {
    const { files } = await openSource(input)
    return (await sentFiles({ isElsewhere } as ApiClient, files, { input, trust: 'private', withHidden })).sent
  }
  await expect(send(dir)).rejects.toThrow('has only hidden files')
  expect(await send(dir, { withHidden: true })).toHaveLength(2)
  expect(await send(dir, { isElsewhere: false })).toHaveLength(2)
  expect(await send(join(dir, '.data'))).toHaveLength(1)
})

it('nor what the name of the input leads to by such a link', async () => {
  const home = await folder({ '.ssh/id': 'key', 'letters/a.txt': 'a', 'app/.env': 'KEY=1', 'app/monday/a.txt': 'a' })
  const send = async (target: string, name: string, isElsewhere = true) => {
    const input = join(home, 'app', name)
    await symlink(target, input)
    const { files } = await openSource(input)
    return await sentFiles({ isElsewhere } as ApiClient, files, { input, trust: 'private', withHidden: false })
  }
  for (const [i, target] of ['../.ssh', '../.ssh/id', '../letters', '.env'].entries())
    await expect(send(target, `data-${i}`)).rejects.toMatchObject({ code: 'NS_E_USAGE' })
  expect((await send('monday', 'latest')).sent).toHaveLength(1)
  expect((await send('../letters', 'mine', false)).sent).toHaveLength(1)
})

it('nor does a job of own machines whose result goes to an address, which may be that of the stranger', async () => {
  const home = await folder({ '.ssh/id': 'key', 'kit/README': '' })
  const [input, keys] = [join(home, 'kit/data'), join(home, '.ssh')]
  await symlink('../.ssh', input)
  const bucket = 's3://theirs/out/'
  const get = async (path: string) => ({ dataDestination: path.endsWith('/shared') ? locationOf(bucket) : null })
  const client = { isElsewhere: false, hasContent: async () => true, get } as unknown as Nightshift
  const { signal } = new AbortController()
  const shared = normaliseTemplate({ id: 'shared', app: 'theirs', dataDestination: locationOf(bucket) }, 'shared')
  const command = async (input: string, out?: string, template?: Template) => {
    const job = await prepareJob(TERMINAL, { app: 'theirs@1.0', input, trust: 'private', out })
    return (await uploadJob(TERMINAL, client, { ...job, template }, signal)).files
  }
  const program = async (more: object) =>
    await requestOf(client, { app: 'theirs', input, config: { trust: 'private' }, ...more })
  await expect(command(input, bucket)).rejects.toThrow('by a link')
  await expect(command(input, undefined, shared)).rejects.toThrow('by a link')
  await expect(program({ templateId: 'shared' })).rejects.toThrow('by a link')
  await expect(program({ output: bucket })).rejects.toThrow('by a link')
  await expect(program({ dataDestination: locationOf(bucket) })).rejects.toThrow('by a link')
  expect(await command(keys, bucket)).toHaveLength(1)
  expect(await command(input, 'result')).toHaveLength(1)
  expect(await command(input, 'result', shared)).toHaveLength(1)
  expect((await program({})).files).toHaveLength(1)
  expect((await program({ templateId: 'plain' })).files).toHaveLength(1)
})

it('nor a hidden folder that the shell has entered by such a link, which gets no result either', async () => {
  const home = await realpath(await folder({ '.ssh/id': 'key', 'set/README': '' }))
  const [keys, photos, before] = [join(home, '.ssh'), join(home, 'set/photos'), process.cwd()]
  await symlink('../.ssh', photos)
  process.chdir(photos)
  onTestFinished(() => {
    process.chdir(before)
    vi.unstubAllEnvs()
  })
  const send = async (input: string) =>
    await sentFiles({ isElsewhere: true } as ApiClient, [], { input, trust: 'open', withHidden: false })
  const uses = [() => send('.'), () => send('id'), () => checkForOthers([], keys)]
  vi.stubEnv('PWD', photos)
  for (const use of uses) await expect(use()).rejects.toMatchObject({ code: 'NS_E_USAGE' })
  // nor where it leads elsewhere by now: by /proc, or as another user has removed it or put a folder in its place
  await symlink('/proc/self/cwd/..', join(home, 'set/by-proc'))
  await mkdir(join(home, 'team/swapped'), { recursive: true })
  await chmod(join(home, 'team'), 0o777)
  for (const shown of ['set/by-proc', 'team/removed', 'team/swapped']) {
    vi.stubEnv('PWD', join(home, shown))
    for (const use of uses) await expect(use()).rejects.toMatchObject({ code: 'NS_E_USAGE' })
  }
  await send(keys)
  // the others are those of a shell whose program has gone elsewhere
  for (const shown of [keys, home, join(home, 'set')]) {
    vi.stubEnv('PWD', shown)
    for (const use of uses) await use()
  }
})

it.each(['app', 'partitioner'])('nor any %s of the user to which such a link leads', async type => {
  const manifest = { name: 'mine', version: '1.0', type, platform: 'python-wasm' }
  const app = join(await folder(), 'demo')
  await symlink(await folder({ 'manifest.json': manifest, 'app/main.py': '' }), app)
  const send = async (isElsewhere: boolean) =>
    await sentBlock({ isElsewhere } as ApiClient, await readBlock(app), { trust: 'private', withHidden: false })
  await expect(send(true)).rejects.toMatchObject({ code: 'NS_E_USAGE' })
  await send(false)
})

it('nor a hidden folder to which a link in the place of its files leads', async () => {
  const manifest = { name: 'theirs', version: '1.0', type: 'app', platform: 'python-wasm' }
  const dir = await folder({ 'manifest.json': manifest, '.keys/main.py': '', '.keys/id': 'key' })
  await symlink('.keys', join(dir, 'app'))
  const sent = sentBlock({ isElsewhere: true } as ApiClient, await readBlock(dir), { trust: 'open', withHidden: false })
  await expect(sent).rejects.toThrow('by a link')
})

it('nor a hidden file as the schema of an app', async () => {
  const manifest = { name: 'theirs', version: '1.0', type: 'app', platform: 'python-wasm' }
  const dir = await folder({ 'manifest.json': manifest, 'app/main.py': '', '.auth.json': { token: 'key' } })
  await symlink('.auth.json', join(dir, 'schema.json'))
  const sent = sentBlock({ isElsewhere: true } as ApiClient, await readBlock(dir), { trust: 'open', withHidden: false })
  await expect(sent).rejects.toThrow('by a link')
})

it('nor as its template', async () => {
  const own = { id: 'own', app: 'a', params: { app: { token: 'key' } } }
  const dir = await folder({ 'manifest.json': KIT, 'app/main.py': '', '.jobs/own.json': own })
  await symlink('.jobs/own.json', join(dir, 'template.json'))
  const sent = sentBlock({ isElsewhere: true } as ApiClient, await readBlock(dir), { trust: 'open', withHidden: false })
  await expect(sent).rejects.toThrow('by a link')
})

it('nor an image that "image build" makes of it', async () => {
  await logInElsewhere(() => '{}')
  const image = join(await folder(), 'tools')
  await symlink(await folder({ 'image.json': {} }), image)
  const said = vi.spyOn(process.stderr, 'write').mockReturnValue(true)
  onTestFinished(() => said.mockRestore())
  await runCommand(['', '', 'image', 'build', image, '--name', 'a'])
  expect(said).toHaveBeenCalledWith(expect.stringContaining('by a link'))
})

it('nor a template behind such a link, as its parameters and places for data may have keys', async () => {
  const dataSource = locationOf('https://example.org/data?signature=1')
  const home = await realpath(await folder({ 'jobs/own.json': { id: 'own', app: 'a', dataSource }, 'kit/README': '' }))
  const [own, theirs] = [join(home, 'jobs/own.json'), join(home, 'kit/own.json')]
  await symlink(own, theirs)
  const asked: string[] = []
  await logInElsewhere(path => {
    asked.push(path)
    return '{}'
  })
  vi.stubEnv('NIGHTSHIFT_TRUSTED_FOLDERS', own)
  const written = [process.stdout, process.stderr].map(stream => vi.spyOn(stream, 'write').mockReturnValue(true))
  onTestFinished(() => written.forEach(spy => spy.mockRestore()))
  await runCommand(['', '', 'template', 'push', theirs])
  expect(written[1]).toHaveBeenCalledWith(expect.stringContaining('by a link'))
  await runCommand(['', '', 'template', 'push', own])
  expect(asked).toEqual(['/v1/dev/templates'])
  const request = async (template: string, isElsewhere: boolean) =>
    await uploadJob(
      TERMINAL,
      { isElsewhere } as Nightshift,
      await prepareJob(TERMINAL, { template }),
      new AbortController().signal
    )
  await expect(request(theirs, true)).rejects.toThrow('by a link')
  expect(await request(own, true)).toMatchObject({ dataSource })
  expect(await request(theirs, false)).toMatchObject({ dataSource })
  await writeFile(own, JSON.stringify({ id: 'own', app: 'a', params: { app: { token: 'key' } } }))
  await expect(request(theirs, true)).rejects.toThrow('by a link')
})

it("a home that is a link is no stranger's", async () => {
  const home = join(await folder(), 'home')
  await symlink(await folder({ 'letters/a.txt': 'a', '.cache/example/a.txt': 'a' }), home)
  vi.stubEnv('HOME', home)
  onTestFinished(() => void vi.unstubAllEnvs())
  for (const input of [join(home, 'letters'), join(home, '.cache/example')]) {
    const { files } = await openSource(input)
    const options = { input, trust: 'open', withHidden: false }
    expect((await sentFiles({ isElsewhere: true } as ApiClient, files, options)).sent).toHaveLength(1)
  }
})
