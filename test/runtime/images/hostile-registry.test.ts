import dns from 'node:dns/promises'
import { once } from 'node:events'
import { createServer, type RequestListener, type Server } from 'node:http'
import { syncBuiltinESMExports } from 'node:module'
import type { AddressInfo } from 'node:net'
import os from 'node:os'
import { afterEach, describe, expect, it, vi } from 'vitest'
import { readAll, RegistryClient } from '../../../src/runtime/images/registry.ts'
import { deadline } from '../../../src/util/deadline.ts'

/** Uses an address reserved for documentation (RFC 5737). */
const IMAGE = { registry: '203.0.113.1', repository: 'app', tag: '1' }

describe('a hostile registry', () => {
  let server: Server | undefined
  afterEach(() => {
    vi.unstubAllGlobals()
    vi.restoreAllMocks()
    syncBuiltinESMExports()
    server?.closeAllConnections()
    server?.close()
  })

  async function serve(listener: RequestListener): Promise<string> {
    server = createServer(listener).listen(0, '127.0.0.1')
    await once(server, 'listening')
    return `127.0.0.1:${(server.address() as AddressInfo).port}`
  }

  it.each([
    'http://169.254.169.254/latest/meta-data/',
    'https://169.254.169.254/',
    'https://127.0.0.1:8443/',
    'https://[::1]/',
    'http://1.1.1.1/',
    'blob:https://203.0.113.1/x',
    'data:,{}',
    'https://['
  ])('cannot redirect to %s (SSRF)', async location => {
    const asked: string[] = []
    vi.stubGlobal('fetch', (url: URL | string) => {
      asked.push(String(url))
      return Promise.resolve(new Response(null, { status: 307, headers: { location } }))
    })
    const manifest = new RegistryClient(IMAGE.registry).manifest(IMAGE, '1', deadline(60_000))
    await expect(manifest).rejects.toMatchObject({ code: 'NS_E_IMAGE' })
    expect(asked).toEqual(['https://203.0.113.1/v2/app/manifests/1'])
  })

  it('cannot name a token service at a private address', async () => {
    const asked: string[] = []
    vi.stubGlobal('fetch', (url: URL | string) => {
      asked.push(String(url))
      const headers = { 'www-authenticate': 'Bearer realm="https://127.0.0.1:8443/token"' }
      return Promise.resolve(new Response(null, { status: 401, headers }))
    })
    const manifest = new RegistryClient(IMAGE.registry).manifest(IMAGE, '1', deadline(60_000))
    await expect(manifest).rejects.toMatchObject({ code: 'NS_E_IMAGE' })
    expect(asked).toEqual(['https://203.0.113.1/v2/app/manifests/1'])
  })

  it('cannot leak credentials through the auth challenge of a redirect target', async () => {
    const asked: string[] = []
    vi.stubGlobal('fetch', (url: URL) => {
      asked.push(url.host)
      const headers = { location: 'https://203.0.113.2/', 'www-authenticate': 'Bearer realm="https://203.0.113.3/"' }
      return Promise.resolve(new Response(null, { status: url.host === IMAGE.registry ? 307 : 401, headers }))
    })
    const client = new RegistryClient(IMAGE.registry, { username: 'ada', token: 'secret' })
    await expect(client.manifest(IMAGE, '1', deadline(60_000))).rejects.toMatchObject({ code: 'NS_E_IMAGE' })
    expect(asked).toEqual(['203.0.113.1', '203.0.113.2'])
  })

  /** Stubs DNS to return each name's addresses in sequence. */
  function stubDns(names: Readonly<Record<string, string[]>>): void {
    const lookup = async (name: string) => [{ address: names[name]?.shift(), family: 4 }]
    vi.spyOn(dns, 'lookup').mockImplementation(lookup as never)
    syncBuiltinESMExports()
  }

  it('cannot reach private addresses through DNS rebinding', async () => {
    stubDns({ 'evil.example': ['203.0.113.1', '10.0.0.1'], 'inner.example': ['10.0.0.2'] })
    const asked: string[] = []
    vi.stubGlobal('fetch', (url: URL) => {
      asked.push(url.host)
      return Promise.resolve(new Response(null, { status: 307, headers: { location: 'https://inner.example/' } }))
    })
    const client = new RegistryClient('evil.example')
    expect(await client.isPrivateHost()).toBe(false)
    await expect(client.manifest(IMAGE, '1', deadline(60_000))).rejects.toMatchObject({ code: 'NS_E_IMAGE' })
    expect(asked).toEqual(['evil.example'])
  })

  it.each([
    ['203.0.113.1', '10.0.0.2', ['near.example']],
    ['::ffff:203.0.113.1', '10.0.0.2', ['near.example']],
    ['203.0.113.1', '203.0.113.2', ['near.example', 'files.example']],
    ['10.0.0.1', '10.0.0.2', ['near.example', 'files.example']]
  ])('may redirect to a private address only from a private one: %s to %s', async (from, to, expected) => {
    const eth0 = [{ address: '203.0.113.9', cidr: '203.0.113.9/24', family: 'IPv4' }] as os.NetworkInterfaceInfo[]
    vi.spyOn(os, 'networkInterfaces').mockReturnValue({ eth0 })
    stubDns({ 'near.example': [from], 'files.example': [to] })
    const asked: string[] = []
    vi.stubGlobal('fetch', (url: URL) => {
      const status = asked.push(url.host) === 1 ? 307 : 404
      return Promise.resolve(new Response(null, { status, headers: { location: 'https://files.example/' } }))
    })
    await expect(new RegistryClient('near.example').manifest(IMAGE, '1', deadline(60_000))).rejects.toThrow()
    expect(asked).toEqual(expected)
  })

  it('is contacted at the address that was checked', async () => {
    const [, port] = (await serve(() => undefined)).split(':')
    let connections = 0
    server?.on('connection', () => connections++)
    stubDns({ 'evil.example': ['127.0.0.1', '127.0.0.2'] })
    const client = new RegistryClient(`evil.example:${port}`)
    await client.isPrivateHost()
    // The server does not speak TLS.
    await expect(client.manifest(IMAGE, '1', deadline(60_000))).rejects.toMatchObject({ code: 'NS_E_UNREACHABLE' })
    expect(connections).toBe(1)
  })

  it('does not hang a read aborted after the last byte', async () => {
    const size = 300_000
    const host = await serve((_request, response) => response.end(Buffer.alloc(size)))
    const stop = new AbortController()
    const read = async (): Promise<void> => {
      let left = size
      for await (const bytes of await new RegistryClient(host).blob(IMAGE, 'sha256:a', stop.signal))
        if ((left -= bytes.length) === 0) stop.abort()
    }
    await expect(read()).rejects.toThrow(/aborted/)
  })

  it.each<[string, RequestListener]>([
    ['is truncated', (_, answer) => void answer.writeHead(200).write('{', () => answer.destroy())],
    ['has no content', (_, answer) => void answer.writeHead(204).end()]
  ])('counts as unreachable when its response %s, so a cached image is used', async (_, listener) => {
    const manifest = new RegistryClient(await serve(listener)).manifest(IMAGE, '1', deadline(60_000))
    await expect(manifest).rejects.toMatchObject({ code: 'NS_E_UNREACHABLE' })
  })

  it('cannot disguise a private address with hex notation', async () => {
    expect(await new RegistryClient('10.0x.0x.1:5000').isPrivateHost()).toBe(true)
  })

  it('cannot exhaust memory with an infinite config', async () => {
    let sentMiB = 0
    const host = await serve((_request, response) => {
      const send = (): void => {
        // Larger than the high-water mark, so every write is followed by a drain event.
        response.write(Buffer.alloc(1024 * 1024))
        sentMiB++
      }
      response.on('drain', send)
      send()
    })
    const config = await new RegistryClient(host).blob(IMAGE, `sha256:${'0'.repeat(64)}`, deadline(60_000))
    await expect(readAll(config)).rejects.toMatchObject({ code: 'NS_E_IMAGE' })
    expect(sentMiB).toBeGreaterThan(4)
    expect(sentMiB).toBeLessThan(64)
  })

  it('cannot block the event loop with concurrent large manifests', async () => {
    vi.stubGlobal('fetch', () => Promise.resolve(new Response(`[${'{},'.repeat(100_000)}1]`)))
    let ticks = 0
    const timer = setInterval(() => ticks++, 1)
    const endedAt = await Promise.all(
      Array.from({ length: 10 }, async () => {
        const manifest = new RegistryClient(IMAGE.registry).imageManifest(IMAGE, 'amd64', deadline(60_000))
        await expect(manifest).rejects.toThrow('not an image manifest')
        return ticks
      })
    ).finally(() => clearInterval(timer))
    expect(new Set(endedAt).size).toBeGreaterThan(5)
  })
})
