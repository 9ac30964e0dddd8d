import { once } from 'node:events'
import { get, type IncomingMessage } from 'node:http'
import { type AddressInfo, connect, createServer, type Socket } from 'node:net'
import { join } from 'node:path'
import { Readable } from 'node:stream'
import { buffer } from 'node:stream/consumers'
import tls from 'node:tls'
import { Type } from '@sinclair/typebox'
import { afterAll, beforeAll, describe, expect, it, onTestFinished, vi } from 'vitest'
import { tolerantInput } from '../../src/api/tolerant-input.ts'
import { readEndpoint } from '../../src/api/endpoint.ts'
import { sendStreaming } from '../../src/api/streaming-response.ts'
import { processMetrics, serveMetrics } from '../../src/api/metrics.ts'
import { sessionOf } from '../../src/api/routes/sessions.ts'
import { createServer as createApi, listenAtHost } from '../../src/api/server.ts'
import { createLogger } from '../../src/util/logger.ts'
import { selfSignedCertificate } from '../support/certificate.ts'
import { collectGarbage, heapBytes, isKept } from '../support/memory.ts'
import { type LocalNetwork, localNetwork } from '../support/network.ts'

it('rejects a field given in two spellings', () => {
  const schema = Type.Object({ dataSource: Type.String() })
  expect(() => tolerantInput(schema, { dataSource: 'a', data_source: 'b' })).toThrow(
    expect.objectContaining({ code: 'NS_E_USAGE' })
  )
})

it('case-folds only ASCII field names, since Unicode folding is slow', () => {
  const schema = Type.Object({ jobId: Type.String() })
  expect(tolerantInput(schema, { JOB_ID: 'a', JOB_İD: 'b' })).toEqual({ jobId: 'a', JOB_İD: 'b' })
})

it('does not store integer keys of list items as a dense array', () => {
  const list: unknown = JSON.parse(`[${'{"1000":0,"Path":"a"},'.repeat(5000)}{}]`)
  const before = heapBytes()
  const respelled = tolerantInput(Type.Array(Type.Object({ path: Type.String() })), list) as readonly object[]
  expect((heapBytes() - before) / respelled.length).toBeLessThan(2000)
  expect(respelled[0]).toEqual({ 1000: 0, path: 'a' })
})

it('treats null as absent unless the field is nullable', () => {
  const schema = Type.Object({ name: Type.String(), limit: Type.Union([Type.String(), Type.Null()]) })
  expect(tolerantInput(schema, { name: null, limit: null })).toEqual({ limit: null })
})

it('does not retain a rejected body', async () => {
  const server = createApi('coordinator', createLogger('error', {}))
  onTestFinished(async () => await server.close())
  const bodies: WeakRef<object>[] = []
  server.addHook('preValidation', async ({ body }) => void bodies.push(new WeakRef(body as object)))
  server.post('/', { schema: { body: Type.Object({ name: Type.String() }) } }, async () => ({}))
  const url = await server.listen({ host: '127.0.0.1', port: 0 })
  const answer = await fetch(url, { method: 'POST', headers: { 'content-type': 'application/json' }, body: '{}' })
  expect(await answer.text()).toContain('name is missing')
  expect(await Promise.all(bodies.map(isKept))).toEqual([false])
})

it('does not retain the whole URL through a path parameter', async () => {
  const server = createApi('coordinator', createLogger('error', {}))
  onTestFinished(async () => await server.close())
  const kept: string[] = []
  server.get<{ Params: { id: string } }>('/:id', async ({ params }) => kept.push(params.id))
  const url = `${await listenAtHost(server, '127.0.0.1', 0)}/${'a'.repeat(64)}?${'b'.repeat(15_000)}`
  for (let i = 0; i < 200; i++) await (await fetch(url)).text()
  expect(kept).toHaveLength(200)
  collectGarbage()
  const before = heapBytes()
  kept.length = 0
  expect(before - heapBytes()).toBeLessThan(1.5 * 2 ** 20)
})

