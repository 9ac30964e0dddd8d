import { type AddressInfo, connect, type Socket } from 'node:net'
import { setTimeout as delay } from 'node:timers/promises'
import type { FastifyInstance } from 'fastify'
import { afterEach, beforeEach, describe, expect, it } from 'vitest'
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

  it('is reassembled in order from chunks of any size', async () => {
    const value = Array.from({ length: 5000 }, (_, i) => i)
    const socket = send(CHUNKED)
    const text = JSON.stringify(value)
    for (let at = 0; at < text.length; at += 5000) {
      socket.write(inBytes(text.slice(at, at + 2000)))
      const rest = text.slice(at + 2000, at + 5000)
      if (rest !== '') socket.write(`${rest.length.toString(16)}\r\n${rest}\r\n`)
      await delay(5)
    }
    socket.write('0\r\n\r\n')
    let answer = ''
    for await (const part of socket) {
      answer += part as string
      if (answer.endsWith(']')) break
    }
    expect(JSON.parse(answer.slice(answer.indexOf('[')))).toEqual(value)
  })

  it.each([
    ['endless arrays', '['.repeat(600_000), 413],
    ['very many objects', `[${'{},'.repeat(300_000)}0]`, 413],
    ['a very long key', `{"${'a'.repeat(20_000)}" :1}`, 413],
    ['a short key after a long string', JSON.stringify({ a: 'a'.repeat(20_000), b: 1 }), 200],
    ['a string with brackets and quotes', JSON.stringify({ text: '[{",\\'.repeat(100_000) }), 200],
    ['a string that ends with a backslash', '{"a\\\\":["\\"",1]}', 200],
    ['a duplicate key, counted each time', `[{"a":{${'"9000":0,'.repeat(1000)}"9000":0}}]`, 400],
    ['a duplicate key in two spellings', '{"1":0,"\\u0031":0}', 400],
    ['a key in several objects', '{"a":[{"a":"a:"},{"a":{"a":null}}],"0":[0]}', 200],
    ['an unterminated string', '{"a\\', 400],
    ['nothing', '', 400]
  ])('is checked against the JSON limits: %s', async (_, text, status) => {
    const answer = await server.inject({
      method: 'POST',
      url: '/',
      headers: { 'content-type': 'application/json' },
      payload: text
    })
    expect(answer.statusCode).toBe(status)
    if (status === 200) expect(answer.json()).toEqual(JSON.parse(text))
  })
})
