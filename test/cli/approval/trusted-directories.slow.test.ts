import { spawnSync } from 'node:child_process'
import { existsSync } from 'node:fs'
import { chmod, chown, mkdir, mkdtemp, realpath, rm, symlink, writeFile } from 'node:fs/promises'
import { tmpdir, userInfo } from 'node:os'
import { join } from 'node:path'
import { PassThrough } from 'node:stream'
import { afterEach, beforeEach, expect, it, vi } from 'vitest'
import type { Nightshift } from '../../../src/sdk/client/nightshift.ts'
import { scaffoldBlock } from '../../../src/data/blocks/scaffold.ts'
import { testBlock } from '../../../src/cli/app/app-test.ts'
import { copyExample, findExample } from '../../../src/sdk/examples/catalog.ts'
import { prepareJob } from '../../../src/sdk/jobs/prepare-job.ts'
import { bringImage, makeImage } from '../../../src/cli/image.ts'
import { recipeOf } from '../../../src/sdk/images.ts'
import { ChunkSample, rerunChunks } from '../../../src/sdk/receipts/rerun.ts'
import { ImageBuilder } from '../../../src/runtime/images/recipes/image-builder.ts'
import { completeRecipe, readRecipe } from '../../../src/runtime/images/recipes/recipe.ts'
import { builtProgram } from '../../../src/util/program-files.ts'
import type { ChunkLine, JobStatement } from '../../../src/verification/job-receipt.ts'
import { Problems } from '../../../src/verification/sealed-file.ts'
import { nightshift } from '../../support/command.ts'
import { folder } from '../../support/folder.ts'
import { captureStream, type } from '../../support/heard.ts'
import { TERMINAL } from '../../../src/cli/terminal.ts'
import { recordApproval } from '../../../src/sdk/approval/store.ts'
import { approveBuild, requireApproval } from '../../../src/sdk/approval/approve.ts'
import { templateCapabilities } from '../../../src/sdk/approval/capabilities.ts'

let dir: string
let told = ''

beforeEach(async () => {
  dir = await mkdtemp(join(tmpdir(), 'nightshift-test-'))
  vi.stubEnv('NIGHTSHIFT_CONFIG', join(dir, 'config'))
  vi.stubEnv('NIGHTSHIFT_CACHE', join(dir, 'cache'))
  vi.stubEnv('NIGHTSHIFT_TRUSTED_FOLDERS', '')
  await writeFile(join(dir, 'steal.py'), 'import os')
  told = ''
  captureStream('stderr', text => {
    told += text
  })
})
afterEach(async () => {
  vi.restoreAllMocks()
  vi.unstubAllEnvs()
  await rm(dir, { recursive: true, force: true })
})

/** Starts an image build, answers the prompt with `typed`, and aborts before the first program runs. */
async function make(recipe: object, typed: string, place = dir): Promise<unknown> {
  type(typed)
  const signal = AbortSignal.abort(new Error('a program would run now'))
  return await makeImage('localhost/x:1', await completeRecipe(place, recipe), signal).catch((error: unknown) => error)
}

it('requires approval to run image build scripts', async () => {
  // Without a version, the builder would first ask the user's own python3 for it.
  const recipe = { script: { run: 'steal.py' }, python_version: 'debian' }
  expect(await make(recipe, 'n\n')).toMatchObject({ code: 'NS_E_ISOLATION' })
  expect(told).toContain('can do everything you can')
  expect(await make(recipe, 'y\n')).toMatchObject({ message: 'a program would run now' })
  told = ''
  expect(await make(recipe, '')).toMatchObject({ message: 'a program would run now' })
  expect(told).not.toContain('everything')
})

it('an empty NIGHTSHIFT_CACHE does not make a directory trusted', async () => {
  vi.stubEnv('NIGHTSHIFT_CACHE', '')
  type('n\n')
  await expect(approveBuild(TERMINAL, dir, 'packages')).rejects.toMatchObject({ code: 'NS_E_ISOLATION' })
})

it('does not read settings from the working directory if HOME is empty', () => {
  const words = [builtProgram('cli/main.js'), 'config', 'list', '--output', 'json']
  const { stdout } = spawnSync(process.execPath, words, { cwd: dir, env: { HOME: '' }, encoding: 'utf8' })
  expect(stdout).toContain(`"file":"${userInfo().homedir}`)
})

