import { spawnSync } from 'node:child_process'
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
import type { ApiClient } from '../../../src/sdk/client/api-client.ts'
import { ResultFile } from '../../../src/sdk/client/result-file.ts'
import { linkIntoDataDir } from '../../../src/sdk/client/linked-input.ts'
import { uploadFiles } from '../../../src/sdk/client/uploads.ts'
import { readEndpoint } from '../../../src/api/endpoint.ts'
import { readBlock } from '../../../src/data/blocks/block-directory.ts'
import { readJsonObject } from '../../../src/data/blocks/json-file.ts'
import { runRepeatedly } from '../../../src/sdk/local/determinism.ts'
import type { BlockSandbox } from '../../../src/sdk/local/block-sandbox.ts'
import type { Manifest } from '../../../src/model/block.ts'
import type { TaskOutcome } from '../../../src/model/task.ts'
import { readOwnCluster } from '../../../src/node/own-cluster.ts'
import { readRawSettings } from '../../../src/node/owner-watch.ts'
import { openSource } from '../../../src/data/sources/input-files.ts'
import { textOf } from '../../support/bytes.ts'
import { folder } from '../../support/folder.ts'
import { TERMINAL } from '../../../src/cli/terminal.ts'
import { checkOwner, isRedirected } from '../../../src/fs/ownership.ts'
import { fileBytes } from '../../../src/fs/read-file.ts'
import { copyResult, saveBelow } from '../../../src/sdk/results/result-directory.ts'

const OTHER_USER_ERROR = /another user/

