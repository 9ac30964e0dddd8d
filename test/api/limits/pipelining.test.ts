import { subscribe, unsubscribe } from 'node:diagnostics_channel'
import { once } from 'node:events'
import { type AddressInfo, connect, type Socket } from 'node:net'
import type { FastifyInstance } from 'fastify'
import { afterEach, beforeEach, describe, expect, it, vi } from 'vitest'
import { createServer } from '../../../src/api/server.ts'
import { createLogger } from '../../../src/util/logger.ts'

describe('HTTP pipelining', () => {
  let server: FastifyInstance
  let read = 0
  const count = (): void => {
    read++
  }
  beforeEach(async () => {
    server = createServer('worker', createLogger('error', {}))
    server.get('/', async () => ({}))
    server.get('/slow', async () => await new Promise(() => undefined))
    await server.listen({ host: '127.0.0.1', port: 0 })
    read = 0
    subscribe('http.server.request.start', count)
  })
  afterEach(async () => {
    unsubscribe('http.server.request.start', count)
    await server.close()
  })
  const open = () => connect((server.server.address() as AddressInfo).port, '127.0.0.1').on('error', () => undefined)
  const USUAL = 'GET / HTTP/1.1\r\nHost: localhost\r\n\r\n'

  it.each([
    ['without a Host header', 'GET / HTTP/1.1\r\n\r\n'],
    ['with an Expect header', 'GET / HTTP/1.1\r\nHost: localhost\r\nExpect: x\r\n\r\n'],
    ['with a malformed path', 'GET /% HTTP/1.1\r\nHost: localhost\r\n\r\n'],
    ['that are well-formed', USUAL]
  ])('closes the connection before buffering many requests %s', async (_, request) => {
    const socket = open().resume()
    socket.write(USUAL.replace('/', '/slow') + request.repeat(1000))
    await vi.waitFor(() => expect(socket.destroyed).toBe(true), 8000)
    expect(read).toBeLessThan(20)
    // The next connection reuses the parser and must not inherit the count.
    const next = open()
    for (let n = 0; n < 30; n++) {
      next.write(USUAL)
      expect(String((await once(next, 'data'))[0])).toMatch(/^HTTP\/1.1 200/)
    }
    next.destroy()
  })

  it('closes the connection after a malformed pipelined request', async () => {
    const socket = open().resume()
    const [taken] = (await once(server.server, 'connection')) as [Socket]
    const broken = 'PUT / HTTP/1.1\r\nHost: localhost\r\nTransfer-Encoding: chunked\r\n\r\n'
    socket.write(`${USUAL.replace('/', '/slow')}${broken}4e20\r\n${'a'.repeat(20_000)}\r\nzz`)
    await once(taken, 'close')
  })
})
