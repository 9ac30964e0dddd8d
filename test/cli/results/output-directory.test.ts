import { createHash } from 'node:crypto'
import { once } from 'node:events'
import { writeFileSync } from 'node:fs'
import { chmod, chown, link, mkdir, mkdtemp, readdir, readFile, rm, stat, symlink, writeFile } from 'node:fs/promises'
import { type Server } from 'node:http'
import type { AddressInfo } from 'node:net'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { afterEach, beforeEach, expect, it, vi } from 'vitest'
import { Nightshift } from '../../../src/sdk/client/nightshift.ts'
import { getJob } from '../../../src/cli/job/job-get.ts'
import { folder } from '../../support/folder.ts'
import { captureStream } from '../../support/heard.ts'
import { TERMINAL } from '../../../src/cli/terminal.ts'
import { copyResult, ensureOutputSubdir, saveFiles, saveResult } from '../../../src/sdk/results/result-directory.ts'
import { mockCoordinator } from '../../support/mock-coordinator.ts'

/** Results by job; a file's content is its path and job. */
const RESULTS: Readonly<Record<string, readonly string[]>> = {
  monday: ['total.txt', 'parts/1.txt', 'parts/2.txt', 'old/3.txt'],
  tuesday: ['total.txt', 'parts/1.txt'],
  hidden: ['sub/.git/hooks/pre-commit', 'total.txt'],
  repository: ['.git/HEAD', '.git/config', '.git/refs/a', 'parts/HEAD'],
  settings: ['.git/config', 'total.txt'],
  parts: ['head', 'tail'],
  // The last name is too long for the temporary suffix, so the download fails.
  begun: ['objects/a', 'refs/a', 'x'.repeat(255)],
  finished: ['HEAD', 'config'],
  guessed: ['.bashrc', 'notes.txt', 'photos'],
  folders: ['.profile', 'notes.txt', 'notes.txt/x'],
  forged: ['.nightshift-result.json', 'total.txt'],
  blocking: ['.nightshift-result.json/a', '.nightshift-result.json.new/a', 'total.txt'],
  opening: ['new/a', 'link/config'],
  unsorted: ['notes.txt.old', 'notes.txt'],
  broken: ['total.txt', 'x'.repeat(255)],
  chunks: ['Makefile', 'new.txt']
}
/** Content served for dotfiles. */
let forgedRecord = ''

const OVERWRITE = { overwrite: true }
const CONFLICT = { code: 'NS_E_OUTPUT_UNWRITABLE', remedy: expect.stringContaining('--overwrite') as string }

let dir: string
let server: Server
let client: Nightshift
let stderr = ''

beforeEach(async () => {
  dir = await mkdtemp(join(tmpdir(), 'nightshift-test-'))
  const contents = new Map<string, string>()
  const refOf = (path: string, job: string) => {
    const text = path.startsWith('.') ? forgedRecord : `${path} of ${job}`
    const sha256 = createHash('sha256').update(text).digest('hex')
    contents.set(sha256, text)
    return { name: path, size: String(text.length), sha256 }
  }
  server = mockCoordinator((request, response) => {
    const [, , , kind, id = '', part] = (request.url ?? '').split('/')
    if (part === 'chunks') {
      const result = RESULTS[part]?.map(path => ({ ...refOf(path, id), path }))
      response.end(JSON.stringify({ jobId: id, state: 'VERIFIED', result }))
    } else if (part?.startsWith('logs') === true) response.end()
    else if (kind === 'jobs') response.end(JSON.stringify({ results: RESULTS[id]?.map(path => refOf(path, id)) }))
    else response.end(contents.get(id))
  }).listen(0, '127.0.0.1')
  await once(server, 'listening')
  client = new Nightshift({ url: `http://127.0.0.1:${(server.address() as AddressInfo).port}`, token: 'token' })
  stderr = ''
  captureStream('stderr', text => {
    stderr += text
  })
})
afterEach(async () => {
  vi.restoreAllMocks()
  server.closeAllConnections()
  server.close()
  await rm(dir, { recursive: true, force: true })
})

