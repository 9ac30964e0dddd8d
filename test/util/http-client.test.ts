import { once } from 'node:events'
import { createServer as createHttpServer } from 'node:http'
import { type AddressInfo, createServer, type Server, type Socket } from 'node:net'
import { text } from 'node:stream/consumers'
import { inspect } from 'node:util'
import { gzipSync } from 'node:zlib'
import { fetch } from 'undici'
import { describe, expect, it, onTestFinished, vi } from 'vitest'
import { readAll, RegistryClient } from '../../src/runtime/images/registry.ts'
import { openConnections } from '../../src/network/network-guard.ts'
import { openRemoteStore } from '../../src/data/sources/remote-stores.ts'
import { deadline } from '../../src/util/deadline.ts'

async function listen(server: Server): Promise<{ host: string; sockets: readonly Socket[] }> {
  const sockets: Socket[] = []
  server.on('connection', socket => sockets.push(socket.on('error', () => undefined)))
  await once(server.listen(0, '127.0.0.1'), 'listening')
  onTestFinished(() => {
    for (const socket of sockets) socket.destroy()
    server.close()
  })
  return { host: `127.0.0.1:${(server.address() as AddressInfo).port}`, sockets }
}

/** Serves this raw response. */
async function serveText(answer: string): Promise<string> {
  return (await listen(createServer(socket => socket.once('data', () => socket.end(answer))))).host
}

/** Larger than the stream buffers. */
const TEXT = 'a line\n'.repeat(100_000)

/** Serves a body gzipped `levels` times. */
async function serveCompressed(levels: number, header: string | string[]): Promise<string> {
  let body = Buffer.from(TEXT)
  for (let level = 0; level < levels; level++) body = gzipSync(body, { level: 0 })
  const server = createHttpServer(({ headers }, response) => {
    // An honest server may pick any offered encoding.
    response.setHeader('content-encoding', headers['accept-encoding'] === 'gzip' ? header : 'deflate').end(body)
  })
  return (await listen(server)).host
}

const GZIP_HEAD = gzipSync('').subarray(0, 10)

async function serveGzip(body: Buffer): Promise<string> {
  return (await listen(createHttpServer((_, response) => response.setHeader('content-encoding', 'gzip').end(body))))
    .host
}

async function fetchAsUserUrl(host: string): Promise<string> {
  const { dispatcher, close } = openConnections(true)
  onTestFinished(close)
  const response = await fetch(`http://${host}/`, { dispatcher })
  if (response.ok) return await response.text()
  await response.body?.cancel()
  return ''
}

async function asRegistry(registry: string): Promise<string> {
  const blob = await new RegistryClient(registry).blob({ registry, repository: 'app' }, 'sha256:0', deadline(60_000))
  return Buffer.from(await readAll(blob)).toString()
}

const CHUNKED = 'HTTP/1.1 200 OK\r\ntransfer-encoding: chunked\r\n'
const BLANK_HEADERS = `a:${' '.repeat(60_000)}\r\n`.repeat(20)
const WHOLE = 'HTTP/1.1 200 OK\r\nconnection: close\r\ncontent-length: 1\r\n\r\na'
const chunkOf = (bytes: number): string => `${bytes.toString(16)}\r\n${'x'.repeat(bytes)}\r\n`
const endless = (status: number): string =>
  `HTTP/1.1 ${status} X\r\nlocation: /next\r\ncontent-length: 9999999\r\n\r\n${'x'.repeat(200_000)}`

const PADDED = [
  ['blanks in its head', `${CHUNKED}${BLANK_HEADERS}\r\n0\r\n\r\n`],
  ['blanks behind much content', `${CHUNKED}\r\n${chunkOf(1_000_000)}0\r\n${BLANK_HEADERS}\r\n`],
  ['remarks on its chunks', `${CHUNKED}\r\n${`1;${'a'.repeat(15_000)}\r\nx\r\n`.repeat(80)}0\r\n\r\n`],
  ['heads before the last one', `${`HTTP/1.1 103 ${'a'.repeat(1000)}\r\n\r\n`.repeat(1000)}${CHUNKED}\r\n0\r\n\r\n`]
]

