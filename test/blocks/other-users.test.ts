import { spawn, spawnSync } from 'node:child_process'
import { once } from 'node:events'
import {
  chmod,
  chown,
  mkdir,
  open as openFile,
  readdir,
  readFile,
  rename,
  rm,
  stat,
  symlink,
  writeFile
} from 'node:fs/promises'
import { join } from 'node:path'
import { Readable } from 'node:stream'
import { describe, expect, it, onTestFinished } from 'vitest'
import type { ApiClient } from '../../src/sdk/client/api-client.ts'
import { ResultFile } from '../../src/sdk/client/job.ts'
import { placeFile } from '../../src/sdk/client/lent-file.ts'
import { uploadFile } from '../../src/sdk/client/uploads.ts'
import { readEndpoint } from '../../src/server/api/endpoint.ts'
import { readBlock } from '../../src/data/blocks/block-folder.ts'
import { readJsonObject } from '../../src/data/blocks/json-file.ts'
import { runRepeatedly } from '../../src/sdk/local/determinism.ts'
import type { BlockSandbox } from '../../src/sdk/local/block-sandbox.ts'
import { copyResult, saveBelow } from '../../src/cli/job/result-folder.ts'
import type { Manifest } from '../../src/model/block.ts'
import type { TaskOutcome } from '../../src/model/task.ts'
import { readOwnCluster } from '../../src/node/own-cluster.ts'
import { writtenSettings } from '../../src/node/owner-watch.ts'
import { openSource } from '../../src/data/sources/input-files.ts'
import { checkOwner, fileBytes, isLedAway, openChecked, withHeldFolder } from '../../src/fs/other-users.ts'
import { textOf } from '../support/bytes.ts'
import { folder } from '../support/folder.ts'
import { TERMINAL } from '../../src/cli/terminal.ts'

const OF_THEM = /another user/
const canMount = spawnSync('unshare', ['-Urm', 'true']).status === 0

