import { createServer, type IncomingMessage, type Server, type ServerResponse } from 'node:http'
import { once } from 'node:events'
import type { AddressInfo, Socket } from 'node:net'
import { syncBuiltinESMExports } from 'node:module'
import os from 'node:os'
import { afterAll, afterEach, beforeAll, describe, expect, it, onTestFinished, vi } from 'vitest'
import { type Connections, isInternalNetworkAddress, openConnections } from '../../../src/network/network-guard.ts'
import { openRemoteStore, readRemoteFile } from '../../../src/data/sources/remote-stores.ts'

const CONTENT = Buffer.from(Array.from({ length: 200_000 }, (_, i) => i % 251))
const HALF = CONTENT.length / 2
const signal = new AbortController().signal

describe('the HTTP source', () => {
  let server: Server
  let url: string
  let answer: (request: IncomingMessage, response: ServerResponse) => void
  let requests: IncomingMessage[] = []
  let onHalfRead: (() => void) | undefined
  const open = openConnections(true)
  const guarded = openConnections(false)
  beforeAll(async () => {
    server = createServer((request, response) => {
      requests.push(request)
      answer(request, response)
    }).listen(0, '127.0.0.1')
    await once(server, 'listening')
    url = `http://127.0.0.1:${(server.address() as AddressInfo).port}`
  })
  afterEach(() => {
    requests = []
    onHalfRead = undefined
  })
  afterAll(async () => {
    await Promise.all([open.close(), guarded.close()])
    server.closeAllConnections()
    server.close()
  })

  async function fetched(
    path: string,
    connections: Connections = open,
    login?: { accessKey: string; secretKey: string }
  ) {
    const place = {
      kind: 'http',
      url: url + path,
      ...(login === undefined ? {} : { login: { ...login, params: {} } })
    } as const
    const [file] = await (await openRemoteStore(place, connections)).list(signal)
    let data = Buffer.alloc(0)
    for await (const bytes of readRemoteFile(file!, signal)) {
      data = Buffer.concat([data, bytes])
      if (data.length === HALF) onHalfRead?.()
    }
    return { file, data }
  }

  it.each([201, 202, 204, 206])('does not take a response with status %i for the file', async status => {
    answer = (_, response) => response.writeHead(status).end()
    await expect(fetched('/a.txt')).rejects.toMatchObject({
      code: 'NS_E_INPUT_UNREADABLE',
      message: expect.stringContaining(String(status)) as string
    })
  })

  /** Drops the connection halfway and completes the content on the retry. */
  const interruptedHandler =
    ({ ranges = true, headers = () => ({ etag: '"1"' }) as Record<string, string> }) =>
    ({ headers: { range } }: IncomingMessage, response: ServerResponse): void => {
      const start = ranges ? Number(/bytes=(\d+)-/.exec(range ?? '')?.[1] ?? 0) : 0
      response.writeHead(start > 0 ? 206 : 200, { 'content-length': CONTENT.length - start, ...headers() })
      if (range !== undefined) return void response.end(CONTENT.subarray(start))
      onHalfRead = () => void response.destroy()
      response.write(CONTENT.subarray(0, HALF))
    }

  it('follows redirects and uses the file name from the server', async () => {
    answer = ({ url: path }, response) => {
      if (path === '/old') response.writeHead(302, { location: '/new/day%20one.bin?x=1' }).end()
      else response.end(CONTENT)
    }
    const { file, data } = await fetched('/old')
    expect(file).toMatchObject({ path: 'day one.bin', size: CONTENT.length })
    expect(data.equals(CONTENT)).toBe(true)
    answer = (_, response) =>
      response.writeHead(200, { 'content-disposition': "attachment; filename*=UTF-8''m%C3%A4rz.csv" }).end('a')
    expect((await fetched('/x')).file?.path).toBe('märz.csv')
  })

  it('sends basic auth but drops it on a cross-origin redirect', async () => {
    answer = ({ url: path, headers: { host } }, response) => {
      if (path === '/moved')
        response.writeHead(302, { location: `http://localhost:${host?.split(':')[1] ?? ''}/there` }).end()
      else response.end('x')
    }
    await fetched('/moved', open, { accessKey: 'ann', secretKey: 'pw' })
    const sent = requests.map(({ url: path, headers }) => [path, headers.authorization])
    expect(sent).toContainEqual(['/moved', `Basic ${Buffer.from('ann:pw').toString('base64')}`])
    expect(sent).toContainEqual(['/there', undefined])
  })

  it('resumes an interrupted download with or without range support', async () => {
    answer = interruptedHandler({})
    expect((await fetched('/a')).data.equals(CONTENT)).toBe(true)
    expect(requests.at(-1)?.headers).toMatchObject({ range: `bytes=${HALF}-`, 'if-range': '"1"' })
    answer = interruptedHandler({ ranges: false })
    expect((await fetched('/a')).data.equals(CONTENT)).toBe(true)
  })

  describe.each<[string, (version: number) => Record<string, string>]>([
    ['no validator', () => ({})],
    ['an ETag', version => ({ etag: `"${version}"` })],
    ['a weak ETag that stays', () => ({ etag: 'W/"1"' })],
    ['a Last-Modified that stays', () => ({ 'last-modified': 'Fri, 01 Jan 2027 00:00:00 GMT' })]
  ])('from a server with %s, which ignores If-Range', (_, validators) => {
    /** Breaks off halfway through CONTENT, and then serves `next`. */
    function replaceHalfway(next: Buffer, hasRanges: boolean): void {
      let content: Buffer = CONTENT
      let isCut = false
      answer = ({ headers: { range } }, response) => {
        const start = hasRanges ? Number(/bytes=(\d+)-/.exec(range ?? '')?.[1] ?? 0) : 0
        const headers = { 'content-length': content.length - start, ...validators(content === CONTENT ? 1 : 2) }
        response.writeHead(start > 0 ? 206 : 200, headers)
        if (isCut) return void response.end(content.subarray(start))
        response.write(content.subarray(0, HALF))
        onHalfRead = () => {
          isCut = true
          content = next
          response.destroy()
        }
      }
    }

    it.each([true, false])('resumes the same file (ranges: %s)', async hasRanges => {
      replaceHalfway(CONTENT, hasRanges)
      expect((await fetched('/a')).data.equals(CONTENT)).toBe(true)
    })

    it.each([true, false])('refuses another file of the same size (ranges: %s)', async hasRanges => {
      replaceHalfway(Buffer.from(CONTENT).reverse(), hasRanges)
      await expect(fetched('/a')).rejects.toMatchObject({ code: 'NS_E_INPUT_UNREADABLE' })
    })
  })

  it('reads a file without Content-Length', async () => {
    answer = (_, response) => {
      response.write(CONTENT)
      response.end()
    }
    const { file, data } = await fetched('/a')
    expect(file).not.toHaveProperty('size')
    expect(data.equals(CONTENT)).toBe(true)
  })

  it('reports a missing file without leaking the query string', async () => {
    answer = (_, response) => response.writeHead(404).end('no')
    await expect(fetched('/a?token=hidden')).rejects.toMatchObject({
      code: 'NS_E_INPUT_UNREADABLE',
      message: `${url}/a: there is no such file`
    })
  })

  it('closes idle connections despite a long keep-alive', async () => {
    answer = (_, response) => response.writeHead(200, { 'keep-alive': 'timeout=600', 'content-length': 1 }).end('a')
    const left = new Set<Socket>()
    server.keepAliveTimeout = 0
    server.on('connection', socket => {
      left.add(socket)
      socket.once('close', () => left.delete(socket))
    })
    const fresh = openConnections(true)
    onTestFinished(fresh.close)
    await (await openRemoteStore({ kind: 'http', url }, fresh)).list(signal)
    const bucket = { kind: 's3', bucket: 'b', path: 'a', region: 'r', endpoint: url } as const
    await (await openRemoteStore(bucket, fresh)).list(signal)
    expect(left.size).toBeGreaterThan(0)
    await vi.waitFor(() => expect(left.size).toBe(0), 30_000)
  })

  it('blocks private addresses in any notation (SSRF)', async () => {
    const { port } = new URL(url)
    const refused = {
      code: 'NS_E_INPUT_UNREADABLE',
      message: expect.stringMatching(/inside the coordinator's own network/)
    }
    const hosts = [
      '127.0.0.1',
      'localhost',
      '[::1]',
      '[::ffff:127.0.0.1]',
      '[::127.0.0.1]',
      '0x7f.1',
      '2130706433',
      '0'
    ]
    for (const host of hosts) {
      const place = { kind: 'http', url: `http://${host}:${port}/` } as const
      await expect((await openRemoteStore(place, guarded)).list(signal), host).rejects.toMatchObject(refused)
      const s3 = { kind: 's3', bucket: 'b', path: '', region: 'r', endpoint: place.url } as const
      await expect((await openRemoteStore(s3, guarded)).list(signal), `S3 at ${host}`).rejects.toMatchObject(refused)
    }
    expect(requests).toEqual([])
    for (const ip of [
      '10.1.2.3',
      '169.254.169.254',
      '192.168.0.1',
      'fd00::1',
      'fe80::1',
      '::ffff:10.0.0.1',
      '64:ff9b::a00:1',
      '64:ff9b:1::a00:1',
      '::ffff:0:a00:1',
      'fec0::1',
      // Includes this machine's public addresses.
      ...Object.values(os.networkInterfaces()).flatMap(found => (found ?? []).map(({ address }) => address))
    ])
      expect(isInternalNetworkAddress(ip), ip).toBe(true)
    for (const ip of ['93.184.216.34', '2606:4700::1111', '::ffff:8.8.8.8'])
      expect(isInternalNetworkAddress(ip), ip).toBe(false)
    // Neighbours may have public addresses behind a firewall.
    const [own] = os.networkInterfaces()['lo'] ?? Object.values(os.networkInterfaces())[0] ?? []
    const eth0 = [
      { ...own, address: '2606:4700::1', family: 'IPv6', internal: false },
      { ...own, address: '93.184.216.1', cidr: '93.184.216.1/24', family: 'IPv4', internal: false }
    ] as os.NetworkInterfaceInfo[]
    vi.spyOn(os, 'networkInterfaces').mockReturnValue({ eth0 })
    syncBuiltinESMExports()
    const found = ['2606:4700::1111', '2606:4700:0:1::1111', '93.184.216.34', '93.184.217.34'].map(
      isInternalNetworkAddress
    )
    vi.restoreAllMocks()
    syncBuiltinESMExports()
    expect(found).toEqual([true, false, true, false])
  })

  it('does not treat the whole internet as private for a /0 tunnel interface', () => {
    const tun0 = [{ address: '25.1.2.3', cidr: '25.1.2.3/0', family: 'IPv4' }] as os.NetworkInterfaceInfo[]
    vi.spyOn(os, 'networkInterfaces').mockReturnValue({ tun0 })
    syncBuiltinESMExports()
    const found = ['25.200.0.1', '93.184.216.34'].map(isInternalNetworkAddress)
    vi.restoreAllMocks()
    syncBuiltinESMExports()
    expect(found).toEqual([true, false])
  })
})
