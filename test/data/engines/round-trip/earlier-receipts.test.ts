import { createHash } from 'node:crypto'
import { join } from 'node:path'
import { expect, it } from 'vitest'
import { readBlock } from '../../../../src/data/blocks/block-directory.ts'
import { resultHash } from '../../../../src/model/files.ts'
import { UNATTENDED } from '../../../../src/sdk/frontend.ts'
import { ChunkSample, rerunChunks } from '../../../../src/sdk/receipts/rerun.ts'
import type { JobStatement } from '../../../../src/verification/job-receipt.ts'
import { Problems } from '../../../../src/verification/sealed-file.ts'
import { simulatedJob } from '../../../simulation/jobs.ts'
import { folder } from '../../../support/folder.ts'

const ID = 'j-aaaaaaaaaaaaaaaa'

it.each([
  ['lines, as earlier releases did', '@a\nAC\n', 0],
  ['records', '@a\nAC\n+\nII\n', 0],
  ['neither', '@a\n', 1]
])('reruns a receipt of FASTQ that was cut into %s', async (_, chunk, expected) => {
  const dir = await folder({
    'none/manifest.json': { name: 'none', version: '1.0', platform: 'host', determinism: 'bitwise' },
    'none/app/main.sh': 'printf "" > "$TASK_RESULTS_DIR/out"\n',
    'a.fastq': '@a\nAC\n+\nII\n@b\nGT\n+\nII\n'
  })
  const sha256 = (text: string): string => createHash('sha256').update(text).digest('hex')
  const result = resultHash({ exitCode: 0, files: [{ path: 'out', size: 0, sha256: sha256('') }] })
  const sample = new ChunkSample(1, '')
  sample.offer({ chunk: 0, state: 'decided', inputHash: sha256(chunk), resultHash: result, by: [], executions: 1 })
  const recipeText = JSON.stringify({
    ...simulatedJob(ID).spec,
    app: (await readBlock(join(dir, 'none'))).block,
    partitioner: { builtin: 'rows' },
    params: { partitioner: { count: 2, format: 'auto' }, app: {}, assembler: {} }
  })
  const statement = { job: ID, seed: 'seed', chunks: 2 } as JobStatement
  const sources = { app: join(dir, 'none'), input: join(dir, 'a.fastq'), allowProcessIsolation: true }
  const problems = new Problems()
  await rerunChunks(UNATTENDED, sample, { file: dir, statement, recipeText }, sources, problems)
  expect(problems.count).toBe(expected)
})
