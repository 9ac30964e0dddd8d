import { createHash } from 'node:crypto'
import { once } from 'node:events'
import { chmod, chown, lchown, mkdir, readdir, readFile, rm, symlink, writeFile } from 'node:fs/promises'
import { createServer } from 'node:http'
import type { AddressInfo } from 'node:net'
import { join } from 'node:path'
import { afterEach, beforeEach, expect, it, vi } from 'vitest'
import { writeEndpoint } from '../../../src/api/endpoint.ts'
import { unfinishedName } from '../../../src/cli/job/result-folder.ts'
import { runCommand } from '../../../src/cli/program.ts'
import type { ChunkResult } from '../../../src/model/block.ts'
import { type FileRef, resultHash } from '../../../src/model/files.ts'
import { configFolder } from '../../../src/util/paths.ts'
import { folder } from '../../support/folder.ts'
import { hear, type } from '../../support/heard.ts'

const contents = new Map<string, string>()
/** as the coordinator accepts them for the next job; the last of a chunk counts */
let results: readonly ChunkResult[] = []
let trustsOthers = true
const before = process.cwd()

const server = createServer(({ url = '' }, response) => {
  if (contents.get(url.slice(-64)) !== 'gone') response.end(answerTo(url))
  else response.writeHead(404).end(JSON.stringify({ error: { code: 'NS_E_BLOB_MISSING', message: 'it is gone' } }))
})

function answerTo(url: string): string {
  const run = { id: 'j-aaaaaaaaaaaaaaaa', state: 'COMPLETED', chunks: { active: 0, done: 1 } }
  const last = url.slice(url.lastIndexOf('/') + 1)
  const counted = new Map(results.map(({ chunk, files }) => [String(chunk), files]))
  if (url.includes('/content/')) return contents.get(last) ?? ''
  if (last === 'events') return `data: ${JSON.stringify(run)}\n\n`
  if (last === 'chunk-results') return results.map(result => `${JSON.stringify(result)}\n`).join('')
  return JSON.stringify({
    machines: [],
    image: {},
    trustsOthers,
    job: { run },
    jobId: run.id,
    attempts: [{ result: resultHash({ exitCode: 0, files: counted.get(last) ?? [] }) }],
    results: [...counted.values()].flat().map(file => ({ ...file, name: file.path }))
  })
}

beforeEach(async () => {
  await once(server.listen(0, '127.0.0.1'), 'listening')
  const url = `http://127.0.0.1:${(server.address() as AddressInfo).port}`
  vi.stubEnv('NIGHTSHIFT_CONFIG', await folder({ 'api.json': { url, token: 'token' } }))
  for (const name of ['NIGHTSHIFT_DATA', 'NIGHTSHIFT_CLUSTER']) vi.stubEnv(name, await folder())
  process.chdir(await folder())
})
afterEach(() => {
  process.chdir(before)
  vi.unstubAllEnvs()
  server.closeAllConnections()
  server.close()
})

function result(chunk: number, left: Readonly<Record<string, string>>, exitCodes = [0]): ChunkResult {
  const ends = exitCodes.map((code, i) => `${i} ${code} 1 0 0\n`).join('')
  const all = { '.nightshift/out': '', '.nightshift/err': '', '.nightshift/ends': ends, ...left }
  const files = Object.entries(all).map(([path, text]) => {
    const sha256 = createHash('sha256').update(text).digest('hex')
    contents.set(sha256, text)
    return { path: `${chunk}/${path}`, size: text.length, sha256 }
  })
  return { chunk, files }
}

/** Maps the values a and b. Returns what it says, and what is in the folder for machines of others then. */
async function map(accepted: readonly ChunkResult[], ...options: readonly string[]) {
  results = accepted
  let told = ''
  hear('stderr', text => (told += text))
  const words = ['--trust', 'open', ...options, '--', 'pack', '{}', ':::', 'a', 'b']
  const exitCode = await runCommand(['node', 'nightshift', 'map', ...words])
  const files: Record<string, string> = {}
  for (const entry of await readdir('from-others', { withFileTypes: true }))
    if (entry.isFile()) files[entry.name] = await readFile(join('from-others', entry.name), 'utf8')
  return { exitCode, told, files }
}

