import { readdir, readFile } from 'node:fs/promises'
import { join } from 'node:path'
import { describe, expect, it, onTestFinished, vi } from 'vitest'
import { readBlock } from '../../../src/data/blocks/block-directory.ts'
import { runRepeatedly } from '../../../src/sdk/local/determinism.ts'
import { testExample } from '../../../src/sdk/local/self-test.ts'
import { type BlockSandbox, openBlockSandbox } from '../../../src/sdk/local/block-sandbox.ts'
import { folder } from '../../support/folder.ts'
import { FULL } from '../../support/full.ts'
import { TERMINAL } from '../../../src/cli/terminal.ts'

const MANIFEST = { name: 'demo', version: '1.0', platform: 'python-wasm', entrypoint: 'main.py' }
const OUT = "open(os.environ['TASK_RESULTS_DIR'] + '/out.txt', 'w')"

/** Cases that also run outside the full tier. */
const SAMPLE = ['noise within what a comparator allows']

async function block(script: string, manifest: object = {}, files: Record<string, string> = {}) {
  return await readBlock(
    await folder({
      'manifest.json': { ...MANIFEST, ...manifest },
      'app/main.py': `import os, time, random, sys\n${script}`,
      'example/data.bin': 'abc',
      ...files
    })
  )
}

it('tests an app even if the cache cannot be created', async () => {
  vi.stubEnv('NIGHTSHIFT_CACHE', '/dev/null/cache')
  onTestFinished(() => void vi.unstubAllEnvs())
  const run = async () => ({ outcome: { ok: true }, files: [] })
  const sandbox = { run, through: () => undefined } as unknown as BlockSandbox
  const { problems } = await runRepeatedly(
    TERMINAL,
    sandbox,
    (await block('')).block.manifest,
    { params: {}, input: [] },
    1
  )
  expect(problems).toEqual([])
})

it('an app test replaces its previous output, backs up user files and rejects hidden files', async () => {
  const tried = await block(`${OUT}.write('b')
open(os.environ['TASK_RESULTS_DIR'] + '/Makefile', 'w').write(str(time.time()))
data = open(os.environ['TASK_DIR'] + '/data.bin').read()
open(os.environ['TASK_RESULTS_DIR'] + f'/of-{data}.txt', 'w')
if data == 'hide':
  os.mkdir(os.environ['TASK_RESULTS_DIR'] + '/.git')
  open(os.environ['TASK_RESULTS_DIR'] + '/.git/config', 'w').write('run this')`)
  const sandbox = await openBlockSandbox(TERMINAL, tried, {
    allowWasm: false,
    timeoutS: 60,
    memoryMiB: 512,
    allowProcessIsolation: true
  })
  const out = await folder({ Makefile: 'mine' })
  const run = async (data: string): Promise<unknown> => {
    const input = [{ path: 'data.bin', size: data.length, content: Buffer.from(data) }]
    return await runRepeatedly(TERMINAL, sandbox, tried.block.manifest, { params: {}, input, out, overwrite: true }, 1)
  }
  try {
    await run('a')
    await run('b')
    expect((await readdir(out)).sort()).toEqual([
      '.nightshift-result.json',
      'Makefile',
      'Makefile.old',
      'of-b.txt',
      'out.txt'
    ])
    expect(await readFile(join(out, 'Makefile.old'), 'utf8')).toBe('mine')
    await expect(run('hide')).rejects.toMatchObject({ code: 'NS_E_USAGE' })
    expect(await readdir(out)).not.toContain('.git')
  } finally {
    await sandbox.close()
  }
})

