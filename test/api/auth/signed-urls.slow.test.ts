import { request as httpRequest } from 'node:http'
import { join } from 'node:path'
import { expect, it, onTestFinished, vi } from 'vitest'
import { readEndpoint } from '../../../src/api/endpoint.ts'
import { localNetwork } from '../../support/network.ts'
import { compileWat, NOOP, pushWasm } from '../../support/wasm.ts'

const JOB = { jobId: 'j-abcdefghijklmnop', app: 'a', dataSource: { dataSourceDescriptor: 'file', params: {} } }

/** A coordinator with the keys of its owner and of a member. */
async function coordinator() {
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
  return { network, post, keys: { owner, member: apiKey } }
}

it.each([
  ['member', 'owner'],
  ['owner', 'member']
] as const)(
  'rejects the signed URL of a draft that the %s deleted after the %s reuses its id',
  async (first, second) => {
    const { post, keys } = await coordinator()
    const linkOf = async (key: string): Promise<string> =>
      /http:[^"]+signature=[^"]+/.exec(await post('/computing/jobs', key, JOB))?.[0] ?? ''
    const old = await linkOf(keys[first])
    await post(`/computing/jobs/${JOB.jobId}/abort`, keys[first], {})
    const sendTo = async (link: string): Promise<number> => (await fetch(link, { method: 'PUT', body: 'a' })).status
    expect(await sendTo(await linkOf(keys[second]))).toBe(200)
    expect(await sendTo(old)).toBe(401)
  }
)

it('forbids an administrator to submit under the job id of a member', async () => {
  const { network, post, keys } = await coordinator()
  const app = await pushWasm(network.api, 'noop', await compileWat(NOOP))
  await post('/wallet/topup', keys.owner, { userId: 'eve', amount: '1' })
  const job = { jobId: JOB.jobId, app, run: true }
  expect(await post('/computing/jobs', keys.member, job)).toContain('"owner":"eve"')
  expect(await post('/computing/jobs', keys.owner, job)).toContain('NS_E_FORBIDDEN')
})

it('invalidates a signed URL when its key is revoked', async () => {
  const { post, keys } = await coordinator()
  const stolen = JSON.parse(await post('/auth/api_key', keys.member, { name: 'b' })) as { apiKey: string; id: string }
  const linkOf = async (key: string): Promise<string> =>
    /http:[^"]+signature=[^"]+/.exec(await post('/computing/jobs', key, JOB))?.[0] ?? ''
  const sendTo = async (link: string): Promise<number> => (await fetch(link, { method: 'PUT', body: 'a' })).status
  const [own, link] = [await linkOf(keys.member), await linkOf(stolen.apiKey)]
  expect(await sendTo(link)).toBe(200)
  await post(`/auth/api_keys/${stolen.id}/revoke`, keys.member, {})
  expect(await sendTo(link)).toBe(401)
  expect(await sendTo(link.replace(/&keyId=[^&]+/, ''))).toBe(401)
  expect(await sendTo(own)).toBe(200)
})

it.each([
  ['the key has expired', 'POST', '/api_keys/ID/revoke', {}],
  ['the user is disabled', 'PATCH', '/users/eve', { disabled: true }]
])('aborts an upload to the signed URL of a member when %s', async (_, method, path, change) => {
  const { network, post, keys } = await coordinator()
  const key = JSON.parse(await post('/auth/api_key', keys.member, { name: 'b' })) as { apiKey: string; id: string }
  const link = /http:[^"]+signature=[^"]+/.exec(await post('/computing/jobs', key.apiKey, JOB))?.[0] ?? ''
  const held = httpRequest(link, { method: 'PUT', agent: false }).on('error', () => undefined)
  held.write('a')
  const size = async () => (await fetch(link, { method: 'HEAD' })).headers.get('upload-offset')
  await vi.waitUntil(async () => (await size()) === '1', { interval: 250 })

  await network.api.call(method, `/v1/auth${path.replace('ID', key.id)}`, change)
  await vi.waitUntil(() => held.destroyed)
})
