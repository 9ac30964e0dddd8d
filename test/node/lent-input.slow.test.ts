import { randomUUID } from 'node:crypto'
import { readdir, rm, writeFile } from 'node:fs/promises'
import { join } from 'node:path'
import { afterAll, beforeAll, expect, it } from 'vitest'
import { findCoordinator } from '../../src/sdk/client/connect.ts'
import { fileSha256 } from '../../src/fs/file-hash.ts'
import { type LocalNetwork, localNetwork } from '../support/network.ts'
import { ended } from '../support/nodes.ts'
import { pushPython } from '../support/push.ts'

const COUNT = `
import os
with open(os.path.join(os.environ['TASK_DIR'], 'data.bin'), 'rb') as data:
    rows = data.read().count(b'\\n')
open(os.path.join(os.environ['TASK_RESULTS_DIR'], 'rows.json'), 'w').write('{"rows": %d}' % rows)
`
const ROWS = 1_100_000

let network: LocalNetwork
let input: string
beforeAll(async () => {
  network = await localNetwork(0)
  const beside = [{ peer: network.coordinator.peerId, dataDir: join(network.dir, 'coordinator') }]
  await network.addWorker({ beside })
  input = join(network.dir, 'rows.txt')
  await writeFile(input, 'sixteen letters\n'.repeat(ROWS))
})
afterAll(async () => {
  await network.close()
})

it('runs a job on a large local file without copying it whole', async () => {
  const client = await findCoordinator(join(network.dir, 'coordinator'))
  const app = await pushPython(network.api, 'app', COUNT)
  const { id } = await client.run({
    ...{ app, partitioner: 'lines', assembler: 'sum', params: { partitioner: { size: '4MiB' } }, input },
    config: { replicas: 1 }
  })
  const sha256 = await fileSha256(input)
  // The user may delete the file once the command has exited.
  await rm(input)
  const job = await network.api.waitFor(id, ended, 180_000)
  expect(job).toMatchObject({ state: 'COMPLETED', chunks: { total: 5, done: 5 } })
  const [output] = await network.api.outputs(id)
  const result = await network.api.call('GET', `/v1/computing/content/${output?.sha256 ?? ''}`)
  expect(typeof result === 'string' ? JSON.parse(result) : result).toEqual({ rows: ROWS })
  const stored = join(network.dir, 'coordinator/blobs/large')
  expect((await readdir(stored, { recursive: true })).filter(path => path.endsWith(sha256))).toEqual([])
})

it.each([randomUUID(), '../api.json', '/etc/passwd'])('grants no access to a file by name alone: %s', async name => {
  const file = { name, path: '/etc/passwd', sha256: 'a'.repeat(64), size: 1, changed: '1' }
  const answer = await network.api.request('POST', '/v1/computing/content/lent', file)
  expect(answer.status).toBeGreaterThanOrEqual(400)
  expect(answer.body.error.code).toMatch(/^NS_E_(BLOB_MISSING|USAGE|CONFIG)$/)
})
