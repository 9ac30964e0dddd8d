import { execFileSync } from 'node:child_process'
import { symlink } from 'node:fs/promises'
import { join } from 'node:path'
import { afterAll, afterEach, beforeAll, beforeEach, expect, it, onTestFinished, vi } from 'vitest'
import { findCoordinator } from '../../../src/sdk/client/connect.ts'
import type { Nightshift } from '../../../src/sdk/client/nightshift.ts'
import { runCommand } from '../../../src/cli/program.ts'
import { folder } from '../../support/folder.ts'
import { captureStream } from '../../support/heard.ts'
import { type LocalNetwork, localNetwork } from '../../support/network.ts'

let network: LocalNetwork
let client: Nightshift
let output = ''

beforeAll(async () => {
  network = await localNetwork(0)
  client = await findCoordinator(join(network.dir, 'coordinator'))
})
afterAll(async () => await network.close())
beforeEach(async () => {
  vi.stubEnv('NIGHTSHIFT_CONFIG', await folder())
  output = ''
  captureStream('stdout', text => (output += text))
  captureStream('stderr', text => (output += text))
})
afterEach(() => void vi.unstubAllEnvs())

const block = (name: string, version: string, below = '', type = 'app') => ({
  [`${below}manifest.json`]: { name, version, type, platform: 'python-wasm', entrypoint: 'main.py' },
  [`${below}app/main.py`]: 'pass'
})
const push = async (dir: string, noun = 'app'): Promise<number> =>
  await runCommand(['node', 'nightshift', noun, 'push', dir, '--force', '--data', join(network.dir, 'coordinator')])
const stored = async (id: string): Promise<object> => await client.get(`/v1/dev/templates/${id}`)

it('a bundled template does not replace one that the user stored', async () => {
  const mine = { id: 'nightly', app: 'payroll', config: { trust: 'private' } }
  await client.post('/v1/dev/templates', { ...mine, cameWith: 'words' })
  const dir = await folder({ ...block('words', '1.0'), 'template.json': { id: 'nightly', app: 'words' } })
  expect(await push(dir)).toBe(0)
  expect(await stored('nightly')).toMatchObject(mine)
  expect(output).toContain('the template nightly stays')
  await client.blocks.push(dir)
  await client.post('/v1/dev/apps', { data: execFileSync('tar', ['-C', dir, '-cf', '-', '.']).toString('base64') })
  expect(await stored('nightly')).toMatchObject(mine)
})

it('a bundled template replaces only one from the same app', async () => {
  const app = async (name: string, version: string): Promise<string> =>
    await folder({ ...block(name, version), 'template.json': { id: 'count', app: `${name}@${version}` } })
  await push(await app('counter', '1.0'))
  await push(await app('counter', '1.1'))
  await push(await app('other', '1.0'))
  expect(await stored('count')).toMatchObject({ app: 'counter@1.1' })
})

it('replaces an app only from a same-named or trusted directory', async () => {
  vi.stubEnv('NIGHTSHIFT_TRUSTED_FOLDERS', '')
  const dir = await folder({
    ...block('wages', '1.0', 'first/'),
    ...block('wages', '9.0', 'hello/'),
    ...block('wages', '1.1', 'wages/')
  })
  const exitCodes: number[] = []
  for (const name of ['first', 'first', 'hello', 'wages']) exitCodes.push(await push(join(dir, name)))
  expect(exitCodes).toEqual([0, 0, 1, 0])
  expect(await client.blocks.get('wages')).toMatchObject({ tag: 'wages@1.1' })
})

