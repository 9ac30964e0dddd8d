import dns from 'node:dns'
import { once } from 'node:events'
import type { RequestListener } from 'node:http'
import { createServer } from 'node:https'
import { type AddressInfo, connect } from 'node:net'
import { pipeline } from 'node:stream'
import { text } from 'node:stream/consumers'
import { fetch } from 'undici'
import { afterEach, beforeEach, expect, it, onTestFinished, vi } from 'vitest'
import { parseReference } from '../../../src/runtime/images/references.ts'
import { RegistryClient } from '../../../src/runtime/images/registry.ts'
import type { ResolvedLocation } from '../../../src/data/sources/locations.ts'
import { type Connections, openConnections } from '../../../src/network/network-guard.ts'
import { openRemoteStore } from '../../../src/data/sources/remote-stores.ts'
import { deadline } from '../../../src/util/deadline.ts'
import { proxyFor } from '../../../src/util/http/proxy.ts'
import { selfSignedCertificate } from '../../support/certificate.ts'
import { startService } from './service.ts'

const pem = selfSignedCertificate()
const CONTENT = 'abc'.repeat(100_000)
const ADDRESSES: Record<string, string> = { 'public.test': '203.0.113.7', 'inner.test': '127.0.0.1' }

beforeEach(() => {
  for (const name of Object.keys(process.env)) if (/_proxy$/i.test(name)) vi.stubEnv(name, undefined)
  // A lookup with hints is for a direct connection, which no test here may make.
  vi.spyOn(dns.promises, 'lookup').mockImplementation((async (name: string, options: object) => {
    if (ADDRESSES[name] === undefined || 'hints' in options) throw new Error('unknown name')
    return [{ address: ADDRESSES[name], family: 4 }]
  }) as never)
})
afterEach(() => void vi.unstubAllEnvs())

/** A proxy that requires authentication and routes every tunnel to a test server. */
async function startProxy(password = 'p%40ss') {
  const asked: string[] = []
  const serve: RequestListener = ({ url = '' }, response) => {
    if (url.includes('/blobs/')) response.writeHead(307, { location: 'https://cdn.test/a' }).end()
    else response.writeHead(200, { 'content-length': CONTENT.length, etag: '"1"' }).end(CONTENT)
  }
  const plain = await startService(serve)
  const secure = createServer({ key: pem, cert: pem }, serve).listen(0, '127.0.0.1')
  await once(secure, 'listening')
  const login = `Basic ${btoa('me:p@ss')}`
  const { server, endpoint, connections } = await startService((request, response) => {
    asked.push(`${request.method} ${request.url}`)
    if (request.headers['proxy-authorization'] === login) serve(request, response)
    else response.writeHead(407).end()
  })
  server.on('connect', ({ url = '', headers }, socket) => {
    asked.push(`CONNECT ${url}`)
    if (headers['proxy-authorization'] !== login) return void socket.end('HTTP/1.1 407 Login\r\n\r\n')
    socket.write('HTTP/1.1 200 OK\r\n\r\n')
    const { port } = (url.endsWith(':443') ? secure : plain.server).address() as AddressInfo
    pipeline(socket, connect(port, '127.0.0.1'), socket, () => undefined)
  })
  const guarded = openConnections(false)
  onTestFinished(async () => {
    secure.close().closeAllConnections()
    await guarded.close()
  })
  for (const name of ['HTTP_PROXY', 'https_proxy']) vi.stubEnv(name, endpoint.replace('//', `//me:${password}@`))
  // Node warns of this variable.
  vi.spyOn(process, 'emitWarning').mockReturnValue()
  vi.stubEnv('NODE_TLS_REJECT_UNAUTHORIZED', '0')
  return { asked, connections, guarded, port: new URL(plain.endpoint).port }
}

const web = (origin: string): ResolvedLocation => ({ kind: 'http', url: `${origin}/a` })
const s3 = (endpoint: string): ResolvedLocation => ({ kind: 's3', bucket: 'data', path: 'a', region: 'r', endpoint })
const azure = (endpoint: string): ResolvedLocation => ({
  ...{ kind: 'azure', container: 'data', path: 'a' },
  login: { accessKey: 'account', secretKey: 'YWJj', params: { endpoint } }
})

