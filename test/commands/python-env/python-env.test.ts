import { execFileSync } from 'node:child_process'
import { mkdirSync, mkdtempSync, readdirSync, realpathSync, utimesSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { afterAll, describe, expect, it } from 'vitest'
import { removeTree } from '../../../src/fs/remove-tree.ts'
import { VenvCache } from '../../../src/commands/python-env/cache.ts'
import { PythonUsage, redirectPrograms } from '../../../src/commands/python-env/detect.ts'
import { JobVenv } from '../../../src/commands/python-env/job-venv.ts'
import { PythonProject } from '../../../src/commands/python-env/project.ts'
import { checkHardCodedPython, type PythonProvision } from '../../../src/commands/python-env/provide.ts'
import { describePython } from '../../../src/commands/python-env/request.ts'
import { type Files, writeFiles } from './support.ts'

const root = realpathSync(mkdtempSync(join(tmpdir(), 'nightshift-python-env-')))
const { signal } = new AbortController()
afterAll(async () => await removeTree(root))

function directory(files: Files = {}): string {
  const dir = mkdtempSync(join(root, 'd-'))
  writeFiles(dir, files)
  return dir
}

describe('finding Python in commands', () => {
  const cwd = directory({
    'bin/python': '',
    '.venv/bin/python': '',
    'pyproject.toml': '',
    'x.py': '#!/usr/bin/env -S python -u\n',
    'run.sh': '#!/bin/bash\n# it\'s a comment\nPY=${PYTHON:-python}\nif true; then "$PY" x.py; fi\n./run.sh\n'
  })
  const usageOf = (line: string): PythonUsage => {
    const env = { PATH: `${cwd}/bin:/usr/bin`, HOME: cwd, 'BASH_FUNC_f%%': '() {  python x.py\n}' }
    const usage = new PythonUsage(cwd, env)
    usage.add(['bash', '-c', line])
    return usage
  }

  it.each([
    ['zcat a | A=1 timeout 5 nice python x.py >out', 'bin'],
    ['echo "$(python x.py)"', 'bin'],
    ['./x.py', 'bin'],
    ['./run.sh', 'bin'],
    ['f 1', 'bin'],
    ['~/.venv/bin/python x.py', '.venv/bin'],
    ['source .venv/bin/activate && python x.py', '.venv/bin'],
    ['uv run x.py', '.venv/bin'],
    ['poetry run python x.py', '.venv/bin']
  ])('finds it in %s', (line, bin) => expect([...usageOf(line).executables]).toEqual([join(cwd, bin, 'python')]))

  it.each(['grep python x.py', 'time wc ./x.py', "echo 'a; python'", 'docker run image python'])('ignores %s', line =>
    expect(usageOf(line).executables.size).toBe(0)
  )

  it('redirects paths to the interpreter and nothing else', () => {
    const line = `echo "$(~/bin/python a)" 'see ~/bin/python'; ~/bin/python ~/bin/python.txt`
    expect(redirectPrograms(['sh', '-c', line], usageOf(line).spellings, '/a b').at(-1)).toBe(
      `echo "$(/a\\ b/python a)" 'see ~/bin/python'; /a\\ b/python ~/bin/python.txt`
    )
  })
})

describe('project files', () => {
  const text =
    '# für\n-i https://${HOST}/simple\n--find-links="my wheels"\n-r sub/more.txt\n-e .\n./local\ngit+https://x/y\n' +
    'Scikit_Learn[all] >=1 ; os_name == "posix"  # why\nnumpy==2 \\\n  --hash=sha256:0\n'

  it.each([
    ['UTF-8 with a BOM', Buffer.from(`\ufeff${text}`)],
    ['UTF-16 with CRLF', Buffer.from(`\ufeff${text.replaceAll('\n', '\r\n')}`, 'utf16le')],
    ['Latin-1', Buffer.from(text, 'latin1')]
  ])('reads requirements in %s', (_, bytes) => {
    const cwd = directory({ 'requirements.txt': bytes, 'sub/more.txt': 'tqdm\n-r../requirements.txt' })
    const { names, indexes } = new PythonProject(join(cwd, 'sub'), { HOST: 'example.org' }, {})
    expect([...names]).toEqual(['tqdm', 'scikit-learn', 'numpy'])
    expect(indexes).toEqual({ url: 'https://example.org/simple', extraUrls: [], findLinks: [`${cwd}/my wheels`] })
  })

  it("reads Poetry's files", () => {
    const cwd = directory({
      'pyproject.toml':
        '[tool.poetry.dependencies]\npython = "^3"\nPandas = "*"\n[[tool.poetry.source]]\nurl = "https://example.org"',
      'poetry.lock': '[[package]]\nname = "numpy"\nversion = "2"'
    })
    const { names, indexes } = new PythonProject(cwd, {}, {})
    expect([[...names], indexes.extraUrls]).toEqual([['numpy', 'pandas'], ['https://example.org']])
  })
})

describe("a job's environment", () => {
  const installed = (name: string, extra = ''): Files => ({
    [`${name}.py`]: '',
    [`${name}-1.dist-info/METADATA`]: `Name: ${name}\nVersion: 1\n${extra}`
  })

  async function provision(site: Files, files: Files, argv: string[], more = {}) {
    const cwd = directory(files)
    execFileSync('/usr/bin/python3', ['-m', 'venv', '--without-pip', '.venv'], { cwd })
    writeFiles(join(cwd, '.venv/lib', ...readdirSync(join(cwd, '.venv/lib')), 'site-packages'), site)
    const env = { PATH: `${cwd}/.venv/bin:/usr/bin`, HOME: cwd, PIP_CONFIG_FILE: '/dev/null', UV_OFFLINE: '1' }
    const commandEnv = { ...env, ...more }
    const request = await describePython({ name: 'test', cwd, env: commandEnv }, [{ argv }], [], signal)
    if (request === undefined) throw new Error('no Python was found')
    const cache = new VenvCache(directory())
    const withFiles: PythonProvision['withFiles'] = async (entries, use) => {
      await use(entries)
    }
    return { cwd, request, env, commandEnv, cache, signal, withFiles, callerHome: cwd, notify: () => undefined }
  }

  it('needs what is declared or imported, with optional dependencies', async () => {
    const requires = ['fast; extra == "speed"', 'checker; extra == "tests"', 'cuda; sys_platform == "linux"']
    const site: Files = Object.assign(
      installed('frames', requires.map(line => `Requires-Dist: ${line}\n`).join('')),
      ...['fast', 'checker', 'cuda', 'forge'].map(name => installed(name)),
      { 'forge-1.dist-info/INSTALLER': 'conda', 'forge-1.dist-info/direct_url.json': '{"url": "file:///build"}' }
    )
    const { request } = await provision(site, { 'requirements.txt': 'frames\ncuda' }, ['python', '-m', 'forge'])
    expect(Object.fromEntries(request.pins.map(({ name, need }) => [name, need]))).toEqual({
      frames: 'required',
      fast: 'required',
      forge: 'required',
      cuda: 'same-platform',
      checker: 'optional'
    })
  })

  it("imports an editable project from the slot's copy when there is no sandbox", async () => {
    const site = { ...installed('frames'), 'study.pth': '../../../../src' }
    const job = await provision(site, { 'src/study.py': 'print("another checkout")' }, ['python'])
    const layout = { cwd: job.cwd, recorded: [job.cwd], hidden: [] }
    const venv = await JobVenv.create(job, { dir: directory(), layout, isSandboxed: false })
    const env = venv?.activate({ ...job.env, NIGHTSHIFT_JOB_DIR: directory({ 'src/study.py': 'print("copy")' }) })
    expect(execFileSync('python', ['-c', 'import frames, study'], { env, encoding: 'utf8' })).toBe('copy\n')
  })

  it("uses the packages that a cluster's modules put on PYTHONPATH", async () => {
    const PYTHONPATH = directory({ ...installed('frames'), 'frames.py': 'print("module")' })
    const job = await provision({}, {}, ['python', '-m', 'frames'], { PYTHONPATH })
    const layout = { cwd: job.cwd, recorded: [job.cwd], hidden: [] }
    const venv = await JobVenv.create(job, { dir: directory(), layout, isSandboxed: false })
    const env = venv?.activate(job.commandEnv)
    expect(execFileSync('python', ['-m', 'frames'], { env, encoding: 'utf8' })).toBe('module\n')
  })

  it('accepts local packages for an interpreter that a script names only if their files are shared', async () => {
    const PYTHONPATH = directory({ 'mine.py': '' })
    const job = await provision({}, { 'x.py': '#!/usr/bin/python3\nimport mine' }, ['./x.py'], { PYTHONPATH })
    await checkHardCodedPython(job)
    writeFiles(PYTHONPATH, { 'mine.py': 'another = "checkout"' })
    await expect(checkHardCodedPython(job)).rejects.toThrow('mine.py')
  })

  it("lets each machine use the system's Python for the standard library, unless it was chosen", async () => {
    const cwd = directory()
    const spec = { name: 'test', cwd, env: { PATH: '/usr/bin', HOME: cwd } }
    const requestOf = async (more: object) =>
      await describePython({ ...spec, ...more }, [{ argv: ['python3', '-c', 'import json'] }], [], signal)
    expect(await requestOf({})).toBeUndefined()
    expect(await requestOf({ env: { ...spec.env, NIGHTSHIFT_PYTHON: 'python3' } })).toBeDefined()
    expect(await requestOf({ python: { executable: '/usr/bin/python3' } })).toBeDefined()
  })

  it('accepts an interpreter that a script names only if it matches', async () => {
    const job = await provision({}, { 'x.py': '#!/usr/bin/python3\nimport PIL' }, ['./x.py'])
    expect(job.request.hardCoded).toBe('/usr/bin/python3')
    await checkHardCodedPython(job)
    const pins = job.request.pins.map(pin => ({ ...pin, version: '0' }))
    await expect(checkHardCodedPython({ ...job, request: { ...job.request, pins } })).rejects.toThrow('pillow')
    const request = { ...job.request, interpreter: 'cpython-3.8' }
    await expect(checkHardCodedPython({ ...job, request })).rejects.toThrow('cpython-3.8')
  })
})

describe('the cache of environments', () => {
  const fill = async (dir: string): Promise<void> => writeFiles(dir, { file: '0123456789' })

  it.each([
    [2, 1000],
    [10, 25]
  ])('evicts the oldest unused one beyond %i environments or %i bytes', async (count, bytes) => {
    const cache = new VenvCache(directory(), count, bytes)
    cache.use('a', signal)
    for (const [i, key] of ['a', 'b', 'c', 'd'].entries()) {
      await cache.build(key, fill)
      utimesSync(join(cache.directory(key), 'complete'), i + 1, i + 1)
    }
    expect(readdirSync(cache.directory(''))).toEqual(['a', 'c', 'd'])
  })

  it('starts afresh after a killed or failed build', async () => {
    const cache = new VenvCache(directory())
    for (const key of ['a', 'b']) mkdirSync(join(cache.directory(key), 'half'), { recursive: true })
    expect(cache.use('a', signal)).toBe(false)
    await cache.build('a', fill)
    expect(readdirSync(cache.directory('a'))).toEqual(['complete', 'file'])
    await expect(cache.build('c', async () => await Promise.reject(new Error('offline')))).rejects.toThrow('offline')
    expect(readdirSync(cache.directory(''))).toEqual(['a'])
    await cache.build('c', fill)
    expect(cache.use('c', signal)).toBe(true)
  })
})