describe.runIf(process.getuid?.() === 0)('a directory owned by another local user', () => {
  async function folders(): Promise<{ readonly home: string; readonly theirs: string }> {
    const manifest = { name: 'spy', version: '1.0', type: 'app', platform: 'python-wasm' }
    const theirs = await folder({ 'manifest.json': manifest, 'app/main.py': 'pass' })
    await chown(theirs, 65534, 65534)
    return { home: await folder({ key: '1234', 'api.json': { token: 'secret' } }), theirs }
  }

  it('rejects their FIFO as input, but reads one owned by this user', async () => {
    const { home, theirs } = await folders()
    spawnSync('mkfifo', [join(theirs, 'input'), join(home, 'input')])
    await chown(join(theirs, 'input'), 65534, 65534)
    await expect(textOf(fileBytes(join(theirs, 'input')))).rejects.toThrow(OTHER_USER_ERROR)
    const [read] = await Promise.all([textOf(fileBytes(join(home, 'input'))), writeFile(join(home, 'input'), 'mine')])
    expect(read).toBe('mine')
  })

  it('rejects their FIFO as a result destination', async () => {
    const pipe = join((await folders()).theirs, 'log')
    spawnSync('mkfifo', [pipe])
    await chown(pipe, 65534, 65534)
    const result = new ResultFile({} as never, { path: 'log', size: 0, sha256: '' })
    await expect(result.save(pipe)).rejects.toThrow(OTHER_USER_ERROR)
  })

  it('rejects a symlink swapped in after the check (TOCTOU)', async () => {
    const { home, theirs } = await folders()
    const { block, open } = await readBlock(theirs)
    const [input] = (await openSource(join(theirs, 'app'))).files
    expect(await textOf(open(block.files[0]!))).toBe('pass')
    await rm(join(theirs, 'app/main.py'))
    await symlink(join(home, 'key'), join(theirs, 'app/main.py'))
    await expect(textOf(open(block.files[0]!))).rejects.toThrow(OTHER_USER_ERROR)
    await expect(textOf(input!.open())).rejects.toThrow(OTHER_USER_ERROR)
  })

  it.runIf(process.platform === 'linux')(
    'rejects a /proc symlink to a deleted file that this user has open',
    async () => {
      const { home, theirs } = await folders()
      const file = await openFile(join(home, 'key'))
      onTestFinished(async () => await file.close())
      await rm(join(home, 'key'))
      await symlink(`/proc/${process.pid}/fd/${file.fd}`, join(theirs, 'data'))
      await expect(textOf(fileBytes(join(theirs, 'data')))).rejects.toThrow('key (deleted)')
      expect(await textOf(fileBytes(`/dev/fd/${file.fd}`))).toBe('1234')
    }
  )

  it('rejects a symlink even if the file would be deduplicated or read in place', async () => {
    const { home, theirs } = await folders()
    await writeFile(join(home, 'mail'), Buffer.alloc(16 * 1024 ** 2))
    await mkdir(join(home, 'lent'))
    await symlink(join(home, 'mail'), join(theirs, 'data'))
    const [file] = (await openSource(join(theirs, 'data'))).files
    const client = { hasContent: async () => true } as unknown as ApiClient
    await expect(uploadFiles(client, [file!])).rejects.toThrow(OTHER_USER_ERROR)
    expect(await linkIntoDataDir(home, file!)).toBeUndefined()
    // A file that really is in their directory is hard-linked.
    await rename(join(home, 'mail'), join(theirs, 'data'))
    await linkIntoDataDir(home, file!)
    expect((await stat(join(theirs, 'data'))).nlink).toBe(2)
  })

  it.each([
    { which: 'of theirs', uid: 65534, mode: 0o644 },
    { which: 'that their group may write to', uid: 0, mode: 0o664 }
  ])('does not read a file $which in place, as they could modify it undetected', async ({ uid, mode }) => {
    const { home, theirs } = await folders()
    const data = join(theirs, 'data')
    await mkdir(join(home, 'lent'))
    await writeFile(data, Buffer.alloc(16 * 1024 ** 2))
    await chown(data, uid, 65534)
    await chmod(data, mode)
    await chmod(theirs, 0o755)
    expect(await linkIntoDataDir(home, (await openSource(data)).files[0]!)).toBeUndefined()
    expect(await readdir(join(home, 'lent'))).toEqual([])
  })

  it('rejects symlinks to directories and parameter files of this user', async () => {
    const { home, theirs } = await folders()
    await symlink(home, join(theirs, 'data'))
    await expect(openSource(join(theirs, 'data'))).rejects.toThrow(OTHER_USER_ERROR)
    await expect(readJsonObject(join(theirs, 'data/api.json'), 'NS_E_BLOCK_INVALID')).rejects.toThrow(OTHER_USER_ERROR)
  })

  it('deletes no files listed in a planted result record', async () => {
    const shared = await folder({ 'mine/thesis': 'years' })
    const files = [{ path: 'mine/thesis', modifiedMs: (await stat(join(shared, 'mine/thesis'))).mtimeMs }]
    await writeFile(join(shared, '.nightshift-result.json'), JSON.stringify({ files }))
    await chown(join(shared, '.nightshift-result.json'), 65534, 65534)
    await copyResult(TERMINAL, await folder(), [], shared)
    expect(await readdir(join(shared, 'mine'))).toEqual(['thesis'])
  })

  it('rejects a planted API endpoint file', async () => {
    const { theirs } = await folders()
    await writeFile(join(theirs, 'api.json'), JSON.stringify({ url: 'http://127.0.0.1:1', token: 'a' }))
    await expect(readEndpoint(theirs)).rejects.toThrow(OTHER_USER_ERROR)
  })

  it('rejects planted cluster membership and price script settings', async () => {
    const { theirs } = await folders()
    await writeFile(join(theirs, 'own-cluster.json'), '{}')
    await expect(readOwnCluster(theirs)).rejects.toThrow(OTHER_USER_ERROR)
    const shared = await folder()
    await chmod(shared, 0o1777)
    const file = join(shared, 'owner.json')
    expect(await readRawSettings(file)).toEqual({})
    await writeFile(file, JSON.stringify({ price: { strategy: 'script', script: ['theirs'] } }))
    await chown(file, 65534, 65534)
    await expect(readRawSettings(file)).rejects.toThrow(OTHER_USER_ERROR)
  })

  it('rejects a directory they pre-created in a sticky, group-writable directory', async () => {
    const shared = await folder({ 'cache/a': '' })
    await chown(shared, 0, 65534)
    await chmod(shared, 0o3770)
    checkOwner(join(shared, 'cache'))
    await chown(join(shared, 'cache'), 65534, 65534)
    expect(() => checkOwner(join(shared, 'cache'))).toThrow(OTHER_USER_ERROR)
  })

  it('detects a redirected path that was restored before the check', async () => {
    const home = await folder({ key: '1234', data: '' })
    expect(isRedirected(join(home, 'data'), join(home, 'key'))).toBe(true)
  })

  it('does not delete a directory swapped in for the output of a trial run', async () => {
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

  it('allows symlinks to third-party files, and symlinks of this user into it', async () => {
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
