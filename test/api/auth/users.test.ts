import { expect, it, onTestFinished } from 'vitest'
import { localNetwork } from '../../support/network.ts'

it('ignores unknown user fields, which could lock the owner out of the dashboard', async () => {
  const { api, close } = await localNetwork(0)
  onTestFinished(close)
  await api.call('POST', '/v1/auth/users', { id: 'ada', name: 'Ada', lastLogin: 'x' })
  await api.call('PATCH', '/v1/auth/users/local', { email: 'a@example.org', createdAt: 'x' })
  expect(await api.call('GET', '/v1/auth/users')).toMatchObject({
    users: [{ email: 'a@example.org' }, { displayName: 'Ada', lastLogin: null }]
  })
})