describe('determinism check', () => {
  const cases: readonly [string, string, object, Record<string, string>, string | undefined][] = [
    ['a deterministic app', `${OUT}.write(str(random.random()) + str({'a', 'b'}))`, {}, {}, undefined],
    ['a clock', `${OUT}.write(time.strftime('%Y-%m-%d %H:%M:%S'))`, {}, {}, 'out.txt differs, probably in time stamps'],
    [
      'unseeded randomness',
      `${OUT}.write(str(random.SystemRandom().randrange(10**6)))`,
      {},
      {},
      'out.txt differs, probably in random or measured numbers'
    ],
    [
      'random file names',
      "open(os.environ['TASK_RESULTS_DIR'] + f'/{os.urandom(8).hex()}', 'w')",
      {},
      {},
      'exists in some runs only'
    ],
    ['randomness with determinism: none', `${OUT}.write(os.urandom(8).hex())`, { determinism: 'none' }, {}, undefined],
    [
      'noise within what a comparator allows',
      `${OUT}.write(str(1 + random.SystemRandom().random() / 1e9))`,
      { determinism: 'fuzzy', comparator: 'like.py' },
      {
        'app/like.py':
          "import os, sys\na, b = (float(open(os.environ[d] + '/out.txt').read()) for d in ('FIRST_RESULT_DIR', " +
          "'SECOND_RESULT_DIR'))\nsys.exit(0 if abs(a - b) < 1e-6 else 10)"
      },
      undefined
    ],
    [
      'a comparator that rejects everything',
      `${OUT}.write('x')`,
      { determinism: 'fuzzy', comparator: 'like.py' },
      { 'app/like.py': 'import sys\nsys.exit(10)' },
      'like.py reports that a result differs from itself'
    ],
    [
      'a comparator that crashes',
      `${OUT}.write('x')`,
      { determinism: 'fuzzy', comparator: 'like.py' },
      { 'app/like.py': '1/0' },
      'like.py gives no verdict'
    ],
    [
      'an asymmetric comparator',
      `${OUT}.write(os.urandom(8).hex())`,
      { determinism: 'fuzzy', comparator: 'like.py' },
      {
        'app/like.py':
          "import os, sys\na, b = (open(os.environ[d] + '/out.txt').read() for d in ('FIRST_RESULT_DIR', " +
          "'SECOND_RESULT_DIR'))\nsys.exit(0 if a <= b else 10)"
      },
      'its verdict depends on the order of the two results'
    ],
    [
      'a checker that accepts',
      `${OUT}.write(os.urandom(8).hex())`,
      { determinism: 'self-checked', checker: 'check.py' },
      { 'app/check.py': "import os\nassert len(open(os.environ['RESULT_DIR'] + '/out.txt').read()) == 16" },
      undefined
    ],
    [
      'a checker that rejects',
      `${OUT}.write('x')`,
      { determinism: 'self-checked', checker: 'check.py' },
      { 'app/check.py': 'import sys\nsys.exit(10)' },
      'check.py finds the result of run 1 wrong'
    ]
  ]

  it.each(cases.filter(([name]) => FULL || SAMPLE.includes(name)))(
    '%s',
    async (_, script, manifest, files, problem) => {
      const made = await block(script, manifest, files)
      const sandbox = await openBlockSandbox(TERMINAL, made, {
        allowWasm: false,
        allowProcessIsolation: true,
        timeoutS: 30,
        memoryMiB: 512
      })
      try {
        const { problems, failure } = await runRepeatedly(
          TERMINAL,
          sandbox,
          made.block.manifest,
          { params: {}, input: [{ path: 'data.bin', size: 0, content: new Uint8Array() }] },
          FULL ? 3 : 2
        )
        expect(failure).toBeUndefined()
        if (problem === undefined) expect(problems).toEqual([])
        else expect(problems.join('; ')).toContain(problem)
      } finally {
        await sandbox.close()
      }
    }
  )

  it('runs the example before a push and rejects differing results', async () => {
    await expect(testExample(TERMINAL, await block(`${OUT}.write(os.urandom(8).hex())`))).rejects.toMatchObject({
      code: 'NS_E_NOT_DETERMINISTIC',
      message: expect.stringContaining('out.txt differs, probably in random identifiers') as string,
      remedy: expect.stringContaining('app test --repeat 3') as string
    })
    await expect(testExample(TERMINAL, await block('sys.exit(4)'))).rejects.toMatchObject({
      code: 'NS_E_APP_FAILED',
      message: expect.stringContaining('exited with code 4') as string
    })
    await testExample(TERMINAL, await block(`${OUT}.write('x')`))
  })

  it("uses the example's parameters", async () => {
    const made = await block(
      "import json\nassert json.loads(os.environ['APP_PARAMS']) == {'n': " +
        "3}\nassert open(os.environ['TASK_DIR'] + '/data.bin').read() == 'abc'",
      {},
      { 'example/params.json': '{"n": 3}' }
    )
    await testExample(TERMINAL, made)
  })
})