it.each([
  ['a machine of others that the coordinator trusts brings none', true, ['--image', 'busybox'], ['from-others']],
  ['a machine of its user brings', true, [], ['.profile', 'json.py']],
  ["a stranger's image brings none", false, ['--image', 'busybox'], ['from-others']],
  ['an image that its user trusts brings all', false, ['--image', 'busybox', '--overwrite'], ['.profile', 'json.py']]
])('%s of the files that programs obey', async (_, hasFriends, options, placed) => {
  trustsOthers = hasFriends
  const { url } = JSON.parse(await readFile(join(configFolder(), 'api.json'), 'utf8')) as { url: string }
  const here = await folder()
  await writeEndpoint(here, { url, token: 'token' })
  results = [result(0, { '.profile': 'code', 'json.py': 'code' })]
  hear('stderr', () => undefined)
  expect(await runCommand(['node', 'nightshift', 'map', '--data', here, ...options, '--', 'pack', ':::', 'a'])).toBe(0)
  expect((await readdir('.')).sort()).toEqual(placed)
})

it("a stranger's image brings what the command names to its place, and replaces no script of the user", async () => {
  trustsOthers = false
  const { url } = JSON.parse(await readFile(join(configFolder(), 'api.json'), 'utf8')) as { url: string }
  const here = await folder()
  await writeEndpoint(here, { url, token: 'token' })
  await writeFile('sim.py', 'mine')
  results = [result(0, { 'a.csv': 'data', 'sim.py': 'code' })]
  hear('stderr', () => undefined)
  const words = ['--data', here, '--image', 'python', '--', 'python3', 'sim.py', '{}.csv', ':::', 'a']
  expect(await runCommand(['node', 'nightshift', 'map', ...words])).toBe(0)
  expect((await readdir('.')).sort()).toEqual(['a.csv', 'sim.py', 'sim.py.new'])
  expect(await readFile('sim.py', 'utf8')).toBe('mine')
})

it('a command that runs again does not replace the files of those that are done', async () => {
  await map([result(0, { 'a.gz': 'right' }), result(1, { 'b.gz': 'half' }, [1])])
  const { files, told } = await map([result(0, { 'a.gz': 'lie', 'b.gz': 'whole' })], '--resume-failed')
  expect(files).toEqual({ 'a.gz': 'right', 'a_2.gz': 'lie', 'b.gz': 'whole' })
  expect(told).toContain('several commands wrote from-others/a.gz')
})

it('a command that runs again replaces what it left in a chunk with others', async () => {
  await map([result(0, { 'a.gz': 'right', 'b.gz': 'half' }, [0, 1])], '--chunk', '2')
  const { files } = await map([result(0, { 'b.gz': 'whole' })], '--resume-failed')
  expect(files).toEqual({ 'a.gz': 'right', 'b.gz': 'whole' })
})

it('a call says which files of an earlier one were replaced under names that machines of others chose', async () => {
  await map([result(0, { 'a.gz': 'right', 'earlier.gz': 'right' }), result(1, {})])
  const { told } = await map([result(0, { 'a.gz': 'right', 'earlier.gz': 'lie' }), result(1, {})])
  expect(told).toContain('replaced from-others/earlier.gz of an earlier call')
})

it.each([
  ['was taken', {}, 3, {}],
  ['broke off after its first files', { '.nightshift/1.name': '../x', '.nightshift/1.file': '' }, 0, { 'a.gz': 'a' }]
])('the files of a result that %s go when it proves wrong', async (_, more, exitCode, left) => {
  const lie = result(0, { 'a.gz': 'lie', 'more.gz': 'lie', ...more })
  const ended = await map([lie, result(0, { 'a.gz': 'a' }), result(1, { 'b.gz': 'b' })])
  expect([ended.exitCode, ended.files]).toEqual([exitCode, { ...left, 'b.gz': 'b' }])
})

it('a result with a folder in the place of an unfinished file does not end the call', async () => {
  const beside = unfinishedName('a.gz', result(0, { 'a.gz': 'lie' }).files.at(-1) as FileRef)
  const { exitCode, told } = await map([result(0, { [`${beside}/x`]: '', 'a.gz': 'lie' }), result(1, {})])
  expect([exitCode, told]).toEqual([3, expect.stringContaining('1 of 2 done')])
})

it('a wrong result whose files the coordinator has removed by now does not end the call', async () => {
  const { exitCode, files } = await map([result(0, { 'a.gz': 'gone' }), result(0, { 'a.gz': 'a' }), result(1, {})])
  expect([exitCode, files]).toEqual([0, { 'a.gz': 'a' }])
})

it('a result that proves wrong before its turn is not printed', async () => {
  let printed = ''
  hear('stdout', text => (printed += text))
  // the first command has no result, which is known only at the end
  const { exitCode } = await map([result(1, { 'b.gz': '', '.nightshift/out': 'lie' }), result(1, {})])
  expect([exitCode, printed]).toEqual([3, ''])
})