it("refuses a directory with another job's output until that is gone", async () => {
  await saveResult(TERMINAL, client, 'monday', dir)
  const before = await readdir(dir, { recursive: true })
  await expect(saveResult(TERMINAL, client, 'chunks', dir)).rejects.toMatchObject(CONFLICT)
  await expect(copyResult(TERMINAL, dir, [], dir)).rejects.toMatchObject(CONFLICT)
  expect(await readdir(dir, { recursive: true })).toEqual(before)
  for (const name of ['total.txt', 'parts', 'old']) await rm(join(dir, name), { recursive: true })
  await saveResult(TERMINAL, client, 'chunks', dir)
  expect(await readdir(dir)).toContain('new.txt')
})

it("replaces its own job's earlier files, but none that the user wrote or changed", async () => {
  const [earlier, later] = [await client.jobs.outputs('monday'), await client.jobs.outputs('tuesday')]
  await saveFiles(TERMINAL, client, 'retried', earlier, dir)
  await saveFiles(TERMINAL, client, 'retried', later, dir)
  expect(await readFile(join(dir, 'total.txt'), 'utf8')).toBe('total.txt of tuesday')
  await writeFile(join(dir, 'total.txt'), 'corrected by hand')
  await expect(saveFiles(TERMINAL, client, 'retried', earlier, dir)).rejects.toMatchObject(CONFLICT)
  expect(await readFile(join(dir, 'total.txt'), 'utf8')).toBe('corrected by hand')
  expect(await readFile(join(dir, 'parts/1.txt'), 'utf8')).toBe('parts/1.txt of tuesday')
})

it('preserves the mode of a replaced result file', async () => {
  await saveResult(TERMINAL, client, 'monday', dir, OVERWRITE)
  await chmod(join(dir, 'total.txt'), 0o600)
  await saveResult(TERMINAL, client, 'tuesday', dir, OVERWRITE)
  expect((await stat(join(dir, 'total.txt'))).mode & 0o777).toBe(0o600)
})

it('preserves the mode of a replaced app test output', async () => {
  const from = await folder({ 'total.txt': '1' })
  const files = [{ path: 'total.txt', size: 1, sha256: createHash('sha256').update('1').digest('hex') }]
  await copyResult(TERMINAL, from, files, dir)
  await chmod(join(dir, 'total.txt'), 0o600)
  await copyResult(TERMINAL, from, files, dir)
  expect((await stat(join(dir, 'total.txt'))).mode & 0o777).toBe(0o600)
})

it('backs up a user file instead of overwriting it', async () => {
  await writeFile(join(dir, 'total.txt'), 'precious')
  await saveResult(TERMINAL, client, 'monday', dir, OVERWRITE)
  expect(await readFile(join(dir, 'total.txt'), 'utf8')).toBe('total.txt of monday')
  expect(await readFile(join(dir, 'total.txt.old'), 'utf8')).toBe('precious')
  expect(stderr).toContain('total.txt.old')
  await writeFile(join(dir, 'total.txt'), 'corrected by hand')
  await saveResult(TERMINAL, client, 'tuesday', dir, OVERWRITE)
  expect(await readFile(join(dir, 'total.txt.old-2'), 'utf8')).toBe('corrected by hand')
})

it('does not overwrite a backup', async () => {
  await writeFile(join(dir, 'notes.txt'), 'precious')
  await saveResult(TERMINAL, client, 'unsorted', dir, OVERWRITE)
  expect(await readFile(join(dir, 'notes.txt.old.old'), 'utf8')).toBe('precious')
})

it('backs up a user file created during the download', async () => {
  const files = await client.jobs.outputs('parts')
  server.once('request', () => writeFileSync(join(dir, 'tail'), 'mine'))
  await saveFiles(TERMINAL, client, 'parts', files, dir)
  expect(await readFile(join(dir, 'tail.old'), 'utf8')).toBe('mine')
  expect(await readFile(join(dir, 'tail'), 'utf8')).toBe('tail of parts')
})

