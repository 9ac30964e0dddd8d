import { once } from 'node:events'
import { type AddressInfo, createServer } from 'node:net'
import { inspect } from 'node:util'
import { fetch } from 'undici'
import { describe, expect, it, onTestFinished } from 'vitest'
import { readAll, RegistryClient } from '../../src/images/registry.ts'
import { openConnections } from '../../src/sources/network-guard.ts'
import { deadline } from '../../src/util/deadline.ts'

/** A server that answers with exactly this text. */
async function serve(answer: string): Promise<string> {
  const server = createServer(socket => socket.on('error', () => undefined).once('data', () => socket.end(answer)))
  await once(server.listen(0, '127.0.0.1'), 'listening')
  onTestFinished(() => void server.close())
  return `127.0.0.1:${(server.address() as AddressInfo).port}`
}

async function asUserNamed(host: string): Promise<number> {
  const { dispatcher, close } = openConnections(true)
  onTestFinished(close)
  return (await (await fetch(`http://${host}/`, { dispatcher })).text()).length
}

async function asRegistry(registry: string): Promise<number> {
  const blob = await new RegistryClient(registry).blob({ registry, repository: 'app' }, 'sha256:0', deadline(20_000))
  return (await readAll(blob)).length
}

const CHUNKED = 'HTTP/1.1 200 OK\r\ntransfer-encoding: chunked\r\n'
const BLANK_HEADERS = `a:${' '.repeat(60_000)}\r\n`.repeat(20)
const chunkOf = (bytes: number): string => `${bytes.toString(16)}\r\n${'x'.repeat(bytes)}\r\n`

describe.each([
  ['a webhook or a data source', asUserNamed],
  ['a registry', asRegistry]
])('the answer of %s', (_, read) => {
  it.each([
    [3_000_000, 1],
    [1, 70_000]
  ])('may have chunks of %i bytes', async (bytes, count) => {
    expect(await read(await serve(`${CHUNKED}\r\n${chunkOf(bytes).repeat(count)}0\r\n\r\n`))).toBe(bytes * count)
  })

  it.each([
    ['blanks in its head', `${CHUNKED}${BLANK_HEADERS}\r\n0\r\n\r\n`],
    ['blanks behind much content', `${CHUNKED}\r\n${chunkOf(1_000_000)}0\r\n${BLANK_HEADERS}\r\n`],
    ['remarks on its chunks', `${CHUNKED}\r\n${`1;${'a'.repeat(60_000)}\r\nx\r\n`.repeat(20)}0\r\n\r\n`],
    ['heads before the last one', `${`HTTP/1.1 103 ${'a'.repeat(1000)}\r\n\r\n`.repeat(1000)}${CHUNKED}\r\n0\r\n\r\n`]
  ])('is ended when it is padded with %s, which would stay in memory or take time', async (_how, answer) => {
    const why = await read(await serve(answer)).then(String, (error: Error) => inspect(error))
    expect(why).toMatch(/padded/)
  })
})
