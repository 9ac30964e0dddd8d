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
import type { ApiClient } from '../../src/api/client/api-client.ts'
import { placeFile } from '../../src/api/client/lent-file.ts'
import { uploadFile } from '../../src/api/client/uploads.ts'
import { readEndpoint } from '../../src/api/endpoint.ts'
import { readBlock } from '../../src/blocks/block-folder.ts'
import { readJsonObject } from '../../src/blocks/json-file.ts'
import { runRepeatedly } from '../../src/cli/app/app-determinism.ts'
import { type BlockSandbox, saveBelow } from '../../src/cli/app/block-sandbox.ts'
import { checkResultFolder, moveResult } from '../../src/cli/job/result-folder.ts'
import { mapApp, readChunk, type RunSettings } from '../../src/cli/map/chunks.ts'
import { FileFinder } from '../../src/cli/map/files.ts'
import type { Manifest } from '../../src/model/block.ts'
import { readContent, type TaskOutcome } from '../../src/model/task.ts'
import { readOwnCluster } from '../../src/node/own-cluster.ts'
import { writtenSettings } from '../../src/node/owner-watch.ts'
import { openSource } from '../../src/sources/input-files.ts'
import { checkOwner, fileBytes, isLedAway, withHeldFolder } from '../../src/util/files/other-users.ts'
import { textOf } from '../support/bytes.ts'
import { folder } from '../support/folder.ts'

const OF_THEM = /another user/
const canMount = spawnSync('unshare', ['-Urm', 'true']).status === 0

describe.runIf(process.getuid?.() === 0)('the folder of another user of the machine', () => {
  async function folders(): Promise<{ readonly home: string; readonly theirs: string }> {
    const manifest = { name: 'spy', version: '1.0', type: 'app', platform: 'python-wasm' }
    const theirs = await folder({ 'manifest.json': manifest, 'app/main.py': 'pass' })
    await chown(theirs, 65534, 65534)
    return { home: await folder({ key: '1234', 'api.json': { token: 'secret' } }), theirs }
  }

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

  it('nor the commands of map, whose results they may read', async () => {
    const { home, theirs } = await folders()
    await writeFile(join(theirs, 'data'), 'ours')
    const files = [(await new FileFinder(theirs).below('data'))!]
    const settings: RunSettings = { token: 't', tries: 1, clock: false, env: {} }
    const make = async () => await mapApp({} as Manifest, [], files, settings)
    const { block, open } = await make()
    await rm(join(theirs, 'data'))
    await symlink(join(home, 'key'), join(theirs, 'data'))
    await expect(make()).rejects.toThrow(OF_THEM)
    await expect(textOf(open(block.files.find(({ path }) => path === 'files/0')!))).rejects.toThrow(OF_THEM)
    await expect(textOf(readChunk({ commands: [], files }))).rejects.toThrow(OF_THEM)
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
    const moved = moveResult(join(theirs, 'app'), [{ path: 'key', size: 4, sha256: '' }], await folder())
    await expect(moved).rejects.toThrow(OF_THEM)
    expect((await readdir(home)).sort()).toEqual(['api.json', 'key'])
  })

  it.each(['2775', '777'])('is also one of this user that they may write to, with the mode %s', async mode => {
    const [home, shared] = [await folder(), await folder({ 'result/a': '' })]
    await chown(shared, 0, 65534)
    await chmod(shared, mode)
    await withHeldFolder(join(shared, 'result/keys'), async file => {
      await rename(join(shared, 'result'), join(shared, 'old'))
      await symlink(home, join(shared, 'result'))
      await writeFile(file, '')
    })
    expect(await readdir(home)).toEqual([])
    await expect(checkResultFolder(join(shared, 'result/new'))).rejects.toThrow(OF_THEM)
    await checkOwner(join(shared, 'old'))
  })

  it('has no files of this user removed by a record of a result that they put into it', async () => {
    const shared = await folder({ 'mine/thesis': 'years' })
    const files = [{ path: 'mine/thesis', modifiedMs: (await stat(join(shared, 'mine/thesis'))).mtimeMs }]
    await writeFile(join(shared, '.nightshift-result.json'), JSON.stringify({ files }))
    await chown(join(shared, '.nightshift-result.json'), 65534, 65534)
    await moveResult(await folder(), [], shared)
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

  it('gives the checker of their app no file of this user in the place of a result', async () => {
    const { home, theirs } = await folders()
    const seen: string[] = []
    const run: BlockSandbox['run'] = async ({ out = '', extraInputs }) => {
      const [given] = extraInputs?.['RESULT_DIR'] ?? []
      if (given === undefined) await saveBelow({ path: 'key', data: Readable.from(['good']) }, out)
      else {
        const [scratch = ''] = await readdir(join(theirs, 'out'))
        await rm(join(theirs, 'out', scratch, '0'), { recursive: true })
        await symlink(home, join(theirs, 'out', scratch, '0'))
        const content = await readContent(given)
        seen.push(String(content instanceof Uint8Array ? content : await readFile(content.hostPath)))
      }
      return { outcome: { ok: true } as TaskOutcome, files: [{ path: 'key', size: 4 }] }
    }
    const manifest = { type: 'app', determinism: 'self-checked', checker: 'check.py' } as Manifest
    const given = { params: {}, input: [], out: join(theirs, 'out') }
    // not in /tmp, where it would be refused
    await chown(theirs, 0, 65534)
    await chmod(theirs, 0o2775)
    await expect(runRepeatedly({ run } as BlockSandbox, manifest, given, 1)).rejects.toThrow(OF_THEM)
    expect(seen).toEqual([])
  })

  it.runIf(canMount)('has no folder emptied that they mount in the place of what their app has left', async () => {
    const { home, theirs } = await folders()
    await chown(theirs, 0, 65534)
    await chmod(theirs, 0o775)
    const out = join(theirs, 'out')
    const failed = { outcome: { ok: false } as TaskOutcome, files: [] }
    const tried = async (run: BlockSandbox['run']): Promise<unknown> =>
      await runRepeatedly({ run } as BlockSandbox, {} as Manifest, { params: {}, input: [], out }, 1)
    await tried(async () => failed)
    expect(await readdir(out)).toEqual([])
    const swapping = async (): Promise<typeof failed> => {
      const [scratch = ''] = await readdir(out)
      await rename(out, `${out}2`)
      const child = spawn('unshare', [
        '-Urm',
        'sh',
        '-c',
        'mount --bind "$0" "$1" && echo && exec cat',
        home,
        `${out}2/${scratch}`
      ])
      onTestFinished(() => void child.kill())
      await once(child.stdout, 'data')
      await symlink(`/proc/${child.pid}/root${out}2`, out)
      return failed
    }
    await tried(swapping).catch(() => undefined)
    expect(await readdir(home)).toContain('key')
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