it('does not record a user file as a result after a failed download', async () => {
  const files = await client.jobs.outputs('parts')
  server.once('request', () => writeFileSync(join(dir, 'tail'), 'mine'))
  const wrong = { path: 'wrong', size: 1, sha256: '0'.repeat(64) }
  await expect(saveFiles(TERMINAL, client, 'parts', [wrong, ...files], dir)).rejects.toMatchObject({
    code: 'NS_E_BLOB_CORRUPT'
  })
  await saveResult(TERMINAL, client, 'tuesday', dir, OVERWRITE)
  expect(await readFile(join(dir, 'tail'), 'utf8')).toBe('mine')
})

it('treats a result file edited during the download as a user file', async () => {
  const files = await client.jobs.outputs('tuesday')
  server.once('request', () => server.once('request', () => writeFileSync(join(dir, 'total.txt'), 'mine')))
  await saveFiles(TERMINAL, client, 'tuesday', files, dir)
  await saveResult(TERMINAL, client, 'monday', dir, OVERWRITE)
  expect(await readFile(join(dir, 'total.txt.old'), 'utf8')).toBe('mine')
})

it('does not take over a user file with identical content', async () => {
  await mkdir(join(dir, 'old'))
  for (const path of ['total.txt', 'old/3.txt']) await writeFile(join(dir, path), `${path} of monday`)
  await saveResult(TERMINAL, client, 'monday', dir, OVERWRITE)
  await saveResult(TERMINAL, client, 'tuesday', dir, OVERWRITE)
  expect(await readFile(join(dir, 'old/3.txt'), 'utf8')).toBe('old/3.txt of monday')
  expect(await readFile(join(dir, 'total.txt.old'), 'utf8')).toBe('total.txt of monday')
})

it('still tracks partial and earlier results after a failed download', async () => {
  await saveResult(TERMINAL, client, 'monday', dir, OVERWRITE)
  await expect(saveResult(TERMINAL, client, 'broken', dir, OVERWRITE)).rejects.toThrow('ENAMETOOLONG')
  await saveResult(TERMINAL, client, 'parts', dir, OVERWRITE)
  expect((await readdir(dir)).sort()).toEqual(['.nightshift-result.json', 'head.off', 'tail'])
})

it('a reused directory holds only the latest result and user files', async () => {
  await saveResult(TERMINAL, client, 'monday', dir, OVERWRITE)
  expect(stderr).toBe('')
  await writeFile(join(dir, 'parts', '2.txt'), 'corrected by hand')
  await writeFile(join(dir, 'notes.txt'), 'mine')

  await saveResult(TERMINAL, client, 'tuesday', dir, OVERWRITE)
  expect((await readdir(dir)).sort()).toEqual(['.nightshift-result.json', 'notes.txt', 'parts', 'total.txt'])
  expect((await readdir(join(dir, 'parts'))).sort()).toEqual(['1.txt', '2.txt'])
  expect(await readFile(join(dir, 'total.txt'), 'utf8')).toBe('total.txt of tuesday')
  expect(stderr).toContain('1 file of an earlier result removed')
  expect(stderr).toContain('unrelated files: notes.txt, parts/2.txt')
})

it('a forged record in a result cannot delete user files', async () => {
  const mine = join(dir, 'notes.txt')
  await writeFile(mine, 'mine')
  const { mtimeMs } = await stat(mine)
  forgedRecord = JSON.stringify({ job: 'x', files: [{ path: 'notes.txt', modifiedMs: mtimeMs }] })
  await saveResult(TERMINAL, client, 'forged', dir)
  expect((await readdir(dir)).sort()).toEqual(['.nightshift-result.json', 'notes.txt', 'total.txt'])
})

