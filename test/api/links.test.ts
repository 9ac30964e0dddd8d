import { join } from 'node:path'
import { expect, it, onTestFinished } from 'vitest'
import { readEndpoint } from '../../src/api/endpoint.ts'
import { localNetwork } from '../support/network.ts'

it('the link of a deleted draft sends no input to the job of another user that has its id later', async () => {
  const network = await localNetwork(0, '1000')
  onTestFinished(async () => await network.close())
  const owner = (await readEndpoint(join(network.dir, 'coordinator')))?.token ?? ''
  const post = async (path: string, authorization: string, body: object): Promise<string> => {
    const request = { method: 'POST', headers: { authorization, 'content-type': 'application/json' } }
    const url = `${network.coordinator.apiUrl}/v1${path}`
    return await (await fetch(url, { ...request, body: JSON.stringify(body) })).text()
  }
  await post('/auth/users', owner, { id: 'eve' })
  const { apiKey } = JSON.parse(await post('/auth/api_key', owner, { name: 'a', userId: 'eve' })) as { apiKey: string }
  const job = { jobId: 'j-abcdefghijklmnop', app: 'a', dataSource: { dataSourceDescriptor: 'file', params: {} } }
  const linkOf = async (key: string): Promise<string> =>
    /http:[^"]+signature=[^"]+/.exec(await post('/computing/jobs', key, job))?.[0] ?? ''
  const old = await linkOf(apiKey)
  await post(`/computing/jobs/${job.jobId}/abort`, apiKey, {})
  const sendTo = async (link: string): Promise<number> => (await fetch(link, { method: 'PUT', body: 'a' })).status
  expect(await sendTo(await linkOf(owner))).toBe(200)
  expect(await sendTo(old)).toBe(401)
}, 60_000)