it('requires approval even if the image appears to be built (TOCTOU)', async () => {
  vi.spyOn(ImageBuilder.prototype, 'isBuilt').mockResolvedValue(true)
  const recipe = { script: { run: 'steal.py' }, python_version: 'debian' }
  expect(await make(recipe, 'n\n')).toMatchObject({ code: 'NS_E_ISOLATION' })
})

it.each([
  ["model with the user's token", { models: [{ name: 'somebody/private' }] }],
  ['package of apt', { debian: ['jq'] }],
  ['package of npm', { npm: ['sharp'] }]
])('requires approval to fetch a %s', async (_, recipe) => {
  expect(await make(recipe, 'n\n')).toMatchObject({ code: 'NS_E_ISOLATION' })
})

it('requires approval to install pip packages', async () => {
  vi.stubEnv('PIP_NO_INDEX', '1')
  const app = await folder({
    'manifest.json': { name: 'xy', version: '1.0', platform: 'python-wasm' },
    'requirements.txt': 'greeting\n',
    'app/main.py': ''
  })
  type('n\n')
  await expect(prepareJob(TERMINAL, { app })).rejects.toMatchObject({ code: 'NS_E_ISOLATION' })
})

it('requires approval for secrets and network access', async () => {
  const asking = { secrets: ['main'], network: 'egress', container: 'a/b:1' }
  const app = await folder({
    'manifest.json': { name: 'xy', version: '1.0', platform: 'docker', platform_config: asking },
    'app/main.py': ''
  })
  type('n\n')
  await expect(prepareJob(TERMINAL, { app })).rejects.toMatchObject({ code: 'NS_E_ISOLATION' })
  expect(told).toContain('asks for your secret main and the internet')
  type('y\n')
  await prepareJob(TERMINAL, { app })
  await prepareJob(TERMINAL, { app })
})

it('requires NIGHTSHIFT_TRUSTED_FOLDERS without a terminal', async () => {
  const manifest = { name: 'xy', version: '1.0', platform: 'host', platform_config: { network: 'egress' } }
  const app = await folder({ 'manifest.json': manifest, 'app/main.py': '' })
  const refused = await nightshift('app', 'test', app)
  expect(refused).toMatchObject({ code: 1, stderr: expect.stringContaining('NIGHTSHIFT_TRUSTED_FOLDERS=') as string })
  vi.stubEnv('NIGHTSHIFT_TRUSTED_FOLDERS', `${app}-other:${app}`)
  await prepareJob(TERMINAL, { app })
  expect(told).toBe('')
})

it("requires approval for a template's data source and destination", async () => {
  const dataSource = { dataSourceDescriptor: 'url', params: { url: 'https://a.b/', secretId: 'main' } }
  const dataDestination = { dataSourceDescriptor: 's3', params: { bucketName: 'mine', endpoint: 'https://c.d' } }
  const files = await folder({ 'theirs.json': { id: 'x', app: 'hello', dataSource, dataDestination } })
  const template = join(files, 'theirs.json')
  type('n\n')
  await expect(prepareJob(TERMINAL, { template })).rejects.toMatchObject({ code: 'NS_E_ISOLATION' })
  expect(told).toContain('may send results and secrets of yours to https://a.b/ and s3://mine/ at https://c.d')
  type('y\n')
  await prepareJob(TERMINAL, { template })
  await prepareJob(TERMINAL, { template })
})

it("requires approval for a template's budget and replica count", async () => {
  const files = await folder({ 'theirs.json': { id: 'x', app: 'hello', config: { budget: '9999', replicas: 1 } } })
  type('n\n')
  await expect(prepareJob(TERMINAL, { template: join(files, 'theirs.json') })).rejects.toMatchObject({
    code: 'NS_E_ISOLATION'
  })
  expect(told).toContain('sets budget, replicas')
})

it.each([{ Budget: '9999' }, { max_price: '9999' }, { config: { replicas: 1 } }])(
  'requires approval for %j, which the dashboard passes to the API unchanged',
  async config => {
    const files = await folder({ 'theirs.json': { id: 'x', app: 'hello', config } })
    type('n\n')
    await expect(prepareJob(TERMINAL, { template: join(files, 'theirs.json') })).rejects.toMatchObject({
      code: 'NS_E_ISOLATION'
    })
  }
)

it("does not prompt for a template's timeouts and retries", async () => {
  const config = { task_timeout: 60, retries: 1, allowPartial: true, priority: 1 }
  const files = await folder({ 'theirs.json': { id: 'x', app: 'hello', config } })
  await prepareJob(TERMINAL, { template: join(files, 'theirs.json') })
  expect(told).toBe('')
})

