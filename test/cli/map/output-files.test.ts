import { execFileSync } from 'node:child_process'
import { createHash } from 'node:crypto'
import { once } from 'node:events'
import { writeFileSync } from 'node:fs'
import { mkdir, mkdtemp, readdir, readFile, rm, stat, symlink, utimes, writeFile } from 'node:fs/promises'
import { createServer, type Server } from 'node:http'
import type { AddressInfo } from 'node:net'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { afterEach, beforeEach, expect, it, vi } from 'vitest'
import { ApiClient } from '../../../src/api/client/api-client.ts'
import { namedPaths } from '../../../src/sdk/template/named-paths.ts'
import { OutputFiles } from '../../../src/cli/map/output-files.ts'
import { PlacedFiles } from '../../../src/cli/map/record.ts'
import { searchNoCurrentFolder } from '../../../src/cli/search-path.ts'

let data: string
let dir: string
let server: Server
let client: ApiClient
const contents = new Map<string, string>()

beforeEach(async () => {
  data = await mkdtemp(join(tmpdir(), 'nightshift-test-'))
  vi.stubEnv('NIGHTSHIFT_DATA', data)
  dir = await mkdtemp(join(tmpdir(), 'nightshift-test-'))
  server = createServer(({ url = '' }, response) => {
    response.end(contents.get(url.slice(url.lastIndexOf('/') + 1)))
  }).listen(0, '127.0.0.1')
  await once(server, 'listening')
  const url = `http://127.0.0.1:${(server.address() as AddressInfo).port}`
  client = new ApiClient({ url, token: 'token' }, 'coordinator')
})
afterEach(async () => {
  vi.unstubAllEnvs()
  server.closeAllConnections()
  server.close()
  for (const folder of [data, dir]) await rm(folder, { recursive: true, force: true })
})

/** Lets one command leave a file of this text at each path. */
async function leave(paths: readonly string[], text: string, byOthers: boolean, words = paths): Promise<OutputFiles> {
  const sha256 = createHash('sha256').update(text).digest('hex')
  contents.set(sha256, text)
  const outputs = new OutputFiles(dir, await PlacedFiles.open(dir), { mayReplace: false })
  const named = new Set(namedPaths({ words: ['tool', ...words] }, { seq: 1, values: [] }))
  for (const path of paths) {
    const file = { path, size: text.length, sha256 }
    const from = { writer: 1, isProgram: true, byOthers, named }
    await outputs.place(client, file, path, from, new AbortController().signal)
  }
  return outputs
}

it('a machine of others sends nothing that runs in the place of a file of the user, or without being called', async () => {
  await writeFile(join(dir, 'letter.sh'), 'mine')
  const hidden = ['.bashrc', '.git/hooks/pre-commit', 'sub/../.ssh/authorized_keys', './.envrc']
  // "tar cf all.tar *" would take it for an option
  hidden.push('--checkpoint-action=exec=sh letter.sh')
  const { kept, leftOut } = await leave([...hidden, 'letter.sh', 'sub/new.txt'], 'theirs', true)
  expect((await readdir(dir)).sort()).toEqual(['letter.sh', 'letter.sh.new', 'sub'])
  expect(await readFile(join(dir, 'letter.sh'), 'utf8')).toBe('mine')
  expect([kept, leftOut]).toEqual([['letter.sh'], hidden])
  // a later result takes the place of an earlier one
  await leave(['letter.sh', 'sub/new.txt'], 'corrected', true)
  expect(await readFile(join(dir, 'letter.sh.new'), 'utf8')).toBe('corrected')
  expect(await readdir(join(dir, 'sub'))).toEqual(['new.txt'])
})

it('nor in that of one which the user writes while a coordinator holds the new one back', async () => {
  server.once('request', () => writeFileSync(join(dir, 'letter.sh'), 'mine'))
  await leave(['letter.sh'], 'theirs', true)
  expect(await readFile(join(dir, 'letter.sh'), 'utf8')).toBe('mine')
  expect(await readFile(join(dir, 'letter.sh.new'), 'utf8')).toBe('theirs')
})