describe.each([
  ['a webhook or a data source', fetchAsUserUrl],
  ['a registry', asRegistry]
])('the response of %s', (_, read) => {
  const errorAt = async (host: string): Promise<string> =>
    await read(host).then(
      () => 'no error',
      (error: Error) => inspect(error)
    )

  it('may be compressed once', async () => {
    expect(await read(await serveCompressed(1, 'gzip'))).toHaveLength(TEXT.length)
  })

  it.each([
    ['empty blocks', Buffer.concat([GZIP_HEAD, Buffer.alloc(1_000_000, '000000ffff', 'hex')])],
    ['empty files', Buffer.alloc(1_000_000, gzipSync(''))]
  ])('is aborted if its gzip stream is padded with %s', async (_how, body) => {
    expect(await errorAt(await serveGzip(body))).toMatch(/padded/)
  })

  it('may be highly compressed, and fails on a bad checksum', async () => {
    const body = gzipSync(TEXT.repeat(5))
    expect(await read(await serveGzip(body))).toBe(TEXT.repeat(5))
    expect(await errorAt(await serveGzip(body.fill(0, body.length - 8)))).toMatch(/incorrect data check/)
  })

  it('is decompressed after 103 Early Hints without hanging', async () => {
    const body = gzipSync(TEXT)
    const head = `HTTP/1.1 200 OK\r\ncontent-encoding: gzip\r\ncontent-length: ${body.length}\r\n\r\n`
    const answer = Buffer.concat([Buffer.from(`HTTP/1.1 103 X\r\n\r\n${head}`), body])
    const { host } = await listen(createServer(socket => socket.once('data', () => socket.write(answer))))
    expect(await read(host)).toBe(TEXT)
  })

  it.each([['gzip, X-GZIP'], [['gzip', 'gzip']]])(
    'is rejected with the nested encoding %j (decompression bomb)',
    async header => {
      expect(await errorAt(await serveCompressed(2, header))).toMatch(/compressed more than once/)
    }
  )

  it.each(['zstd', 'BR', 'deflate'])('is rejected with the unrequested encoding %s', async header => {
    expect(await errorAt(await serveCompressed(0, header))).toMatch(/not requested/)
  })

  it.each([
    [3_000_000, 1],
    [1, 70_000]
  ])('may have chunks of %i bytes', async (bytes, count) => {
    const host = await serveText(`${CHUNKED}\r\n${chunkOf(bytes).repeat(count)}0\r\n\r\n`)
    expect(await read(host)).toHaveLength(bytes * count)
  })

  it.each(PADDED)('is aborted if padded with %s', async (_how, answer) => {
    expect(await errorAt(await serveText(answer))).toMatch(/padded/)
  })

  it.each([
    [421, endless(421), ''],
    [205, WHOLE, ''],
    [302, WHOLE, 'a']
  ])('leaks no connection when unread, with status %i', async (status, later, content) => {
    let asked = 0
    const { host, sockets } = await listen(
      createServer(socket => socket.on('data', () => socket.write(asked++ === 0 ? endless(status) : later)))
    )
    expect(await read(host).catch(() => '')).toBe(content)
    await vi.waitFor(() => expect(sockets.filter(({ closed, bytesRead }) => !closed && bytesRead > 0)).toHaveLength(0))
  })
})

describe('the response of a bucket', () => {
  /** Reads one file repeatedly over a keep-alive connection. */
  async function readFile(answer: string, times = 1): Promise<string> {
    const head = 'HTTP/1.1 200 OK\r\ncontent-length: 1\r\n\r\n'
    const { host } = await listen(
      createServer(socket => socket.on('data', asked => socket.write(asked.includes('HEAD /') ? head : answer)))
    )
    const connections = openConnections(true)
    onTestFinished(connections.close)
    const place = { kind: 's3', bucket: 'b', path: 'a', region: 'r', endpoint: `http://${host}` } as const
    const files = await (await openRemoteStore(place, connections)).list(deadline(60_000))
    let all = ''
    for (let n = 0; n < times; n++) for (const { open } of files) all += await text(open(0, deadline(60_000)))
    return all
  }

  it.each([
    [3_000_000, 1],
    [1, 70_000]
  ])('may have chunks of %i bytes', async (bytes, count) => {
    expect(await readFile(`${CHUNKED}\r\n${chunkOf(bytes).repeat(count)}0\r\n\r\n`)).toHaveLength(bytes * count)
  })

  it('may have large headers on every request', async () => {
    expect(await readFile(`${CHUNKED}a: ${'a'.repeat(15_000)}\r\n\r\n${chunkOf(1)}0\r\n\r\n`, 30)).toHaveLength(30)
  })

  it.each(PADDED)('is aborted if padded with %s', async (_how, answer) => {
    await expect(readFile(answer)).rejects.toThrow(/padded/)
  })
})
