import { once } from 'node:events'
import { createServer, request } from 'node:http'
import type { AddressInfo } from 'node:net'
import { afterAll, beforeAll, expect, it, onTestFinished, vi } from 'vitest'
import { type LocalNetwork, localNetwork } from '../../support/network.ts'

/** Concurrent commands per user. */
const SLOTS = 8
let network: LocalNetwork

beforeAll(async () => {
  network = await localNetwork(0, '1000', undefined, { allowInnerSources: true })
})
afterAll(async () => await network.close())

/** Creates a member whose key is stolen. `revoke` revokes it and returns a client with a new key. */
async function compromisedUser(userId: string) {
  const { api } = network
  const newKey = async () =>
    (await api.call('POST', '/v1/auth/api_key', { name: 'a', userId })) as { apiKey: string; id: string }
  await api.call('POST', '/v1/auth/users', { id: userId })
  const { id, apiKey: stolen } = await newKey()
  const revoke = async () => {
    await api.call('POST', `/v1/auth/api_keys/${id}/revoke`, {})
    return api.as((await newKey()).apiKey)
  }
  return { stolen, revoke }
}

it('frees the slots of unfinished requests when their key is revoked', async () => {
  const { stolen, revoke } = await compromisedUser('ada')
  const headers = { authorization: stolen, 'content-type': 'application/json', expect: '100-continue' }
  const held = Array.from({ length: SLOTS }, () =>
    request(`${network.coordinator.apiUrl}/v1/auth/api_key`, { method: 'POST', headers }).on('error', () => undefined)
  )
  onTestFinished(() => held.forEach(sent => sent.destroy()))
  await Promise.all(held.map(async (sent): Promise<unknown> => await once(sent, 'continue')))
  const ada = await revoke()
  expect((await ada.request('POST', '/v1/computing/jobs', { app: 'a' })).status).toBe(200)
})

it('aborts a request to a data source when its key is revoked', async () => {
  const { stolen, revoke } = await compromisedUser('bob')
  const [asked, left] = [vi.fn<() => void>(), vi.fn<() => void>()]
  const silent = createServer((_, answer) => answer.once('close', left).writeProcessing(asked)).listen(0, '127.0.0.1')
  onTestFinished(() => silent.close().closeAllConnections())
  await once(silent, 'listening')
  const url = `http://127.0.0.1:${(silent.address() as AddressInfo).port}/`
  const dataSource = { dataSourceDescriptor: 'url', params: { url } }
  const look = network.api.as(stolen).request('POST', '/v1/computing/datasource/test', { dataSource })
  await vi.waitFor(() => expect(asked).toHaveBeenCalled())
  await revoke()
  expect((await look).status).toBe(401)
  await vi.waitFor(() => expect(left).toHaveBeenCalled())
})
