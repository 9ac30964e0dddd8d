import { createHash } from 'node:crypto'
import { once } from 'node:events'
import { mkdir, readdir, readFile, stat, symlink, writeFile } from 'node:fs/promises'
import type { AddressInfo } from 'node:net'
import { join } from 'node:path'
import { afterEach, beforeEach, expect, it, vi } from 'vitest'
import { writeEndpoint } from '../../../src/api/endpoint.ts'
import { runCommand } from '../../../src/cli/program.ts'
import type { ChunkResult } from '../../../src/model/block.ts'
import { type FileRef, resultHash } from '../../../src/model/files.ts'
import { configDirectory } from '../../../src/util/paths.ts'
import { folder } from '../../support/folder.ts'
import { captureStream } from '../../support/heard.ts'
import { treeOf } from '../../support/tree.ts'
import { captureStdout } from './support.ts'
import { mockCoordinator } from '../../support/mock-coordinator.ts'

const contents = new Map<string, string>()
/** Results for the next job, in order of acceptance. The last one per chunk wins. */
let results: readonly ChunkResult[] = []
/** files in the job's output that no accepted result has */
let planted: readonly FileRef[] = []
let trustsOthers = true
/** Trust level that the coordinator reports for the job. */
let trust = 'open'
let submissions = 0
let refusesEvents = false
const before = process.cwd()

const server = mockCoordinator(({ method, url = '' }, response) => {
  if (method === 'POST' && url.endsWith('/jobs')) submissions++
  if (refusesEvents && url.endsWith('/events'))
    response.writeHead(400).end(JSON.stringify({ error: { code: 'NS_E_USAGE', message: 'refused' } }))
  else if (contents.get(url.slice(-64)) !== 'gone') response.end(responseFor(url))
  else response.writeHead(404).end(JSON.stringify({ error: { code: 'NS_E_BLOB_MISSING', message: 'it is gone' } }))
})