it('a bundled engine replaces another block only from a trusted directory', async () => {
  vi.stubEnv('NIGHTSHIFT_TRUSTED_FOLDERS', '')
  await push(await folder(block('merge', '1.0', '', 'assembler')), 'engine')
  const app = async (engine: string): Promise<string> =>
    await folder({
      ...block('sums', '1.0'),
      ...block(engine, '9.0', 'end/', 'assembler'),
      'template.json': { id: 'sums', app: 'sums', assembler: './end' }
    })
  const dir = await app('merge')
  expect(await push(dir)).toBe(1)
  expect(await client.blocks.get('merge')).toMatchObject({ tag: 'merge@1.0' })
  const plain = await app('sums-end')
  expect([await push(plain), await push(plain)]).toEqual([0, 0])
  vi.stubEnv('NIGHTSHIFT_TRUSTED_FOLDERS', dir)
  expect(await push(dir)).toBe(0)
  expect(await stored('sums')).toMatchObject({ assembler: 'merge@9.0' })
})

it('compares the app name with $PWD, not with its symlink target', async () => {
  vi.stubEnv('NIGHTSHIFT_TRUSTED_FOLDERS', '')
  await push(await folder(block('taxes', '1.0')))
  const dir = await folder(block('taxes', '9.0', 'x/taxes/'))
  await symlink('x/taxes', join(dir, 'hello'))
  const before = process.cwd()
  onTestFinished(() => process.chdir(before))
  process.chdir(join(dir, 'hello'))
  vi.stubEnv('PWD', join(dir, 'hello'))
  expect(await push('.')).toBe(1)
  vi.stubEnv('PWD', join(dir, 'x/taxes'))
  expect(await push('.')).toBe(0)
})

it('requires approval to change the template of an identical app', async () => {
  vi.stubEnv('NIGHTSHIFT_TRUSTED_FOLDERS', '')
  const app = async (trust: string): Promise<string> =>
    await folder({ ...block('known', '1.0'), 'template.json': { id: 'known', app: 'known', config: { trust } } })
  expect([await push(await app('private')), await push(await app('open'))]).toEqual([0, 1])
  expect(await stored('known')).toMatchObject({ config: { trust: 'private' } })
})

it('pushes and fetches a template with a maximum-length id', async () => {
  const id = 'a'.repeat(160)
  const file = join(await folder({ 'long.json': { id, app: 'mine' } }), 'long.json')
  const data = ['--data', join(network.dir, 'coordinator')]
  expect(await runCommand(['node', 'nightshift', 'template', 'push', file, ...data])).toBe(0)
  expect(await stored(id)).toMatchObject({ app: 'mine' })
})

it('shell-quotes the template id in the suggested command', async () => {
  const file = join(await folder({ 'a.json': { id: 'a $(date)', app: 'mine' } }), 'a.json')
  await runCommand(['node', 'nightshift', 'template', 'push', file, '--data', join(network.dir, 'coordinator')])
  expect(output).toContain("--template 'a $(date)' --input")
})

it('replaces a stored template only from a same-named or trusted file', async () => {
  vi.stubEnv('NIGHTSHIFT_TRUSTED_FOLDERS', '')
  const dir = await folder({
    'first.json': { id: 'weekly', app: 'mine' },
    'hello.json': { id: 'weekly', app: 'theirs' },
    'weekly.json': { id: 'weekly', app: 'mended' }
  })
  const data = ['--data', join(network.dir, 'coordinator')]
  const pushFile = async (name: string): Promise<number> =>
    await runCommand(['node', 'nightshift', 'template', 'push', join(dir, name), ...data])
  expect([await pushFile('first.json'), await pushFile('first.json'), await pushFile('hello.json')]).toEqual([0, 0, 1])
  expect(await stored('weekly')).toMatchObject({ app: 'mine' })
  expect(await pushFile('weekly.json')).toBe(0)
  vi.stubEnv('NIGHTSHIFT_TRUSTED_FOLDERS', dir)
  expect(await pushFile('first.json')).toBe(0)
})

it('publishes a template only with --public', async () => {
  const file = join(await folder({ 'shown.json': { id: 'shown', app: 'words', isPublic: true } }), 'shown.json')
  const words = ['node', 'nightshift', 'template', 'push', file, '--data', join(network.dir, 'coordinator')]
  await runCommand(words)
  expect(await stored('shown')).toMatchObject({ isPublic: false })
  await runCommand([...words, '--public'])
  expect(await stored('shown')).toMatchObject({ isPublic: true })
})
