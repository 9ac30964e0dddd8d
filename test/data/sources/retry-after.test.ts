import { expect, it } from 'vitest'
import { parseReference } from '../../../src/runtime/images/references.ts'
import { RegistryClient } from '../../../src/runtime/images/registry.ts'
import { resolveRemoteLocation } from '../../../src/data/sources/locations.ts'
import { openRemoteStore, withRemoteRetries } from '../../../src/data/sources/remote-stores.ts'
import { deadline } from '../../../src/util/deadline.ts'
import { retryAfterMs } from '../../../src/util/http/retry-after.ts'
import { startService } from './service.ts'

/** Refuses every request until `seconds` after the first. */
async function startThrottled(seconds: number) {
  const statuses: number[] = []
  let opensAt: number | undefined
  const service = await startService((_, response) => {
    opensAt ??= Date.now() + seconds * 950
    statuses.push(Date.now() < opensAt ? 429 : 200)
    response
      .writeHead(statuses.at(-1)!, { 'retry-after': String(seconds), 'content-type': 'application/json' })
      .end('{}')
  })
  const { endpoint, connections } = service
  const signal = deadline(60_000)
  const list = async (kind: string) => {
    const login = {
      accessKey: 'account',
      secretKey: '{"client_email":"a@b","private_key":"c"}',
      params: { endpoint: `${endpoint}/account` }
    }
    const place = resolveRemoteLocation(
      { dataSourceDescriptor: kind, params: { url: endpoint, bucketName: 'data', name: 'a' } },
      login
    )
    const store = await openRemoteStore(place, connections)
    return await withRemoteRetries(async () => await store.list(signal), {
      code: 'NS_E_INPUT_UNREADABLE',
      what: 'a',
      signal
    })
  }
  const { host } = new URL(endpoint)
  const pull = async () => await new RegistryClient(host).manifest(parseReference(`${host}/a`), 'latest', signal)
  return { statuses, list, pull }
}

it('honours Retry-After for every service', async () => {
  await Promise.all(
    ['url', 's3', 'azure', 'gcs', 'registry'].map(async kind => {
      const { statuses, list, pull } = await startThrottled(kind === 'gcs' ? 4 : 2)
      await (kind === 'registry' ? pull() : list(kind))
      expect.soft(statuses, kind).toEqual([429, 200])
    })
  )
})

it('fails immediately when Retry-After exceeds the limit', async () => {
  const { statuses, list, pull } = await startThrottled(7200)
  await expect(list('url')).rejects.toMatchObject({
    code: 'NS_E_INPUT_UNREADABLE',
    message: expect.stringContaining('120')
  })
  await expect(pull()).rejects.toMatchObject({ code: 'NS_E_UNREACHABLE', remedy: expect.stringContaining('login') })
  expect(statuses).toHaveLength(2)
})

it('interprets a date by the server clock and ignores invalid values', () => {
  const date = 'Wed, 21 Oct 2015 07:28:00 GMT'
  const values = ['Wed, 21 Oct 2015 07:28:30 GMT', 'Wed, 21 Oct 2015 07:00:00 GMT', 'soon', '-5', undefined]
  expect(values.map(value => retryAfterMs({ date, 'retry-after': value }))).toEqual([30_000, 0, 0, 0, 0])
})
