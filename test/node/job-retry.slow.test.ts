import { readFile } from 'node:fs/promises'
import { join } from 'node:path'
import { afterAll, beforeAll, describe, expect, it, vi } from 'vitest'
import { testBlock } from '../../src/cli/app/app-test.ts'
import { getJob } from '../../src/cli/job/job-get.ts'
import { removeJobs } from '../../src/cli/job/job-remove.ts'
import { checkReceiptFile } from '../../src/sdk/receipts/check.ts'
import { peerVerifier } from '../../src/protocol/signing.ts'
import { folder } from '../support/folder.ts'
import { type LocalNetwork, localNetwork } from '../support/network.ts'
import { ended } from '../support/nodes.ts'
import { pushPython } from '../support/push.ts'

/** Writes its chunk and environment, and fails on letters that are not in `allowed`. */
const script = (allowed: string): string => `
import json, os
text = open(os.environ['TASK_DIR'] + '/data.bin').read().strip()
told = {name: os.environ[name] for name in ('JOB_ID', 'TASK_ID', 'CHUNK_NUMBER', 'CHUNK_COUNT', 'CHUNK_SEED', 'APP_PARAMS')}
if not (text.isdigit() or text in '${allowed}'): raise ValueError(text + ' is no number')
json.dump({'text': text, **told}, open(os.environ['TASK_RESULTS_DIR'] + f'/{text}.json', 'w'))
`
const MANIFEST = { name: 'numbers', version: '1.0', platform: 'python-wasm', entrypoint: 'main.py' } as const

describe('a job that fails on one chunk', () => {
  let network: LocalNetwork
  let data = ''
  let id = ''
  beforeAll(async () => {
    network = await localNetwork(2)
    data = join(network.dir, 'coordinator')
    const input = await network.api.upload(Buffer.from('1\n2\nx\n4\n'))
    const job = await network.api.submit({
      name: 'mending',
      app: await pushPython(network.api, 'app', script(''), { manifest: MANIFEST }),
      partitioner: 'lines',
      params: { partitioner: { count: 1 }, app: { width: 3 } },
      files: [{ path: 'in.txt', ...input }],
      config: { replicas: 1 }
    })
    id = job.id as string
  })
  afterAll(async () => {
    await network.close()
  })

  it('fails with a remedy that lists the commands to fix it', async () => {
    const job = await network.api.waitFor(id, ended, 180_000)
    expect(job).toMatchObject({ state: 'FAILED', chunks: { done: 3, failed: 1 } })
    expect((job.error.remedy as string).split('\n').map(line => line.trim())).toEqual([
      expect.stringMatching(/:$/),
      `nightshift job logs ${id} --chunk 2`,
      `nightshift app test DIR --chunk ${id}/2`,
      `nightshift job retry ${id} --app DIR`,
      expect.stringMatching(/:$/),
      `nightshift job run --reuse ${id} --input INPUT`,
      expect.stringMatching(/:$/),
      `nightshift job retry ${id} --allow-partial`
    ])
  })

  it("exports a chunk's input and runs another app on it as a worker would", async () => {
    const out = await folder({})
    await getJob(id, { data, output: 'json', chunk: 2, input: true, out })
    expect(await readFile(join(out, 'data.bin'), 'utf8')).toBe('x\n')
    expect(JSON.parse(await readFile(join(out, 'params.json'), 'utf8'))).toEqual({ width: 3 })
    const test = async (allowed: string, chunk: number): Promise<number> => {
      const dir = await folder({ 'manifest.json': MANIFEST, 'app/main.py': script(allowed) })
      return await testBlock(dir, { chunk: `${id}/${chunk}`, data, out, repeat: 1, output: 'json' })
    }
    expect(await test('', 2)).toBe(3)
    expect(await test('x', 2)).toBe(0)
    expect(JSON.parse(await readFile(join(out, 'x.json'), 'utf8'))).toMatchObject({ JOB_ID: id, CHUNK_NUMBER: '2' })
    await getJob(id, { data, output: 'json', chunk: 0, out })
    expect(await test('x', 0)).toBe(0)
    expect(await readFile(join(out, '1.json'), 'utf8')).toBe(await readFile(join(out, 'result', '1.json'), 'utf8'))
  })

  it('resumes with a fixed app, keeps finished chunks and gets a valid receipt', async () => {
    const app = await pushPython(network.api, 'app', script('x'), { manifest: { ...MANIFEST, version: '1.1' } })
    const before = (await network.api.job(id)).executions as number
    expect(await network.api.call('POST', `/v1/computing/jobs/${id}/retry`, { app })).toMatchObject({
      job: { run: { app: 'numbers@1.1', chunks: { total: 4, done: 3 } } }
    })
    const job = await network.api.waitFor(id, ended, 180_000)
    expect(job).toMatchObject({ state: 'COMPLETED', outputs: 4, executions: before + 1 })
    const out = await folder({})
    await getJob(id, { data, output: 'json', out })
    const checked = await checkReceiptFile(join(out, 'receipt.json'), { verify: peerVerifier() })
    expect(checked.problems.named).toEqual([])
    expect(checked.job?.decidedBy).toEqual([3, 1])
  })

  it('is removed with its content', async () => {
    const files = await network.api.outputs(id)
    const listed = await network.api.call('GET', '/v1/computing/jobs?sizes=true')
    expect(listed.data[0].run.bytes).toBeGreaterThan(4 * 200)
    await removeJobs([id], { data, output: 'json' })
    expect((await network.api.request('GET', `/v1/computing/jobs/${id}`)).body.error.code).toBe('NS_E_JOB_UNKNOWN')
    await vi.waitFor(async () => {
      expect((await network.api.request('GET', `/v1/computing/content/${files[0]?.sha256 as string}`)).status).toBe(404)
    })
  })
})