it.each([
  ['more folders than a result may', 400, 251],
  ['a longer path than a result may', 1, 1000]
])('a result whose notes name %s gets nothing written', async (_, names, depth) => {
  const notes = Array.from({ length: names }, (_, i) => ({
    [`.nightshift/${i}.name`]: `./${i}/${'a/'.repeat(depth)}x`,
    [`.nightshift/${i}.file`]: ''
  }))
  // without a bound the first file ends it, so that this test does not make the folders
  const lie = result(0, Object.assign({ 'a.gz': 'lie', 'a.gz/x': '' }, ...notes) as Record<string, string>)
  const { exitCode, files } = await map([lie, result(1, { '.nightshift/1.name': './b\\n', '.nightshift/1.file': 'b' })])
  expect([exitCode, files]).toEqual([3, { 'b\\n': 'b' }])
})

it.runIf(process.getuid?.() === 0)("no log of commands is written where another user's link leads", async () => {
  const results = [result(0, { 'a.gz': '' }), result(1, {})]
  await writeFile('keys', '')
  await symlink('keys', 'log')
  await map(results, '--joblog', 'log')
  const own = await readFile('keys', 'utf8')
  expect(own).toContain('pack b')
  await lchown('log', 4711, 4711)
  expect((await map(results, '--joblog', 'log')).told).toContain('NS_E_PATH_UNSAFE')
  // nor to that of a third user, which they may only read
  await chown('keys', 4712, 4712)
  await chmod('.', 0o755)
  expect((await map(results, '--joblog', 'log')).told).toContain('NS_E_PATH_UNSAFE')
  expect(await readFile('keys', 'utf8')).toBe(own)
  // nor is a file made where it leads
  await rm('keys')
  expect((await map(results, '--joblog', 'log')).told).toContain('NS_E_OUTPUT_UNWRITABLE')
  expect(await readdir('.')).not.toContain('keys')
})

it('a value of a stranger is no line of its own in the log, which a link may lead to allowed keys', async () => {
  await map([result(0, { 'a.gz': '' }), result(1, {})], '--joblog', 'log', '--grid', 'x=1\nssh-ed25519 KEY\n')
  expect(await readFile('log', 'utf8')).toMatch(/^Seq.*\n\d\t.*KEY.*\n\d\t.*KEY.*\n$/)
})

it('nor is it one for npm or Python, which know more ends of lines', async () => {
  await map([result(0, { 'a.gz': '' }), result(1, {})], '--joblog', 'log', '--grid', 'x=1\r\v\f\x1c\x85\u2028import os')
  expect(await readFile('log', 'utf8')).toContain(`1${'\0'.repeat(6)}import os`)
})

it('a link that came with the folder of a stranger leads --results to no folder of other things', async () => {
  const results = [result(0, { 'a.gz': '' }), result(1, {})]
  const [home, empty] = [await folder({ notes: '' }), await folder()]
  await Promise.all([symlink(home, 'out'), symlink(empty, 'disk'), mkdir('from-others')])
  expect((await map(results, '--results', 'out')).told).toContain('among other files')
  expect(await readdir(home)).toEqual(['notes'])
  type('y\n')
  for (const _ of ['first', 'again']) expect((await map(results, '--results', 'disk')).exitCode).toBe(0)
  expect(await readdir(join(empty, '1'))).toEqual(['a', 'b'])
})

it('nor does it lead --joblog to a file of other things, which a shell may run', async () => {
  const results = [result(0, { 'a.gz': '' }), result(1, {})]
  const home = await folder({ 'config.fish': 'mine', '.bashrc.d/a': '' })
  await Promise.all([symlink(join(home, 'config.fish'), 'log'), symlink(join(home, '.bashrc.d'), 'hidden')])
  await Promise.all([symlink(home, 'disk'), mkdir('from-others')])
  for (const log of ['log', 'hidden/log', 'disk/config.fish'])
    expect((await map(results, '--joblog', log)).told).toContain('by a link')
  expect(await readFile('log', 'utf8')).toBe('mine')
  expect(await readdir('hidden')).toEqual(['a'])
  for (const _ of ['first', 'again']) expect((await map(results, '--joblog', 'disk/log')).exitCode).toBe(0)
  expect(await readFile('disk/log', 'utf8')).toMatch(/^Seq.*\n(\d\t.*\n){4}$/)
})
