import { once } from 'node:events'
import { connect, type Socket } from 'node:net'
import { afterAll, beforeAll, describe, expect, it, vi } from 'vitest'
import { type LocalNetwork, localNetwork } from '../support/network.ts'

describe('the API listener', () => {
  let network: LocalNetwork
  let url: URL
  beforeAll(async () => {
    network = await localNetwork(0)
    url = new URL(network.coordinator.apiUrl)
  })
  afterAll(async () => {
    await network.close()
  })

  it('caps connections and times out incomplete headers (slowloris)', async () => {
    const open = new Set<Socket>()
    for (let n = 0; n < 600; n++) {
      const socket = connect(Number(url.port), '127.0.0.1', () => socket.write('GET /v1'))
      open.add(socket)
      socket
        .resume()
        .on('error', () => undefined)
        .once('close', () => open.delete(socket))
    }
    await vi.waitFor(() => expect(open.size).toBeLessThanOrEqual(512), 10_000)
    await vi.waitFor(() => expect(open.size).toBe(0), 28_000)
    expect((await fetch(`${url.origin}/v1/computing/info`)).status).toBe(200)
  })

  it('times out a stalled request body', async () => {
    const socket = connect(Number(url.port), '127.0.0.1').resume()
    const head = ['POST /v1/auth/access_token HTTP/1.1', 'Host: localhost', 'Content-Type: application/json']
    socket.write(`${head.join('\r\n')}\r\nContent-Length: 100\r\n\r\n{"apiKey":`)
    await once(socket, 'close')
  })
})