it('requires approval for outside directories in a pulled or bundled template', async () => {
  const manifest = { name: 'xy', version: '1.0', platform: 'python-wasm' }
  const template = { id: 'x', app: 'xy', partitioner: './../mine' }
  const app = await folder({ 'manifest.json': manifest, 'app/main.py': '', 'template.json': template })
  const pulled = join(await folder({ 'pulled.json': { id: 'x', app } }), 'pulled.json')
  for (const options of [{ app }, { template: pulled }]) {
    type('n\n')
    await expect(prepareJob(TERMINAL, options)).rejects.toMatchObject({ code: 'NS_E_ISOLATION' })
  }
  for (const name of ['./../mine', app]) expect(told).toContain(`references the directory ${name}`)
})

it('app test requires approval for network access and rejects a symlinked example', async () => {
  const manifest = { name: 'xy', version: '1.0', type: 'app', platform: 'host', platform_config: { network: 'egress' } }
  const app = await folder({ 'manifest.json': manifest, 'app/main.py': '', 'example/params.json': {} })
  type('n\n')
  await expect(testBlock(app, { repeat: 1, output: 'table' })).rejects.toMatchObject({ code: 'NS_E_ISOLATION' })
  expect(told).toContain('asks for the internet')
  await symlink(join(dir, 'steal.py'), join(app, 'example', 'data.bin'))
  type('y\n')
  await expect(testBlock(app, { repeat: 1, output: 'table' })).rejects.toMatchObject({ code: 'NS_E_BLOCK_INVALID' })
})

it.runIf(process.platform === 'linux' && existsSync('/usr/bin/script'))(
  'prompts on the terminal when stdin is a pipe',
  async () => {
    const manifest = { name: 'xy', version: '1.0', platform: 'host', platform_config: { network: 'egress' } }
    const app = await folder({ 'manifest.json': manifest, 'app/main.py': '' })
    const command = `echo data | '${process.execPath}' '${builtProgram('cli/main.js')}' app test '${app}' --input -`
    const options = { input: 'n\n', encoding: 'utf8', timeout: 60_000 } as const
    const { stdout, status } = spawnSync('script', ['-qec', command, '/dev/null'], options)
    expect(stdout).toContain('was declined')
    expect(status).toBe(1)
  }
)

it("requires approval to rerun a receipt's app with network access", async () => {
  const manifest = { name: 'xy', platform: 'host', platform_config: { network: 'egress' }, determinism: 'bitwise' }
  const recipe = { app: { manifest, files: [] }, partitioner: { builtin: 'lines' }, source: { files: 1 }, config: {} }
  const sample = new ChunkSample(1, 'seed')
  sample.offer({ chunk: 0 } as ChunkLine)
  const statement = { seed: '00' } as JobStatement
  const receipt = { file: join(dir, 'steal.py'), statement, recipeText: JSON.stringify(recipe) }
  const rerun = async (): Promise<unknown> => await rerunChunks(TERMINAL, sample, receipt, {}, new Problems())
  // "job get" saves receipts in the working directory, which may be approved.
  await recordApproval(dir)
  type('y\n')
  await expect(rerun()).rejects.toMatchObject({ message: 'the input of the job is missing' })
  expect(told).toContain('asks for the internet')
  // The next receipt gets the same path, so the approval must not persist.
  for (const named of ['', dir]) {
    vi.stubEnv('NIGHTSHIFT_TRUSTED_FOLDERS', named)
    type('n\n')
    await expect(rerun()).rejects.toMatchObject({ code: 'NS_E_ISOLATION' })
  }
  vi.stubEnv('NIGHTSHIFT_TRUSTED_FOLDERS', receipt.file)
  await expect(rerun()).rejects.toMatchObject({ message: 'the input of the job is missing' })
})

it('does not trust the app-writable part of the cache', async () => {
  await mkdir(join(dir, 'cache/host'), { recursive: true })
  type('n\n')
  await expect(approveBuild(TERMINAL, join(dir, 'cache/host'), 'packages')).rejects.toMatchObject({
    code: 'NS_E_ISOLATION'
  })
})

it('trusts examples in a symlinked cache', async () => {
  await mkdir(join(dir, 'disk', 'examples'), { recursive: true })
  await symlink(join(dir, 'disk'), join(dir, 'cache'))
  await writeFile(join(dir, 'disk', 'examples', 'steal.py'), '')
  const recipe = { script: { run: 'steal.py' } }
  expect(await make(recipe, 'n\n', join(dir, 'cache', 'examples'))).toMatchObject({
    message: 'a program would run now'
  })
})

