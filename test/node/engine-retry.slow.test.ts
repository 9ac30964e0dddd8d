import { readFile } from 'node:fs/promises'
import { join } from 'node:path'
import { afterAll, beforeAll, expect, it } from 'vitest'
import { getJob } from '../../src/cli/job/job-get.ts'
import { checkReceiptFile } from '../../src/sdk/receipts/check.ts'
import { peerVerifier } from '../../src/protocol/signing.ts'
import { nightshift } from '../support/command.ts'
import { folder } from '../support/folder.ts'
import { type LocalNetwork, localNetwork } from '../support/network.ts'
import { ended } from '../support/nodes.ts'
import { pushPython } from '../support/push.ts'

let network: LocalNetwork
beforeAll(async () => {
  network = await localNetwork(1)
})
afterAll(async () => await network.close())

const PARTITIONER = `
import os, sys
for i in range(2):
    print('nightshift-warning a row was skipped', file=sys.stderr)
    open(os.environ['CHUNKS_DIR'] + f'/data_{i}.bin', 'w').write('x')
`
const APP = `
import os
open(os.environ['TASK_RESULTS_DIR'] + '/a.txt', 'w').write('chunk ' + os.environ['CHUNK_NUMBER'])
`

it('assembles finished chunks again with another assembler and parameters, and keeps warnings', async () => {
  const { api } = network
  const { id } = (await api.submit({
    name: 'retry',
    partitioner: await pushPython(api, 'partitioner', PARTITIONER),
    app: await pushPython(api, 'app', APP),
    assembler: 'images',
    config: { replicas: 1 }
  })) as { id: string }
  const failed = await api.waitFor(id, ended, 100_000)
  expect(failed.error).toMatchObject({ code: 'NS_E_ENGINE_FAILED', remedy: expect.stringContaining('--param') })
  const retry = async (body: object) =>
    (await api.request('POST', `/v1/computing/jobs/${id}/retry`, body)).body as Record<string, any>
  expect((await retry({ params: { assembler: { nope: 1 } } })).error.code).toBe('NS_E_PARAMS_INVALID')
  expect((await retry({ assembler: 'nope' })).error.code).toBe('NS_E_BLOCK_UNKNOWN')
  await retry({ assembler: 'concat', params: { assembler: { file: 'b.txt', output: 'all.txt' } } })
  expect((await api.waitFor(id, ended, 180_000)).state).toBe('FAILED')

  const data = join(network.dir, 'coordinator')
  const out = await folder()
  const params = ['--param', 'assembler.file=null', '--param', 'assembler.separator=+']
  const ran = await nightshift('job', 'retry', id, ...params, '--out', out, '--data', data)
  expect(ran).toMatchObject({ code: 0, stderr: expect.stringContaining('warning: a row was skipped') })
  expect(await readFile(join(out, 'all.txt'), 'utf8')).toBe('chunk 0+chunk 1')
  expect(await api.job(id)).toMatchObject({ executions: failed.executions, warnings: ['a row was skipped'] })
  await getJob(id, { data, output: 'json', out })
  expect((await checkReceiptFile(join(out, 'receipt.json'), { verify: peerVerifier() })).problems.named).toEqual([])
})