it('rejects a request that hides its Content-Length behind too many headers', async () => {
  const server = createApi('coordinator', createLogger('error', {}))
  onTestFinished(async () => await server.close())
  server.post('/', async () => ({}))
  const { port } = new URL(await listenAtHost(server, '127.0.0.1', 0))
  const answerBehind = async (headers: number): Promise<string> => {
    const client = connect(Number(port), '127.0.0.1')
    const padding = 'a: b\r\n'.repeat(headers)
    client.write(`POST / HTTP/1.1\r\nHost: a\r\nContent-Type: text/plain\r\n${padding}Content-Length: 1\r\n\r\na`)
    return String(await once(client, 'data'))
  }
  expect(await answerBehind(200)).toContain('200 OK')
  // Node may refuse so many headers itself
  const refusal = /NS_E_TOO_LARGE|^HTTP\/1\.1 431 /
  for (const headers of [998, 2100]) expect(await answerBehind(headers)).toMatch(refusal)
})

it('does not parse the host of an absolute request URL, which can take 100 ms', async () => {
  const server = createApi('coordinator', createLogger('error', {}))
  onTestFinished(async () => await server.close())
  server.get('/*', async ({ url }) => url)
  const { port } = new URL(await listenAtHost(server, '127.0.0.1', 0))
  const ask = async (path: string): Promise<string> => {
    const [answer] = (await once(get({ host: '127.0.0.1', port, path }), 'response')) as [IncomingMessage]
    return String(await buffer(answer))
  }
  // Misordered combining marks, which the URL parser would sort one by one before rejecting the name.
  const host = `xn--q-xbb${'a'.repeat(7499)}6568m${'a'.repeat(7499)}`
  const answers = await Promise.all([`http://${host}/a?b`, `HTTPS://${host}?b`, '/a?http://b/'].map(ask))
  expect(answers).toEqual(['/a?b', '/?b', '/a?http://b/'])
})

it('does not percent-decode cookies, since each malformed one costs an exception', () => {
  const decode = vi.spyOn(globalThis, 'decodeURIComponent')
  onTestFinished(() => decode.mockRestore())
  const request = { headers: { cookie: 'a=%; b=%', 'x-nightshift-page': 'proof' } }
  expect(sessionOf(request as never, { nodeId: 'node' } as never)).toBeUndefined()
  expect(decode).toHaveBeenCalledTimes(0)
})

it('disables proxy caching, and proxy buffering of streams', async () => {
  const server = createApi('coordinator', createLogger('error', {}))
  onTestFinished(async () => await server.close())
  server.get('/v1/jobs', async () => ({}))
  server.get('/v1/events', async (_, reply) => await sendStreaming(reply, 'lines', Readable.from([{}])))
  expect((await server.inject('/v1/jobs')).headers).toMatchObject({ 'cache-control': 'no-store' })
  expect((await server.inject('/v1/events')).headers).toMatchObject({
    'cache-control': 'no-store',
    'x-accel-buffering': 'no'
  })
})

it.each([
  ['behind another one', ['GET', 'GET', 'GET']],
  ['only for its head', ['HEAD']]
])('destroys the response stream on disconnect for a request %s', async (_, methods) => {
  const server = createApi('worker', createLogger('error', {}))
  onTestFinished(async () => await server.close())
  const answers: Readable[] = []
  server.get('/', async (_, reply) => {
    const lasting = new Readable({ read: () => undefined })
    lasting.push('it begins')
    answers.push(lasting)
    return await reply.send(lasting)
  })
  const { port } = new URL(await server.listen({ host: '127.0.0.1', port: 0 }))
  const socket = connect(Number(port), '127.0.0.1').on('error', () => undefined)
  const answered = new Promise<unknown>(resolve => socket.once('data', resolve).once('close', resolve))
  socket.write(methods.map(method => `${method} / HTTP/1.1\r\nHost: localhost\r\n\r\n`).join(''))
  await answered
  socket.destroy()
  await vi.waitFor(() => expect(answers.map(({ destroyed }) => destroyed)).toEqual([true]))
})

