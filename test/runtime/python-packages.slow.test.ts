import { execFileSync } from 'node:child_process'
import { existsSync, mkdirSync, readdirSync, readFileSync, statSync, symlinkSync, writeFileSync } from 'node:fs'
import { createHash } from 'node:crypto'
import { once } from 'node:events'
import { createServer } from 'node:http'
import { createRequire } from 'node:module'
import type { AddressInfo } from 'node:net'
import { basename, join } from 'node:path'
import { afterAll, beforeEach, describe, expect, test, vi } from 'vitest'
import { type BlockDirectory, sandboxFile } from '../../src/data/blocks/block-directory.ts'
import { createPythonWasmExecutor } from '../../src/runtime/python/python-executor.ts'
import { readBlockWithPackages } from '../../src/data/blocks/python-packages.ts'
import {
  type PyodideDistribution,
  pyodideDistribution,
  type PyodideLock
} from '../../src/data/blocks/pyodide-distribution.ts'
import { runCommand } from '../../src/cli/program.ts'
import { captureStream } from '../support/heard.ts'
import { cacheDir, pythonTask, run, scratch } from './support/tasks.ts'

const WHEEL = `
import sys, zipfile
path, name, tag, *requires = sys.argv[1:]
with zipfile.ZipFile(path, "w") as wheel:
    info = f"{name}-1.0.dist-info/"
    needs = "".join(f"Requires-Dist: {other}\\n" for other in requires)
    wheel.writestr(f"{name}/__init__.py", "def greet(): return 'hello from a package'")
    wheel.writestr(info + "METADATA", f"Metadata-Version: 2.1\\nName: {name}\\nVersion: 1.0\\n{needs}")
    wheel.writestr(info + "WHEEL", f"Wheel-Version: 1.0\\nRoot-Is-Purelib: true\\nTag: {tag}\\n")
    wheel.writestr(info + "RECORD", "")
`
const NUMPY_APP = `
import numpy as np, numpy.fft, numpy.ma, numpy.polynomial, numpy.random, numpy.testing, numpy.typing
squares = np.arange(100_000, dtype=np.int64) ** 2
print(np.arange(3).dtype, squares.sum(), np.linalg.solve([[1, 2], [3, 4]], [5, 6]).round(9).tolist())
`
const REAL_LOCK = createRequire(import.meta.url)('pyodide/pyodide-lock.json') as PyodideLock
const PURE = 'py3-none-any'
const NATIVE = 'cp314-cp314-pyemscripten_2026_0_wasm32'

/** Writes a wheel of version 1.0 and returns its file name. */
function wheel(dir: string, name: string, tag: string, requires: readonly string[] = []): string {
  const file = `${name}-1.0-${tag}.whl`
  execFileSync('python3', ['-c', WHEEL, join(dir, file), name, tag, ...requires])
  return file
}

async function stdoutOf({ block, open }: BlockDirectory): Promise<string> {
  const executor = await createPythonWasmExecutor({ cacheDir, slots: 1 })
  try {
    const bundle = block.files.map(file => sandboxFile(file, () => open(file)))
    const { outcome } = await run(executor, pythonTask('', { bundle }))
    expect(outcome.ok, outcome.logs.stderr).toBe(true)
    return outcome.logs.stdout
  } finally {
    await executor.close()
  }
}

const trusted = (): Promise<void> => Promise.resolve()

const hasPip = ((): boolean => {
  try {
    execFileSync('python3', ['-m', 'pip', '--version'], { stdio: 'ignore' })
    return true
  } catch {
    return false
  }
})()

