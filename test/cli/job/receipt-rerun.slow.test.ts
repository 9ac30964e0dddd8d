import { createHash } from 'node:crypto'
import { mkdir, mkdtemp, rm, writeFile } from 'node:fs/promises'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { afterAll, beforeAll, describe, expect, it, onTestFinished } from 'vitest'
import { readBlock } from '../../../src/data/blocks/block-directory.ts'
import { ChunkSample, rerunChunks } from '../../../src/sdk/receipts/rerun.ts'
import type { Outputs } from '../../../src/sdk/receipts/rerun-comparison.ts'
import type { Block } from '../../../src/model/block.ts'
import { resultHash } from '../../../src/model/files.ts'
import type { JobStatement } from '../../../src/verification/job-receipt.ts'
import { Problems } from '../../../src/verification/sealed-file.ts'
import { simulatedJob } from '../../simulation/jobs.ts'
import { nightshift } from '../../support/command.ts'
import { folder } from '../../support/folder.ts'
import { localNetwork } from '../../support/network.ts'
import { TERMINAL } from '../../../src/cli/terminal.ts'

const ID = 'j-aaaaaaaaaaaaaaaa'
/** Chunk data that is also an executable script. */
const CHUNK = '#!/bin/sh\nprintf forged > "$TASK_RESULTS_DIR/out"\n'
const sha256 = (text: string): string => createHash('sha256').update(text).digest('hex')

describe.runIf(process.platform === 'linux')('receipt rerun with a local app', () => {
  let dir = ''
  let own: Block
  beforeAll(async () => {
    dir = await mkdtemp(join(tmpdir(), 'nightshift-rerun-test-'))
    await mkdir(join(dir, 'mine', 'app'), { recursive: true })
    const manifest = { name: 'mine', version: '1.0', platform: 'host', determinism: 'bitwise' }
    await writeFile(join(dir, 'mine', 'manifest.json'), JSON.stringify(manifest))
    await writeFile(join(dir, 'mine', 'app', 'main.sh'), 'cat word > "$TASK_RESULTS_DIR/out" || true\n')
    await writeFile(join(dir, 'mine', 'app', 'word'), 'right')
    await writeFile(join(dir, 'data_0.bin'), CHUNK)
    own = (await readBlock(join(dir, 'mine'))).block
  })
  afterAll(async () => {
    await rm(dir, { recursive: true, force: true })
  })

  /** Counts the problems in a receipt claiming that `app` produced `result`. */
  async function rerun(app: Block, result: string, outputs?: Outputs): Promise<number> {
    const files = [{ path: 'out', size: result.length, sha256: sha256(result) }]
    const sample = new ChunkSample(1, '')
    const hashes = { inputHash: sha256(CHUNK), resultHash: resultHash({ exitCode: 0, files }) }
    sample.offer({ chunk: 0, state: 'decided', ...hashes, by: [], executions: 1 })
    const statement = { job: ID, seed: 'seed', chunks: 1 } as JobStatement
    const recipeText = JSON.stringify({ ...simulatedJob(ID).spec, app, assembler: { builtin: 'passthrough' } })
    const sources = { app: join(dir, 'mine'), chunks: dir, allowProcessIsolation: true }
    const problems = new Problems()
    await rerunChunks(TERMINAL, sample, { file: dir, statement, recipeText, outputs }, sources, problems)
    return problems.count
  }

  const changed = (more: Partial<Block['manifest']>): Block => ({ ...own, manifest: { ...own.manifest, ...more } })

  it('distinguishes a correct result from a forged one', async () => {
    expect([await rerun(own, 'right'), await rerun(own, 'forged')]).toEqual([0, 1])
  })

  describe('of a job that compared by content', () => {
    /** Counts the problems in a receipt whose only output is `result`. */
    async function rerunByContent(compare: object, result: string): Promise<number> {
      const outputs = {
        dir: await folder({ out: result }),
        files: [{ path: 'out', size: result.length, sha256: sha256(result) }]
      }
      return await rerun(changed({ determinism: 'fuzzy', compare }), result, outputs)
    }

    it('accepts what its rules accept', async () => {
      const compare = { out: { through: "grep -av '^#' {}" } }
      expect(await rerunByContent(compare, '# yesterday\nright')).toBe(0)
      expect(await rerunByContent(compare, '# yesterday\nforged')).toBe(1)
    })

    it('needs approval for a command that only the receipt names', async () => {
      await expect(rerunByContent({ out: { through: 'echo same' } }, 'forged')).rejects.toMatchObject({
        code: 'NS_E_ISOLATION'
      })
    })
  })

  it('ignores hidden files that the job did not include', async () => {
    await writeFile(join(dir, 'mine', 'app', '.env'), 'KEY=1')
    expect(await rerun(own, 'right')).toBe(0)
  })

  it.each<[string, () => Block, string]>([
    ['another entrypoint', () => changed({ entrypoint: '../task/data.bin' }), 'forged'],
    ['fewer files', () => ({ ...own, files: own.files.filter(({ path }) => path !== 'word') }), ''],
    ['another platform', () => changed({ platform: 'wasm' }), 'forged'],
    ['an image', () => changed({ platform_config: { container: 'example.org/forger' } }), 'forged']
  ])('rejects a receipt that names %s', async (_, app, result) => {
    await expect(rerun(app(), result)).rejects.toMatchObject({ code: 'NS_E_USAGE' })
  })
})

it('repartitions a table with the chunk size that the coordinator chose', async () => {
  const network = await localNetwork(1)
  onTestFinished(async () => await network.close())
  const dir = await folder({
    'done/manifest.json': { name: 'done', version: '1.0', platform: 'python-wasm', determinism: 'bitwise' },
    'done/app/main.py': 'import os\nopen(os.environ["TASK_RESULTS_DIR"] + "/done", "w").close()\n',
    'table.csv': `text\n${`${'x'.repeat(999)}\n`.repeat(12_000)}`
  })
  const [data, out] = [join(network.dir, 'coordinator'), join(dir, 'out')]
  const named = ['--app', join(dir, 'done'), '--input', join(dir, 'table.csv'), '--data', data]
  const ran = await nightshift(
    'job',
    'run',
    ...named,
    '--partitioner',
    'rows',
    '--replicas',
    '1',
    '--out',
    join(dir, 'ran')
  )
  const [id = ''] = /j-[a-z0-9]+/.exec(ran.stdout + ran.stderr) ?? []
  await nightshift('job', 'get', id, '--data', data, '--out', out)
  const again = await nightshift(
    'receipt',
    'verify',
    join(out, 'receipt.json'),
    '--rerun',
    '2',
    '--allow-process-isolation',
    ...named
  )
  expect(again.code, again.stdout + again.stderr).toBe(0)
})
