import { once } from 'node:events'
import https from 'node:https'
import { connect, type Socket } from 'node:net'
import { text } from 'node:stream/consumers'
import tls from 'node:tls'
import { expect, it, onTestFinished, vi } from 'vitest'
import { createServer, streamRequestBodies } from '../../../src/api/server.ts'
import { createLogger } from '../../../src/util/logger.ts'
import { selfSignedCertificate } from '../../support/certificate.ts'

const CONNECTIONS = 8
const head = (path: string, bytes: number): string =>
  `POST ${path} HTTP/1.1\r\nHost: localhost\r\nContent-Type: text/plain\r\nContent-Length: ${bytes}\r\n`

/** Both ends of several connections to a new server. */
async function connections(isTls: boolean): Promise<{ clients: readonly Socket[]; served: readonly Socket[] }> {
  const pem = selfSignedCertificate()
  const server = createServer('coordinator', createLogger('silent'), isTls ? { tls: { cert: pem, key: pem } } : {})
  onTestFinished(async () => await server.close())
  streamRequestBodies(server)
  server.post('/', async ({ raw, ip }) => `${ip} ${await text(raw)}`)
  server.post('/of-a-user', async () => 'done')
  // Rejects the request once backpressure has paused the socket.
  server.post('/late', async ({ raw }, reply) => {
    await vi.waitFor(() => expect(raw.socket.isPaused()).toBe(true))
    return await reply.status(401).send()
  })
  const served: Socket[] = []
  server.server.on(isTls ? 'secureConnection' : 'connection', (socket: Socket) => served.push(socket))
  const to = { host: '127.0.0.1', port: Number(new URL(await server.listen({ host: '127.0.0.1', port: 0 })).port) }
  // An anonymous client may share its address with a user.
  const user = isTls ? tls.connect({ ...to, ca: pem }) : connect(to)
  user.write(`${head('/of-a-user', 0)}Connection: close\r\n\r\n`)
  expect(await text(user)).toMatch(/^HTTP\/1.1 200/)
  served.pop()
  const clients = Array.from({ length: CONNECTIONS }, () => (isTls ? tls.connect({ ...to, ca: pem }) : connect(to)))
  for (const client of clients) client.on('error', () => undefined)
  await vi.waitFor(() => expect(served).toHaveLength(CONNECTIONS))
  return { clients, served }
}

it.each([
  ['the bodies of rejected requests', false],
  ['TLS from unauthenticated clients', true]
])('yields to the event loop between connections when reading %s', async (_, isTls) => {
  const { clients, served } = await connections(isTls)
  if (!isTls)
    for (const client of clients) {
      client.write(`${head('/%zz', 2)}\r\n`)
      await once(client, 'data')
    }
  let turn = 0
  let counting = setImmediate(function count() {
    turn++
    counting = setImmediate(count)
  })
  onTestFinished(() => clearImmediate(counting))
  const turns: number[] = []
  for (const socket of served)
    socket.once('data', () => {
      turns.push(turn)
      // Exceed the time slice, as many tiny chunks or TLS key updates would.
      Atomics.wait(new Int32Array(new SharedArrayBuffer(4)), 0, 0, 15)
    })
  for (const client of clients) client.write('P')
  await vi.waitFor(() => expect(turns).toHaveLength(CONNECTIONS))
  expect(new Set(turns).size).toBeGreaterThanOrEqual(CONNECTIONS - 1)
})

it('preserves byte order and the remote address across time slices', async () => {
  const { clients } = await connections(true)
  const body = Array.from({ length: 200_000 }, (_, i) => i).join()
  const isEchoed = async (client: Socket): Promise<boolean> => {
    client.write(`${head('/', body.length)}Connection: close\r\n\r\n${body}`)
    return (await text(client)).endsWith(`127.0.0.1 ${body}`)
  }
  expect(await Promise.all(clients.map(isEchoed))).not.toContain(false)
})

it.each([false, true])('drains the large body of a rejected request (TLS: %s)', async isTls => {
  const [client] = (await connections(isTls)).clients as [Socket]
  client.write(`${head('/late', 3_000_000)}\r\n${'a'.repeat(3_000_000)}${head('/', 2)}Connection: close\r\n\r\nok`)
  expect(await text(client)).toMatch(/127.0.0.1 ok$/)
})

it('closes a connection on TLS handshake timeout', async () => {
  const pem = selfSignedCertificate()
  // Node's default is two minutes.
  const hurried = vi
    .spyOn(https, 'createServer')
    .mockImplementation((options, listener) => new https.Server({ ...options, handshakeTimeout: 1 }, listener))
  const server = createServer('coordinator', createLogger('silent'), { tls: { cert: pem, key: pem } })
  expect(hurried).toHaveBeenCalledOnce()
  onTestFinished(async () => await server.close())
  const { port } = new URL(await server.listen({ host: '127.0.0.1', port: 0 }))
  expect(await text(connect(Number(port), '127.0.0.1'))).toBe('')
})
