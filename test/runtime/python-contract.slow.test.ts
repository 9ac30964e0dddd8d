import { truncateSync, writeFileSync } from 'node:fs'
import { readdir, rm, writeFile } from 'node:fs/promises'
import { join } from 'node:path'
import { afterAll, beforeAll, describe, expect, it, onTestFinished, vi } from 'vitest'
import { createPythonWasmExecutor } from '../../src/runtime/python/python-executor.ts'
import { RunnerProcess } from '../../src/runtime/sandbox/runner-process.ts'
import type { Executor } from '../../src/model/task.ts'
import { cacheDir, inMemory, MIB, pythonTask, run, scratch } from './support/tasks.ts'

describe('the contract of a Python task', () => {
  let executor: Executor
  beforeAll(async () => {
    executor = await createPythonWasmExecutor({ cacheDir, slots: 2 })
    await executor.selfTest(new AbortController().signal)
  })
  afterAll(() => executor.close())

  it('runs main.py like python main.py', async () => {
    const { outcome } = await run(
      executor,
      pythonTask(
        'import sys, os, helper, package.part\nprint(__name__, sys.argv, os.getcwd(), sys.path[0], __file__, ' +
          'helper.X, package.part.Y, repr(sys.stdin.read()))\nimport __main__\nprint(__main__.helper is helper)',
        {},
        { 'helper.py': 'X = 1', 'package/__init__.py': '', 'package/part.py': 'Y = 2' }
      )
    )
    expect(outcome.logs).toEqual({
      stdout: "__main__ ['main.py'] /app /app /app/main.py 1 2 ''\nTrue\n",
      stderr: '',
      truncated: false
    })
    expect(outcome.ok).toBe(true)
  })

  it('supports files named __proto__, so a checker sees all that an assembler gets', async () => {
    const source = `import os
print(sorted(os.listdir(os.environ['RESULT_DIR'])), os.listdir(os.environ['RESULT_DIR'] + '/a'))
open(os.environ['TASK_RESULTS_DIR'] + '/__proto__', 'w').write('x')`
    const extraInputs = { RESULT_DIR: [inMemory('__proto__/x.json', '1'), inMemory('a/__proto__', '2')] }
    const { outcome, files } = await run(executor, pythonTask(source, { extraInputs }))
    expect(outcome.logs.stdout).toBe("['__proto__', 'a'] ['__proto__']\n")
    expect([...files.keys()]).toEqual(['__proto__'])
  })

  it('writes ZIP archives, whose times begin in 1980', async () => {
    const source = `import io, zipfile
with zipfile.ZipFile(io.BytesIO(), 'w') as archive:
    archive.writestr('a', 'text')
    archive.write('main.py')
print(archive.getinfo('a').date_time)`
    const { outcome } = await run(executor, pythonTask(source))
    expect(outcome.logs).toMatchObject({ stdout: '(1980, 1, 1, 0, 0, 0)\n', stderr: '' })
  })

  it('preserves a leading BOM in file names', async () => {
    const source = `import os
os.chdir(os.environ['RESULT_DIR'])
print([open(name).read() for name in sorted(os.listdir())])`
    const name = 'a-rather-long-name.json'
    const extraInputs = { RESULT_DIR: [inMemory(name, 'right'), inMemory(`\ufeff${name}`, 'wrong')] }
    const { outcome } = await run(executor, pythonTask(source, { extraInputs }))
    expect(outcome.logs.stdout).toBe("['right', 'wrong']\n")
  })

  it.each([
    ['import sys\nsys.exit(3)', 3, 'exited with code 3', ''],
    ['import sys\nsys.exit("no good")', 1, 'exited with code 1: no good', 'no good\n'],
    [
      'import enum, sys\nclass E(enum.IntFlag):\n  NO = 10\n  def __str__(self): return self.name\nsys.exit(E.NO)',
      10,
      'exited with code 10',
      ''
    ],
    ['import os\nos._exit(5)', 5, 'exited with code 5', ''],
    [
      'raise ValueError("bad chunk")',
      1,
      'exited with code 1: ValueError: bad chunk',
      'Traceback (most recent call last):\n  File "/app/main.py", line 1, in <module>\n' +
        '    raise ValueError("bad chunk")\nValueError: bad chunk\n'
    ]
  ])('reports the exit of %j', async (source, exitCode, message, stderr) => {
    const { outcome } = await run(executor, pythonTask(source))
    expect(outcome).toMatchObject({
      ok: false,
      failureClass: 'app',
      code: 'EXIT_NONZERO',
      exitCode,
      message,
      logs: { stderr }
    })
  })

  it('says what to do when a package is missing', async () => {
    const { outcome } = await run(executor, pythonTask('import numpy'))
    expect(outcome).toMatchObject({
      message: expect.stringMatching(/No module named 'numpy'\. .*requirements\.txt.*docker, with an image.*or to host/)
    })
  })

  it('flushes open files at exit', async () => {
    const source = 'import log\nout = open("/results/out", "w")\nout.write("a")\nlog.Log.file.write("b")'
    const log = 'class Log:\n    file = open("/results/log", "w")'
    const { files } = await run(executor, pythonTask(source, {}, { 'log.py': log }))
    expect([...files].map(([path, bytes]) => `${path} ${bytes.toString()}`)).toEqual(['log b', 'out a'])
  })

  it('runs exit handlers and asyncio programs', async () => {
    const { outcome } = await run(
      executor,
      pythonTask(
        'import atexit, asyncio\natexit.register(print, "bye")\nasync def f():\n' +
          '    return await asyncio.gather(asyncio.sleep(0.01, 1), asyncio.sleep(0, 2))\nprint(asyncio.run(f()))'
      )
    )
    expect(outcome.logs.stdout).toBe('[1, 2]\nbye\n')
  })

  it.each([
    ['SOURCE_DIR', 'CHUNKS_DIR'],
    ['TASK_DIR', 'TASK_RESULTS_DIR'],
    ['TASK_RESULTS_DIR', 'OUTPUT_DIR']
  ] as const)('reads from %s and collects %s in path order', async (directory, output) => {
    const order: string[] = []
    const task = pythonTask(
      `import os, json
source, target = os.environ['${directory}'], os.environ['${output}']
os.makedirs(target + '/b/c')
for name in ('z', 'b/c/x', 'a'): open(f'{target}/{name}', 'wb').write(open(source + '/in/one.bin', 'rb').read() + name.encode())
print(open(os.environ['RESULTS_INDEX']).read(), os.environ['APP_PARAMS'], os.environ['TZ'])`,
      {
        input: { directory, files: [inMemory('in/one.bin', 'A')] },
        output,
        env: { APP_PARAMS: '{"n":1}' },
        extraFiles: { RESULTS_INDEX: inMemory('index.json', '[]') }
      }
    )
    const outcome = await executor.run(task, {
      signal: new AbortController().signal,
      collect: async file => {
        let text = ''
        for await (const piece of file.data) text += Buffer.from(piece).toString()
        order.push(`${file.path}=${text}`)
      }
    })
    expect(outcome).toMatchObject({ ok: true, logs: { stdout: '[] {"n":1} UTC\n' } })
    expect(order).toEqual(['a=Aa', 'b/c/x=Ab/c/x', 'z=Az'])
  })

  it('reads lazily loaded input', async () => {
    const files = [{ path: 'data.bin', size: 4, content: () => Promise.resolve(Buffer.from('late')) }]
    const source = "import os; print(open(os.environ['TASK_DIR'] + '/data.bin').read())"
    const { outcome } = await run(executor, pythonTask(source, { input: { directory: 'TASK_DIR', files } }))
    expect(outcome.logs.stdout).toBe('late\n')
  })

  it('starts memory monitoring before sending a task', async () => {
    const [limitMemory, send] = [
      vi.spyOn(RunnerProcess.prototype, 'limitMemory'),
      vi.spyOn(RunnerProcess.prototype, 'send')
    ]
    onTestFinished(() => void vi.restoreAllMocks())
    expect((await run(executor, pythonTask(''))).outcome).toMatchObject({ ok: true })
    expect(limitMemory).toHaveBeenCalledBefore(send)
  })

  it('passes large files both ways, from a file of the host', async () => {
    const path = join(scratch(), 'data.bin')
    writeFileSync(path, 'start')
    truncateSync(path, 9 * MIB)
    const { outcome, files } = await run(
      executor,
      pythonTask(
        "import os\nd = open(os.environ['TASK_DIR'] + '/data.bin', 'rb').read()\n" +
          "open(os.environ['TASK_RESULTS_DIR'] + '/out', 'wb').write(d)",
        { input: { directory: 'TASK_DIR', files: [{ path: 'data.bin', size: 9 * MIB, content: { hostPath: path } }] } }
      )
    )
    expect(outcome).toMatchObject({ ok: true })
    expect(files.get('out')?.length).toBe(9 * MIB)
    expect(files.get('out')?.subarray(0, 5).toString()).toBe('start')
  })

  it('gives the same bytes twice, whether or not it started from a snapshot', async () => {
    const source =
      "import os, random, json\nr = {'hash': hash('nightshift'), 'set': " +
      "list({'a', 'b', 'c', 'd'}), 'random': random.random(), 'env': dict(os.environ), 'dir': " +
      "sorted(os.listdir('/'))}\nopen(os.environ['TASK_RESULTS_DIR'] + '/r', 'w').write(json.dumps(r))"
    // The cache directory cannot be created, so there is no snapshot.
    const slow = await createPythonWasmExecutor({ cacheDir: '/dev/null/cache', slots: 1 })
    try {
      const runs = await Promise.all(
        [executor, executor, slow].map(one => run(one, pythonTask(source, { env: { CHUNK_SEED: '7' } })))
      )
      for (const { outcome } of runs) expect(outcome.ok ? '' : outcome.message).toBe('')
      const bytes = runs.map(({ files }) => files.get('r')?.toString())
      expect(bytes[0]).toContain('"hash"')
      expect(bytes[1]).toBe(bytes[0])
      expect(bytes[2]).toBe(bytes[0])
    } finally {
      await slow.close()
    }
  })

  it('replaces a damaged snapshot and leaves no parts', async () => {
    const dir = scratch()
    try {
      const first = await createPythonWasmExecutor({ cacheDir: dir, slots: 1 })
      await first.selfTest(new AbortController().signal)
      await first.close()
      const name = (await readdir(dir)).find(file => file.endsWith('.snapshot')) ?? ''
      await writeFile(join(dir, name), 'damaged')
      await writeFile(join(dir, `${name}.left.part`), 'left')
      const second = await createPythonWasmExecutor({ cacheDir: dir, slots: 1 })
      await second.selfTest(new AbortController().signal)
      await second.close()
      expect((await readdir(dir)).filter(file => !file.endsWith('.sha256'))).toEqual([name])
    } finally {
      await rm(dir, { recursive: true, force: true })
    }
  })
})