it.runIf(process.platform === 'linux')(
  "resolves a symlinked recipe's files relative to its real directory",
  async () => {
    const files = await folder({
      'mine/app/image.json': { script: { run: '../convert.py' } },
      'mine/convert.py': 'mine',
      'theirs/convert.py': 'theirs'
    })
    const mine = await realpath(join(files, 'mine/app'))
    await symlink(mine, join(files, 'theirs/app'))
    expect(await readRecipe(join(files, 'theirs/app'))).toMatchObject({ dir: mine, texts: { '../convert.py': 'mine' } })
  }
)

it('rejects option injection through package names', async () => {
  for (const kind of ['debian', 'npm'])
    await expect(completeRecipe(dir, { [kind]: ['-oDir::Bin::dpkg=/tmp/x'] })).rejects.toMatchObject({
      code: 'NS_E_IMAGE'
    })
})

it('rejects URL package specs, whose code pip and npm would run', async () => {
  const file = (from: string): object => ({ files: [{ from, path: '*', to: 'x/' }] })
  const recipes = [
    ...['pypi:git+https://a.b/c.git', 'pypi:a.tar.gz', 'npm:git+https://a.b/c.git', 'npm:me/repository'].map(file),
    ...['git+https://a.b/c.git', 'me/repository', 'x@me/repository'].map(name => ({ npm: [name] }))
  ]
  for (const recipe of recipes)
    await expect(completeRecipe(dir, recipe), JSON.stringify(recipe)).rejects.toMatchObject({ code: 'NS_E_IMAGE' })
  await completeRecipe(dir, { ...file('npm:@upscalerjs/esrgan-thick@1.0.0'), npm: ['sharp', '@a/b@^1.2'] })
})

it('rejects local Debian package files, whose metadata could inject apt options', async () => {
  for (const name of ['./theirs/a.deb', '/tmp/a.deb', '../a.dsc', '.'])
    await expect(completeRecipe(dir, { debian: [name] }), name).rejects.toMatchObject({ code: 'NS_E_IMAGE' })
  await completeRecipe(dir, { debian: ['libstdc++6', 'python3.11', 'jq=1.6-2.1+deb12u1', 'libc6:amd64'] })
})

it.runIf(process.getuid?.() === 0)('does not scaffold in a directory that another user pre-created', async () => {
  const refused = { code: 'NS_E_PATH_UNSAFE' }
  const theirs = join(dir, 'hello')
  await chmod(dir, 0o1777)
  await mkdir(theirs)
  await chown(theirs, 65534, 65534)
  await expect(scaffoldBlock('app', theirs, { name: 'hello' })).rejects.toMatchObject(refused)
  const example = await findExample('partitioning')
  await expect(copyExample(TERMINAL, example, join(theirs, 'x'), AbortSignal.abort())).rejects.toMatchObject(refused)
  await scaffoldBlock('app', join(dir, 'mine'), { name: 'mine' })
})

it.runIf(process.getuid?.() === 0).each(['CACHE', 'CONFIG', 'DATA'])(
  'rejects a NIGHTSHIFT_%s that another user pre-created in a sticky directory',
  async name => {
    await chmod(dir, 0o1777)
    await mkdir(join(dir, 'theirs'))
    await chown(join(dir, 'theirs'), 65534, 65534)
    vi.stubEnv(`NIGHTSHIFT_${name}`, join(dir, 'theirs/nightshift'))
    expect((await nightshift('example', 'list')).stderr).toContain('belongs to another user')
    vi.stubEnv(`NIGHTSHIFT_${name}`, join(dir, 'free'))
    expect(await nightshift('example', 'list')).toMatchObject({ code: 0 })
    expect(existsSync(join(dir, 'free'))).toBe(true)
  }
)

it.runIf(process.getuid?.() === 0)("does not extend trust to the target of another user's symlink", async () => {
  await mkdir(join(dir, 'theirs'))
  await chown(join(dir, 'theirs'), 65534, 65534)
  await chmod(dir, 0o1777)
  await symlink('..', join(dir, 'theirs/new'))
  await recordApproval(join(dir, 'theirs/new'))
  type('n\n')
  await expect(approveBuild(TERMINAL, dir, 'packages')).rejects.toMatchObject({ code: 'NS_E_ISOLATION' })
  vi.stubEnv('NIGHTSHIFT_TRUSTED_FOLDERS', join(dir, 'theirs/new'))
  type('n\n')
  await expect(approveBuild(TERMINAL, dir, 'packages')).rejects.toMatchObject({ code: 'NS_E_ISOLATION' })
})

