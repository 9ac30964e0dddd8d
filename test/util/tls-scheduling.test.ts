import { randomBytes } from 'node:crypto'
import { once } from 'node:events'
import { Agent, createServer as createHttpsServer, get } from 'node:https'
import { type AddressInfo, createServer, type Server, Socket } from 'node:net'
import { Duplex, type Readable } from 'node:stream'
import { buffer } from 'node:stream/consumers'
import { setImmediate } from 'node:timers/promises'
import { connect, createServer as createTlsServer, TLSSocket } from 'node:tls'
import { fetch } from 'undici'
import { beforeEach, expect, it, onTestFinished, vi } from 'vitest'
import { RegistryClient } from '../../src/runtime/images/registry.ts'
import { parseReference } from '../../src/runtime/images/references.ts'
import { type Connections, openConnections } from '../../src/network/network-guard.ts'
import { RateLimiter } from '../../src/util/limits/rate.ts'
import { deadline } from '../../src/util/deadline.ts'
import { connectThrottledTls } from '../../src/util/http/tls-throttle.ts'
import { selfSignedCertificate } from '../support/certificate.ts'

const pem = selfSignedCertificate()

// The throttle keeps the debt of each address in module state, which later tests share.
beforeEach(() => {
  const charges = vi.spyOn(RateLimiter.prototype, 'of')
  return () => {
    for (const limiter of charges.mock.contexts as RateLimiter[]) limiter.clear()
  }
})

/** Freezes the throttle's clock, past any throttling that earlier reads caused. Returns a function to advance it. */
function freezeClock(): (ms: number) => void {
  let now = performance.now() + 60_000
  const clock = vi.spyOn(performance, 'now').mockImplementation(() => now)
  onTestFinished(() => clock.mockRestore())
  return ms => void (now += ms)
}

async function listen(server: Server, host = '127.0.0.1'): Promise<number> {
  const sockets: Socket[] = []
  server.on('connection', socket => sockets.push(socket.on('error', () => undefined)))
  onTestFinished(() => {
    for (const socket of sockets) socket.destroy()
    server.close()
  })
  await once(server.listen(0, host), 'listening')
  return (server.address() as AddressInfo).port
}

const CONNECTION_COUNT = 20

/** Responds to all ClientHellos at once with non-TLS bytes, so each connection fails as soon as it is processed. */
function answeringTogether(onAnswer = (): void => undefined): Server {
  const greeted: Socket[] = []
  return createServer(socket =>
    socket.once('data', () => {
      if (greeted.push(socket) < CONNECTION_COUNT) return
      for (const one of greeted) one.write('no certificates')
      onAnswer()
    })
  )
}

/** Stands in for crafted certificates or a flood of session tickets, which Node's server cannot send. */
function burnCpu(): void {
  for (const start = performance.now(); performance.now() - start < 25;);
}

/** Slows down every buffer passed to TLS. */
function makeCostly(): void {
  const { push } = Duplex.prototype as { push: (this: Duplex, piece: unknown) => boolean }
  const spy = vi.spyOn(Duplex.prototype, 'push').mockImplementation(function (this: Duplex, piece) {
    if (!(this instanceof Socket)) burnCpu()
    return push.call(this, piece)
  })
  onTestFinished(() => spy.mockRestore())
}

/** Returns a counter of event loop turns from now on. */
function countTurns(): () => number {
  let [turn, isOver] = [0, false]
  onTestFinished(() => void (isOver = true))
  void (async () => {
    for (; !isOver; turn++) await setImmediate()
  })()
  return () => turn
}

function connections(): Connections {
  const opened = openConnections(true)
  onTestFinished(opened.close)
  return opened
}

const responseVia = async (agent: Agent, port: number): Promise<Readable> =>
  await new Promise((resolve, reject) => get({ host: '127.0.0.1', port, agent }, resolve).on('error', reject))

