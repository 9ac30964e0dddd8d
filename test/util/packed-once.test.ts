import { once } from 'node:events'
import { createServer } from 'node:http'
import type { AddressInfo } from 'node:net'
import { gzipSync } from 'node:zlib'
import { fetch } from 'undici'
import { describe, expect, it, onTestFinished } from 'vitest'
import { readAll, RegistryClient } from '../../src/images/registry.ts'
import { openConnections } from '../../src/sources/network-guard.ts'
import { deadline } from '../../src/util/deadline.ts'

/** More than fits into the buffers on its way. */
const TEXT = 'a line\n'.repeat(100_000)

/** A server that compresses its answer so many times. */
async function serve(levels: number, header: string | string[]): Promise<string> {
  let body = Buffer.from(TEXT)
  for (let level = 0; level < levels; level++) body = gzipSync(body, { level: 0 })
  const server = createServer(({ headers }, response) => {
    // an honest one may take any way that it is offered
    response.setHeader('content-encoding', headers['accept-encoding'] === 'gzip' ? header : 'deflate').end(body)
  })
  await once(server.listen(0, '127.0.0.1'), 'listening')
  onTestFinished(() => server.close().closeAllConnections())
  return `127.0.0.1:${(server.address() as AddressInfo).port}`
}

async function asUserNamed(host: string): Promise<string> {
  const { dispatcher, close } = openConnections(true)
  onTestFinished(close)
  const answer = await fetch(`http://${host}/`, { dispatcher }).catch((error: Error) => {
    throw error.cause as Error
  })
  return await answer.text()
}

async function asRegistry(registry: string): Promise<string> {
  const blob = await new RegistryClient(registry).blob({ registry, repository: 'app' }, 'sha256:0', deadline(5000))
  return Buffer.from(await readAll(blob)).toString()
}

describe.each([
  ['a webhook or a data source', asUserNamed],
  ['a registry', asRegistry]
])('the answer of %s', (_, read) => {
  it('may be compressed once', async () => {
    expect(await read(await serve(1, 'gzip'))).toHaveLength(TEXT.length)
  })

  it.each([['gzip, X-GZIP'], [['gzip', 'gzip']]])('is not unpacked as %j, which could take years', async header => {
    const length = read(await serve(2, header)).then(text => text.length)
    await expect(length).rejects.toThrow(/compressed more than once/)
  })

  it.each(['zstd', 'BR', 'deflate'])('is not unpacked as %s, where a few bytes take much memory', async header => {
    await expect(read(await serve(0, header)).then(text => text.length)).rejects.toThrow(/not asked for/)
  })
})
