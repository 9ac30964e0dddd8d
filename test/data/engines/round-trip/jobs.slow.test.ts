import { chmod, lstat, mkdir, readFile, symlink } from 'node:fs/promises'
import { join } from 'node:path'
import { fileURLToPath } from 'node:url'
import { afterAll, beforeAll, expect, it } from 'vitest'
import { nightshift } from '../../../support/command.ts'
import { folder } from '../../../support/folder.ts'
import { type LocalNetwork, localNetwork } from '../../../support/network.ts'

let network: LocalNetwork
const app = fileURLToPath(new URL('../fixtures/same', import.meta.url))

beforeAll(async () => {
  network = await localNetwork(1)
})
afterAll(async () => await network.close())

async function succeeding(...args: readonly string[]): Promise<string> {
  const { code, stdout, stderr } = await nightshift(...args, '--data', join(network.dir, 'coordinator'))
  expect(code, stdout + stderr).toBe(0)
  return stdout + stderr
}

/** Runs a job with an app that changes nothing. */
async function roundTrip(engine: string, input: string, ...params: readonly string[]) {
  const out = join(await folder(), 'out')
  const engines = ['--partitioner', engine, '--assembler', engine, ...params.flatMap(param => ['--param', param])]
  const shown = await succeeding(
    'job',
    'run',
    '--app',
    app,
    '--input',
    input,
    ...engines,
    '--replicas',
    '1',
    '--out',
    out
  )
  return { out, id: /j-[a-z0-9]+/.exec(shown)?.[0] ?? '' }
}

it('returns a document with links and without spaces byte for byte', async () => {
  const text = `${'See [this](https://example.org/a/long/path?x=1) too. '.repeat(20)}\n\n${'吾輩は猫である。名前はまだ無い。'.repeat(40)}`
  const { out } = await roundTrip(
    'document',
    join(await folder({ 'a.md': text }), 'a.md'),
    'partitioner.size=500',
    'app.name=p.md'
  )
  expect(await readFile(join(out, 'result.md'), 'utf8')).toBe(text)
})

it('keeps executable files, names symlinks and empty directories, and reruns the receipt', async () => {
  const input = await folder({ 'bin/secret-name': 'x\n', 'lib/plain': 'y\n' })
  await chmod(join(input, 'bin/secret-name'), 0o755)
  await symlink('secret-name', join(input, 'bin/alias'))
  await mkdir(join(input, 'var/empty'), { recursive: true })
  const { out, id } = await roundTrip('code', input, 'app.name=p.tar')
  const isExecutable = async (path: string): Promise<boolean> => ((await lstat(join(out, path))).mode & 0o100) !== 0
  expect([await isExecutable('bin/secret-name'), await isExecutable('lib/plain')]).toEqual([true, false])
  expect((await lstat(join(out, 'bin/alias'))).isFile()).toBe(true)
  expect(JSON.stringify((await network.api.job(id)).warnings)).toMatch(/bin\/alias.*var\/empty/)

  const saved = await folder()
  await succeeding('job', 'get', id, '--out', saved)
  const receipt = join(saved, 'receipt.json')
  const { recipe } = JSON.parse(await readFile(receipt, 'utf8')) as { recipe: object }
  expect(JSON.stringify(recipe)).not.toContain('secret-name')
  await succeeding(
    'receipt',
    'verify',
    receipt,
    '--rerun',
    '2',
    '--allow-process-isolation',
    '--app',
    app,
    '--input',
    input
  )
})
