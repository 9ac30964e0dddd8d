import { expect, it, onTestFinished, vi } from 'vitest'
import { Catalog } from '../../src/service/catalog.ts'
import { localNetwork } from '../support/network.ts'

it('changes of a job that come together all count, or one that was made private could go to strangers', async () => {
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

it('a change does not begin again for a job that is another by now: it would keep each of them in memory', async () => {
  const { api, close } = await localNetwork(0)
  onTestFinished(close)
  const job = { jobId: 'j-abcdefghijklmnop', app: 'hello' }
  const path = `/v1/computing/jobs/${job.jobId}`
  await api.call('POST', '/v1/computing/jobs', job)
  let checks = 0
  // the schema of a member's app can take seconds
  const check = vi.spyOn(Catalog.prototype, 'checkParams').mockImplementation(async () => {
    if (++checks > 5) return
    await api.call('DELETE', path)
    await api.call('POST', '/v1/computing/jobs', job)
  })
  onTestFinished(() => check.mockRestore())
  await expect(api.call('PATCH', `${path}/params`, { app: {} })).rejects.toThrow('made anew')
  expect(checks).toBe(1)
})
