import type { ServerResponse } from 'node:http'
import { expect, it, onTestFinished } from 'vitest'
import type { ResolvedLocation } from '../../../src/data/sources/locations.ts'
import { openRemoteStore } from '../../../src/data/sources/remote-stores.ts'
import { acquireParsePermit } from '../../../src/util/time-slicing.ts'
import { deadline } from '../../../src/util/deadline.ts'
import { startService } from './service.ts'

const LISTS = 8
const NAME = 'a'.repeat(200)
const many = (entry: (name: string) => string): string =>
  Array.from({ length: 100 }, (_, i) => entry(`${NAME}${i}`)).join('')
const BLOBS = many(name => `<Blob><Name>${name}</Name><Properties/></Blob>`)

it.each<[string, (endpoint: string) => ResolvedLocation, string]>([
  [
    'S3',
    endpoint => ({ kind: 's3', bucket: 'b', path: '', region: 'r', endpoint }),
    `<ListBucketResult>${many(name => `<Contents><Key>${name}</Key></Contents>`)}</ListBucketResult>`
  ],
  [
    'Azure',
    endpoint => {
      const login = { accessKey: 'account', secretKey: 'YWJj', params: { endpoint: `${endpoint}/account` } }
      return { kind: 'azure', container: 'data', path: '', login }
    },
    `<EnumerationResults><Blobs>${BLOBS}</Blobs></EnumerationResults>`
  ]
])('yields to the event loop between large concurrent %s listing pages', async (_, placeAt, page) => {
  const held: ServerResponse[] = []
  const { connections, endpoint } = await startService((_, response) => {
    if (held.push(response) < LISTS) return
    // An error ends the listing right after parsing, so no later wait can stagger the completions.
    for (const it of held) it.writeHead(403, { 'content-type': 'application/xml' }).end(page)
  })
  let ticks = 0
  const timer = setInterval(() => ticks++, 1)
  onTestFinished(() => clearInterval(timer))
  const endedAt = await Promise.all(
    Array.from({ length: LISTS }, async () => {
      const store = await openRemoteStore(placeAt(endpoint), connections)
      await expect(store.list(deadline(60_000))).rejects.toThrow('access is denied')
      return ticks
    })
  )
  expect(new Set(endedAt).size).toBeGreaterThan(LISTS / 2)
})

it('removes an aborted page from the parse queue', async () => {
  const stop = new AbortController()
  const order: string[] = []
  const turns = [undefined, undefined, stop.signal].map(async (signal, i) => {
    await acquireParsePermit(2 ** 20, signal).then(
      () => order.push(`parsed ${i}`),
      () => order.push(`left ${i}`)
    )
  })
  stop.abort()
  await Promise.all(turns)
  expect(order.slice(-1)).toEqual(['parsed 1'])
  expect(order).toContain('left 2')
})
