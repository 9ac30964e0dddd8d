import fs from 'node:fs'
import { syncBuiltinESMExports } from 'node:module'
import { beforeEach, expect, it, onTestFinished, vi } from 'vitest'
import { DISK_CHECK_INTERVAL_BYTES, RESERVE_BYTES } from '../../../src/fs/disk-reserve.ts'
import { localNetwork } from '../../support/network.ts'

const disk: { free?: number; files?: number } = {}
const { statfsSync } = fs

beforeEach(() => {
  vi.spyOn(fs, 'statfsSync').mockImplementation(dir => {
    const stats = statfsSync(dir)
    if (disk.free !== undefined) Object.assign(stats, { bsize: 1, bavail: disk.free })
    if (disk.files !== undefined) Object.assign(stats, { files: 1_000_000, ffree: disk.files })
    return stats
  })
  syncBuiltinESMExports()
})

it.each([
  ['be disabled', 0.99, 'PATCH', '/users/eve', { disabled: true }, 401],
  ['lose her role', 0.99, 'PATCH', '/users/eve', { role: 'member' }, 403],
  ['lose her key', 0.49, 'POST', '/api_keys/ID/revoke', {}, 401]
])('a user who fills the disk can still %s', async (_, shareLeft, method, path, change, refusal) => {
  const { api, coordinator, close } = await localNetwork(0)
  onTestFinished(async () => {
    delete disk.free
    await close()
  })
  await api.call('POST', '/v1/auth/users', { id: 'eve', role: 'admin' })
  const key = await api.call('POST', '/v1/auth/api_key', { name: 'a', userId: 'eve' })
  const { apiKey, id } = key as { apiKey: string; id: string }
  const post = async (to: string, body: object): Promise<number> => {
    const request = { method: 'POST', headers: { authorization: apiKey, 'content-type': 'application/json' } }
    return (await fetch(`${coordinator.apiUrl}/v1${to}`, { ...request, body: JSON.stringify(body) })).status
  }
  // A short record would still fit where content does not.
  const contactInfo = Object.fromEntries(Array.from('abcde', name => [name, 'a'.repeat(1000)]))
  expect(await post('/auth/user', { contactInfo })).toBe(200)
  disk.free = shareLeft * RESERVE_BYTES
  expect(await post('/dev/templates', { id: 'a', app: 'a', notes: 'a'.repeat(DISK_CHECK_INTERVAL_BYTES) })).toBe(507)

  await api.call(method, `/v1/auth${path.replace('ID', id)}`, change)
  expect(await post('/computing/join-codes', {})).toBe(refusal)
})

it('invalidates a token that signs out on a full disk', async () => {
  const { api, close } = await localNetwork(0)
  onTestFinished(async () => {
    delete disk.free
    await close()
  })
  const key = await api.call('POST', '/v1/auth/api_key', { name: 'a' })
  const { token } = (await api.call('POST', '/v1/auth/access_token', key as object)) as { token: string }
  disk.free = 0.49 * RESERVE_BYTES
  const template = { id: 'a', app: 'a', notes: 'a'.repeat(DISK_CHECK_INTERVAL_BYTES) }
  await expect(api.call('POST', '/v1/dev/templates', template)).rejects.toThrow('no space')

  // The failure is reported because the token would be valid again after a restart.
  await expect(api.as(token).call('POST', '/v1/auth/signout', {})).rejects.toThrow('no space')
  await expect(api.as(token).call('GET', '/v1/auth/user')).rejects.toThrow('no valid access token')
})

it('reserves the last inodes so that keys can still be revoked', async () => {
  disk.files = 15_000
  const { api, coordinator, close } = await localNetwork(0)
  onTestFinished(async () => {
    delete disk.files
    await close()
  })
  const { apiKey, id } = (await api.call('POST', '/v1/auth/api_key', { name: 'a' })) as { apiKey: string; id: string }
  const headers = { authorization: apiKey, 'content-type': 'application/octet-stream' }
  const request = { method: 'PUT', headers, body: Buffer.alloc(20_000) }
  expect((await fetch(`${coordinator.apiUrl}/v1/computing/content`, request)).status).toBe(507)
  await api.call('POST', `/v1/auth/api_keys/${id}/revoke`, {})
})
