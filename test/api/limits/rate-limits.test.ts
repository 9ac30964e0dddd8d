import { join } from 'node:path'
import { afterAll, beforeAll, expect, it } from 'vitest'
import { readEndpoint } from '../../../src/api/endpoint.ts'
import { type LocalNetwork, localNetwork } from '../../support/network.ts'

let network: LocalNetwork
let [url, apiKey] = ['', '']

async function post(path: string, headers: Record<string, string> = {}, body: object = {}): Promise<Response> {
  const asked = { method: 'POST', headers: { ...headers, 'content-type': 'application/json' } }
  const answer = await fetch(new URL(path, url), { ...asked, body: JSON.stringify(body) })
  return new Response(await answer.text(), answer)
}

/** Sends requests until they are rate-limited. */
async function exhaustLimit(path: string): Promise<void> {
  for (let left = 300; (await post(path)).status !== 429; left--) expect(left).toBeGreaterThan(0)
}

beforeAll(async () => {
  network = await localNetwork(0, '1000', undefined, { remoteApi: { host: '127.0.0.1', port: 0, proxy: '127.0.0.1' } })
  url = network.coordinator.apiUrl
  const owner = { authorization: (await readEndpoint(join(network.dir, 'coordinator')))?.token ?? '' }
  await post('/v1/auth/users', owner, { id: 'ada' })
  const made = await post('/v1/auth/api_key', owner, { name: 'hers', userId: 'ada' })
  apiKey = ((await made.json()) as { apiKey: string }).apiKey
  url = network.coordinator.remoteApiUrl ?? ''
})
afterAll(async () => {
  await network.close()
})

it('does not charge a user for requests that spoof her id as their address', async () => {
  await post('/v1/auth/signin', { 'x-forwarded-for': 'ada' })
  const { headers } = await post('/v1/auth/page_link', { authorization: apiKey })
  expect(Number(headers.get('x-ratelimit-limit')) - Number(headers.get('x-ratelimit-remaining'))).toBe(1)
})

it('lets a user sign in from a rate-limited address', async () => {
  const { url: link } = (await (await post('/v1/auth/page_link', { authorization: apiKey })).json()) as { url: string }
  for (const [path, body] of [
    ['/v1/auth/access_token', { apiKey }],
    ['/v1/auth/session', { apiKey }],
    ['/v1/auth/session', { link: link.split('#link=')[1] }]
  ] as const) {
    await exhaustLimit(path)
    expect((await post(path, {}, body)).status).toBe(200)
  }
})

it('accepts a valid signed URL from a rate-limited address', async () => {
  const job = { app: 'a', dataSource: { dataSourceDescriptor: 'file', params: {} } }
  const made = await (await post('/v1/computing/jobs', { authorization: apiKey }, job)).text()
  const link = /http:[^"]+signature=[^"]+/.exec(made)?.[0] ?? ''
  await exhaustLimit('/v1/auth/signin')
  expect((await fetch(`${link}x`, { method: 'PUT', body: 'a' })).status).toBe(429)
  expect((await fetch(link, { method: 'PUT', body: 'a' })).status).toBe(200)
})

it('limits requests without a key to a protected route, and still serves those with one', async () => {
  await exhaustLimit('/v1/auth/page_link')
  expect((await post('/v1/auth/page_link', { authorization: apiKey })).status).toBe(200)
})
