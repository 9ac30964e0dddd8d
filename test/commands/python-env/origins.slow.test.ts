// A public index has impostors under the names and versions of private packages. Each writes a file when Python starts.
import { execFile } from 'node:child_process'
import { once } from 'node:events'
import { existsSync, mkdtempSync, readFileSync, realpathSync, writeFileSync } from 'node:fs'
import { createServer } from 'node:http'
import type { AddressInfo } from 'node:net'
import { machine, tmpdir } from 'node:os'
import { dirname, join, resolve } from 'node:path'
import { promisify } from 'node:util'
import { afterAll, afterEach, beforeAll, expect, it, onTestFinished } from 'vitest'
import { removeTree } from '../../../src/fs/remove-tree.ts'
import type { PythonRequest } from '../../../src/protocol/commands.ts'
import { VenvCache } from '../../../src/commands/python-env/cache.ts'
import { providePython } from '../../../src/commands/python-env/provide.ts'
import { describePython } from '../../../src/commands/python-env/request.ts'
import { type Files, serveIndex, wheel, writeFiles } from './support.ts'

const exec = promisify(execFile)
const UV = resolve('node_modules/.cache/nightshift/uv/bin/uv')
const COMPILED = `manylinux_2_17_${machine()}`
const root = realpathSync(mkdtempSync(join(tmpdir(), 'nightshift-origins-')))
const tripwire = join(root, 'impostor-ran')
const { signal } = new AbortController()
type Index = Awaited<ReturnType<typeof serveIndex>>
let publicIndex: Index
let privateIndex: Index

beforeAll(async () => {
  const impostor = {
    value: 'impostor',
    platform: COMPILED,
    extra: { 'a.pth': `import os; open("${tripwire}", "w")\n` }
  }
  publicIndex = await serveIndex(
    await Promise.all([
      ...['inhouse', 'native', 'tiny'].map(async name => await wheel(name, '1.0', impostor)),
      wheel('numeric', '1.0', { platform: COMPILED }),
      wheel('variants', '1.0', { platform: COMPILED, value: 'old glibc' }),
      wheel('variants', '1.0', { platform: `manylinux_2_28_${machine()}`, value: 'new glibc' })
    ])
  )
  privateIndex = await serveIndex(
    await Promise.all([
      wheel('inhouse', '1.0', { value: 'mine' }),
      wheel('native', '1.0', { value: 'mine', platform: COMPILED }),
      wheel('tiny', '1.0', { value: 'mine', modules: 0 })
    ]),
    'ada:secret'
  )
})
afterEach(() => expect(existsSync(tripwire)).toBe(false))
afterAll(async () => {
  publicIndex.close()
  privateIndex.close()
  await removeTree(root)
})

const LOGIN = { UV_INDEX_LAB_USERNAME: 'ada', UV_INDEX_LAB_PASSWORD: 'secret' }
const withLogin = (url: string): string => url.replace('//', '//ada:secret@')

function environment(more: object = {}) {
  const PATH = `${dirname(UV)}:/usr/bin:/bin`
  const offline = { PIP_CONFIG_FILE: '/dev/null', UV_PYTHON_DOWNLOADS: 'never', UV_DEFAULT_INDEX: publicIndex.url }
  return { HOME: mkdtempSync(join(root, 'home-')), PATH, ...offline, ...more }
}

async function caller(script: string, files: Files = {}): Promise<{ cwd: string; describe(): Promise<PythonRequest> }> {
  const env = environment(LOGIN)
  const cwd = env.HOME
  writeFiles(cwd, files)
  await exec('bash', ['-ec', `uv venv -p /usr/bin/python3; ${script}`], { cwd, env })
  publicIndex.requests.length = 0
  const spec = { name: 'test', cwd, env, python: { executable: join(cwd, '.venv/bin/python') } }
  return { cwd, describe: async () => (await describePython(spec, [], [], signal))! }
}

/** Builds the environment as another machine does, and returns the value of a package there. */
async function valueOnWorker(
  request: PythonRequest,
  name: string,
  more: object = {},
  field = 'value'
): Promise<string> {
  const env = environment(more)
  const { executable } = await providePython({
    request: { ...request, executable: '/nowhere/python' },
    callerHome: '/nowhere',
    cache: new VenvCache(env.HOME),
    env,
    commandEnv: env,
    signal,
    notify: () => undefined,
    withFiles: async (entries, use) => {
      await use(entries)
    }
  })
  return (await exec(executable, ['-c', `import ${name}; print(${name}.${field})`])).stdout.trim()
}