it("a result cannot block later results by occupying the record's path", async () => {
  for (const job of ['blocking', 'parts']) await saveResult(TERMINAL, client, job, dir, OVERWRITE)
  expect((await readdir(dir)).sort()).toEqual(['.nightshift-result.json', 'head.off', 'tail'])
})

it("a single chunk's result does not overwrite user files", async () => {
  const address = server.address() as AddressInfo
  const data = await folder({ 'api.json': { url: `http://127.0.0.1:${address.port}`, token: 'token' } })
  await mkdir(join(dir, 'result'))
  await writeFile(join(dir, 'result', 'Makefile'), 'mine')
  captureStream('stdout', () => undefined)
  await getJob('j-aaaaaaaaaaaaaaaa', { chunk: 0, out: dir, overwrite: true, data, output: 'table' })
  expect(await readFile(join(dir, 'result', 'Makefile.old'), 'utf8')).toBe('mine')
  expect(stderr).toContain('Makefile.old')
})

it('a forged record from an app test cannot delete user files', async () => {
  const mine = join(dir, 'notes.txt')
  await writeFile(mine, 'mine')
  const { mtimeMs } = await stat(mine)
  const record = { job: 'x', files: [{ path: 'notes.txt', modifiedMs: mtimeMs }] }
  // A record written by an earlier release.
  const kept = { files: [{ path: '.nightshift-result.json', modifiedMs: 1 }] }
  await writeFile(join(dir, '.nightshift-result.json'), JSON.stringify(kept))
  const made = await folder({ '.nightshift-result.json': record, 'total.txt': 'theirs' })
  const files = ['.nightshift-result.json', 'total.txt'].map(path => ({ path, size: 1, sha256: '' }))
  await copyResult(TERMINAL, made, files, dir)
  expect((await readdir(dir)).sort()).toEqual(['.nightshift-result.json', 'notes.txt', 'total.txt'])
})

it('writes hidden files only to a dedicated result directory', async () => {
  await writeFile(join(dir, 'notes.txt'), 'mine')
  await expect(saveResult(TERMINAL, client, 'hidden', dir)).rejects.toMatchObject({ code: 'NS_E_USAGE' })
  expect(await readdir(dir)).toEqual(['notes.txt'])
  await rm(join(dir, 'notes.txt'))
  await saveResult(TERMINAL, client, 'hidden', dir)
  await writeFile(join(dir, 'notes.txt'), 'mine')
  await saveResult(TERMINAL, client, 'hidden', dir)
})

it('a result cannot claim a directory by naming all its entries', async () => {
  const home = await folder({ '.bashrc': 'mine', 'notes.txt': 'mine', 'photos/1.jpg': 'mine' })
  await expect(saveResult(TERMINAL, client, 'guessed', home)).rejects.toMatchObject({ code: 'NS_E_USAGE' })
  expect(await readFile(join(home, '.bashrc'), 'utf8')).toBe('mine')
})

it('a result cannot claim a directory by treating its files as directories', async () => {
  await writeFile(join(dir, 'notes.txt'), 'mine')
  await expect(saveResult(TERMINAL, client, 'folders', dir)).rejects.toMatchObject({ code: 'NS_E_USAGE' })
  expect(await readdir(dir)).toEqual(['notes.txt'])
})

it('resumes an interrupted download with hidden files', async () => {
  await writeFile(join(dir, 'total.txt'), 'total.txt of hidden')
  await saveResult(TERMINAL, client, 'hidden', dir)
  expect(await readdir(dir)).toContain('sub')
})

it('disables Git repositories in a result', async () => {
  await saveResult(TERMINAL, client, 'repository', dir)
  expect((await readdir(join(dir, '.git.off'))).sort()).toEqual(['HEAD.off', 'config', 'refs'])
  expect(stderr).toContain(`.git/HEAD is ${join(dir, '.git.off/HEAD.off')}`)
  const made = await folder({ HEAD: 'theirs', 'refs/a': 'theirs' })
  const files = ['HEAD', 'refs/a'].map(path => ({ path, size: 6, sha256: '' }))
  await copyResult(TERMINAL, made, files, join(dir, 'tried'))
  expect(await readdir(join(dir, 'tried'))).toContain('HEAD.off')
})

