import { execFileSync } from 'node:child_process'
import { existsSync, mkdirSync, readFileSync, statSync, symlinkSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { afterAll, beforeEach, describe, expect, test, vi } from 'vitest'
import { sandboxFile } from '../../src/data/blocks/block-directory.ts'
import { createPythonWasmExecutor } from '../../src/runtime/python/python-executor.ts'
import { readBlockWithPackages } from '../../src/data/blocks/python-packages.ts'
import { cacheDir, pythonTask, run, scratch } from './support/tasks.ts'

const WHEEL = `
import sys, zipfile
with zipfile.ZipFile(sys.argv[1] + "/greeting-1.0-py3-none-any.whl", "w") as wheel:
    info = "greeting-1.0.dist-info/"
    wheel.writestr("greeting/__init__.py", "def greet(): return 'hello from a package'")
    wheel.writestr(info + "METADATA", "Metadata-Version: 2.1\\nName: greeting\\nVersion: 1.0\\n")
    wheel.writestr(info + "WHEEL", "Wheel-Version: 1.0\\nRoot-Is-Purelib: true\\nTag: py3-none-any\\n")
    wheel.writestr(info + "RECORD", "")
`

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
    execFileSync('python3', ['-c', WHEEL, join(dir, 'index')])
    writeFileSync(join(dir, 'greeter/manifest.json'), '{"name":"greeter","version":"1.0","platform":"python-wasm"}')
    writeFileSync(join(dir, 'greeter/app/main.py'), 'import greeting\nprint(greeting.greet())\n')
    vi.stubEnv('PIP_NO_INDEX', '1')
    vi.stubEnv('PIP_FIND_LINKS', join(dir, 'index'))
  })
  afterAll(() => {
    vi.unstubAllEnvs()
  })

  const read = async (requirements: string) => {
    writeFileSync(join(dir, 'greeter/requirements.txt'), requirements)
    return await readBlockWithPackages(join(dir, 'greeter'), 'app', () => undefined, trusted)
  }

  test('are fetched once, pinned by their hashes, and shipped with it', async () => {
    const { block, open } = await read('greeting==1.0\n')
    const record = join(dir, 'greeter/app/python-packages/fetched.json')
    expect(JSON.parse(readFileSync(record, 'utf8'))).toMatchObject({
      wheels: [{ name: 'greeting', version: '1.0', sha256: expect.stringMatching(/^[0-9a-f]{64}$/) as string }]
    })
    const { mtimeMs } = statSync(record)
    vi.stubEnv('PIP_FIND_LINKS', join(dir, 'gone'))
    expect((await read('greeting==1.0\n')).block.hash).toBe(block.hash)
    expect(statSync(record).mtimeMs).toBe(mtimeMs)
    const executor = await createPythonWasmExecutor({ cacheDir, slots: 1 })
    try {
      const bundle = block.files.map(file => sandboxFile(file, () => open(file)))
      const { outcome } = await run(executor, pythonTask('', { bundle }))
      expect(outcome, outcome.logs.stderr).toMatchObject({ ok: true, logs: { stdout: 'hello from a package\n' } })
    } finally {
      await executor.close()
    }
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

  test('are rejected with a remedy if there is no pure Python wheel', async () => {
    await expect(read('numpy\n')).rejects.toMatchObject({
      code: 'NS_E_PACKAGES',
      message: expect.stringContaining('numpy') as string,
      remedy: expect.stringContaining('"docker"') as string
    })
  })
})