async function read(place: ResolvedLocation, connections: Connections): Promise<string> {
  const [file] = await (await openRemoteStore(place, connections)).list(deadline(60_000))
  return await text(file!.open(0, deadline(60_000)))
}

it.each([
  ['GET http://far.test/a', 'connections', web('http://far.test')],
  ['CONNECT far.test:443', 'connections', web('https://far.test')],
  ['CONNECT far.test:443', 'connections', azure('https://far.test')],
  ['CONNECT public.test:443', 'guarded', web('https://public.test')],
  ['CONNECT public.test:443', 'guarded', s3('https://public.test')],
  ['CONNECT 203.0.113.7:80', 'guarded', web('http://public.test')],
  ['CONNECT 203.0.113.7:80', 'guarded', s3('http://public.test')]
] as const)('reads with %s (%#)', async (request, way, place) => {
  const proxy = await startProxy()
  expect((await read(place, proxy[way])) === CONTENT).toBe(true)
  expect([...new Set(proxy.asked)]).toEqual([request])
})

it('does not proxy private addresses or unresolvable names', async () => {
  const { asked, guarded, port } = await startProxy()
  for (const place of [web, s3]) {
    for (const origin of ['http://inner.test', 'https://inner.test', 'http://127.0.0.1'])
      await expect(read(place(`${origin}:${port}`), guarded)).rejects.toMatchObject({ code: 'NS_E_INPUT_UNREADABLE' })
    await expect(read(place('https://far.test'), guarded)).rejects.toThrow('--allow-inner-sources')
  }
  expect(asked).toEqual([])
})

it('tunnels a webhook POST and verifies the certificate', async () => {
  const { connections, guarded } = await startProxy()
  const post = async ({ dispatcher }: Connections) =>
    await fetch('https://public.test', { method: 'POST', body: '{}', dispatcher })
  expect(await (await post(guarded)).text()).toHaveLength(CONTENT.length)
  vi.stubEnv('NODE_TLS_REJECT_UNAUTHORIZED', undefined)
  await expect(post(connections)).rejects.toMatchObject({ cause: { code: 'DEPTH_ZERO_SELF_SIGNED_CERT' } })
})

it.each(['https', 'http'])('reports wrong proxy credentials for %s', async scheme => {
  const { connections } = await startProxy('wrong')
  await expect(read(web(`${scheme}://far.test`), connections)).rejects.toMatchObject({
    code: 'NS_E_UNREACHABLE',
    remedy: expect.stringContaining('USER:PASSWORD')
  })
})

it('pulls from a registry that only the proxy resolves, treating it as private', async () => {
  const { asked } = await startProxy()
  const client = new RegistryClient('far.test')
  expect(await text(await client.blob(parseReference('far.test/a'), 'b', deadline(60_000)))).toHaveLength(
    CONTENT.length
  )
  expect(asked).toEqual(['CONNECT far.test:443', 'CONNECT cdn.test:443'])
  expect(await client.isPrivateHost()).toBe(true)
})

it.each([
  ['', 'localhost', true],
  ['', '[::1]', true],
  ['*', 'a.test', true],
  ['b.test, A.test', 'x.a.test', true],
  ['.a.test', 'a.test', true],
  ['*.a.test', 'x.a.test', true],
  ['a.test', 'xa.test', false],
  ['a.test:443', 'a.test', true],
  ['a.test:80', 'a.test', false],
  ['192.0.2.0/24', '192.0.2.9', true],
  ['192.0.2.0/99,2.9', '192.0.2.9', false],
  ['2001:db8::/32', '[2001:db8::1]', true]
])('NO_PROXY=%s exempts %s: %s', (list, host, isDirect) => {
  vi.stubEnv('ALL_PROXY', 'proxy.test:3128').stubEnv('NO_PROXY', list)
  expect(proxyFor(new URL(`https://${host}`))?.href).toBe(isDirect ? undefined : 'http://proxy.test:3128/')
})
