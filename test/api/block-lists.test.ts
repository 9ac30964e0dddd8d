import { expect, it, onTestFinished } from 'vitest'
import { localNetwork } from '../support/network.ts'
import { pushPython } from '../support/push.ts'

it('lists blocks of other members last, so they cannot crowd a page', async () => {
  const { api, close } = await localNetwork(0)
  onTestFinished(close)
  await api.call('POST', '/v1/auth/users', { id: 'eve' })
  const eve = api.as((await api.call('POST', '/v1/auth/api_key', { name: 'a', userId: 'eve' })).apiKey as string)
  await pushPython(eve, 'partitioner', 'pass', { register: true, manifest: { name: 'a' } })
  await pushPython(api, 'partitioner', 'pass', { register: true, manifest: { name: 'b' } })
  const { engines } = (await api.call('GET', '/v1/dev/engines?limit=1000')) as { engines: { id: string }[] }
  expect([engines[0]?.id, engines.at(-1)?.id]).toEqual(['b@1.0', 'a@1.0'])
})