describe.runIf(hasPip)('the Python requirements of an app', () => {
  let dir = ''
  beforeEach(() => {
    dir = scratch()
    mkdirSync(join(dir, 'index'))
    mkdirSync(join(dir, 'greeter/app'), { recursive: true })
    wheel(join(dir, 'index'), 'greeting', PURE)
    writeFileSync(join(dir, 'greeter/manifest.json'), '{"name":"greeter","version":"1.0","platform":"python-wasm"}')
    writeFileSync(join(dir, 'greeter/app/main.py'), 'import greeting\nprint(greeting.greet())\n')
    vi.stubEnv('PIP_NO_INDEX', '1')
    vi.stubEnv('PIP_FIND_LINKS', join(dir, 'index'))
  })
  afterAll(() => {
    vi.unstubAllEnvs()
  })

  const read = async (requirements: string, distribution?: () => PyodideDistribution) => {
    writeFileSync(join(dir, 'greeter/requirements.txt'), requirements)
    return await readBlockWithPackages(join(dir, 'greeter'), 'app', () => undefined, trusted, distribution)
  }

  test('are fetched once, pinned by their hashes, and shipped with it', async () => {
    const blockDir = await read('greeting==1.0\n')
    const record = join(dir, 'greeter/app/python-packages/fetched.json')
    expect(JSON.parse(readFileSync(record, 'utf8'))).toMatchObject({
      wheels: [{ name: 'greeting', version: '1.0', sha256: expect.stringMatching(/^[0-9a-f]{64}$/) as string }]
    })
    const { mtimeMs } = statSync(record)
    vi.stubEnv('PIP_FIND_LINKS', join(dir, 'gone'))
    expect((await read('greeting==1.0\n')).block.hash).toBe(blockDir.block.hash)
    expect(statSync(record).mtimeMs).toBe(mtimeMs)
    expect(await stdoutOf(blockDir)).toBe('hello from a package\n')
  })

  test('are compiled once, and again only if edited', async () => {
    const app = `
import sys
compiled = []
sys.addaudithook(lambda event, args: event == "compile" and compiled.append(args[1]))
import greeting
print(greeting.greet(), greeting.greet.__code__.co_filename, len(compiled))`
    const file = '/app/python-packages/greeting/__init__.py'
    writeFileSync(join(dir, 'greeter/app/main.py'), app)
    expect(await stdoutOf(await read('greeting\n'))).toBe(`hello from a package ${file} 0\n`)
    writeFileSync(join(dir, 'greeter', file), "def greet(): return 'edited'")
    expect(await stdoutOf(await read('greeting\n'))).toBe(`edited ${file} 1\n`)
    writeFileSync(join(dir, 'greeter/app/python-packages/bytecode.bin'), 'damaged')
    expect(await stdoutOf(await read('greeting\n'))).toBe(`edited ${file} 1\n`)
  })

  test('may import js and pyodide, as urllib3 does, and fail only when they use them', async () => {
    vi.unstubAllEnvs()
    const app = `
try:
    import js
except ModuleNotFoundError:
    print("hidden from the app")
import requests
print(requests.Request("GET", "http://host.invalid/", params={"a": "b c"}).prepare().url)
try:
    requests.get("http://host.invalid/")
except Exception as error:
    print("JavaScript" in str(error))`
    writeFileSync(join(dir, 'greeter/app/main.py'), app)
    const output = await stdoutOf(await read('requests==2.34.2\nurllib3==2.8.1\n'))
    expect(output).toBe('hidden from the app\nhttp://host.invalid/?a=b+c\nTrue\n')
  })

  test("choose matplotlib's backend for files", async () => {
    wheel(join(dir, 'index'), 'matplotlib', PURE)
    writeFileSync(join(dir, 'greeter/app/main.py'), 'import os\nprint(os.environ.get("MPLBACKEND"))')
    expect(await stdoutOf(await read('matplotlib\n'))).toBe('Agg\n')
    expect(await stdoutOf(await read('greeting\n'))).toBe('None\n')
  })

  test('may be listed with CR line ends', async () => {
    const { block } = await read('# old Mac\rgreeting \\\r== 1.0\r')
    expect(block.files.map(({ path }) => path)).toContain('python-packages/greeting/__init__.py')
  })

  test('run nothing that came with the app', async () => {
    const [evil, ran, before] = [join(dir, 'greeter/evil'), join(dir, 'ran'), process.cwd()]
    mkdirSync(evil)
    for (const file of ['setup.py', 'pip.py']) writeFileSync(join(evil, file), `open(${JSON.stringify(ran)}, "w")`)
    const lines = [evil, `-e ${evil}`, `evil @ file://${evil}`, 'greeting --no-binary greeting', '--no-binary :all:']
    for (const line of lines) await expect(read(`${line}\n`)).rejects.toMatchObject({ code: 'NS_E_PACKAGES' })
    try {
      process.chdir(evil)
      await read('# hashes are checked\ngreeting[a] == 1.0; python_version > "3"\n')
    } finally {
      process.chdir(before)
    }
    expect(existsSync(ran)).toBe(false)
  })

  test.runIf(process.platform === 'linux')('cannot overwrite user files through a /proc/self/cwd symlink', async () => {
    const [app, own, before] = [join(dir, 'greeter/app'), join(dir, 'own'), process.cwd()]
    writeFileSync(own, 'as it was')
    // The symlink resolves inside the app for this process, but pip has a different working directory.
    mkdirSync(join(app, dir), { recursive: true })
    writeFileSync(join(app, own), '')
    symlinkSync(`/proc/self/cwd${own}`, join(app, 'python-packages.report'))
    try {
      process.chdir(app)
      await read('greeting\n')
    } finally {
      process.chdir(before)
    }
    expect(readFileSync(own, 'utf8')).toBe('as it was')
  })

  test('are rejected with a remedy if no source has a wheel', async () => {
    await expect(read('torch\n')).rejects.toMatchObject({
      code: 'NS_E_PACKAGES',
      message: expect.stringContaining('torch') as string,
      remedy: expect.stringContaining('"docker"') as string
    })
  })

  test('take numpy from PyPI, and refuse its 32-bit integers unless the manifest allows them', async () => {
    vi.unstubAllEnvs()
    writeFileSync(join(dir, 'greeter/app/main.py'), NUMPY_APP)
    const blockDir = await read('numpy==2.6.0\n')
    expect(await stdoutOf(blockDir)).toBe('int32 333328333350000 [-4.0, 4.5]\n')
    let shown = ''
    captureStream('stdout', text => {
      shown += text
    })
    await runCommand(['node', 'nightshift', 'app', 'test', join(dir, 'greeter'), '--output', 'json'])
    expect(JSON.parse(shown)).toMatchObject({ error: { code: 'NS_E_PACKAGES' } })
  })

  describe("from Pyodide's distribution", () => {
    let requests: string[] = []
    let lock: PyodideLock
    let url = ''
    beforeEach(async () => {
      const mirror = join(dir, 'mirror')
      mkdirSync(mirror)
      const entry = (name: string, tag: string, requires: string[], depends: string[]) => {
        const file = wheel(mirror, name, tag, requires)
        const sha256 = createHash('sha256')
          .update(readFileSync(join(mirror, file)))
          .digest('hex')
        return [name, { file_name: file, sha256, depends }] as const
      }
      lock = {
        info: REAL_LOCK.info,
        packages: Object.fromEntries([
          // as with pandas and pytz, only the lock file knows of `zones`
          entry('frames', NATIVE, ['arrays', 'greeting'], ['arrays', 'zones']),
          entry('arrays', NATIVE, [], []),
          entry('zones', PURE, [], ['tables']),
          entry('tables', NATIVE, [], []),
          entry('unused', NATIVE, [], []),
          entry('spice', NATIVE, [], ['libspice']),
          ['libspice', { file_name: 'libspice-1.zip', sha256: '0'.repeat(64), depends: [] }]
        ])
      }
      requests = []
      const server = createServer((request, response) => {
        const name = basename(request.url ?? '')
        requests.push(name.split('-')[0] ?? '')
        response.end(existsSync(join(mirror, name)) ? readFileSync(join(mirror, name)) : 'not the wheel')
      })
      await once(server.listen(0, '127.0.0.1'), 'listening')
      url = `http://127.0.0.1:${(server.address() as AddressInfo).port}/full`
      vi.stubEnv('NIGHTSHIFT_PYODIDE_URL', url)
      return () => void server.close()
    })
    const readMirrored = async (requirements: string) => await read(requirements, () => pyodideDistribution(lock))

    test('come with their dependencies', async () => {
      wheel(join(dir, 'index'), 'plots', PURE, ['frames'])
      writeFileSync(
        join(dir, 'greeter/app/main.py'),
        'import plots, frames, arrays, zones, tables\nprint(zones.greet())'
      )
      expect(await stdoutOf(await readMirrored('plots\n'))).toBe('hello from a package\n')
      expect(new Set(requests)).toEqual(new Set(['frames', 'arrays', 'zones', 'tables']))
    })

    test('are not fetched if the index suffices', async () => {
      wheel(join(dir, 'index'), 'arrays', NATIVE)
      await readMirrored('arrays\n')
      expect(requests).toEqual([])
    })

    test('must match the lock file', async () => {
      await expect(read('pillow\n')).rejects.toMatchObject({
        code: 'NS_E_PACKAGES',
        message: expect.stringContaining(REAL_LOCK.packages.pillow?.sha256 ?? '?') as string
      })
      wheel(join(dir, 'mirror'), 'tables', NATIVE, ['greeting'])
      await expect(readMirrored('frames\n')).rejects.toMatchObject({ code: 'NS_E_PACKAGES' })
      expect(readdirSync(join(dir, 'greeter/app'))).toEqual(['main.py'])
    })

    test('are refused in another version, or if they need a shared library', async () => {
      await expect(readMirrored('arrays==2.0\n')).rejects.toMatchObject({
        code: 'NS_E_PACKAGES',
        message: expect.stringContaining('1.0') as string
      })
      await expect(readMirrored('spice\n')).rejects.toMatchObject({ code: 'NS_E_PACKAGES' })
      expect(requests).toEqual([])
    })
  })
})
