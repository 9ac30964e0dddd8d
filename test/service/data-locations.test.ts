import { randomBytes } from 'node:crypto'
import { once } from 'node:events'
import { createServer } from 'node:http'
import type { AddressInfo } from 'node:net'
import { expect, it, onTestFinished } from 'vitest'
import { locationOf } from '../../src/model/address.ts'
import type { DataLocation } from '../../src/model/block.ts'
import { systemClock } from '../../src/node/system-services.ts'
import { LocationResolver } from '../../src/service/location-resolver.ts'
import { SECRET_TYPES, Secrets } from '../../src/service/secrets.ts'
import { ServiceKey } from '../../src/service/service-key.ts'
import { Uploads } from '../../src/service/uploads.ts'
import { openConnections } from '../../src/network/network-guard.ts'
import { folder } from '../support/folder.ts'
import { openPlainStore } from '../support/plain-store.ts'

it('does not send bucket credentials to an HTTP source', async () => {
  const shown: string[] = []
  const server = createServer(({ headers: { authorization = '' } }, response) => {
    shown.push(Buffer.from(authorization.replace('Basic ', ''), 'base64').toString())
    response.end()
  })
  await once(server.listen(0, '127.0.0.1'), 'listening')
  const store = await openPlainStore(await folder())
  const connections = openConnections(true)
  onTestFinished(async () => {
    await Promise.all([store.close(), connections.close()])
    server.close()
  })
  const key = new ServiceKey(randomBytes(32))
  const secrets = new Secrets(store, key, systemClock)
  const places = new LocationResolver({ secrets, key, connections, uploads: new Uploads(await folder()) })
  const read = async (secret: string): Promise<unknown> => {
    const location = locationOf(`http://127.0.0.1:${(server.address() as AddressInfo).port}/data`, secret)
    await (
      await places.open({ id: '', user: 'zoe' }, location as DataLocation)
    ).store.list(new AbortController().signal)
    return shown.pop()
  }
  await expect(read('mine')).rejects.toMatchObject({ code: 'NS_E_SECRET' })
  const set = async (secretType: string): Promise<void> =>
    await secrets.set('zoe', { id: 'mine', name: '', secretType, accessKey: 'zoe', params: {} }, `for ${secretType}`)
  for (const type of SECRET_TYPES.filter(type => type !== 'http')) await set(type)
  expect(await read('mine')).toBe('')
  await set('http')
  expect(await read('mine')).toBe('zoe:for http')
})

it.each([
  ['logs/a.csv', 'logs/a.csv'],
  ['../../a.csv', 'a.csv'],
  ['C:\\logs\\a.csv', 'a.csv'],
  ['a/..', 'data.bin'],
  ['', 'data.bin']
])('passes an upload named "%s" to engines as %s', async (name, path) => {
  const places = new LocationResolver({ uploads: new Uploads(await folder()) } as ConstructorParameters<
    typeof LocationResolver
  >[0])
  const job = { id: 'j-abcdefghijklmnop', user: 'eve' }
  const { store } = await places.open(job, { dataSourceDescriptor: 'file', params: { name } })
  expect(await store.list(new AbortController().signal)).toMatchObject([{ path }])
})

it.each([
  ['NS_E_SECRET', { bucketName: 'data', sealedKey: 'made up' }],
  ['NS_E_CONFIG', { bucketName: '..', secretKey: 'YWJj' }]
])('rejects a forged location with %s instead of an internal error', async (code, params) => {
  const connections = openConnections(false)
  onTestFinished(connections.close)
  const context = { key: new ServiceKey(randomBytes(32)), connections }
  const places = new LocationResolver(context as ConstructorParameters<typeof LocationResolver>[0])
  const location = { dataSourceDescriptor: 'azure', params: { accessKey: 'account', ...params } }
  await expect(places.open({ id: '', user: 'eve' }, location)).rejects.toMatchObject({ code })
})