describe('the API listener', () => {
  let network: LocalNetwork
  let url: URL
  beforeAll(async () => {
    network = await localNetwork(0)
    url = new URL(network.coordinator.apiUrl)
  })
  afterAll(async () => {
    await network.close()
  })

  async function sent(text: string): Promise<{ readonly status: string; readonly body: any }> {
    const socket = connect(Number(url.port), '127.0.0.1').setEncoding('latin1')
    let answer = ''
    socket.on('data', (part: string) => {
      answer += part
    })
    socket.write(text, 'latin1')
    await once(socket, 'close')
    return { status: answer.split(' ')[1] ?? '', body: JSON.parse(answer.slice(answer.indexOf('\r\n\r\n') + 4)) }
  }

  it.each([
    ['invalid HTTP', 'hello\r\n\r\n', '400'],
    ['a request without a host', 'GET /v1/computing/status HTTP/1.1\r\nConnection: close\r\n\r\n', '400'],
    ['an endless header', `GET / HTTP/1.1\r\nX: ${'x'.repeat(100_000)}`, '431']
  ])('responds to %s in the standard error format', async (_, text, status) => {
    expect(await sent(text)).toEqual({
      status,
      body: {
        code: expect.any(Number) as number,
        message: expect.stringContaining('not valid HTTP') as string,
        details: [],
        error: {
          code: 'NS_E_USAGE',
          message: expect.stringContaining('not valid HTTP') as string,
          remedy: expect.any(String) as string
        }
      }
    })
  })

  it('blocks DNS rebinding', async () => {
    const free = createServer().listen(0, '127.0.0.1')
    await once(free, 'listening')
    const { port } = free.address() as AddressInfo
    free.close()
    await once(free, 'close')
    const log = createLogger('error', {})
    const close = await serveMetrics({ host: '127.0.0.1', port }, processMetrics(), log)
    const asked = async (at: number, path: string, host: string): Promise<number | undefined> => {
      const [response] = (await once(get({ port: at, path, headers: { host } }), 'response')) as [IncomingMessage]
      response.resume()
      return response.statusCode
    }
    for (const [at, path] of [
      [port, '/metrics'],
      [Number(url.port), '/v1/computing/info'],
      [Number(url.port), '/v1/computing/info?signature=a']
    ] as const) {
      expect(await asked(at, path, `evil.example:${at}`)).toBe(403)
      for (const own of ['127.0.0.1', 'localhost', '[::1]']) expect(await asked(at, path, `${own}:${at}`)).toBe(200)
    }
    await close()
  })

  it('serves authenticated clients during a slowloris attack', async () => {
    const { token = '' } = (await readEndpoint(join(network.dir, 'coordinator'))) ?? {}
    const known = connect(Number(url.port), '127.0.0.1')
    known.write(`GET /v1/dev/templates HTTP/1.1\r\nHost: localhost\r\nAuthorization: ${token}\r\n\r\n`)
    await once(known, 'data')
    const open = new Set<Socket>()
    const head = 'POST /v1/auth/session HTTP/1.1\r\nHost: localhost\r\nContent-Type: application/json'
    for (let n = 0; n < 600; n++) {
      const socket = connect(Number(url.port), '127.0.0.1', () =>
        socket.write(`${head}\r\nContent-Length: 9999\r\n\r\n{`)
      )
      open.add(socket)
      socket
        .resume()
        .on('error', () => undefined)
        .once('close', () => open.delete(socket))
    }
    await vi.waitFor(() => expect(open.size).toBe(511), 25_000)
    expect((await fetch(`${url.origin}/v1/dev/templates`, { headers: { authorization: token } })).ok).toBe(true)
    expect(known.readyState).toBe('open')
    for (const socket of [known, ...open]) socket.destroy()
  })

  it('responds to a malformed path in the standard error format', async () => {
    const response = await fetch(`${url.origin}/v1/computing/jobs/%zz`)
    expect(response.status).toBe(400)
    expect(await response.json()).toMatchObject({
      error: { code: 'NS_E_USAGE', message: expect.any(String) as string }
    })
  })

  it.each([
    ['POST', '/v1/computing/jobs', {}, 'the job names neither a template nor an app'],
    [
      'POST',
      '/v1/computing/jobs',
      { name: 'a', app: 'b', config: { retries: 'two' }, files: 'abc' },
      'files: expected a list, got the text "abc"; config.retries: expected a whole number, got the text "two"'
    ],
    ['GET', '/v1/computing/jobs?limit=-1', undefined, 'limit: must be at least 0, got -1'],
    ['GET', '/nowhere', undefined, 'a coordinator has no GET /nowhere']
  ])('reports all problems with %s %s in one message', async (method, path, body, words) => {
    const { token } = (await readEndpoint(join(network.dir, 'coordinator'))) ?? { token: '' }
    const response = await fetch(url.origin + path, {
      method,
      headers: { authorization: `Bearer ${token}`, 'content-type': 'application/json' },
      ...(body === undefined ? {} : { body: JSON.stringify(body) })
    })
    const { error } = (await response.json()) as { error: { message: string } }
    expect(error.message.replace(/^.* is not valid: /, '')).toBe(words)
  })
})

