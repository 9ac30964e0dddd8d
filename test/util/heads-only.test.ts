import { once } from 'node:events'
import { type AddressInfo, createServer, type Socket } from 'node:net'
import { fetch } from 'undici'
import { describe, expect, it, onTestFinished, vi } from 'vitest'
import { readAll, RegistryClient } from '../../src/images/registry.ts'
import { openConnections } from '../../src/sources/network-guard.ts'

/** A server that gives the first request one answer, and all others another. */
async function serve(first: string, later: string): Promise<{ host: string; sockets: readonly Socket[] }> {
  const sockets: Socket[] = []
  let asked = 0
  const server = createServer(socket => {
    sockets.push(socket)
    socket.on('error', () => undefined).on('data', () => socket.write(asked++ === 0 ? first : later))
  })
  await once(server.listen(0, '127.0.0.1'), 'listening')
  onTestFinished(() => {
    for (const socket of sockets) socket.destroy()
    server.close()
  })
  return { host: `127.0.0.1:${(server.address() as AddressInfo).port}`, sockets }
}

async function asUserNamed(host: string): Promise<string> {
  const { dispatcher, close } = openConnections(true)
  onTestFinished(close)
  const response = await fetch(`http://${host}/`, { dispatcher })
  if (response.ok) return await response.text()
  await response.body?.cancel()
  return ''
}

async function asRegistry(registry: string): Promise<string> {
  const { signal } = new AbortController()
  return await new RegistryClient(registry).blob({ registry, repository: 'app' }, 'sha256:0', signal).then(
    async blob => Buffer.from(await readAll(blob)).toString(),
    () => ''
  )
}

const endless = (status: number): string =>
  `HTTP/1.1 ${status} X\r\nlocation: /next\r\ncontent-length: 9999999\r\n\r\n${'x'.repeat(200_000)}`
const WHOLE = 'HTTP/1.1 200 OK\r\nconnection: close\r\ncontent-length: 1\r\n\r\na'

describe.each([
  ['a data source', asUserNamed],
  ['a registry', asRegistry]
])('an answer of %s that nobody reads', (_, read) => {
  it.each([
    [421, endless(421), ''],
    [205, WHOLE, ''],
    [302, WHOLE, 'a']
  ])('leaves no connection open with status %i', async (status, later, content) => {
    const { host, sockets } = await serve(endless(status), later)
    expect(await read(host)).toBe(content)
    await vi.waitFor(() => expect(sockets.filter(({ closed, bytesRead }) => !closed && bytesRead > 0)).toHaveLength(0))
  })
})
