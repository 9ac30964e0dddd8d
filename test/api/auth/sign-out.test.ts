import { join } from 'node:path'
import { expect, it, onTestFinished } from 'vitest'
import { readEndpoint } from '../../../src/api/endpoint.ts'
import { deadline } from '../../../src/util/deadline.ts'
import { localNetwork } from '../../support/network.ts'

it('closes the event streams of a signed-out token', async () => {
  const network = await localNetwork(0)
  onTestFinished(async () => await network.close())
  const { apiUrl } = network.coordinator
  const post = async (path: string, authorization: string, body: object): Promise<Record<string, string>> => {
    const headers = { authorization, 'content-type': 'application/json' }
    const answer = await fetch(`${apiUrl}/v1/auth/${path}`, { method: 'POST', headers, body: JSON.stringify(body) })
    expect(answer.status).toBe(200)
    return (await answer.json()) as Record<string, string>
  }
  const owner = (await readEndpoint(join(network.dir, 'coordinator')))?.token ?? ''
  const { apiKey } = await post('api_key', owner, { name: 'test' })
  const { token = '' } = await post('access_token', '', { apiKey })
  const headers = { authorization: token }
  const events = await fetch(`${apiUrl}/v1/computing/live`, { headers, signal: deadline(30_000) })
  await post('signout', token, {})
  await expect(events.text()).rejects.toThrow('terminated')
})