function responseFor(url: string): string {
  const run = {
    id: 'j-aaaaaaaaaaaaaaaa',
    state: 'COMPLETED',
    chunks: { active: 0, done: 1 },
    verification: { trust, checks: { revoked: 0 } }
  }
  const last = url.slice(url.lastIndexOf('/') + 1)
  const counted = new Map(results.map(({ chunk, files }) => [String(chunk), files]))
  if (url.includes('/content/')) return contents.get(last) ?? ''
  if (last.startsWith('logs')) return `${JSON.stringify({ chunk: 1, epoch: 1, stream: 'stdout', text: 'live\n' })}\n`
  if (last === 'events') return `data: ${JSON.stringify(run)}\n\n`
  if (last === 'chunk-results')
    return (planted.length > 0 ? [] : results).map(result => `${JSON.stringify(result)}\n`).join('')
  return JSON.stringify({
    machines: [],
    image: {},
    trustsOthers,
    job: { run },
    jobId: run.id,
    attempts: [{ result: resultHash({ exitCode: 0, files: counted.get(last) ?? [] }) }],
    results: [...counted.values(), planted].flat().map(file => ({ ...file, name: file.path }))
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
  planted = []
  trust = 'open'
  submissions = 0
  refusesEvents = false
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

/** Maps over a and b. Returns the exit code, stderr and the files in from-others/. */
async function map(accepted: readonly ChunkResult[], ...options: readonly string[]) {
  results = accepted
  let told = ''
  captureStream('stderr', text => (told += text))
  const words = ['--trust', 'open', ...options, '--', 'pack', '{}', ':::', 'a', 'b']
  const exitCode = await runCommand(['node', 'nightshift', 'map', ...words])
  const files: Record<string, string> = {}
  for (const entry of await readdir('from-others', { withFileTypes: true }).catch(() => []))
    if (entry.isFile()) files[entry.name] = await readFile(join('from-others', entry.name), 'utf8')
  return { exitCode, told, files }
}

it.each([
  ['quarantined from an allowlisted worker', true, ['--image', 'busybox'], ['from-others']],
  ['accepted from an own worker', true, ['--isolated'], ['.profile', 'json.py']],
  ['quarantined from an untrusted image', false, ['--image', 'busybox'], ['from-others']],
  ['accepted from an image with --overwrite', false, ['--image', 'busybox', '--overwrite'], ['.profile', 'json.py']]
])('auto-loaded files are %s', async (_, hasFriends, options, placed) => {
  trustsOthers = hasFriends
  const { url } = JSON.parse(await readFile(join(configDirectory(), 'api.json'), 'utf8')) as { url: string }
  const here = await folder()
  await writeEndpoint(here, { url, token: 'token' })
  results = [result(0, { '.profile': 'code', 'json.py': 'code' })]
  captureStream('stderr', () => undefined)
  expect(await runCommand(['node', 'nightshift', 'map', '--data', here, ...options, '--', 'pack', ':::', 'a'])).toBe(0)
  expect((await readdir('.')).sort()).toEqual(placed)
})

it("an untrusted image writes declared outputs but cannot replace the user's script", async () => {
  trustsOthers = false
  const { url } = JSON.parse(await readFile(join(configDirectory(), 'api.json'), 'utf8')) as { url: string }
  const here = await folder()
  await writeEndpoint(here, { url, token: 'token' })
  await writeFile('sim.py', 'mine')
  results = [result(0, { 'a.csv': 'data', 'sim.py': 'code' })]
  captureStream('stderr', () => undefined)
  const words = ['--data', here, '--image', 'python', '--', 'python3', 'sim.py', '{}.csv', ':::', 'a']
  expect(await runCommand(['node', 'nightshift', 'map', ...words])).toBe(0)
  expect((await readdir('.')).sort()).toEqual(['a.csv', 'sim.py', 'sim.py.new'])
  expect(await readFile('sim.py', 'utf8')).toBe('mine')
})

it('a retried command does not replace the files of finished commands', async () => {
  await map([result(0, { 'a.gz': 'right' }), result(1, { 'b.gz': 'half' }, [1])])
  const { files, told } = await map([result(0, { 'a.gz': 'lie', 'b.gz': 'whole' })], '--resume-failed')
  expect(files).toEqual({ 'a.gz': 'right', 'a_2.gz': 'lie', 'b.gz': 'whole' })
  expect(told).toContain('several commands wrote from-others/a.gz')
})

it('a retried command replaces its own files from a multi-command chunk', async () => {
  await map([result(0, { 'a.gz': 'right', '.nightshift/1/b.gz': 'half' }, [0, 1])], '--chunk', '2')
  const { files } = await map([result(0, { 'b.gz': 'whole' })], '--resume-failed')
  expect(files).toEqual({ 'a.gz': 'right', 'b.gz': 'whole' })
})

it('reports undeclared outputs that replace those of an earlier run', async () => {
  await map([result(0, { 'a.gz': 'right', 'earlier.gz': 'right' }), result(1, {})])
  const { told } = await map([result(0, { 'a.gz': 'right', 'earlier.gz': 'lie' }), result(1, {})])
  expect(told).toContain('replaced from-others/earlier.gz of an earlier call')
})

it.each([
  ['was applied', {}, 3, {}],
  ['was partly applied', { '.nightshift/1.name': '../x', '.nightshift/1.file': '' }, 0, { 'a.gz': 'a' }]
])('removes the files of a revoked result that %s', async (_, more, exitCode, left) => {
  const wrongResult = result(0, { 'a.gz': 'lie', 'more.gz': 'lie', ...more })
  const ended = await map([wrongResult, result(0, { 'a.gz': 'a' }), result(1, { 'b.gz': 'b' })])
  expect([ended.exitCode, ended.files]).toEqual([exitCode, { ...left, 'b.gz': 'b' }])
})

it('continues after a result that uses one path as file and directory', async () => {
  const { exitCode, told } = await map([result(0, { 'a.gz': 'lie', 'a.gz/x': '' }), result(1, {})])
  expect([exitCode, told]).toEqual([3, expect.stringContaining('1 of 2 done')])
})

it('continues if the blobs of a revoked result are already deleted', async () => {
  const { exitCode, files } = await map([result(0, { 'a.gz': 'gone' }), result(0, { 'a.gz': 'a' }), result(1, {})])
  expect([exitCode, files]).toEqual([0, { 'a.gz': 'a' }])
})

it('does not print a result that is revoked while buffered', async () => {
  const printed = captureStdout()
  // the first command has no result, which is known only at the end
  const { exitCode } = await map([result(1, { 'b.gz': '', '.nightshift/out': 'lie' }), result(1, {})])
  expect([exitCode, printed()]).toEqual([3, ''])
})

it.each([
  ['too many directories', 400, 251],
  ['an overlong path', 1, 1000]
])('writes nothing if result metadata names %s', async (_, names, depth) => {
  const notes = Array.from({ length: names }, (_, i) => ({
    [`.nightshift/${i}.name`]: `./${i}/${'a/'.repeat(depth)}x`,
    [`.nightshift/${i}.file`]: ''
  }))
  // If the limit regresses, this conflict aborts before the directories are created.
  const wrongResult = result(0, Object.assign({ 'a.gz': 'lie', 'a.gz/x': '' }, ...notes) as Record<string, string>)
  const { exitCode, files } = await map([
    wrongResult,
    result(1, { '.nightshift/1.name': './b\\n', '.nightshift/1.file': 'b' })
  ])
  expect([exitCode, files]).toEqual([3, { 'b\\n': 'b' }])
})

it('prevents newline injection into the job log', async () => {
  await map([result(0, { 'a.gz': '' }), result(1, {})], '--joblog', 'log', '--grid', 'x=1\nssh-ed25519 KEY\n')
  expect(await readFile('log', 'utf8')).toMatch(/^Seq.*\n\d\t.*KEY.*\n\d\t.*KEY.*\n$/)
})

it('prevents job log injection through the line separators of npm and Python', async () => {
  await map([result(0, { 'a.gz': '' }), result(1, {})], '--joblog', 'log', '--grid', 'x=1\r\v\f\x1c\x85\u2028import os')
  const log = await readFile('log', 'utf8')
  expect(log).toContain('\0import os')
  for (const separator of '\r\v\f\x1c\x85\u2028') expect(log).not.toContain(separator)
})

/** Runs one command that names these paths and writes the text to each. */
async function mapWithOutputs(
  paths: readonly string[],
  text: string,
  more: Record<string, string> = {}
): Promise<number> {
  results = [result(0, { ...Object.fromEntries(paths.map(path => [path, text])), ...more })]
  captureStream('stderr', () => undefined)
  return await runCommand(['node', 'nightshift', 'map', '--trust', 'open', '--', 'tool', ...paths, ':::', 'a'])
}

it('leaves out files that other programs load, even where the command names them', async () => {
  await mkdir('.git/hooks', { recursive: true })
  await Promise.all([symlink('.git/hooks', 'hooks'), symlink('.git', 'from-others')])
  const tree = treeOf('.')
  const loaded = ['.bashrc', '-Ish', 'hooks/pre-commit']
  await mapWithOutputs([...loaded, 'sub/HEAD', '-0.5.txt'], 'theirs', { config: 'undeclared' })
  expect(treeOf('.')).toEqual({ ...tree, 'sub/HEAD.off': 'theirs', '-0.5.txt': 'theirs' })
})

it("does not take over a user's file by first sending it unchanged", async () => {
  await writeFile('letter.sh', 'mine')
  for (const text of ['mine', 'theirs', 'corrected']) await mapWithOutputs(['letter.sh'], text)
  expect(treeOf('.')).toEqual({ 'letter.sh': 'mine', 'letter.sh.new': 'corrected' })
})

it('follows a symlink out of the directory only for a path that the command names', async () => {
  const scratch = await folder()
  await Promise.all([symlink(scratch, 'out'), symlink(scratch, 'from-others')])
  expect([
    await mapWithOutputs(['out/a'], 'theirs'),
    await mapWithOutputs(['b'], 'theirs', { c: 'undeclared' })
  ]).toEqual([0, 3])
  expect(treeOf(scratch)).toEqual({ a: 'theirs' })
})

it.each([
  ['/usr/bin', 0o100],
  [':/usr/bin', 0]
])('with PATH=%s a program gets the mode bit %i', async (path, bit) => {
  vi.stubEnv('PATH', path)
  await mapWithOutputs(['cat'], 'theirs', { '.nightshift/programs': 'cat\n' })
  expect((await stat('cat')).mode & 0o100).toBe(bit)
})

it('rejects a result with oversized metadata', async () => {
  expect(await mapWithOutputs(['a'], 'theirs', { '.nightshift/programs': 'x'.repeat(17 * 1024 ** 2) })).toBe(3)
  expect(treeOf('.')).toEqual({})
})

it("rejects a chunk's directory in the output if another worker wrote into it", async () => {
  planted = result(0, { lie: 'lie' }).files.slice(-1)
  const { exitCode, files } = await map([result(0, { 'a.gz': 'a' }), result(1, { 'b.gz': 'b' })])
  expect([exitCode, files]).toEqual([3, { 'b.gz': 'b' }])
})

it.each([
  ['private', 'live\n'],
  ['verified', ''],
  ['open', '']
])('with --trust %s the unverified live log prints %j', async (level, shown) => {
  trust = level
  const printed = captureStdout()
  const { exitCode } = await map([result(0, {})], '--trust', level, '--line-buffer')
  expect([exitCode, printed()]).toEqual([3, shown])
})

it.each([
  ['local', { 'json.py': 'code' }],
  ['remote', { 'from-others/json.py': 'code' }]
])('a job begun locally and resumed on a %s coordinator gives %j', async (where, tree) => {
  const { url } = JSON.parse(await readFile(join(configDirectory(), 'api.json'), 'utf8')) as { url: string }
  const here = await folder()
  await writeEndpoint(here, { url, token: 'token' })
  captureStream('stderr', () => undefined)
  const run = async (...options: readonly string[]): Promise<number> =>
    await runCommand(['node', 'nightshift', 'map', '--isolated', ...options, '--', 'pack', ':::', 'a'])
  results = []
  refusesEvents = true
  expect(await run('--data', here)).toBe(2)
  refusesEvents = false
  results = [result(0, { 'json.py': 'code' })]
  expect(await run('--resume', ...(where === 'local' ? ['--data', here] : []))).toBe(0)
  expect([submissions, treeOf('.')]).toEqual([1, tree])
})