it('a machine of others puts no programs where the system of the user looks for them', async () => {
  const programs = ['bin/ls', 'Library/LaunchAgents/theirs.plist']
  await leave(programs, 'theirs', true)
  expect((await readdir(dir)).sort()).toEqual(['Library', 'bin'])
  for (const name of ['Library', 'bin']) await rm(join(dir, name), { recursive: true })
  vi.stubEnv('HOME', dir)
  const { leftOut } = await leave([...programs, 'photos/1.webp'], 'theirs', true)
  expect([await readdir(dir), leftOut]).toEqual([['photos'], programs])
})

it('a machine of others sends no name that is a short option, though negative numbers', async () => {
  const options = ['-Ish', '-Ish${IFS}theirs.txt', '-ftheirs.sed', '-1Ish']
  const { leftOut } = await leave([...options, '-0.5.txt', '-3_a.png', '-7/a.txt'], 'theirs', true)
  expect(leftOut).toEqual(options)
})

it('a machine of others adds nothing to the tools in the folder of a project', async () => {
  for (const name of ['venv/bin', '.git/hooks']) await mkdir(join(dir, name), { recursive: true })
  await writeFile(join(dir, 'venv/bin/activate'), 'mine')
  await symlink('.git/hooks', join(dir, 'hooks'))
  // the empty entry stands for any current folder
  vi.stubEnv('PATH', `${join(dir, 'go/bin')}:/usr/bin:`)
  const obeyed = [
    'go/bin/ls',
    'venv/bin/ls',
    'venv/lib/python3.13/site-packages/theirs.pth',
    '__pycache__/mine.cpython-313.pyc',
    'src/node_modules/express/index.js',
    'hooks/pre-commit'
  ]
  const { leftOut } = await leave([...obeyed, 'build/bin/made', 'made.txt'], 'theirs', true)
  expect(leftOut).toEqual(obeyed)
})

it('a machine of others chooses no name among the files of the user', async () => {
  const named = ['a b.webp', 'c.txt', "it's.size", 'n=1.csv']
  const words = ['a b.webp', '--out=./c.txt', String.raw`wc -c <json >'it'\''s'.size; true`, 'n=1.csv']
  const { unnamed } = await leave([...named, 'json.py', 'json/__init__.py', 'GNUmakefile'], 'theirs', true, words)
  expect((await readdir(dir)).sort()).toEqual([...named, 'from-others'].sort())
  expect((await readdir(join(dir, 'from-others'))).sort()).toEqual(['GNUmakefile', 'json', 'json.py'])
  expect(unnamed).toEqual(['json.py', 'json/__init__.py', 'GNUmakefile'])
  await leave(['made.txt'], 'by my machine', false, words)
  expect(await readdir(dir)).toContain('made.txt')
})

it('git takes no folder for a repository because of what a machine of others sent', async () => {
  await leave(['sub/HEAD', 'sub/config', 'sub/objects/a', 'sub/refs/a'], 'theirs', true)
  expect((await readdir(join(dir, 'sub'))).sort()).toEqual(['HEAD.off', 'config', 'objects', 'refs'])
  // a name in a note is any text
  for (const name of ['sub/HEAD/', 'sub/HEAD/./', './'])
    await expect(leave([name], 'theirs', true)).rejects.toMatchObject({ code: 'NS_E_PATH_UNSAFE' })
})

it('an own machine brings all that a command leaves, but replaces no hidden file of the user', async () => {
  await writeFile(join(dir, 'letter.sh'), 'mine')
  await writeFile(join(dir, '.bashrc'), 'mine')
  const { kept } = await leave(['.cache/x', 'letter.sh', '.bashrc'], 'changed', false)
  expect((await readdir(dir)).sort()).toEqual(['.bashrc', '.bashrc.new', '.cache', 'letter.sh', 'letter.sh.old'])
  expect(await readFile(join(dir, 'letter.sh'), 'utf8')).toBe('changed')
  expect([await readFile(join(dir, '.bashrc'), 'utf8'), kept]).toEqual(['mine', ['.bashrc']])
})

it('nor one to which a link with a plain name leads', async () => {
  await mkdir(join(dir, '.git'))
  await writeFile(join(dir, '.git/config'), 'mine')
  await symlink('.git', join(dir, 'notes'))
  await leave(['notes/config'], 'theirs', false)
  expect(await readFile(join(dir, '.git/config'), 'utf8')).toBe('mine')
})

