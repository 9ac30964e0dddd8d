import type { Socket } from 'node:net'
import { Readable } from 'node:stream'
import { expect, it, vi } from 'vitest'
import type { Connections } from '../../../src/network/network-guard.ts'
import { openRemoteStore } from '../../../src/data/sources/remote-stores.ts'
import type { RemoteStore } from '../../../src/data/sources/store-types.ts'
import { deadline } from '../../../src/util/deadline.ts'
import { startService } from './service.ts'

async function storeAt(endpoint: string, connections: Connections): Promise<RemoteStore> {
  const login = { accessKey: 'account', secretKey: 'YWJj', params: { endpoint: `${endpoint}/account` } }
  return await openRemoteStore({ kind: 'azure', container: 'data', path: 'a', login }, connections)
}

it.each(['stopped', 'refused before it is read'])(
  'closes the connection of an upload that is %s',
  async end => {
    const stop = new AbortController()
    const { server, connections, endpoint } = await startService((request, response) => {
      request.resume()
      if (end === 'stopped') stop.abort()
      else response.writeHead(403).end()
    })
    server.keepAliveTimeout = 0
    const sockets: Socket[] = []
    server.on('connection', socket => sockets.push(socket))
    const store = await storeAt(endpoint, connections)
    const data = Array.from({ length: 128 }, () => Buffer.alloc(65_536))
    await expect(store.write('a', Readable.from(data), 2 ** 23, stop.signal)).rejects.toThrow(/abort|denied/)
    await vi.waitFor(() => expect(sockets.map(({ destroyed }) => destroyed)).toEqual([true]), 10_000)
  },
  20_000
)

it('uses the guarded HTTP agent', async () => {
  const { connections, endpoint } = await startService((_, response) => response.writeHead(200).end())
  const dial = vi.spyOn(connections.httpAgent, 'createConnection')
  await (await storeAt(endpoint, connections)).list(deadline(60_000))
  expect(dial).toHaveBeenCalledOnce()
})

it('lists in small pages, since the SDK parses large ones slowly', async () => {
  const pages: number[] = []
  const { connections, endpoint } = await startService(({ method, url = '' }, response) => {
    if (method === 'HEAD') return void response.writeHead(404).end()
    const query = new URL(url, endpoint).searchParams
    const start = Number(query.get('marker'))
    const end = Math.min(1200, start + Number(query.get('maxresults') ?? 5000))
    pages.push(end - start)
    const blobs = Array.from({ length: end - start }, (_, i) => `<Blob><Name>a/${start + i}</Name><Properties/></Blob>`)
    const page = `<Blobs>${blobs.join('')}</Blobs><NextMarker>${end < 1200 ? end : ''}</NextMarker>`
    response.setHeader('content-type', 'application/xml').end(`<EnumerationResults>${page}</EnumerationResults>`)
  })
  expect(await (await storeAt(endpoint, connections)).list(deadline(60_000))).toHaveLength(1200)
  expect(pages).toEqual([500, 500, 200])
})