const CLIENTS: Readonly<Record<string, (port: number, by: Connections) => Promise<unknown>>> = {
  'an address or a webhook': async (port, { dispatcher }) => await fetch(`https://127.0.0.1:${port}`, { dispatcher }),
  'a bucket': async (port, { httpsAgent: agent }) => await responseVia(agent, port),
  // An alternative loopback spelling, because a recognized loopback registry is contacted without TLS.
  'a registry': async port =>
    await new RegistryClient(`[::ffff:7f00:1]:${port}`).manifest(parseReference('a'), 'latest', deadline(60_000))
}

it.each(Object.entries(CLIENTS))('yields between expensive handshakes with %s', async (_, ask) => {
  makeCostly()
  const [port, by] = [await listen(answeringTogether()), connections()]
  const turn = countTurns()
  const turns = await Promise.all(Array.from({ length: CONNECTION_COUNT }, async () => await ask(port, by).catch(turn)))
  // On a busy machine some errors reach their callers in the same turn.
  expect(new Set(turns).size).toBeGreaterThan(CONNECTION_COUNT / 2)
})

const trusting = (port: number): TLSSocket =>
  connectThrottledTls({ host: '127.0.0.1', port }, socket => connect({ socket, host: '127.0.0.1', ca: pem }))

it('batches cheap handshakes into few turns', async () => {
  freezeClock()
  const port = await listen(answeringTogether())
  const turn = countTurns()
  const turns = Array.from({ length: CONNECTION_COUNT }, async () => await once(trusting(port), 'error').then(turn))
  expect(new Set(await Promise.all(turns)).size).toBeLessThan(CONNECTION_COUNT / 2)
})

it('schedules handshakes fairly across addresses', async () => {
  const alone = createServer()
  const ended: string[] = []
  const end = async (host: string, port: number): Promise<unknown> =>
    await once(
      connectThrottledTls({ host, port }, socket => connect({ socket })),
      'error'
    ).then(() => ended.push(host))
  const ends = [end('127.0.0.2', await listen(alone, '127.0.0.2'))]
  const [other] = (await once(alone, 'connection')) as [Socket]
  const port = await listen(answeringTogether(() => void other.write('no certificates')))
  await Promise.all([...ends, ...Array.from({ length: CONNECTION_COUNT }, async () => await end('127.0.0.1', port))])
  expect(ended.indexOf('127.0.0.2')).toBeLessThan(CONNECTION_COUNT / 2)
})

it('temporarily blocks only the server whose handshake stalled the process', async () => {
  const secure = async (host: string, port: number): Promise<unknown> =>
    await once(
      connectThrottledTls({ host, port }, socket => connect({ socket, host: '127.0.0.1', ca: pem })),
      'secureConnect'
    )
  const serveAt = async (host: string): Promise<number> => await listen(createTlsServer({ key: pem, cert: pem }), host)
  const [costly, honest] = [await serveAt('127.0.0.3'), await serveAt('127.0.0.4')]
  // A real stall of this CPU time lasts so long on a busy machine that the next handshake times out.
  const advance = freezeClock()
  const stall = (): undefined => {
    advance(1500)
    vi.spyOn(process, 'cpuUsage').mockReturnValueOnce({ user: 1_500_000, system: 0 })
  }
  const slow = connectThrottledTls({ host: '127.0.0.3', port: costly }, socket =>
    connect({ socket, ca: pem, checkServerIdentity: stall })
  )
  await once(slow, 'secureConnect')
  await expect(secure('127.0.0.3', costly)).rejects.toThrow('take too much work')
  await secure('127.0.0.4', honest)
})

it('does not throttle application data after an expensive handshake', async () => {
  const advance = freezeClock()
  const [honest, junk] = [createTlsServer({ key: pem, cert: pem }), createServer()]
  const [served, greeted] = [once(honest, 'secureConnection'), once(junk, 'connection')]
  const [reader, refused] = [trusting(await listen(honest)).resume(), trusting(await listen(junk))]
  const [[content], [greeting]] = (await Promise.all([served, greeted])) as [[Socket], [Socket]]
  const port = await listen(createTlsServer({ key: pem, cert: pem }), '127.0.0.5')
  const checkServerIdentity = (): undefined => {
    advance(200)
    greeting.write('no certificates')
    content.write('content')
  }
  connectThrottledTls({ host: '127.0.0.5', port }, socket => connect({ socket, ca: pem, checkServerIdentity }))
  const first = await Promise.race([once(reader, 'data'), once(refused, 'error')])
  expect(String(first)).toBe('content')
})

