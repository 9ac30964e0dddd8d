import { join } from 'node:path'
import { afterAll, beforeAll, expect, it } from 'vitest'
import type { Nightshift, RunRequest } from '../../src/index.ts'
import { findCoordinator } from '../../src/sdk/client/connect.ts'
import { type LocalNetwork, localNetwork } from '../support/network.ts'
import { pushPython } from '../support/push.ts'

const SCRIPT = `import os
text = open(os.environ["TASK_DIR"] + "/data.bin").read()
open(os.environ["TASK_RESULTS_DIR"] + "/a.txt", "w").write(text)
`

let network: LocalNetwork
let client: Nightshift
let app = ''
beforeAll(async () => {
  network = await localNetwork(2)
  client = await findCoordinator(join(network.dir, 'coordinator'))
  app = await pushPython(network.api, 'app', SCRIPT)
})
afterAll(async () => await network.close())

async function run(request: Pick<RunRequest, 'config' | 'reuse'>) {
  const input = Buffer.from(Array.from({ length: 12 }, (_, i) => `${i}\n`).join(''))
  const job = await client.run({ app, input, partitioner: 'lines', params: { partitioner: { count: 1 } }, ...request })
  return await job.wait()
}

it('checks every result of a job that states no confidence, also where an earlier job sampled them', async () => {
  // at this confidence, one pass proves a worker
  const sampled = await run({ config: { confidence: 80 } })
  expect(sampled.verification).toMatchObject({ confidence: 80, isSampled: true })
  const unchecked = sampled.verification.coverage?.proven ?? 0
  expect(unchecked).toBeGreaterThan(0)
  const { verification, reuse } = await run({ reuse: sampled.id })
  expect(verification.isSampled).toBeUndefined()
  expect(verification.coverage).toMatchObject({ proven: 0, unverified: 0, maxWrong: 0 })
  expect(reuse?.chunks).toBeLessThanOrEqual(12 - unchecked)
})

it.each([
  ['*.txt', true],
  ['*.text', false]
])('with --check %s, an outcome says checked: %s', async (glob, checked) => {
  const job = await client.open({ name: `open-${checked}`, app, config: { check: [glob], replicas: 2 } })
  await job.add('1', { key: 'one', check: true })
  expect(await job.next()).toMatchObject({ kind: 'accepted', checked })
  await job.abort()
})