it('disables .git/config, which a later "git init" would keep', async () => {
  await saveResult(TERMINAL, client, 'settings', dir)
  expect(await readdir(dir)).not.toContain('.git')
  expect(await readdir(join(dir, '.git.off'))).toEqual(['config'])
})

it('two results cannot combine into a Git repository', async () => {
  await saveResult(TERMINAL, client, 'begun', dir, OVERWRITE).catch(() => undefined)
  await saveResult(TERMINAL, client, 'finished', dir, OVERWRITE)
  expect(await readdir(dir)).not.toContain('HEAD')
})

it('renames "head", which is HEAD on case-insensitive file systems', async () => {
  await saveResult(TERMINAL, client, 'parts', dir)
  expect(await readdir(dir)).not.toContain('head')
})

it('does not follow symlinks out of the output directory', async () => {
  const home = await folder({ '.profile': 'mine', '.config/x': 'mine', 'notes.txt': 'mine' })
  const sha256 = createHash('sha256').update('total.txt of monday').digest('hex')
  // Temporary names of partial files.
  for (const name of [`total.txt.${sha256.slice(0, 12)}.part`, '.nightshift-result.json.new'])
    await symlink(join(home, '.profile'), join(dir, name))
  await saveResult(TERMINAL, client, 'monday', dir, OVERWRITE)
  expect(await readFile(join(home, '.profile'), 'utf8')).toBe('mine')

  await rm(join(dir, 'parts'), { recursive: true })
  await symlink(home, join(dir, 'parts'))
  await expect(saveResult(TERMINAL, client, 'tuesday', dir, OVERWRITE)).rejects.toMatchObject({
    code: 'NS_E_PATH_UNSAFE'
  })
  expect((await readdir(home, { recursive: true })).sort()).toEqual(['.config', '.config/x', '.profile', 'notes.txt'])
})

it('does not append to a user file through a hard link', async () => {
  const profile = join(await folder({ '.profile': 'mine' }), '.profile')
  const sha256 = createHash('sha256').update('total.txt of monday').digest('hex')
  await link(profile, join(dir, `total.txt.${sha256.slice(0, 12)}.part`))
  await saveResult(TERMINAL, client, 'monday', dir)
  expect(await readFile(profile, 'utf8')).toBe('mine')
})

it("a forged hash cannot delete another program's partial download", async () => {
  await writeFile(join(dir, 'film.mp4.part'), 'mine')
  await expect(saveFiles(TERMINAL, client, 'monday', [{ path: 'film', size: 0, sha256: 'mp4' }], dir)).rejects.toThrow(
    'hash'
  )
  expect(await readFile(join(dir, 'film.mp4.part'), 'utf8')).toBe('mine')
})

it('a planted record cannot mark existing files as results', async () => {
  const record = { files: [{ path: '.git/config', modifiedMs: 1 }] }
  const clone = await folder({ '.git/config': 'mine', '.nightshift-result.json': record })
  const made = await folder({ '.git/config': 'theirs' })
  const moved = copyResult(TERMINAL, made, [{ path: '.git/config', size: 6, sha256: '' }], clone)
  await expect(moved).rejects.toMatchObject({ code: 'NS_E_USAGE' })
  expect(await readFile(join(clone, '.git/config'), 'utf8')).toBe('mine')
})

it('rejects a dangling symlink that the result would make resolvable', async () => {
  const clone = await folder({ '.git/config': 'mine' })
  await symlink('new/../.git', join(clone, 'link'))
  await expect(saveResult(TERMINAL, client, 'opening', clone)).rejects.toMatchObject({ code: 'NS_E_PATH_UNSAFE' })
  expect(await readFile(join(clone, '.git/config'), 'utf8')).toBe('mine')
})