it('fails a silent server with ETIMEDOUT, which storage SDKs retry', async () => {
  const port = await listen(createServer())
  vi.useFakeTimers({ toFake: ['setTimeout', 'clearTimeout'] })
  const failed = once(trusting(port), 'error')
  vi.advanceTimersByTime(10_000).useRealTimers()
  expect(await failed).toMatchObject([{ code: 'ETIMEDOUT', message: '127.0.0.1 did not answer in time' }])
})

it('rejects renegotiation, which would bypass the scheduler', async () => {
  const server = createTlsServer({ key: pem, cert: pem, maxVersion: 'TLSv1.2' }, socket =>
    socket.on('error', () => undefined).once('data', () => socket.renegotiate({}, () => socket.end()))
  )
  const socket = trusting(await listen(server))
  socket.write('hello')
  await expect(buffer(socket)).rejects.toThrow('renegotiation')
})

it('yields between expensive records across connections', async () => {
  const served: TLSSocket[] = []
  const port = await listen(
    createTlsServer({ key: pem, cert: pem }, socket => served.push(socket.on('error', () => undefined)))
  )
  const sockets = Array.from({ length: CONNECTION_COUNT }, () => trusting(port))
  await vi.waitFor(() => expect(served).toHaveLength(CONNECTION_COUNT))
  const turn = countTurns()
  const turns = sockets.map(
    async socket =>
      await new Promise(resolve =>
        socket.once('data', () => {
          burnCpu()
          resolve(turn())
        })
      )
  )
  for (const socket of served) socket.write('costly')
  expect(new Set(await Promise.all(turns)).size).toBeGreaterThan(CONNECTION_COUNT / 2)
})

it.each(['TLSv1.2', 'TLSv1.3'] as const)('receives a large response over %s', async maxVersion => {
  const sent = randomBytes(3_000_000)
  const port = await listen(createHttpsServer({ key: pem, cert: pem, maxVersion }, (_, answer) => answer.end(sent)))
  const agent = Object.assign(new Agent(), { createConnection: () => trusting(port) })
  expect((await buffer(await responseVia(agent, port))).equals(sent)).toBe(true)
})

it('drops an idle pooled connection that the server closes', async () => {
  const server = createHttpsServer({ key: pem, cert: pem }, (_, answer) => answer.end('here'))
  const port = await listen(server)
  const socket = trusting(port)
  const agent = Object.assign(new Agent({ keepAlive: true }), { createConnection: () => socket })
  await Promise.all([once(agent, 'free'), responseVia(agent, port).then(buffer)])
  server.closeIdleConnections()
  await vi.waitFor(() => expect(Object.keys(agent.freeSockets)).toEqual([]))
})

it('closes a connection on a corrupt record even without an error listener', async () => {
  const server = createServer(tcp =>
    new TLSSocket(tcp, { isServer: true, key: pem, cert: pem })
      .on('error', () => undefined)
      .once('data', () => tcp.write(Buffer.from([23, 3, 3, 0, 1, 0])))
  )
  const socket = trusting(await listen(server))
  socket.resume().write('hello')
  await vi.waitFor(() => expect(socket.destroyed).toBe(true))
})

it('confines an exception to its own connection', async () => {
  const port = await listen(createTlsServer({ key: pem, cert: pem }))
  const socket = connectThrottledTls({ host: '127.0.0.1', port }, stream =>
    connect({
      socket: stream.on('data', () => {
        throw new Error('a defect')
      })
    })
  )
  expect(await once(socket, 'error')).toMatchObject([{ message: 'a defect' }])
  await once(trusting(port), 'secureConnect')
})

it('rejects a self-signed certificate', async () => {
  const port = await listen(createHttpsServer({ key: pem, cert: pem }, (_, answer) => answer.end()))
  for (const ask of Object.values(CLIENTS))
    expect(String(await ask(port, connections()).catch((error: Error) => error.cause ?? error))).toMatch('self-signed')
})
