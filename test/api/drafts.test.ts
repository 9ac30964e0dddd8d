import { join } from 'node:path'
import { expect, it, onTestFinished, vi } from 'vitest'
import { Nightshift } from '../../src/sdk/client/nightshift.ts'
import { ResponseBudget } from '../../src/sdk/client/response-budget.ts'
import { readEndpoint } from '../../src/api/endpoint.ts'
import { Catalog } from '../../src/service/catalog.ts'
import { localNetwork } from '../support/network.ts'
import { submitNoops } from '../support/wasm.ts'

it('loses none of several concurrent updates to a draft', async () => {
  const { api, close } = await localNetwork(0)
  onTestFinished(close)
  const { job } = (await api.call('POST', '/v1/computing/jobs', { app: 'hello' })) as { job: { id: string } }
  const path = `/v1/computing/jobs/${job.id}`
  const config = { trust: 'private', budget: '1', retries: 1, priority: 1, parallel: 1, replicas: 1 }
  await Promise.all(
    Object.entries(config).map(
      async ([name, value]) => (await api.call('PATCH', `${path}/configs`, { [name]: value })) as unknown
    )
  )
  expect(await api.call('GET', path)).toMatchObject({ job: { config } })
})

it('does not retry an update of a recreated draft, which would retain every version', async () => {
  const { api, close } = await localNetwork(0)
  onTestFinished(close)
  const job = { jobId: 'j-abcdefghijklmnop', app: 'hello' }
  const path = `/v1/computing/jobs/${job.jobId}`
  await api.call('POST', '/v1/computing/jobs', job)
  let checks = 0
  // Validating against a member's schema can take seconds.
  const check = vi.spyOn(Catalog.prototype, 'checkParams').mockImplementation(async () => {
    if (++checks > 5) return
    await api.call('DELETE', path)
    await api.call('POST', '/v1/computing/jobs', job)
  })
  onTestFinished(() => check.mockRestore())
  await expect(api.call('PATCH', `${path}/params`, { app: {} })).rejects.toThrow('was replaced')
  expect(checks).toBe(1)
})

it('omits parameters from brief job lists, so a member cannot bloat them', async () => {
  const { api, dir, coordinator, close } = await localNetwork(0)
  onTestFinished(close)
  await api.call('POST', '/v1/computing/jobs', { app: 'hello', params: { app: { a: 'a'.repeat(100_000) } } })
  const { token = '' } = (await readEndpoint(join(dir, 'coordinator'))) ?? {}
  const client = new Nightshift({ url: coordinator.apiUrl, token })
  vi.spyOn(client, 'room').mockReturnValue(new ResponseBudget(100_000))
  expect(await client.jobs.list()).toEqual([])
  expect((await api.call('POST', '/v1/computing/jobs/filter', { brief: true })).data[0]).not.toHaveProperty('params')
  expect((await api.call('GET', '/v1/computing/jobs')).data[0]).toHaveProperty('params.app.a')
})

it('does not count drafts against the limit of a job list', async () => {
  const { api, dir, coordinator, close } = await localNetwork(0)
  onTestFinished(close)
  const id = await submitNoops(api, 1)
  await api.call('POST', '/v1/computing/jobs', { app: 'hello' })
  const { token = '' } = (await readEndpoint(join(dir, 'coordinator'))) ?? {}
  expect(await new Nightshift({ url: coordinator.apiUrl, token }).jobs.list({ limit: 1 })).toMatchObject([{ id }])
})