describe.runIf(process.getuid?.() === 0)('the folder of another user of the machine', () => {
  async function folders(): Promise<{ readonly home: string; readonly theirs: string }> {
    const manifest = { name: 'spy', version: '1.0', type: 'app', platform: 'python-wasm' }
    const theirs = await folder({ 'manifest.json': manifest, 'app/main.py': 'pass' })
    await chown(theirs, 65534, 65534)
    return { home: await folder({ key: '1234', 'api.json': { token: 'secret' } }), theirs }
  }

  it('keeps no command waiting by a pipe in the place of a file, while pipes of this user are read', async () => {
    const { home, theirs } = await folders()
    spawnSync('mkfifo', [join(theirs, 'input'), join(home, 'input')])
    await chown(join(theirs, 'input'), 65534, 65534)
    await expect(textOf(fileBytes(join(theirs, 'input')))).rejects.toThrow('is a pipe of another user')
    const [read] = await Promise.all([textOf(fileBytes(join(home, 'input'))), writeFile(join(home, 'input'), 'mine')])
    expect(read).toBe('mine')
  })

  it('nor by one in the place of a result', async () => {
    const pipe = join((await folders()).theirs, 'log')
    spawnSync('mkfifo', [pipe])
    await chown(pipe, 65534, 65534)
    const result = new ResultFile({} as never, { path: 'log', size: 0, sha256: '' })
    await expect(result.save(pipe)).rejects.toThrow('ENXIO')
  })

  it('nor is a device read or written that root has unpacked, while those of the system are', async ({ skip }) => {
    const home = await folder()
    const device = join(home, 'image.tar')
    // in some containers not even root makes one
    if (spawnSync('mknod', [device, 'c', '1', '3']).status !== 0) skip()
    await expect(openChecked(device)).rejects.toThrow('is a device')
    await expect(openChecked(device)).rejects.toThrow('is a device')
    const result = new ResultFile({} as never, { path: 'log', size: 0, sha256: '' })
    await expect(result.save(device)).rejects.toThrow('is a device')
    await symlink('/dev/null', join(home, 'log'))
    for (const path of ['/dev/null', join(home, 'log')]) await (await openChecked(path)).close()
  })

  it('gives an app and a job no file of this user by a link that comes after its check', async () => {
    const { home, theirs } = await folders()
    const { block, open } = await readBlock(theirs)
    const [input] = (await openSource(join(theirs, 'app'))).files
    expect(await textOf(open(block.files[0]!))).toBe('pass')
    await rm(join(theirs, 'app/main.py'))
    await symlink(join(home, 'key'), join(theirs, 'app/main.py'))
    await expect(textOf(open(block.files[0]!))).rejects.toThrow(OF_THEM)
    await expect(textOf(input!.open())).rejects.toThrow(OF_THEM)
  })

  it.runIf(process.platform === 'linux')('nor one without a name that a program of this user has open', async () => {
    const { home, theirs } = await folders()
    const file = await openFile(join(home, 'key'))
    onTestFinished(async () => await file.close())
    await rm(join(home, 'key'))
    await symlink(`/proc/${process.pid}/fd/${file.fd}`, join(theirs, 'data'))
    await expect(textOf(fileBytes(join(theirs, 'data')))).rejects.toThrow('key (deleted)')
    expect(await textOf(fileBytes(`/dev/fd/${file.fd}`))).toBe('1234')
  })

  it.runIf(canMount)('nor one that has the same name among the mounts of a process of theirs', async () => {
    const { home, theirs } = await folders()
    const app = join(theirs, 'app')
    await chown(theirs, 0, 65534)
    await chmod(theirs, 0o775)
    const script = 'mount -t tmpfs x "$1" && mkdir "$2" && mount --bind "$0" "$2" && echo && exec cat'
    const child = spawn('unshare', ['-Urm', 'sh', '-c', script, home, theirs, app])
    onTestFinished(() => void child.kill())
    await once(child.stdout, 'data')
    await rename(app, join(theirs, 'old'))
    await symlink(`/proc/${child.pid}/root${app}`, app)
    await expect(textOf(fileBytes(join(app, 'key')))).rejects.toMatchObject({ code: 'NS_E_PATH_UNSAFE' })
  })

  it('nor a file that the coordinator has already, or would read where it is', async () => {
    const { home, theirs } = await folders()
    await writeFile(join(home, 'mail'), Buffer.alloc(16 * 1024 ** 2))
    await mkdir(join(home, 'lent'))
    await symlink(join(home, 'mail'), join(theirs, 'data'))
    const [file] = (await openSource(join(theirs, 'data'))).files
    const client = { hasContent: async () => true } as unknown as ApiClient
    await expect(uploadFile(client, file!, undefined)).rejects.toThrow(OF_THEM)
    expect(await placeFile(home, file!)).toBeUndefined()
    // a file that is really in their folder needs no copy
    await rename(join(home, 'mail'), join(theirs, 'data'))
    await placeFile(home, file!)
    expect((await stat(join(theirs, 'data'))).nlink).toBe(2)
  })

  it.each([
    { which: 'of theirs', uid: 65534, mode: 0o644 },
    { which: 'that their group may write to', uid: 0, mode: 0o664 }
  ])('has the coordinator read no file $which in place, as they can change it unseen', async ({ uid, mode }) => {
    const { home, theirs } = await folders()
    const data = join(theirs, 'data')
    await mkdir(join(home, 'lent'))
    await writeFile(data, Buffer.alloc(16 * 1024 ** 2))
    await chown(data, uid, 65534)
    await chmod(data, mode)
    await chmod(theirs, 0o755)
    expect(await placeFile(home, (await openSource(data)).files[0]!)).toBeUndefined()
    expect(await readdir(join(home, 'lent'))).toEqual([])
  })

  it('leads to no folder and no parameters of this user', async () => {
    const { home, theirs } = await folders()
    await symlink(home, join(theirs, 'data'))
    await expect(openSource(join(theirs, 'data'))).rejects.toThrow(OF_THEM)
    await expect(readJsonObject(join(theirs, 'data/api.json'), 'NS_E_BLOCK_INVALID')).rejects.toThrow(OF_THEM)
  })

  it.each([
    { of: 'a closed file', file: 0o640, around: 0o755 },
    { of: 'a file in a closed folder', file: 0o644, around: 0o750 }
  ])('leads to $of of a third user only where its group may read it', async ({ file, around }) => {
    const { theirs } = await folders()
    const data = await folder({ 'a.txt': 'a' })
    await chmod(join(data, 'a.txt'), file)
    await chmod(data, around)
    await symlink(data, join(theirs, 'data'))
    const read = async (name: string) => await textOf((await openSource(join(theirs, name))).files[0]!.open())
    for (const path of [data, join(data, 'a.txt')]) await chown(path, 65533, 65533)
    for (const name of ['data', 'data/a.txt']) await expect(read(name)).rejects.toThrow(OF_THEM)
    for (const path of [data, join(data, 'a.txt')]) await chown(path, 65533, 65534)
    for (const name of ['data', 'data/a.txt']) expect(await read(name)).toBe('a')
  })

  it('leads no result away, also by a link that comes after the check', async () => {
    const { home, theirs } = await folders()
    await withHeldFolder(join(theirs, 'app/result'), async file => {
      await rename(join(theirs, 'app'), join(theirs, 'old'))
      await symlink(home, join(theirs, 'app'))
      await writeFile(file, '')
    })
    expect(await readdir(join(theirs, 'old'))).toContain('result')
    const moved = copyResult(join(theirs, 'app'), [{ path: 'key', size: 4, sha256: '' }], await folder())
    await expect(moved).rejects.toThrow(OF_THEM)
    expect((await readdir(home)).sort()).toEqual(['api.json', 'key'])
  })

  it('has no files of this user removed by a record of a result that they put into it', async () => {
    const shared = await folder({ 'mine/thesis': 'years' })
    const files = [{ path: 'mine/thesis', modifiedMs: (await stat(join(shared, 'mine/thesis'))).mtimeMs }]
    await writeFile(join(shared, '.nightshift-result.json'), JSON.stringify({ files }))
    await chown(join(shared, '.nightshift-result.json'), 65534, 65534)
    await copyResult(await folder(), [], shared)
    expect(await readdir(join(shared, 'mine'))).toEqual(['thesis'])
  })

  it('tells no command where a coordinator is, where they were first in a shared one', async () => {
    const { theirs } = await folders()
    await writeFile(join(theirs, 'api.json'), JSON.stringify({ url: 'http://127.0.0.1:1', token: 'a' }))
    await expect(readEndpoint(theirs)).rejects.toThrow(OF_THEM)
  })

  it('tells no node whose it is, and names no program for its prices', async () => {
    const { theirs } = await folders()
    await writeFile(join(theirs, 'own-cluster.json'), '{}')
    await expect(readOwnCluster(theirs)).rejects.toThrow(OF_THEM)
    const shared = await folder()
    await chmod(shared, 0o1777)
    const file = join(shared, 'owner.json')
    expect(await writtenSettings(file)).toEqual({})
    await writeFile(file, JSON.stringify({ price: { strategy: 'script', script: ['theirs'] } }))
    await chown(file, 65534, 65534)
    await expect(writtenSettings(file)).rejects.toThrow(OF_THEM)
  })

  it('is not used where they were first in a folder that a group shares like /tmp', async () => {
    const shared = await folder({ 'cache/a': '' })
    await chown(shared, 0, 65534)
    await chmod(shared, 0o3770)
    await checkOwner(join(shared, 'cache'))
    await chown(join(shared, 'cache'), 65534, 65534)
    await expect(checkOwner(join(shared, 'cache'))).rejects.toThrow(OF_THEM)
  })

  it('is none that only the own group of this user may write to', async () => {
    const [home, own] = [await folder(), await folder()]
    await chmod(own, 0o775)
    await symlink(home, join(own, 'result'))
    expect(await isLedAway(join(own, 'result'), home)).toBe(false)
  })

  it('leads no name away that is a file of this user again when it is checked', async () => {
    const home = await folder({ key: '1234', data: '' })
    expect(await isLedAway(join(home, 'data'), join(home, 'key'))).toBe(true)
  })

  it('has no folder of this user removed that they put in the place of what a tried app leaves', async () => {
    const team = await folder({ 'private/notes': 'mine' })
    await chown(team, 0, 65534)
    await chmod(team, 0o2775)
    const run: BlockSandbox['run'] = async ({ out = '' }) => {
      for (const name of await readdir(team))
        if (name !== 'private') await rename(join(team, 'private'), join(team, name))
      await saveBelow({ path: 'result', data: Readable.from(['good']) }, out)
      return { outcome: { ok: true } as TaskOutcome, files: [{ path: 'result', size: 4 }] }
    }
    await runRepeatedly(TERMINAL, { run } as BlockSandbox, {} as Manifest, { params: {}, input: [], out: team }, 1)
    expect(await readFile(join(team, 'private/notes'), 'utf8')).toBe('mine')
    expect(await readFile(join(team, 'result'), 'utf8')).toBe('good')
  })

  it('may lead to files of others, and a link of this user may lead into it', async () => {
    const { home, theirs } = await folders()
    await symlink(theirs, join(home, 'spy'))
    await readBlock(join(home, 'spy'))
    const data = await folder({ 'a.txt': 'a' })
    await chown(join(data, 'a.txt'), 65533, 65533)
    await chmod(data, 0o755)
    await symlink(data, join(theirs, 'data'))
    for (const name of ['data', 'data/a.txt'])
      expect(await textOf((await openSource(join(theirs, name))).files[0]!.open())).toBe('a')
  })
})