it('binds one address for localhost, since a second would bypass the connection limit', async () => {
  const server = createApi('coordinator', createLogger('error', {}))
  onTestFinished(async () => await server.close())
  const listen = vi.spyOn(server, 'listen')
  await listenAtHost(server, 'localhost', 0)
  expect(listen).toHaveBeenCalledWith(expect.objectContaining({ host: '127.0.0.1' }))
})

it('closes despite a client that never starts the TLS handshake', async () => {
  const server = createApi('coordinator', createLogger('error', {}), { tls: { cert: '', key: '' } })
  const { port } = new URL(await server.listen({ host: '127.0.0.1', port: 0 }))
  const socket = connect(Number(port), '127.0.0.1').on('error', () => undefined)
  onTestFinished(() => void socket.destroy())
  await once(server.server, 'connection')
  await server.close()
  expect(server.server.listening).toBe(false)
})

it('rejects large Diffie-Hellman groups, whose handshakes are expensive', async () => {
  // Node's default groups depend on its build.
  const usual = tls.DEFAULT_ECDH_CURVE
  onTestFinished(() => void Object.assign(tls, { DEFAULT_ECDH_CURVE: usual }))
  Object.assign(tls, { DEFAULT_ECDH_CURVE: 'X25519:ffdhe8192' })
  const pem = selfSignedCertificate()
  const server = createApi('coordinator', createLogger('error', {}), { tls: { cert: pem, key: pem } })
  onTestFinished(async () => await server.close())
  const { port } = new URL(await server.listen({ host: '127.0.0.1', port: 0 }))
  const greet = async (ecdhCurve: string): Promise<unknown> =>
    await once(tls.connect({ host: '127.0.0.1', port: Number(port), ca: pem, ecdhCurve }), 'secureConnect')
  await expect(greet('ffdhe8192')).rejects.toThrow('handshake failure')
  for (const curve of ['X25519', 'P-256', 'P-384']) await greet(curve)
})

it.each([
  ['as the first error', ''],
  ['after a broken request', '\0']
])('closes a connection whose TLS fails %s instead of buffering its input', async (_, request) => {
  const pem = selfSignedCertificate()
  const server = createApi('coordinator', createLogger('error', {}), { tls: { cert: pem, key: pem } })
  onTestFinished(async () => await server.close())
  const { port } = new URL(await server.listen({ host: '127.0.0.1', port: 0 }))
  const tcp = connect(Number(port), '127.0.0.1')
  const client = tls.connect({ socket: tcp, host: '127.0.0.1', ca: pem }).on('error', () => undefined)
  const [served] = (await once(server.server, 'secureConnection')) as [tls.TLSSocket]
  if (request !== '') {
    client.write(request)
    await once(server.server, 'clientError')
  }
  const isEnded = new Promise(resolve => served.once('error', () => resolve(served.destroyed)))
  // An application data record that cannot be decrypted.
  tcp.write(Buffer.concat([Buffer.from([23, 3, 3, 0, 40]), Buffer.alloc(40)]))
  expect(await isEnded).toBe(true)
})