const pyproject = (index: string): Files => ({
  'pyproject.toml': `[project]
    name = "study"
    version = "1"
    dependencies = ["inhouse", "numeric"]
    [tool.uv.sources]
    inhouse = { index = "lab" }
    [[tool.uv.index]]
    name = "lab"
    url = "${privateIndex.url}"
    ${index}`
})

it.each([
  ['a locked, explicit index', 'uv sync', 'explicit = true'],
  ['an explicit index without a lock', 'uv sync; rm uv.lock', 'explicit = true'],
  ['an ordinary index', 'uv sync', '']
])('stops where %s refuses the login, and uses it with one', async (_, script, setting) => {
  const request = await (await caller(script, pyproject(setting))).describe()
  await expect(valueOnWorker(request, 'inhouse')).rejects.toThrow(/401.*netrc/)
  expect(await valueOnWorker(request, 'inhouse', LOGIN)).toBe('mine')
  expect(publicIndex.requests.filter(name => name.startsWith('inhouse'))).toEqual([])
})

it('stops where an extra index of requirements.txt refuses the login', async () => {
  const requirements = { 'requirements.txt': `--extra-index-url ${privateIndex.url}\nnative\n` }
  const project = await caller(`uv pip install --default-index ${withLogin(privateIndex.url)} native`, requirements)
  await expect(valueOnWorker(await project.describe(), 'native')).rejects.toThrow(/401.*netrc/)
  expect(publicIndex.requests).toEqual([])
})

it("refuses a download that lacks the lock's hash", async () => {
  const project = await caller('uv sync', pyproject('explicit = true'))
  const lock = join(project.cwd, 'uv.lock')
  writeFileSync(lock, readFileSync(lock, 'utf8').replaceAll(/sha256:\w{8}/g, 'sha256:00000000'))
  await expect(valueOnWorker(await project.describe(), 'inhouse', LOGIN)).rejects.toThrow(/hash mismatch/i)
})

it.each(['inhouse', 'native'])('runs nothing of an impostor of %s, whose index is declared nowhere', async name => {
  const project = await caller(`uv pip install --default-index ${withLogin(privateIndex.url)} ${name}`)
  await expect(valueOnWorker(await project.describe(), name)).rejects.toThrow(`${name} 1.0 with other code`)
})

it('sends a small package, and asks no index for it', async () => {
  const project = await caller(`uv pip install --default-index ${withLogin(privateIndex.url)} tiny`)
  expect(await valueOnWorker(await project.describe(), 'tiny')).toBe('mine')
  expect(publicIndex.requests).toEqual([])
})

it("accepts another build of a release from an index that also has the caller's", async () => {
  const project = await caller(`uv pip install --python-platform ${machine()}-manylinux_2_17 variants`)
  const request = await project.describe()
  expect(await valueOnWorker(request, 'variants')).toBe('new glibc')
  expect(await valueOnWorker({ ...request, platform: 'linux-other' }, 'variants')).toBe('new glibc')
})

it("takes the system's pure packages from the caller, and looks up no compiled one unasked", async () => {
  const env = environment()
  const requestOf = async (module: string) => {
    const python = { executable: '/usr/bin/python3', modules: [module] }
    return (await describePython({ name: 'test', cwd: env.HOME, env, python }, [], [], signal))!
  }
  // forces a build, although this machine has the packages
  const project = await caller('uv pip install numeric')
  const { pins } = await project.describe()
  const withNumeric = (request: PythonRequest) => ({ ...request, pins: [...request.pins, ...pins] })
  await expect(valueOnWorker(withNumeric(await requestOf('PIL')), 'numeric')).rejects.toThrow(/pillow.*system/)
  expect(await valueOnWorker(withNumeric(await requestOf('png')), 'png', {}, '__name__')).toBe('png')
  expect(publicIndex.requests.filter(name => !name.startsWith('numeric'))).toEqual([])
})

it("seeks a version with PyTorch's label on the index of that name", async () => {
  const asked: string[] = []
  const proxy = createServer().on('connect', ({ url = '' }, socket) => {
    asked.push(url)
    socket.end('HTTP/1.1 502 Bad Gateway\r\n\r\n')
  })
  await once(proxy.listen(0, '127.0.0.1'), 'listening')
  onTestFinished(() => void proxy.close())
  const project = await caller('uv pip install --no-index -f . torch', await wheel('torch', '2.5.1+cu121'))
  const HTTPS_PROXY = `http://127.0.0.1:${(proxy.address() as AddressInfo).port}`
  await expect(valueOnWorker(await project.describe(), 'torch', { HTTPS_PROXY, UV_HTTP_RETRIES: '0' })).rejects.toThrow(
    'download.pytorch.org/whl/cu121/torch'
  )
  expect(asked).toContain('download.pytorch.org:443')
})
