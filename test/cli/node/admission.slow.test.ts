import { join } from 'node:path'
import { afterAll, beforeAll, expect, it } from 'vitest'
import { findCoordinator } from '../../../src/sdk/client/connect.ts'
import type { WorkerNode } from '../../../src/node/worker-handle.ts'
import { nightshift } from '../../support/command.ts'
import { type LocalNetwork, localNetwork } from '../../support/network.ts'
import { pushPython } from '../../support/push.ts'

const SCRIPT = `import os
open(os.environ["TASK_RESULTS_DIR"] + "/out", "w").write("done")
`

let network: LocalNetwork
beforeAll(async () => {
  network = await localNetwork(0, '1000', undefined, { admit: undefined })
})
afterAll(async () => await network.close())

async function cli(...args: readonly string[]): Promise<any> {
  const { code, stdout, stderr } = await nightshift(
    ...args,
    '--data',
    join(network.dir, 'coordinator'),
    '--output',
    'json'
  )
  expect(code, stderr).toBe(0)
  return JSON.parse(stdout)
}

const standingOf = (worker: WorkerNode) => (): string | undefined => {
  const [view] = worker.status().coordinators
  return view?.admitted === true ? 'admitted' : view?.restrictions?.[0]?.reason.code
}

async function addLender(name: string, invitation: string): Promise<WorkerNode> {
  return await network.addWorker({ name, lentTo: new Map([[network.coordinator.peerId, { name: 'lab', invitation }]]) })
}

it('gives a job to no worker whose invitation was revoked, until the operator lets it in', async () => {
  const client = await findCoordinator(join(network.dir, 'coordinator'))
  const invite = async () => await client.post<{ id: string }>('/v1/auth/invitations', {})
  const revoked = await invite()
  await client.post(`/v1/auth/invitations/${revoked.id}/revoke`)
  const stranger = await addLender('stranger', revoked.id)
  await expect.poll(standingOf(stranger)).toBe('NOT_INVITED')
  const app = await pushPython(network.api, 'app', SCRIPT)
  const job = await client.run({ app, input: Buffer.from('private'), config: { replicas: 1 } })
  await expect.poll(async () => (await job.status()).reason?.code).toBe('NO_WORKERS')
  expect(await job.status()).toMatchObject({ executions: 0 })
  expect(await cli('node', 'list')).toEqual({ nodes: [] })
  expect(await cli('node', 'admit')).toMatchObject({ refused: [{ peer: stranger.peerId, name: 'stranger' }] })

  // any machine can take a name
  await expect(client.put('/v1/computing/machines/stranger/admitted')).rejects.toMatchObject({ code: 'NS_E_USAGE' })
  await cli('node', 'admit', stranger.peerId)
  expect(await job.wait()).toMatchObject({ state: 'COMPLETED' })
  expect(await cli('node', 'admit')).toEqual({ refused: [] })

  await expect.poll(standingOf(await addLender('volunteer', (await invite()).id))).toBe('admitted')
})