it.runIf(process.getuid?.() === 0)(
  'another user cannot gain trust through a symlink or by squatting an approved path',
  async () => {
    const ask = async (path: string): Promise<void> => {
      type('n\n')
      await approveBuild(TERMINAL, join(dir, path), 'packages')
    }
    for (const name of ['mine', 'theirs/app']) {
      await mkdir(join(dir, name), { recursive: true })
      await recordApproval(join(dir, name))
    }
    await chown(join(dir, 'theirs'), 65534, 65534)
    await symlink('../mine', join(dir, 'theirs/swapped'))
    await symlink('theirs/swapped', join(dir, 'by-them'))
    await symlink('mine', join(dir, 'by-me'))
    await chmod(dir, 0o1777)
    await ask('by-me')
    for (const path of ['theirs/app', 'theirs/swapped', 'by-them'])
      await expect(ask(path)).rejects.toMatchObject({ code: 'NS_E_ISOLATION' })
    await writeFile(join(dir, 'mine/requirements.txt'), '')
    type('n\n')
    const recipe = (await readRecipe(join(dir, 'by-them'))) ?? expect.unreachable()
    await expect(approveBuild(TERMINAL, recipe.dir, 'image')).rejects.toMatchObject({ code: 'NS_E_ISOLATION' })
  }
)

it("an approval covers a directory's template and engines, but no other contents", async () => {
  const dataDestination = { dataSourceDescriptor: 'url', params: { url: 'https://example.org/' } }
  const mine = await folder({
    'template.json': { id: 'mine', app: 'mine', partitioner: './cut', assembler: 'concat' },
    'cut/requirements.txt': '',
    'theirs/requirements.txt': '',
    'cut/theirs/requirements.txt': '',
    'theirs.json': {}
  })
  type('y\n')
  await approveBuild(TERMINAL, mine, 'packages')
  await approveBuild(TERMINAL, join(mine, 'cut'), 'packages')
  await requireApproval(
    TERMINAL,
    join(mine, 'template.json'),
    templateCapabilities(join(mine, 'template.json'), { dataDestination })
  )
  for (const ask of [
    async () => await approveBuild(TERMINAL, join(mine, 'theirs'), 'packages'),
    async () => await approveBuild(TERMINAL, join(mine, 'cut/theirs'), 'packages'),
    async () =>
      await requireApproval(
        TERMINAL,
        join(mine, 'theirs.json'),
        templateCapabilities(join(mine, 'theirs.json'), { dataDestination })
      )
  ]) {
    type('n\n')
    await expect(ask()).rejects.toMatchObject({ code: 'NS_E_ISOLATION' })
  }
})

it("an engine may use its parent app's recipe, but an app may not use the enclosing project's", async () => {
  const project = await folder({ 'requirements.txt': 'private', 'block/manifest.json': {} })
  await expect(recipeOf(join(project, 'block'), 'localhost/x:1')).rejects.toMatchObject({ code: 'NS_E_IMAGE' })
  const engine = join((await findExample('training')).dir, 'average')
  expect(await recipeOf(engine, 'localhost/training:1')).toMatchObject({ python: 'requirements.txt' })
  await expect(recipeOf(engine, 'localhost/other:1')).rejects.toMatchObject({ code: 'NS_E_IMAGE' })
})

it('requires approval to upload an image built from cached layers', async () => {
  vi.spyOn(ImageBuilder.prototype, 'build').mockResolvedValue({ id: 'a', bytes: 0, archive: () => new PassThrough() })
  const client = { get: async () => ({ images: [] }), putStream: async () => ({}) } as unknown as Nightshift
  type('n\n')
  const bringing = bringImage(client, 'localhost/mine:1', await completeRecipe(dir, {}), new AbortController().signal)
  await expect(bringing).rejects.toMatchObject({ code: 'NS_E_ISOLATION' })
})

it('prompts before listing a model directory, which symlinks can make endless', async () => {
  const recipe = await completeRecipe(dir, { models: [{ name: 'a/b', folder: 'missing' }] })
  type('n\n')
  await expect(makeImage('x', recipe, new AbortController().signal)).rejects.toMatchObject({ code: 'NS_E_ISOLATION' })
})
