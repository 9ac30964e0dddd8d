import { once } from 'node:events'
import { type RequestListener, type Server } from 'node:http'
import type { AddressInfo } from 'node:net'
import { afterEach, describe, expect, it } from 'vitest'
import { ApiClient } from '../../../src/sdk/client/api-client.ts'
import { connect } from '../../../src/sdk/client/connect.ts'
import { mockCoordinator } from '../../support/mock-coordinator.ts'

let server: Server | undefined

/** A client of a fake or broken coordinator on loopback. */
async function clientOf(answer: RequestListener, node: { readonly pid?: number } = {}): Promise<ApiClient> {
  server = mockCoordinator(answer).listen(0, '127.0.0.1')
  await once(server, 'listening')
  return new ApiClient({ url: `http://127.0.0.1:${(server.address() as AddressInfo).port}`, token: 'token', ...node })
}

afterEach(async () => {
  server?.closeAllConnections()
  server?.close()
})

async function all<T>(items: AsyncIterable<T>): Promise<T[]> {
  const kept: T[] = []
  for await (const item of items) kept.push(item)
  return kept
}

describe('a client of a malicious or broken coordinator', () => {
  it.each([
    ['invalid JSON', '<html>'],
    ['nothing', ''],
    ['a non-object', 'null'],
    ['a list', '[]']
  ])('rejects a response body that is %s', async (_, body) => {
    const client = await clientOf((_request, response) => {
      response.end(body)
    })
    await expect(client.get('/v1/computing/status')).rejects.toMatchObject({
      code: 'NS_E_PROTOCOL',
      remedy: expect.any(String) as string
    })
  })

  it.each([
    ['<html>500</html>'],
    ['null'],
    ['{"error":null}'],
    ['{"error":{"code":5,"message":"x"}}'],
    ['{"error":"no"}']
  ])('rejects the malformed error response %s', async body => {
    const client = await clientOf((_request, response) => {
      response.writeHead(500).end(body)
    })
    await expect(client.post('/v1/computing/jobs', {})).rejects.toMatchObject({
      code: 'NS_E_PROTOCOL',
      message: expect.stringContaining('500') as string
    })
  })

  it('reports a protocol upgrade as an error', async () => {
    const client = await clientOf((_request, response) => {
      response.writeHead(101, { connection: 'upgrade', upgrade: 'other' }).end()
    })
    await expect(client.get('/v1/computing/status')).rejects.toMatchObject({ code: 'NS_E_PROTOCOL' })
  })

  it('rejects path traversal in a result name', async () => {
    const { url } = await clientOf((_request, response) => {
      response.end('{"results":[{"name":"../.bashrc","size":"1","sha256":""}]}')
    })
    const nightshift = await connect({ url, key: 'ns_key' })
    await expect(nightshift.jobs.outputs('j-1')).rejects.toMatchObject({ code: 'NS_E_PATH_UNSAFE' })
  })

  it('ignores path traversal in a chunk number, which becomes a directory name', async () => {
    const { url } = await clientOf((_request, response) => {
      response.end(`{"jobId":"j-${'a'.repeat(16)}","chunk":"3/../../.vim"}`)
    })
    const nightshift = await connect({ url, key: 'ns_key' })
    expect(await nightshift.jobs.chunk('j-a', 3)).toMatchObject({ chunk: 3 })
  })

  it('derives job and task ids itself to prevent sandbox argument injection', async () => {
    const [jobId, options] = [`j-${'a'.repeat(16)}`, ['x\0--bind\0/home\0/tmp/home']]
    const { url } = await clientOf((_request, response) => {
      response.end(JSON.stringify({ jobId, environment: { jobId: options, taskId: options, chunkCount: 5 } }))
    })
    const { environment } = await (await connect({ url, key: 'ns_key' })).jobs.chunk('j-a', 3)
    expect(environment).toEqual({ jobId, taskId: `t-${'a'.repeat(16)}-3`, chunkCount: 5 })
  })

  it('sends no token or secret to the port of a dead coordinator', async () => {
    let asked = 0
    const client = await clientOf(
      (_request, response) => {
        asked++
        response.end('{}')
      },
      { pid: 2 ** 30 }
    )
    await expect(client.post('/v1/auth/secrets', { secretKey: 'mine' })).rejects.toMatchObject({
      code: 'NS_E_NO_COORDINATOR'
    })
    expect(asked).toBe(0)
  })

  it('fails an event stream at a malformed event', async () => {
    const client = await clientOf((_request, response) => {
      response.end('event: job\ndata: {"state":"RUNNING"}\n\nevent: job\ndata: {"sta\n\n')
    })
    const events = client.events('j-a')
    await expect(all(events)).rejects.toMatchObject({ code: 'NS_E_PROTOCOL' })
  })

  it('reports a truncated response', async () => {
    const client = await clientOf((_request, response) => {
      response.writeHead(200, { 'content-length': 1000 })
      response.write('{"line":1}\n')
      setImmediate(() => {
        response.destroy()
      })
    })
    await expect(all(client.lines('/v1/computing/jobs/j-a/logs'))).rejects.toMatchObject({
      code: 'NS_E_NO_COORDINATOR',
      message: expect.stringContaining('was interrupted') as string
    })
  })
})

describe('an upload', () => {
  it('is streamed with backpressure', async () => {
    const part = Buffer.alloc(1024 * 1024)
    let [sent, received, mostAhead] = [0, 0, 0]
    const client = await clientOf((request, response) => {
      void (async () => {
        for await (const bytes of request) {
          received += (bytes as Uint8Array).length
          mostAhead = Math.max(mostAhead, sent - received)
        }
        response.end(JSON.stringify({ sha256: '', size: received }))
      })()
    })
    const data = async function* () {
      for (; sent < 200 * part.length; sent += part.length) yield part
    }
    expect(await client.upload(data())).toMatchObject({ size: 200 * part.length })
    expect(mostAhead).toBeLessThan(32 * part.length)
  })
})
