import { once } from 'node:events'
import { connect, type Socket } from 'node:net'
import fastify from 'fastify'
import { expect, it, onTestFinished, vi } from 'vitest'
import { ReadQueues, queueRequests } from '../../../src/api/user-queues.ts'

const IDLE_TIMEOUT_MS = 300

/** A server that attributes all requests to one member. */
function queuedServer() {
  const server = fastify({ forceCloseConnections: true })
  onTestFinished(async () => await server.close())
  server.decorateRequest('user')
  server.addHook('onRequest', async request => {
    request.user = { id: 'eve', name: '', email: '', role: 'member', createdAt: 0 }
  })
  queueRequests(server)
  return server
}

it('does not time out a queued command', async () => {
  const server = fastify({ forceCloseConnections: true })
  const begun: (() => void)[] = []
  const ending = setInterval(() => {
    for (const end of begun.splice(0)) end()
  }, 2 * IDLE_TIMEOUT_MS)
  onTestFinished(async () => {
    await server.close()
    clearInterval(ending)
  })
  server.decorateRequest('user')
  server.addHook('onRequest', async request => {
    request.user = { id: 'zoe', name: '', email: '', role: 'member', createdAt: 0 }
    // The server's idle timeout for request bodies.
    request.raw.socket.setTimeout(IDLE_TIMEOUT_MS)
    request.raw.once('end', () => request.raw.socket.setTimeout(0))
  })
  queueRequests(server)
  server.post('/', async () => {
    await new Promise<void>(resolve => begun.push(resolve))
    return {}
  })
  const url = await server.listen({ host: '127.0.0.1', port: 0 })
  const ask = async (): Promise<number> =>
    (await fetch(url, { method: 'POST', body: '{}', headers: { 'content-type': 'application/json' } })).status
  expect(new Set(await Promise.all(Array.from({ length: 20 }, ask)))).toEqual(new Set([200]))
})

it('runs one large-body command per user at a time', async () => {
  const server = queuedServer()
  let [open, peak] = [0, 0]
  server.post('/', { bodyLimit: 32 * 1024 * 1024 }, async () => {
    peak = Math.max(peak, ++open)
    await new Promise(resolve => setImmediate(resolve))
    open--
    return {}
  })
  const url = await server.listen({ host: '127.0.0.1', port: 0 })
  const ask = async () =>
    await fetch(url, {
      method: 'POST',
      body: JSON.stringify('a'.repeat(2 * 1024 * 1024)),
      headers: { 'content-type': 'application/json' }
    })
  expect((await Promise.all(Array.from({ length: 5 }, ask))).map(({ status }) => status)).toEqual(Array(5).fill(200))
  expect(peak).toBe(1)
})

it('limits concurrent reads per user and frees the slot of an abandoned one', async () => {
  const readings = new ReadQueues(2)
  let [open, peak] = [0, 0]
  const begin = (user: string) =>
    readings.of(user, async function* () {
      peak = Math.max(peak, ++open)
      try {
        yield 'first'
        yield 'second'
      } finally {
        open--
      }
    })
  const eve = Array.from({ length: 5 }, () => begin('eve'))
  const firsts = eve.map(async reading => {
    const first = await reading.next()
    return { first, end: await reading.return(undefined) }
  })
  expect(await begin('zoe').next()).toMatchObject({ value: 'first' })
  await Promise.all(firsts)
  expect([open, peak]).toEqual([1, 3])
})

/** A server whose commands block until `finish`, and a client that disconnects once its request has arrived. */
async function slowServer() {
  const server = fastify({ forceCloseConnections: true })
  onTestFinished(async () => await server.close())
  let finish = (): void => undefined
  const finished = new Promise<void>(resolve => {
    finish = resolve
  })
  let client: Socket | undefined
  let onGone = (): void => undefined
  server.decorateRequest('user')
  server.addHook('onRequest', async (request, { raw }) => {
    request.user = { id: 'eve', name: '', email: '', role: 'member', createdAt: 0 }
    raw.once('close', onGone)
    client?.destroy()
  })
  queueRequests(server)
  const command = vi.fn(async () => await finished)
  server.post('/', command)
  const url = await server.listen({ host: '127.0.0.1', port: 0 })
  const askAndGo = async (): Promise<void> =>
    await new Promise(resolve => {
      onGone = resolve
      client = connect(Number(new URL(url).port), '127.0.0.1')
      client.write('POST / HTTP/1.1\r\nHost: localhost\r\n\r\n')
    })
  return { url, command, finish, askAndGo }
}

it('holds the slots of running commands and skips queued ones after a disconnect', async () => {
  const { url, command, finish, askAndGo } = await slowServer()
  for (let i = 0; i < 20; i++) await askAndGo()
  expect(command.mock.calls.length).toBe(8)
  finish()
  expect((await fetch(url, { method: 'POST' })).status).toBe(200)
  expect(command.mock.calls.length).toBe(9)
})

it('bounds the queue of abandoned requests', async () => {
  const { url, askAndGo } = await slowServer()
  for (let i = 0; i < 300; i++) await askAndGo()
  expect(await (await fetch(url, { method: 'POST' })).text()).toContain('NS_E_TOO_OFTEN')
})

it('skips a command whose client disconnects during the final token check', async () => {
  const server = fastify({ forceCloseConnections: true })
  onTestFinished(async () => await server.close())
  server.decorateRequest('user')
  server.addHook('onRequest', async request => {
    request.user = { id: 'eve', name: '', email: '', role: 'member', createdAt: 0 }
  })
  // Verifying an access token takes several turns of the event loop.
  server.addHook('preHandler', async (_, { raw }) => {
    client.destroy()
    await once(raw, 'close')
  })
  queueRequests(server)
  const answered = new Promise<void>(resolve => server.addHook('onSend', async () => resolve()))
  const command = vi.fn(async () => ({}))
  server.post('/', command)
  const url = await server.listen({ host: '127.0.0.1', port: 0 })
  const client = connect(Number(new URL(url).port), '127.0.0.1')
  client.write('POST / HTTP/1.1\r\nHost: localhost\r\n\r\n')
  await answered
  expect(command).not.toHaveBeenCalled()
})

it('yields to the event loop during a burst of requests from one user', async () => {
  const server = queuedServer()
  let [inTurn, peak] = [0, 0]
  server.get('/', async () => {
    if (inTurn === 0) setImmediate(() => (inTurn = 0))
    peak = Math.max(peak, ++inTurn)
    return {}
  })
  const { port } = new URL(await server.listen({ host: '127.0.0.1', port: 0 }))
  const clients = Array.from({ length: 100 }, () => connect(Number(port), '127.0.0.1'))
  const ask = async (client: Socket): Promise<unknown> => {
    client.write('GET / HTTP/1.1\r\nHost: localhost\r\n\r\n')
    return await once(client, 'data')
  }
  // The server has accepted all connections only by the second round.
  for (let i = 0; i < 2; i++) await Promise.all(clients.map(ask))
  expect(peak).toBeLessThanOrEqual(16)
})
