import { once } from 'node:events'
import { createServer, type RequestListener, type Server } from 'node:http'
import type { AddressInfo } from 'node:net'
import { afterEach, describe, expect, it, vi } from 'vitest'
import { STREAM_HEARTBEAT_MS, streamingResponse } from '../../../src/api/streaming-response.ts'
import { ApiClient } from '../../../src/sdk/client/api-client.ts'
import { followJob, followLogs } from '../../../src/sdk/client/follow.ts'
import { NightshiftError } from '../../../src/model/errors.ts'

const event = (state: string): string => `event: job\ndata: ${JSON.stringify({ state })}\n\n`

describe('following a job across coordinator restarts', () => {
  const servers: Server[] = []
  let notices: string[] = []

  afterEach(() => {
    for (const server of servers.splice(0)) {
      server.closeAllConnections()
      server.close()
    }
    notices = []
  })

  /** Connects to successive coordinators, each on its own port, with one failed attempt between them. */
  function restartingCoordinator(...answers: readonly RequestListener[]) {
    const left = answers.flatMap(answer => [answer, undefined])
    return {
      connect: async () => {
        const answer = left.shift()
        if (answer === undefined) throw new NightshiftError('NS_E_NO_COORDINATOR', 'no coordinator runs')
        const server = createServer(answer).listen(0, '127.0.0.1')
        servers.push(server)
        await once(server, 'listening')
        return new ApiClient({ url: `http://127.0.0.1:${(server.address() as AddressInfo).port}`, token: 'token' })
      },
      onAway: (error: NightshiftError) => notices.push(`away: ${error.message}`),
      onBack: () => notices.push('back')
    }
  }

  /** Sends `text`, then drops the connection mid-response. */
  function broken(text: string): RequestListener {
    return (_request, response) => {
      response.write(text, () => setImmediate(() => response.destroy()))
    }
  }

  async function all<T>(items: AsyncIterable<T>): Promise<T[]> {
    const kept: T[] = []
    for await (const item of items) kept.push(item)
    return kept
  }

  it('reports each outage once and follows the job to its end', async () => {
    const following = restartingCoordinator(
      broken(event('PARTITIONING')),
      (_request, response) => response.writeHead(503).end('{"statusCode":503,"error":"Service Unavailable"}'),
      (_request, response) => response.writeHead(502).end('<h1>Bad Gateway</h1>'),
      (_request, response) => response.writeHead(504).end('<h1>Gateway Time-out</h1>'),
      (_request, response) => response.end(event('RUNNING')),
      (_request, response) => response.end(event('COMPLETED'))
    )
    const views = await all(followJob('j-a', following))
    expect(views.map(({ state }) => state)).toEqual(['PARTITIONING', 'RUNNING', 'COMPLETED'])
    expect(notices).toEqual([
      expect.stringContaining("away: the coordinator's response was interrupted"),
      'back',
      expect.stringContaining('away: the coordinator closed the event stream'),
      'back'
    ])
  })

  it('yields each log line once', async () => {
    const lines = restartingCoordinator(broken('{"line":1}\n\n{"line":2}\n{"li'), (_request, response) =>
      response.end('{"line":1}\n{"line":2}\n{"line":3}\n')
    )
    expect(await all(followLogs('/v1/computing/jobs/j-a/logs?follow=true', lines))).toEqual([
      { line: 1 },
      { line: 2 },
      { line: 3 }
    ])
  })

  it('propagates other errors', async () => {
    const refusal = { error: { code: 'NS_E_JOB_UNKNOWN', message: 'there is no job j-a' } }
    const following = restartingCoordinator((_request, response) =>
      response.writeHead(404).end(JSON.stringify(refusal))
    )
    await expect(all(followJob('j-a', following))).rejects.toMatchObject({ code: 'NS_E_JOB_UNKNOWN' })
  })
})

describe('a streaming response', () => {
  it('sends heartbeats while idle', async () => {
    vi.useFakeTimers()
    let happens: (text: string) => void = () => undefined
    const news = (async function* () {
      yield await new Promise<string>(resolve => {
        happens = resolve
      })
    })()
    const answer = streamingResponse(news, text => text, 'beat')[Symbol.asyncIterator]()
    const read = async (): Promise<unknown> => {
      const next = answer.next()
      await vi.advanceTimersByTimeAsync(STREAM_HEARTBEAT_MS)
      return (await next).value as unknown
    }
    for (const _ of [1, 2, 3]) expect(await read()).toBe('beat')
    happens('news')
    // Skip the buffered heartbeats.
    let said = await read()
    while (said === 'beat') said = await read()
    expect(said).toBe('news')
    vi.useRealTimers()
  })
})