it('rejects a symlink reached through another Unicode normalization', async () => {
  const clone = await folder({ '.git/config': 'mine' })
  await symlink('.git', join(clone, '\u00e9'))
  const files = (await client.jobs.outputs('opening')).slice(1).map(file => ({ ...file, path: 'e\u0301/config' }))
  await expect(saveFiles(TERMINAL, client, 'opening', files, clone)).rejects.toMatchObject({ code: 'NS_E_USAGE' })
  expect(await readFile(join(clone, '.git/config'), 'utf8')).toBe('mine')
})

it.runIf(process.platform === 'linux')('rejects a symlink whose real path exceeds PATH_MAX', async () => {
  const [clone, home] = [await folder(), await folder()]
  const name = 'n'.repeat(250)
  const deep = `${name}/`.repeat(Math.floor((4090 - clone.length) / 251))
  await mkdir(join(clone, deep), { recursive: true })
  await symlink(deep, join(clone, 'deep'))
  const link = join('deep', 'l'.repeat(255))
  await symlink(home, join(clone, link))
  const made = await ensureOutputSubdir(clone, join(link, 'made')).catch((error: unknown) => error)
  await rm(join(clone, link))
  expect(await readdir(home)).toEqual([])
  expect(made).toMatchObject({ code: 'NS_E_PATH_UNSAFE' })
})

it('saves concurrent results through a symlink to another disk', async () => {
  const disk = await folder({ 'lost+found/1': '', '.DS_Store': '' })
  await symlink(disk, join(dir, 'disk'))
  await saveResult(TERMINAL, client, 'monday', join(disk, 'first'))
  await Promise.all(
    [...'abcdefgh'].map(async name => await saveResult(TERMINAL, client, 'tuesday', join(dir, 'disk', name)))
  )
  await saveResult(TERMINAL, client, 'tuesday', join(dir, 'alone'))
  for (const name of 'abcdefgh')
    for (const file of ['total.txt', 'parts/1.txt'])
      expect(await readFile(join(disk, name, file))).toEqual(await readFile(join(dir, 'alone', file)))
})

it.runIf(process.getuid?.() === 0)(
  'rejects an output directory that another user pre-created in a sticky directory',
  async () => {
    await chmod(dir, 0o1777)
    await mkdir(join(dir, 'out'))
    await chown(join(dir, 'out'), 65534, 65534)
    for (const name of ['out', 'out/monday'])
      await expect(saveResult(TERMINAL, client, 'monday', join(dir, name))).rejects.toMatchObject({
        code: 'NS_E_PATH_UNSAFE'
      })
    await saveResult(TERMINAL, client, 'monday', join(dir, 'mine'))
  }
)

it.runIf(process.getuid?.() === 0)(
  "rejects another user's entries in a sticky output directory, also through a symlink",
  async () => {
    const refused = { code: 'NS_E_PATH_UNSAFE' }
    const record = join(dir, '.nightshift-result.json')
    await chmod(dir, 0o1777)
    await saveResult(TERMINAL, client, 'monday', dir)
    // The other user recreates a directory of the previous result.
    await chown(join(dir, 'old'), 65534, 65534)
    await expect(saveResult(TERMINAL, client, 'tuesday', dir)).rejects.toMatchObject(refused)
    await chown(join(dir, 'old'), 0, 0)
    await chown(record, 65534, 65534)
    await expect(saveResult(TERMINAL, client, 'tuesday', dir)).rejects.toMatchObject(refused)
    expect(await readdir(join(dir, 'old'))).toEqual(['3.txt'])
    await rm(record)
    await chown(join(dir, 'parts'), 65534, 65534)
    await expect(saveResult(TERMINAL, client, 'tuesday', dir)).rejects.toMatchObject(refused)
    const link = join(await folder(), 'out')
    await mkdir(join(dir, 'parts/out'))
    await symlink(join(dir, 'parts/out'), link)
    await expect(saveResult(TERMINAL, client, 'tuesday', link)).rejects.toMatchObject(refused)
  }
)
