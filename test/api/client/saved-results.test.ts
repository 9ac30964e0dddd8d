import { spawn } from 'node:child_process'
import { hash } from 'node:crypto'
import { once } from 'node:events'
import { existsSync } from 'node:fs'
import { chmod, chown, mkdir, readdir, readFile, symlink } from 'node:fs/promises'
import { join } from 'node:path'
import { Readable } from 'node:stream'
import { expect, it, onTestFinished, vi } from 'vitest'
import { NightshiftError } from '../../../src/model/errors.ts'
import { findCoordinator } from '../../../src/sdk/client/connect.ts'
import { JobHandle } from '../../../src/sdk/client/job.ts'
import { ResultFile } from '../../../src/sdk/client/result-file.ts'
import type { Nightshift } from '../../../src/sdk/client/nightshift.ts'
import { folder } from '../../support/folder.ts'
import { localNetwork } from '../../support/network.ts'

/** Saves a result with these files as the README does. */
async function save(dir: string, ...paths: readonly string[]): Promise<void> {
  const job = new JobHandle(
    {
      jobs: { outputs: async () => paths.map(path => ({ path, size: 6, sha256: hash('sha256', 'theirs') })) },
      download: async () => Readable.from([Buffer.from('theirs')])
    } as unknown as Nightshift,
    'j-a'
  )
  vi.spyOn(job, 'wait').mockResolvedValue(undefined as never)
  for (const file of await job.results()) await file.save(`${dir}/${file.name}`)
}

it('renames result files that would create a Git repository', async () => {
  const dir = await folder()
  await save(dir, '.git/HEAD', '.git/config', '.git/refs/a', 'total.txt')
  await save(dir, 'HEAD', 'head')
  expect((await readdir(dir)).sort()).toEqual(['.git.off', 'HEAD.off', 'head.off', 'total.txt'])
})

it('overwrites an earlier result but does not write through a symlink', async () => {
  const dir = await folder({ keys: 'my own keys', 'result/a.txt': 'a longer text' })
  await symlink('../keys', join(dir, 'result/b.txt'))
  await expect(save(join(dir, 'result'), 'a.txt', 'b.txt')).rejects.toMatchObject({ code: 'NS_E_PATH_UNSAFE' })
  expect(await readFile(join(dir, 'result/a.txt'), 'utf8')).toBe('theirs')
  expect(await readFile(join(dir, 'keys'), 'utf8')).toBe('my own keys')
})

it.each([
  ['is damaged', 'NS_E_BLOB_CORRUPT', () => Readable.from([Buffer.from('thEirs')])],
  ['is short', 'NS_E_BLOB_CORRUPT', () => Readable.from([Buffer.from('the')])],
  ['is refused', 'NS_E_BLOB_MISSING', () => Promise.reject(new NightshiftError('NS_E_BLOB_MISSING', 'gone'))]
])('fails and keeps the earlier file if a download %s', async (_, code, download) => {
  const dir = await folder({ 'a.txt': 'earlier', 'a.txt.part': 'mine' })
  const listed = { path: 'a.txt', size: 6, sha256: hash('sha256', 'theirs') }
  const file = new ResultFile({ download } as unknown as Nightshift, listed)
  await expect(file.text()).rejects.toMatchObject({ code })
  await expect(file.save(join(dir, 'a.txt'))).rejects.toMatchObject({ code })
  expect(await readFile(join(dir, 'a.txt'), 'utf8')).toBe('earlier')
  expect((await readdir(dir)).sort()).toEqual(['a.txt', 'a.txt.part'])
})

it('removes what a killed save has left, but not the file of one that still runs', async () => {
  const dir = await folder()
  const program = `import { saveToUserPath } from './src/fs/replace-file.ts'
    await saveToUserPath(process.argv[1], async () => (console.log('open'), process.stdin))`
  const start = async (name: string) => {
    const child = spawn(process.execPath, ['--input-type=module', '-e', program, join(dir, name)])
    onTestFinished(() => void child.kill())
    await once(child.stdout, 'data')
    return child
  }
  const [killed, running] = [await start('killed.txt'), await start('running.txt')]
  killed.kill('SIGKILL')
  await once(killed, 'exit')
  await save(dir, 'a.txt')
  running.stdin.end('complete')
  await once(running, 'exit')
  expect((await readdir(dir)).sort()).toEqual(['a.txt', 'running.txt'])
})

it('rejects symlinks that leave the directory or point to a hidden path', async () => {
  const dir = await folder({ 'bin/ls': 'mine', 'theirs/.git/config': 'mine', 'theirs/plain/a': '' })
  const theirs = join(dir, 'theirs')
  for (const [name, to] of Object.entries({ away: '../bin', hidden: '.git', near: 'plain' }))
    await symlink(to, join(theirs, name))
  for (const path of ['away/ls', 'away/new/a', 'hidden/config'])
    await expect(save(theirs, path)).rejects.toMatchObject({ code: 'NS_E_PATH_UNSAFE' })
  expect(await readdir(join(dir, 'bin'))).toEqual(['ls'])
  for (const path of ['bin/ls', 'theirs/.git/config']) expect(await readFile(join(dir, path), 'utf8')).toBe('mine')
  await save(theirs, 'near/a', '.own/new/a')
})

it.runIf(process.getuid?.() === 0)('does not write to a directory or through a symlink of another user', async () => {
  const dir = await folder({ '.ssh/id': 'key' })
  const [shared, theirs] = [join(dir, 'tmp'), join(dir, 'theirs')]
  await mkdir(join(shared, 'result'), { recursive: true })
  await chmod(shared, 0o1777)
  await mkdir(theirs)
  await symlink('../.ssh', join(theirs, 'parts'))
  for (const path of [join(shared, 'result'), theirs]) await chown(path, 1234, 1234)
  await expect(save(join(shared, 'result'), 'a.txt')).rejects.toMatchObject({ code: 'NS_E_PATH_UNSAFE' })
  await expect(save(theirs, 'parts/authorized_keys')).rejects.toMatchObject({ code: 'NS_E_PATH_UNSAFE' })
  expect(existsSync(join(dir, '.ssh/authorized_keys'))).toBe(false)
})

it('renames .git in the results archive', async () => {
  const network = await localNetwork(1)
  onTestFinished(network.close)
  const client = await findCoordinator(join(network.dir, 'coordinator'))
  const app = await folder({
    'manifest.json': { name: 'git', version: '0.1', platform: 'python-wasm' },
    'app/main.py': "import os; os.mkdir('/results/.git'); open('/results/.git/config', 'w').close()"
  })
  const job = await client.run({ app, config: { replicas: 1 } })
  await job.wait()
  const { archive } = await client.get<{ archive: string }>(`/v1/computing/jobs/${job.id}/results`)
  expect(await (await fetch(archive)).text()).toContain('.git.off/config')
})
