import { once } from 'node:events'
import { createServer } from 'node:http'
import type { AddressInfo } from 'node:net'
import { text } from 'node:stream/consumers'
import { expect, it, onTestFinished } from 'vitest'
import { ApiClient } from '../../../src/sdk/client/api-client.ts'

const sha256 = 'a'.repeat(64)

async function clientReceiving(body: string, method: 'write' | 'end'): Promise<ApiClient> {
  const server = createServer((_, response) => void response[method](body)).listen(0, '127.0.0.1')
  onTestFinished(() => server.close().closeAllConnections())
  await once(server, 'listening')
  return new ApiClient({ url: `http://127.0.0.1:${(server.address() as AddressInfo).port}`, token: 't' })
}

it.each([
  { size: 5, start: 0 },
  { size: 8, start: 3 },
  { size: undefined, start: 0 }
])('downloads content of declared size $size from offset $start', async ({ size, start }) => {
  const client = await clientReceiving('hello', 'end')
  expect(await text(await client.download({ sha256, size }, start))).toBe('hello')
})

it.each([
  { size: 0, start: 0 },
  { size: 4, start: 0 },
  { size: 7, start: 3 }
])('stops an unending download at declared size $size from offset $start', async ({ size, start }) => {
  const client = await clientReceiving('hello', 'write')
  const download = await client.download({ sha256, size }, start)
  await expect(text(download)).rejects.toMatchObject({ code: 'NS_E_BLOB_CORRUPT' })
})
