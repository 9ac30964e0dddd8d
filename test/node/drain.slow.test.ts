import { setTimeout as delay } from 'node:timers/promises'
import { afterAll, beforeAll, describe, expect, it } from 'vitest'
import { DRAIN_SECONDS } from '../../src/node/worker-options.ts'
import { type LocalNetwork, localNetwork } from '../support/network.ts'
import { ended } from '../support/nodes.ts'
import { compileWat, NOOP, pushWasm } from '../support/wasm.ts'

const ENDLESS = '(module (memory (export "memory") 1) (func (export "_start") (loop $again (br $again))))'

describe('a draining worker', () => {
  let network: LocalNetwork
  beforeAll(async () => {
    network = await localNetwork(0)
  })
  afterAll(async () => {
    await network.close()
  })

  it('delivers the result of its running task', async () => {
    const { api } = network
    const ran = Promise.withResolvers<void>()
    const draining = Promise.withResolvers<void>()
    const worker = await network.addWorker({
      hook: () => ({
        afterRun: async (usage, signal) => {
          ran.resolve()
          await draining.promise
          return await delay(1000, usage, { signal })
        }
      })
    })
    const app = await pushWasm(api, 'noop', await compileWat(NOOP))
    const { id } = (await api.submit({ name: 'last', app, config: { replicas: 1 } })) as { id: string }
    await ran.promise
    await expect.poll(() => worker.running()).toBe(1)
    draining.resolve()
    await worker.close({ drain: true })
    expect(await api.waitFor(id, ended, 60_000)).toMatchObject({
      state: 'COMPLETED',
      executions: 1,
      chunks: { done: 1 }
    })
  })

  it('releases a paused task instead of waiting for it', async () => {
    const { api } = network
    const worker = await network.addWorker({ ownerSettings: { profile: 'always' } })
    const app = await pushWasm(api, 'endless', await compileWat(ENDLESS))
    const { id } = (await api.submit({ name: 'held', app, config: { replicas: 1 } })) as { id: string }
    await expect.poll(() => worker.running()).toBe(1)
    await worker.setOwnerCommand({ kind: 'pause', release: false })
    await expect.poll(() => worker.status().reason?.code).toBe('OWNER_PAUSED')
    const closed = worker.close({ drain: true }).then(() => 'closed')
    expect(await Promise.race([closed, delay((DRAIN_SECONDS * 1000) / 2, 'still waits')])).toBe('closed')
    const { tasks } = (await api.call('GET', `/v1/computing/jobs/${id}/tasks`)) as { tasks: unknown[] }
    expect(tasks).toMatchObject([{ worker: worker.peerId, state: 'DECLINED', reason: { code: 'OWNER_PAUSED' } }])
    expect(await api.call('GET', '/v1/computing/incidents')).toEqual({ incidents: [] })
    await api.call('POST', `/v1/computing/jobs/${id}/abort`, {})
  })
})
