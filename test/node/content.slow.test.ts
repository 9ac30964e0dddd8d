import { createHash, randomBytes } from 'node:crypto'
import { afterAll, beforeAll, describe, expect, it, vi } from 'vitest'
import { faultyWorker } from '../../src/cluster/chaos/faults.ts'
import { deadline } from '../../src/util/deadline.ts'
import { startNode, until } from '../network/support/nodes.ts'
import { type LocalNetwork, localNetwork } from '../support/network.ts'
import { ended } from '../support/nodes.ts'
import { pushPython } from '../support/push.ts'

/** Too large to inline in a message. */
const BYTES = 300_000

const ENDLESS = 'while True: pass\n'
const COPY = `
import os, shutil
shutil.copy(os.path.join(os.environ['TASK_DIR'], 'data.bin'), os.path.join(os.environ['TASK_RESULTS_DIR'], 'out.bin'))
`

describe('content access control', () => {
  let network: LocalNetwork
  beforeAll(async () => {
    network = await localNetwork(1)
  })
  afterAll(async () => {
    await network.close()
  })

  async function submit(script: string, input: Uint8Array): Promise<string> {
    const app = await pushPython(network.api, 'app', script)
    const files = [{ path: 'in.bin', ...(await network.api.upload(input)) }]
    const { id } = await network.api.submit({ name: 'x', app, files, config: { replicas: 1 } })
    return id as string
  }

  it('transfers input and app to a worker, and results back', async () => {
    const job = await network.api.waitFor(await submit(COPY, randomBytes(BYTES)), ended, 180_000)
    expect(job).toMatchObject({ state: 'COMPLETED', executions: 1 })
  })

  it("discloses nothing that would let other users read a job's content", async () => {
    const { api } = network
    await network.addWorker({
      hook: slots => faultyWorker({ lie: true }, { bytes: randomBytes, fraction: Math.random }, slots)
    })
    const app = await pushPython(api, 'app', COPY)
    const files = [{ path: 'in.bin', ...(await api.upload(randomBytes(9))) }]
    const { id } = await api.submit({ name: 'x', app, files, config: { replicas: 2 } })
    await api.waitFor(id as string, ended, 180_000)
    await api.call('POST', '/v1/auth/users', { id: 'ben' })
    const { apiKey } = await api.call('POST', '/v1/auth/api_key', { name: 'k', userId: 'ben' })
    const ben = api.as(apiKey as string)
    const { incidents: ours } = await api.call('GET', '/v1/computing/incidents')
    expect(ours).toMatchObject([{ jobId: id, evidence: { inputHash: files[0]?.sha256 } }])
    expect(await ben.call('GET', '/v1/computing/incidents')).toEqual({ incidents: [] })
    const { incidents, evidence } = await ben.call('GET', `/v1/computing/machines/${ours[0].worker}`)
    expect([incidents, evidence]).toEqual([[], []])
    const honest = `/v1/computing/machines/${network.workers[0]?.peerId}`
    expect(JSON.stringify(await api.call('GET', honest))).toContain('test-app')
    expect(JSON.stringify(await ben.call('GET', honest))).not.toContain('test-app')
  })

  it('denies an untrusted peer the input and app, at both coordinator and worker', async () => {
    const input = randomBytes(BYTES)
    const id = await submit(ENDLESS, input)
    const worker = await vi.waitUntil(() => network.workers.find(({ running }) => running() === 1), 180_000)
    for (const [role, node] of [
      ['worker', { peerId: network.coordinator.peerId, addresses: network.coordinator.addresses }],
      ['coordinator', { peerId: worker.peerId, addresses: worker.addresses() }]
    ] as const) {
      const untrusted = await startNode({ role, peers: node.addresses })
      await until(() => untrusted.ups.length === 1)
      const fetched = async (bytes: Uint8Array): Promise<unknown> => {
        const ref = { sha256: createHash('sha256').update(bytes).digest('hex'), size: bytes.length }
        return await untrusted.transport.fetch(node.peerId, ref, untrusted.blobs, deadline(60_000)).then(
          () => 'given',
          (error: unknown) => (error as { code: string }).code
        )
      }
      const answers = [await fetched(input), await fetched(Buffer.from(ENDLESS)), await fetched(randomBytes(9))]
      expect(answers, `asked as a ${role}`).toEqual(Array(3).fill('NS_E_UNAUTHORIZED'))
    }
    await network.api.call('POST', `/v1/computing/jobs/${id}/abort`, {})
  })
})