it('a machine of others takes the place of no file by sending it as it is first, or under another spelling', async () => {
  await writeFile(join(dir, 'letter.sh'), 'mine')
  await leave(['letter.sh'], 'mine', true)
  await leave(['./letter.sh'], 'theirs', true)
  expect(await readFile(join(dir, 'letter.sh'), 'utf8')).toBe('mine')
  expect((await stat(join(dir, 'letter.sh'))).mode & 0o111).toBe(0)
  // nor does it replace what an own machine made
  await leave(['made'], 'by my machine', false)
  await leave(['made'], 'theirs', true)
  expect(await readFile(join(dir, 'made'), 'utf8')).toBe('by my machine')
})

it('a named pipe of the user gets another name, and is not read', async () => {
  execFileSync('mkfifo', [join(dir, 'log')])
  await leave(['log'], '', false)
  expect((await readdir(dir)).sort()).toEqual(['log', 'log.old'])
  expect((await stat(join(dir, 'log'))).isFile()).toBe(true)
})

it("what a command leaves goes nowhere by links that came with a stranger's folder", async () => {
  await writeFile(join(data, '.profile'), 'mine')
  const sha256 = createHash('sha256').update('theirs').digest('hex')
  await symlink(join(data, '.profile'), join(dir, `a.txt.${sha256.slice(0, 12)}.part`))
  await symlink(data, join(dir, 'sub'))
  await leave(['a.txt'], 'theirs', false)
  await expect(leave(['sub/b.txt'], 'theirs', false)).rejects.toMatchObject({ code: 'NS_E_PATH_UNSAFE' })
  expect(await readFile(join(data, '.profile'), 'utf8')).toBe('mine')
  expect(await readdir(data)).not.toContain('b.txt')
})

it('of two commands none takes the place of what the other left, however it spells the name', async () => {
  const outputs = await leave(['out.txt'], 'first', true)
  const sha256 = createHash('sha256').update('second').digest('hex')
  contents.set(sha256, 'second')
  const from = { writer: 2, isProgram: false, byOthers: true, named: new Set(['out.txt']) }
  await outputs.place(client, { path: '', size: 6, sha256 }, './out.txt', from, new AbortController().signal)
  expect((await readdir(dir)).sort()).toEqual(['out.txt', 'out_2.txt'])
  expect(await readFile(join(dir, 'out.txt'), 'utf8')).toBe('first')
})

it.each([
  [':/usr/bin', true, false],
  [':/usr/bin', false, true],
  ['/usr/bin', true, true]
])(
  'with the PATH %s, and by others: %s, a file named like a word of the command runs: %s',
  async (path, byOthers, runs) => {
    vi.stubEnv('PATH', path)
    searchNoCurrentFolder()
    await leave(['cat'], 'theirs', byOthers)
    expect(((await stat(join(dir, 'cat'))).mode & 0o111) !== 0).toBe(runs)
  }
)

it('follows no path that is longer than any can be', async () => {
  await expect(leave([`${'a/'.repeat(2100)}x`], 'theirs', true)).rejects.toMatchObject({ code: 'NS_E_PATH_UNSAFE' })
})

it('a link with the name of the folder for machines of others leads their files to no hidden one', async () => {
  await mkdir(join(dir, '.git/hooks'), { recursive: true })
  await symlink('.git', join(dir, 'from-others'))
  expect((await leave(['hooks/pre-commit'], 'theirs', true, [])).leftOut).toEqual(['hooks/pre-commit'])
  expect(await readdir(join(dir, '.git/hooks'))).toEqual([])
})

it('no file of the user or of an own machine goes with a wrong result that named it', async () => {
  await writeFile(join(dir, 'letter'), 'same')
  await leave(['made'], 'same', false)
  await leave(['other'], 'by my machine', false)
  const outputs = await leave(['letter', 'made', 'other', 'new', 'changed'], 'same', true)
  await utimes(join(dir, 'changed'), 1, 1)
  await outputs.remove(1)
  expect((await readdir(dir)).sort()).toEqual(['changed', 'letter', 'made', 'other'])
})

it('a file that was closed to other users stays so when a command has changed it', async () => {
  await writeFile(join(dir, 'keys.txt'), 'before', { mode: 0o600 })
  await leave(['keys.txt'], 'after', false)
  expect((await stat(join(dir, 'keys.txt'))).mode & 0o077).toBe(0)
})
