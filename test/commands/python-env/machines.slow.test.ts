import { execFile } from 'node:child_process'
import { mkdirSync, mkdtempSync, readFileSync, renameSync, symlinkSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { dirname, join, resolve } from 'node:path'
import { promisify } from 'node:util'
import { afterAll, beforeAll, describe, expect, it, onTestFinished, vi } from 'vitest'
import { removeTree } from '../../../src/fs/remove-tree.ts'
import { findInstalled } from '../../../src/commands/python-env/tools.ts'
import { type Cluster, ROUTES, shell, SNAPSHOT_ONLY, startCluster, text } from '../cluster.ts'
import { type Files, serveIndex, wheel, writeFiles } from './support.ts'

const UV = resolve('node_modules/.cache/nightshift/uv/bin/uv')
const PATIENT = { timeout: 120_000 }
const ISOLATED = { PIP_CONFIG_FILE: '/dev/null', UV_PYTHON_DOWNLOADS: 'never' }
const home = mkdtempSync(join(tmpdir(), 'nightshift-python-home-'))
const workerUv = join(home, '.local/bin/uv')
let index: Awaited<ReturnType<typeof serveIndex>>
let cluster: Cluster

beforeAll(async () => {
  index = await serveIndex(
    await Promise.all([
      ...['1.0', '2.0', '3.0', '4.0', '5.0', '6.0', '9.0'].map(async version => await wheel('numeric', version)),
      wheel('frames', '1.0', { requires: 'numeric' }),
      ...['nightshift', 'inhouse', 'flat'].map(async name => await wheel(name, '1.0', { value: 'impostor' }))
    ])
  )
  mkdirSync(dirname(workerUv), { recursive: true })
  symlinkSync(UV, workerUv)
  const env = { HOME: home, PATH: '/usr/bin:/bin', VIRTUAL_ENV: join(home, '.venv'), UV_DEFAULT_INDEX: index.url }
  const systemUvs = findInstalled('uv', env).filter(path => path !== workerUv)
  cluster = await startCluster({ ...ISOLATED, ...env, UV_HTTP_TIMEOUT: '600' }, systemUvs, SNAPSHOT_ONLY)
  await vi.waitUntil(async () => (await cluster.api.call('GET', `${ROUTES}/capacity`)).machines.length === 2, PATIENT)
})
afterAll(async () => {
  await cluster.stop()
  index.close()
  await removeTree(home)
})

const callerEnv = (cwd: string) => ({
  ...ISOLATED,
  HOME: dirname(cwd),
  PATH: `${cwd}/.venv/bin:${dirname(UV)}:/usr/bin:/bin`,
  UV_DEFAULT_INDEX: index.url,
  UV_NO_CACHE: '1'
})

async function install(cwd: string, script: string): Promise<void> {
  await promisify(execFile)('bash', ['-ec', `uv venv -p /usr/bin/python3; ${script}`], { cwd, env: callerEnv(cwd) })
  index.requests.length = 0
}

/** A project with an active venv, in a directory that the desktop cannot see. */
async function project(script: string, files: Files = {}) {
  const cwd = join(await cluster.project(), 'my pröject')
  mkdirSync(cwd)
  writeFiles(cwd, files)
  await install(cwd, script)
  const spec = { cwd, env: callerEnv(cwd), tries: 1, writable: [] as string[] }
  const snapshot = [...Object.keys(files).filter(path => !path.startsWith('.')), 'uv.lock']
  const remotely = async (...lines: string[]) => {
    const job = await cluster.run({ ...spec, placement: 'remote' }, shell(...lines), { snapshot })
    const printed = job.results.map(result => text(result.exitCode === 0 ? result.stdout : result.stderr).trim())
    return job.error === undefined ? printed : `${job.error.code}: ${job.error.message}`
  }
  return { cwd, spec, remotely }
}

const show = (name: string, python = 'python'): string => `${python} -c 'import ${name}; print(${name}.value)'`

/** Starts a job whose build hangs at the index until `release`. */
async function startStalled(version: string) {
  const app = await project(`uv pip install numeric==${version}`)
  const { promise, resolve: release } = Promise.withResolvers<void>()
  index.gate = promise
  onTestFinished(() => release())
  const job = await cluster.start(app.spec, shell('numeric-cli'), { close: false })
  await vi.waitUntil(() => index.pending > 0, PATIENT)
  return { ...app, job, release }
}

describe('Python on another machine', () => {
  it("gets the caller's versions however Python is started, and builds them once", async () => {
    const { cwd, remotely } = await project('uv pip install frames numeric==1.0 inhouse', {
      'requirements.txt': '-r base.txt\n',
      'base.txt': 'Frames>=1\n',
      'x.py': '#!/usr/bin/env python3\nimport numeric\nnumeric.main()\n',
      'run.sh': '. .venv/bin/activate\n.venv/bin/python x.py\n'
    })
    const lines = ['python x.py', `"${cwd}/.venv/bin/python" x.py`, 'numeric-cli', './x.py', 'sh run.sh']
    const [all, concurrent] = await Promise.all([remotely(...lines), remotely('.venv/bin/numeric-cli')])
    expect(all).toEqual(lines.map(() => '1.0'))
    expect(concurrent).toEqual(['1.0'])
    const lookups = index.requests.splice(0).filter(name => !name.endsWith('.whl'))
    // once to verify each wheel, and once to install it
    expect(lookups.sort()).toEqual(['frames', 'frames', 'numeric', 'numeric'])
    // this error makes the worker fall back to the copy view
    expect(await remotely('echo EXDEV >&2; python x.py')).toEqual(['1.0'])
    expect(index.requests).toEqual([])
  })

  it('copies path and editable installs, and never asks an index for their names', async () => {
    const { remotely } = await project(
      'uv pip install --no-index -f . ./inhouse-*.whl nightshift; ' +
        'PYTHONPATH=/usr/lib/python3/dist-packages uv pip install --no-build-isolation -e ../flat; ' +
        'echo value = 7 > "$(echo .venv/lib/*/site-packages)/loose.py"; uv pip install numeric==2.0',
      {
        ...(await wheel('inhouse', '1.0', { value: 'mine' })),
        ...(await wheel('nightshift', '1.0', { value: 'ours' })),
        '../flat/setup.py': 'import setuptools\nsetuptools.setup(name="flat", version="1.0", packages=["flat"])',
        '../flat/flat/__init__.py': 'import pkgutil\nvalue = pkgutil.get_data("flat", "data.txt").decode()',
        '../flat/flat/data.txt': 'edited'
      }
    )
    const lines = ['inhouse-cli', show('nightshift'), show('flat'), show('loose')]
    expect(await remotely(...lines)).toEqual(['mine', 'ours', 'edited', '7'])
    expect(new Set(index.requests.map(name => name.split('-')[0]))).toEqual(new Set(['numeric']))
  })

  it('runs "uv run" in a locked project whose wheels are in a local directory', async () => {
    const { cwd, remotely } = await project('mkdir ../wheels; mv *.whl ../wheels; uv sync', {
      ...(await wheel('vendored', '1.5')),
      'pyproject.toml': `project = { name = "study", version = "1", dependencies = ["vendored"] }
        build-system = { requires = ["uv_build"], build-backend = "uv_build" }
        tool.uv.find-links = ["../wheels"]`,
      'src/study/__init__.py': 'from vendored import value'
    })
    expect(await remotely(show('study', 'uv run python'), 'uv run vendored-cli')).toEqual(['1.5', '1.5'])
    writeFiles(cwd, { 'uv.lock': readFileSync(join(cwd, 'uv.lock'), 'utf8').replaceAll('1.5', '1.6') })
    expect(await remotely('uv run vendored-cli')).toMatch(/^NS_E_NOT_PLACED.*uv sync/)
  })

  it('without uv, uses a matching environment but none of its other versions, or is left out', async () => {
    renameSync(workerUv, `${workerUv}.off`)
    onTestFinished(() => renameSync(`${workerUv}.off`, workerUv))
    await install(home, 'uv pip install numeric==3.0 inhouse')
    const same = await project('uv pip install numeric==3.0')
    expect(await same.remotely('numeric-cli', show('inhouse'))).toEqual(['3.0', expect.stringMatching('NotFound')])
    // the view now covers the desktop's venv, as it does in a checkout at the same path
    same.spec.writable.push(home)
    expect(await same.remotely(`test ! -e ${home}/.venv && numeric-cli`)).toEqual(['3.0'])
    const other = await project('uv pip install numeric==4.0')
    expect(await other.remotely('numeric-cli')).toMatch(/^NS_E_NOT_PLACED.*numeric 3\.0.*4\.0.*install uv/)
    expect(await other.remotely('echo python')).toEqual(['python'])
  })

  it('is left out if the index has other code under the same name and version', async () => {
    const { remotely } = await project('uv pip install --no-index -f . inhouse', await wheel('inhouse', '1.0'))
    expect(await remotely('inhouse-cli')).toMatch(/^NS_E_NOT_PLACED.*inhouse 1\.0/)
  })

  it('does not delay the job while it builds, and finishes the build for the next', async () => {
    const { job, release, remotely } = await startStalled('5.0')
    await job.add([])
    expect((await job.done).results).toMatchObject([{ machine: 'laptop', exitCode: 0 }])
    release()
    expect(await remotely('numeric-cli')).toEqual(['5.0'])
    expect(index.requests.filter(name => name === 'numeric')).toHaveLength(2)
  })

  it('leaves no uv behind when it is killed during a build', async () => {
    const { job } = await startStalled('6.0')
    await cluster.desktop.stop('SIGKILL')
    await vi.waitUntil(() => index.pending === 0, PATIENT)
    await job.add([])
    expect((await job.done).state).toBe('COMPLETED')
    expect(index.requests).toEqual(['numeric'])
  })
})
