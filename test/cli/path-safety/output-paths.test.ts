import { execFileSync } from 'node:child_process'
import { createHash } from 'node:crypto'
import { once } from 'node:events'
import { chmod, chown, mkdir, readdir, readFile, rm, stat, symlink, writeFile } from 'node:fs/promises'
import type { AddressInfo } from 'node:net'
import { join } from 'node:path'
import { afterEach, beforeEach, expect, it, vi } from 'vitest'
import { ApiClient } from '../../../src/sdk/client/api-client.ts'
import { autoLoadedIn } from '../../../src/sdk/auto-loaded.ts'
import { runCommand } from '../../../src/cli/program.ts'
import { readRecipe } from '../../../src/runtime/images/recipes/recipe.ts'
import { folder } from '../../support/folder.ts'
import { captureStream } from '../../support/heard.ts'
import { FULL_ACCESS, grantedTo, recordApproval } from '../../../src/sdk/approval/store.ts'
import { mockCoordinator } from '../../support/mock-coordinator.ts'

const JOB = 'j-aaaaaaaaaaaaaaaa'
const input = { isHere: true, size: 6, sha256: createHash('sha256').update('theirs').digest('hex') }
const RESPONSE = { job: { run: { id: JOB, state: 'COMPLETED' } }, results: [], jobId: JOB, input, environment: {} }

const server = mockCoordinator(({ url = '' }, response) => {
  response.end(url.includes('/content/') ? 'theirs' : JSON.stringify(RESPONSE))
})
const before = process.cwd()

beforeEach(async () => {
  await once(server.listen(0, '127.0.0.1'), 'listening')
  const url = `http://127.0.0.1:${(server.address() as AddressInfo).port}`
  vi.stubEnv('NIGHTSHIFT_CONFIG', await folder({ 'api.json': { url, token: 'token' } }))
  for (const name of ['NIGHTSHIFT_DATA', 'NIGHTSHIFT_CLUSTER']) vi.stubEnv(name, await folder())
  process.chdir(await folder({ data: 'theirs\n' }))
})
afterEach(() => {
  process.chdir(before)
  vi.unstubAllEnvs()
  server.closeAllConnections()
  server.close()
})

async function run(command: string, out: string) {
  let told = ''
  captureStream('stderr', text => (told += text))
  captureStream('stdout', () => undefined)
  const exitCode = await runCommand(['node', 'nightshift', ...command.split(' '), '--out', out])
  return { exitCode, told }
}

it.each([
  `job get ${JOB}`,
  `job get ${JOB} --chunk 0`,
  `job get ${JOB} --chunk 0 --input`,
  'engine test lines --input data'
])('"%s" writes through a symlink that the user names', async command => {
  const scratch = await folder({ notes: 'mine' })
  await symlink(scratch, 'disk')
  await chmod('.', 0o2777)
  expect((await run(command, 'disk')).exitCode).toBe(0)
  expect((await readdir(scratch)).length).toBeGreaterThan(1)
  expect(await readFile(join(scratch, 'notes'), 'utf8')).toBe('mine')
})

it('does not write logs through a symlink to a hidden directory', async () => {
  await mkdir('.bashrc.d')
  await symlink('.bashrc.d', 'logs')
  expect((await run(`job get ${JOB}`, '.')).told).toContain('NS_E_PATH_UNSAFE')
  expect(await readdir('.bashrc.d')).toEqual([])
})

it.each(['ledger export', 'ledger checkpoint', 'image export x'])(
  '"%s" replaces a symlink to a file, and follows one to a directory',
  async command => {
    const home = await folder({ notes: 'mine' })
    await Promise.all([symlink(join(home, 'notes'), 'file'), symlink(home, 'folder')])
    expect((await run(command, 'file')).exitCode).toBe(0)
    expect((await run(command, 'folder/export')).exitCode).toBe(0)
    expect(await readdir(home)).toEqual(['export', 'notes'])
    expect(await readFile(join(home, 'notes'), 'utf8')).toBe('mine')
  }
)

it.each([
  ['nightly.json', 'nightly.json'],
  ['.', 'template.json']
])('an approval of %s does not cover a template pulled to %s', async (trusted, file) => {
  vi.stubEnv('NIGHTSHIFT_TRUSTED_FOLDERS', '')
  await writeFile(file, '{}')
  await recordApproval(trusted)
  expect((await run('template pull x', file)).told).toContain('exists already')
  expect(await grantedTo(file)).toEqual([FULL_ACCESS])
  await rm(file)
  expect((await run('template pull x', file)).exitCode).toBe(0)
  expect(await grantedTo(file)).toEqual([])
})

it('protects the path of an approved template after its deletion', async () => {
  await writeFile('nightly.json', '{}')
  await recordApproval('nightly.json')
  await rm('nightly.json')
  const isAutoLoaded = await autoLoadedIn('.')
  expect([await isAutoLoaded('nightly.json'), await isAutoLoaded('other.json')]).toEqual([true, false])
})

it('a template pulled to image.json is not a valid recipe', async () => {
  const answer = { app: 'x', models: [{ name: 'a/b', folder: '../.ssh' }] }
  vi.spyOn(ApiClient.prototype, 'get').mockResolvedValue(answer)
  expect((await run('template pull image', 'image.json')).exitCode).toBe(0)
  expect(JSON.parse(await readFile('image.json', 'utf8'))).toEqual({ id: 'image', app: 'x' })
  await expect(readRecipe('.')).rejects.toMatchObject({ code: 'NS_E_IMAGE' })
})

it('exports to a FIFO, and preserves the mode of an existing file', async () => {
  execFileSync('mkfifo', ['pipe'])
  const [text] = await Promise.all([readFile('pipe', 'utf8'), run('ledger export', 'pipe')])
  expect(JSON.parse(text)).toEqual(RESPONSE)
  await chmod('data', 0o600)
  expect((await run('ledger export', 'data')).exitCode).toBe(0)
  expect((await stat('data')).mode & 0o777).toBe(0o600)
})

it.runIf(process.getuid?.() === 0)("does not export into another user's FIFO", async () => {
  execFileSync('mkfifo', ['pipe'])
  await chown('pipe', 65534, 65534)
  expect((await run('ledger export', 'pipe')).exitCode).toBe(0)
  expect((await stat('pipe')).isFile()).toBe(true)
})

it.each(['missing/x', 'data/x', '.'])('reports the export path "%s" as unwritable', async out => {
  expect((await run('ledger export', out)).told).toContain('NS_E_OUTPUT_UNWRITABLE')
})

it('"job get" replaces an earlier receipt, but no other file of that name', async () => {
  await writeFile('receipt.json', '{"receipt":"job/1",\n')
  await run(`job get ${JOB}`, '.')
  expect(await readdir('.')).not.toContain('receipt.json.old')
  await writeFile('receipt.json', 'mine')
  expect((await run(`job get ${JOB}`, '.')).told).toContain('it is receipt.json.old now')
  expect(await readFile('receipt.json.old', 'utf8')).toBe('mine')
})
