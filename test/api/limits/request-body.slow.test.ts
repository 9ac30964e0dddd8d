import { type AddressInfo, connect, type Socket } from 'node:net'
import { setTimeout as delay } from 'node:timers/promises'
import { setFlagsFromString } from 'node:v8'
import { runInNewContext } from 'node:vm'
import type { FastifyInstance } from 'fastify'
import { afterEach, beforeEach, describe, expect, it, vi } from 'vitest'
import { createServer } from '../../../src/api/server.ts'
import { createLogger } from '../../../src/util/logger.ts'

describe('a request body', () => {
  let server: FastifyInstance
  const sockets: Socket[] = []
  beforeEach(async () => {
    server = createServer('worker', createLogger('error', {}))
    server.post('/', { bodyLimit: 2 ** 20 }, async ({ body }) => body)
    await server.listen({ host: '127.0.0.1', port: 0 })
  })
  afterEach(async () => {
    for (const socket of sockets.splice(0)) socket.destroy()
    await server.close()
  })

  const send = (text: string): Socket => {
    const socket = connect((server.server.address() as AddressInfo).port, '127.0.0.1').setEncoding('utf8')
    socket.write(`POST / HTTP/1.1\r\nHost: localhost\r\nContent-Type: application/json\r\n${text}`)
    sockets.push(socket)
    return socket
  }
  const inBytes = (text: string): string => text.replaceAll(/./gs, '1\r\n$&\r\n')
  const CHUNKED = 'Transfer-Encoding: chunked\r\n\r\n'

  it('has little memory overhead when sent in one-byte chunks', async () => {
    setFlagsFromString('--expose-gc')
    const collect = runInNewContext('gc') as () => void
    // Warm-up request.
    send(CHUNKED)
    await delay(100)
    collect()
    const before = process.memoryUsage().heapUsed
    const text = inBytes(' '.repeat(50_000))
    const read: Socket[] = []
    server.server.on('connection', (socket: Socket) => read.push(socket))
    for (let n = 0; n < 10; n++) send(CHUNKED + text)
    await vi.waitFor(() => {
      expect(read.filter(({ bytesRead }) => bytesRead > text.length)).toHaveLength(10)
    })
    collect()
    // Retaining the chunks individually would take 80 MB.
    expect((process.memoryUsage().heapUsed - before) / 2 ** 20).toBeLessThan(20)
  })
})
